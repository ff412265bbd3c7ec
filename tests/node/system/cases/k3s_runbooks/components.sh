# shellcheck shell=sh
# A part for a stand-in of k3s that writes k3s's own drop-in, and has a real containerd and kubelet read their configuration.
printf '%s\n' 'apiVersion: kubelet.config.k8s.io/v1beta1' 'kind: KubeletConfiguration' "# $INVOCATION_ID" \
    >agent/etc/kubelet.conf.d/00-k3s-defaults.conf
containerd --config agent/etc/containerd/config.toml config dump >/dev/null || exit 1

# This flag stops a kubelet that has accepted its files.
error=$(kubelet --config-dir "$PWD/agent/etc/kubelet.conf.d" --oom-score-adj 9999 2>&1)
case $error in
*'invalid configuration: oomScoreAdj'*) ;;
*) echo "$error" && journalctl --sync && exit 1 ;;
esac
