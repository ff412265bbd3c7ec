#!/bin/bash
# Stands in for `k3s server` with embedded etcd. It runs the real components, and ends when one does. Containers outlive it.
# It has no scheduler or controllers, and a bridge takes flannel's place.
set -eu
[[ ${1:-} != --version ]] || exec /opt/kube/k3s.sh --version

data=/var/lib/rancher/k3s
agent=$data/agent
socket=/run/k3s/containerd/containerd.sock
mapfile -t kubelet_flags < <(sed -n 's/^kubelet-arg: /--/p' /etc/rancher/k3s/config.yaml)

# The components then use more memory, and start with less CPU time.
export GOGC=400

start() { env -u NOTIFY_SOCKET setpriv --pdeathsig KILL "$@" & }

# Waits until a command succeeds, unless the newest component ends first.
await() {
    until "$@" &>/dev/null; do
        kill -0 $! 2>/dev/null || wait $! || exit
        sleep 0.2
    done
}

# k3s writes these files at each start.
write_configuration() {
    mkdir -p $agent/{etc/{containerd,cni/net.d,flannel,kubelet.conf.d},containerd} /run/flannel
    cp /opt/k3s_outages/containerd.toml $agent/etc/containerd/config.toml
    cp /opt/k3s_outages/kubelet.yaml $agent/etc/kubelet.conf.d/00-k3s-defaults.conf
    cp /opt/k3s_outages/bridge.conflist $agent/etc/cni/net.d/10-flannel.conflist
    echo '{"Backend": {"Type": "host-gw"}}' >$agent/etc/flannel/net-conf.json
    echo FLANNEL_SUBNET=10.42.0.1/24 >/run/flannel/subnet.env
}

write_kubeconfig() {
    cat >"$1" <<END
clusters: [{name: local, cluster: {server: "https://127.0.0.1:6443", certificate-authority: $agent/server-ca.crt}}]
users: [{name: user, user: {client-certificate: $2.crt, client-key: $2.key}}]
contexts: [{name: default, context: {cluster: local, user: user}}]
current-context: default
END
}

# Like the kubelet in older versions of k3s, it prints its usage after it has rejected a flag.
start_kubelet() {
    start kubelet --config /opt/k3s_outages/kubelet.yaml --kubeconfig $agent/kubelet.kubeconfig --node-ip 192.0.2.1 "${kubelet_flags[@]}"
    (await curl -sf http://127.0.0.1:10248/healthz) || { kubelet --help | sed -n '/^Usage:/,$p'; exit 1; }
}

# These flags keep it from changing the kernel's settings, which belong to the host.
start_kube_proxy() {
    start kube-proxy --kubeconfig $agent/kubeproxy.kubeconfig --cluster-cidr 10.42.0.0/16 --healthz-bind-address 127.0.0.1 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 \
        --iptables-localhost-nodeports=false --oom-score-adj 0
    await curl -sf http://127.0.0.1:10256/livez
}

echo "time=\"$(date -Is)\" level=info msg=\"Starting k3s v1.34.3+k3s1\""
journalctl --sync
write_configuration
write_kubeconfig $agent/kubelet.kubeconfig $agent/client-kubelet
write_kubeconfig $agent/kubeproxy.kubeconfig $agent/client-kube-proxy
write_kubeconfig /etc/rancher/k3s/k3s.yaml $data/server/tls/client-admin

start etcd --data-dir $data/server/db/etcd --logger zap --log-level warn --heartbeat-interval 20 --election-timeout 200
await curl -sf http://127.0.0.1:2379/health

start env APISERVER_FLAGS='--disable-admission-plugins=ServiceAccount --watch-cache=false --bind-address=0.0.0.0' /opt/kube/k3s.sh server
await curl -sf --cacert $agent/server-ca.crt --cert $data/server/tls/client-admin.crt --key $data/server/tls/client-admin.key \
    https://127.0.0.1:6443/readyz

start containerd --config $agent/etc/containerd/config.toml --address $socket --state ${socket%/*} --root $agent/containerd \
    &>>$agent/containerd/containerd.log
await ctr --address $socket --connect-timeout 1s version

start_kubelet
start_kube_proxy
echo "time=\"$(date -Is)\" level=info msg=\"k3s is up and running\""
systemd-notify --ready
wait -n
