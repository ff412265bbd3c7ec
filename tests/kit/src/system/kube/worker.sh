#!/bin/sh
# Stands in for `k3s agent`: a load balancer in front of the API server, and a real containerd. Like k3s, it exits with 0 if that ends.
set -eu
agent=/var/lib/rancher/k3s/agent
state=/run/k3s/containerd
mkdir -p "$agent/etc" "$agent/containerd" "$state"
echo '{"ServerURL":"https://server.example:6443","ServerAddresses":["127.0.0.1:6443"]}' >"$agent/etc/k3s-agent-load-balancer.json"
echo "time=\"$(date -Is)\" level=info msg=\"Starting k3s agent v1.34.3+k3s1\""
systemd-socket-activate --listen 127.0.0.1:6444 /lib/systemd/systemd-socket-proxyd 127.0.0.1:6443 >/dev/null 2>&1 &
# k3s takes seconds to get here. The collector would miss a run that is shorter than its polling interval.
sleep 1
containerd --address "$state/containerd.sock" --state "$state" --root "$agent/containerd" >>"$agent/containerd/containerd.log" 2>&1 ||
    echo "time=\"$(date -Is)\" level=error msg=\"Shutdown request received: containerd exited: exit status $?\""
