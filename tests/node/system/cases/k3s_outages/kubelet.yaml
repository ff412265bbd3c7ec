apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/k3s/containerd/containerd.sock
nodeStatusUpdateFrequency: 2s
# A test node has no cgroup controllers or DNS, and shares the host's swap and disk.
cgroupsPerQOS: false
enforceNodeAllocatable: []
makeIPTablesUtilChains: false
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
evictionHard: { nodefs.available: 1Mi, imagefs.available: 1Mi }
