#!/bin/bash
# Stands in for `k3s server` with embedded etcd. It runs the real components, and ends when one does. Containers outlive it.
# It has no scheduler or controllers, a bridge takes flannel's place, and nginx the supervisor's.
set -eu
[[ ${1:-} != --version ]] || exec /opt/kube/k3s.sh --version

data=/var/lib/rancher/k3s
agent=$data/agent
socket=/run/k3s/containerd/containerd.sock
mapfile -t kubelet_flags < <(sed -n 's/^kubelet-arg: /--/p' /etc/rancher/k3s/config.yaml)

# The components then use more memory, and start with less CPU time.
export GOGC=400

# The components' names, by process id.
declare -A names

trap 'exit 0' TERM

log() { echo "time=\"$(date -Is)\" level=$1 msg=\"$2\"" && journalctl --sync; }

# start NAME COMMAND...
start() {
    env -u NOTIFY_SOCKET setpriv --pdeathsig KILL "${@:2}" &
    names[$!]=$1
}

# shut_down PID STATUS: as k3s 1.34 does, logs why a component has ended, and exits with 0. A panic of etcd is k3s's own.
shut_down() {
    local error
    [[ ${names[$1]} != etcd ]] || exit "$2"

    journalctl --sync
    error=$(journalctl --quiet --output cat --lines 20 "_PID=$1" | sed -n 's/.*"command failed" err="\(.*\)"$/\1/p')
    (($2 != 137)) || error='signal: killed'

    log error "Shutdown request received: ${names[$1]} exited: ${error:-exit status $2}"
    exit 0
}

# Waits until a command succeeds, unless the newest component ends first.
await() {
    until "$@" &>/dev/null; do
        kill -0 $! 2>/dev/null || { wait $! && shut_down $! 0; } || shut_down $! $?
        sleep 0.2
    done
}

# k3s writes these files at each start.
write_configuration() {
    mkdir -p $agent/{etc/{containerd,cni/net.d,flannel,kubelet.conf.d},containerd,images,pod-manifests} /run/{flannel,k3s} /var/lib/nginx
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

start_kubelet() {
    start kubelet kubelet --config /opt/k3s_outages/kubelet.yaml --kubeconfig $agent/kubelet.kubeconfig --node-ip 192.0.2.1 "${kubelet_flags[@]}"
    await curl -sf http://127.0.0.1:10248/healthz
}

# These flags keep it from changing the kernel's settings, which belong to the host.
start_kube_proxy() {
    start kube-proxy kube-proxy --kubeconfig $agent/kubeproxy.kubeconfig --cluster-cidr 10.42.0.0/16 --healthz-bind-address 127.0.0.1 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 \
        --iptables-localhost-nodeports=false --oom-score-adj 0
    await curl -sf http://127.0.0.1:10256/livez
}

log info 'Starting k3s v1.34.3+k3s1'
if (: </dev/tcp/127.0.0.1/6443) 2>/dev/null; then
    sleep 1
    log fatal 'Error: preparing server: listen tcp :6443: bind: address already in use'
    exit 1
fi

write_configuration
write_kubeconfig $agent/kubelet.kubeconfig $agent/client-kubelet
write_kubeconfig $agent/kubeproxy.kubeconfig $agent/client-kube-proxy
write_kubeconfig /etc/rancher/k3s/k3s.yaml $data/server/tls/client-admin

# Unlike k3s's etcd, this one would warn about the file `name`.
start etcd etcd --data-dir $data/server/db/etcd --logger zap --log-level error --heartbeat-interval 20 --election-timeout 200
await curl -sf http://127.0.0.1:2379/health

start apiserver env APISERVER_FLAGS='--disable-admission-plugins=ServiceAccount --watch-cache=false --bind-address=127.0.0.3' \
    /opt/kube/k3s.sh server
await curl -sf --cacert $agent/server-ca.crt --cert $data/server/tls/client-admin.crt --key $data/server/tls/client-admin.key \
    --connect-to ::127.0.0.3: https://127.0.0.1:6443/readyz

start supervisor nginx -e stderr -c /opt/k3s_outages/supervisor.conf
await curl -sf --cacert $agent/server-ca.crt https://127.0.0.1:6443/ping

start containerd containerd --config $agent/etc/containerd/config.toml --address $socket --state ${socket%/*} --root $agent/containerd \
    &>>$agent/containerd/containerd.log
await ctr --address $socket --connect-timeout 1s version

# A server does not wait for its kubelet.
log info 'k3s is up and running'
systemd-notify --ready
start_kubelet
start_kube_proxy

status=0
wait -n -p ended "${!names[@]}" || status=$?
shut_down "${ended:?}" $status
