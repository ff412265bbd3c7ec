# shellcheck shell=bash
# Judges a node from inside its pod of guest/web.yaml. Entering that pod needs neither k3s nor containerd.

pod_pid() { on "$1" pgrep --newest --full '^/bin/busybox httpd -r judge'; }

# in_pod NODE APPLET ARGUMENT...: runs an applet of busybox for at most 4 s.
in_pod() { on "$1" timeout 4 nsenter --target "$(pod_pid "$1")" --net --mount /bin/busybox "${@:2}"; }

pod_address() { in_pod "$1" ip -4 -o address show eth0 | sed 's|.* inet \([0-9.]*\)/.*|\1|'; }
pod_resolves() { in_pod "$1" nslookup -type=a kubernetes.default.svc.cluster.local >/dev/null; }

# pod_fetches NODE HOST
pod_fetches() { [[ $(in_pod "$1" wget -q -O - "http://$2") == hello ]]; }

# pod_reaches NODE OTHER_NODE
pod_reaches() { pod_fetches "$1" "$(pod_address "$2")"; }

# Whether the pod can ask the API server through its Service, and hears that its Node is Ready.
pod_sees_ready_node() {
    local pid account
    pid=$(pod_pid "$1") || return
    account=/proc/$pid/root/var/run/secrets/kubernetes.io/serviceaccount

    prints '"Ready","status":"True"' on "$1" nsenter --target "$pid" --net curl --silent --max-time 4 --cacert "$account/ca.crt" \
        --oauth2-bearer "$(on "$1" cat "$account/token")" "https://10.43.0.1/api/v1/nodes/$1?pretty=false"
}

# A Node stays Ready for most of a minute after its kubelet has stopped.
kubelet_answers() { prints ok on "$1" curl --silent --max-time 4 http://127.0.0.1:10248/healthz; }

works() { kubelet_answers "$1" && pod_sees_ready_node "$1" && pod_fetches "$1" web; }

# starts_a_pod NODE: a new pod must start there, and answer the old one.
starts_a_pod() {
    local server name=new-$EPOCHSECONDS
    server=$(server_of "$1")

    kubectl "$server" run "$name" --image images.test/web:1 --overrides "{\"spec\": {\"nodeName\": \"$1\"}}" >/dev/null
    kubectl "$server" wait --for condition=Ready --timeout 300s "pod/$name" >/dev/null
    await pod_fetches "$1" "$(kubectl "$server" get pod "$name" --output 'jsonpath={.status.podIP}')"
    kubectl "$server" delete pod "$name" --now --wait=false >/dev/null
}
