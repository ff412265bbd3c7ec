# shellcheck shell=bash
# Queries and assertions for scenario.sh.

ctr() { command ctr --address /run/k3s/containerd/containerd.sock --namespace k8s.io "$@"; }
kubectl() { command kubectl --kubeconfig /etc/rancher/k3s/k3s.yaml "$@"; }
unit_has() { [[ $(systemctl show --property "${1%=*}" k3s) == "$1" ]]; }
# The stand-in's components die a moment after it.
stop_k3s() { systemctl stop k3s && await fails pgrep --exact 'etcd|kube-apiserver|nginx'; }
fails() { ! "$@"; }

report_failure() {
    ((BASH_SUBSHELL == 0)) || return 0
    echo "failed at lines ${BASH_LINENO[*]}: $1"
    set +e
    zeta-bft status
    zeta-bft explain k3s
    zeta-bft history k3s
    journalctl --quiet --identifier paged
    journalctl --quiet --lines 25 --unit zeta-bft-warden --unit zeta-bft-agent@otto --output short | cut -c8-400
    journalctl --quiet --lines 15 --unit k3s | cut -c8-300
    exit 1
} >&2

# The time is not under test. On a busy host, k3s takes 40 s to start, and some waits span several of its runs.
await() {
    local deadline=$((SECONDS + 300))
    until "$@" &>/dev/null; do
        ((SECONDS < deadline)) || { echo "timed out: $*" >&2; return 1; }
        sleep 0.5
    done
}

# The notices about k3s since the last call of `forget_notices`. Each line is `STATUS CAUSE TEXT`.
forgotten=0
notices() { journalctl --quiet --identifier paged --output cat | sed -n 's/^k3s //p' | tail -n +$((forgotten + 1)); }
forget_notices() { forgotten=$((forgotten + $(notices | wc -l))); }
pages() { notices | sed -n '/: update: /d; /^firing /p'; }
has_text() { [[ $("$1") == *"$2"* ]]; }

# The first field of the latest page.
headline() { pages | sed -n '$ { s/ | .*//; p }'; }
last_page() { pages | tail -n 1; }

# Announces the next fault by a part of its error, which the models will look for in the evidence.
next_fault() {
    forget_notices
    echo "$1" >/opt/k3s_outages/present-error
}

# await_page CAUSE: waits for a page that has CAUSE in its headline and quotes the present error, and for its diagnosis.
await_page() {
    local error
    error=$(</opt/k3s_outages/present-error)

    await has_text headline "$1"
    await has_text last_page "$error"
    await has_text notices "I saw $error"
}

# These commands wrap their lines, and fail if the node is not healthy.
doctor() { zeta-bft doctor | tr -s ' \n' ' ' || true; }
explain() { zeta-bft explain k3s | tr -s ' \n' ' ' || true; }
status() { zeta-bft status | tr -s ' \n' ' ' || true; }
metrics() { curl --silent http://127.0.0.1:9465/metrics; }
history() { zeta-bft history k3s; }

# The fault class, action and outcome of each repair of k3s.
repairs() {
    local entry field
    zeta-bft history --json --subject k3s | while read -r entry; do
        for field in fault_class action outcome; do
            [[ ! $entry =~ \"$field\":\"([^\"]*)\" ]] || printf '%s ' "${BASH_REMATCH[1]}"
        done
    done
}
repairs_are() { [[ $(repairs) == "${*:+$* }" ]]; }

is_healthy() { [[ $(zeta-bft quorum k3s --json) == *'"health":"ok"'* ]] && unit_has ActiveState=active; }

# Whether the pages about k3s have been resolved. A command gets one notice for all pages of an outage.
is_resolved() {
    journalctl --quiet --identifier paged --output cat |
        awk '$1 == "k3s" { status = $2 } END { exit status == "firing" }'
}

has_passed() { ((SECONDS >= $1)); }

# An incident ends once k3s has worked for 10 s. The next fault follows at once.
await_recovery() {
    local healthy_at
    await is_healthy
    healthy_at=$SECONDS

    await is_resolved
    await has_passed $((healthy_at + 12))
    await is_healthy
}

http_status() {
    curl --silent --output /dev/null --write-out '%{http_code}' --cacert /etc/zeta-bft/k3s/ca.crt "${@:2}" "https://127.0.0.1:6443/$1"
}

start_pod() {
    kubectl run "$1" --image images.test/web:1 --overrides "{\"spec\": {\"nodeName\": \"$HOSTNAME\"}}" \
        -- /bin/busybox httpd -f -h /www >/dev/null
}
address_of() { kubectl get pod "$1" --output 'jsonpath={.status.podIP}'; }
answers() { [[ $(curl --silent --max-time 5 "http://$1") == hello ]]; }
pod_answers() { answers "$(address_of "$1")"; }
