#!/bin/bash
# A stand-in for k3s that runs a real etcd, containerd and kube-apiserver in one unit, and exits when one of them does.
# It reads a few keys of k3s's configuration, and writes no error messages of its own.
set -eu
shopt -s nullglob
[[ ${1:-} != --version ]] || exec sh /usr/local/lib/k3s --version

data=/var/lib/rancher/k3s
setting() { sed -n "s/^$1: /${2:-}/p" /etc/rancher/k3s/config.yaml /etc/rancher/k3s/config.yaml.d/*.yaml; }
trap 'journalctl --sync; exec 2>/dev/null; pkill -KILL --parent $$ || :; wait' EXIT

APISERVER_ETCD=$(setting datastore-endpoint)
APISERVER_FLAGS=$(setting kube-apiserver-arg --)
export APISERVER_ETCD APISERVER_FLAGS

if [[ -z $APISERVER_ETCD ]]; then
    peer=http://$(setting node-ip):2380
    mapfile -t flags < <(setting etcd-arg --)
    env -u NOTIFY_SOCKET etcd --name node1 --logger zap --data-dir $data/server/db/etcd "${flags[@]}" \
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "node1=$peer" &

    until curl --silent --max-time 1 --output /dev/null http://127.0.0.1:2379/version; do
        [[ -d /proc/$! ]] || wait $!
        sleep 0.2
    done
fi

env -u NOTIFY_SOCKET containerd --config $data/agent/etc/containerd/config.toml --root $data/agent/containerd \
    --state /run/k3s/containerd --address /run/k3s/containerd/containerd.sock &>>$data/agent/containerd/containerd.log &
sh /usr/local/lib/k3s server &
wait -n
