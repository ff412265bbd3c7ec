# shellcheck shell=bash
# Helpers for entries.sh.

entry=$1 options=()
script=/opt/deploy/k3s/runbook
data=/srv/$entry unit=$entry.service
socket=/run/k3s/containerd/containerd.sock
mkdir -p "$data" /var/lib/zeta-bft-{runbooks,replaced}
mountpoint -q "$data" || mount -t tmpfs -o size=64m tmpfs "$data"
mkdir -p "$data"/{agent/images,server/{tls,cred},data/current/bin}
ln -sf /usr/bin/{containerd,ctr} /usr/local/bin/kubectl "$data/data/current/bin"
cd "$data" || exit

# Runs one of the entry's commands with the restrictions of the shipped unit that would run it.
runbook() {
    local file=zeta-bft-runbook@.service sandbox
    [[ $1 == run || $1 == undo ]] || file=zeta-bft-checks.service
    sandbox=$(sed -En '/^(State|Memory|Tasks)/p; /^(Inaccessible|Capability)/,${/^[A-Z]/p}' "/opt/deploy/systemd/$file")
    mapfile -t sandbox <<<"$sandbox"
    systemd-run --quiet --wait --pipe --collect "${sandbox[@]/#/--property=}" \
        "$script" "$1" "$entry" "$unit" "$data" "${options[@]}" </dev/null
}

exits_with() {
    local status=0
    "${@:2}" || status=$?
    [[ $status == "$1" ]]
}
fails() { ! "$@"; }
repairs() { runbook check && runbook run; }
undo_twice() { runbook undo && runbook undo; }

# Asserts that the check is false for this reason, and that the step refuses too.
left_alone() {
    local said
    if ! said=$(exits_with 1 runbook check 2>&1) || [[ $said != *"$1"* ]]; then
        echo "expected '$1', got '$said'" >&2
        return 1
    fi
    exits_with 1 runbook run 2>/dev/null
}

await() {
    local deadline=$((SECONDS + 60))
    until "$@" &>/dev/null; do
        ((SECONDS < deadline)) || return 1
        sleep 0.1
    done
}

hash_of() { sha256sum <<<"$1" | cut -c1-64; }

# Installs a constructed k3s binary of version $2, which records its version and arguments when started. It then runs the
# script `behaviour`, if there is one.
release() {
    mkdir -p "${1%/*}"
    rm -f "$1"
    cat >"$1" <<END
#!/bin/sh
# $(hash_of "$2").tar.zst
[ "\$1" != --version ] || exec echo "k3s version $2+k3s1 (0)"
echo "$2 \$# \$*" >$data/started
[ ! -f $data/behaviour ] || . $data/behaviour
END
    chmod +x "$1"
}

# Does what k3s $1 does at its first start. Its constructed list of Go modules has etcd $2.
unpack() {
    local directory
    directory=$data/data/$(hash_of "$1")
    mkdir -p "$directory/bin" data/cni
    printf '\0\ndep\tgo.etcd.io/etcd/api/v3\tv3.5.0\n=>\tgithub.com/k3s-io/etcd/api/v3\tv%s-k3s1\th1:\n' "$2" >"$directory/bin/k3s"
    rm -r data/current
    ln -s "$directory" data/current
    ln -sf "$directory/bin/cni" data/cni/bridge
}
links_point_at() { [[ $(readlink data/current) == */$(hash_of "$1") && $(readlink data/cni/bridge) == */$(hash_of "$1")/bin/cni ]]; }
unit_has() { [[ $(systemctl show --property "${1%=*}" "$unit") == "$1" ]]; }

define_unit() {
    printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=%s \\\n  %s\n' "$1" "$2" \
        >"/etc/systemd/system/$unit"
    systemctl daemon-reload
}
starts_as() { rm -f started && systemctl restart "$unit" && [[ $(<started) == "$1"* ]]; }

ctr() { command ctr --address "$socket" --namespace k8s.io "$@"; }
containerd=(containerd --config "$data/containerd.toml" --root "$data/agent/containerd" --state "${socket%/*}" --address "$socket")
start_containerd() {
    printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n' >containerd.toml
    systemd-run --quiet --collect --unit "$unit" -p Type=notify -p KillMode=process "${containerd[@]}"
}

# Starts the shim that every container has, as shim.service. A test node lacks the rights to run the container itself.
start_shim() {
    echo '{}' >config.json
    : >log
    systemd-run --quiet --collect --same-dir --unit shim -p Type=forking -p KillSignal=KILL -E "TTRPC_ADDRESS=$socket.ttrpc" \
        containerd-shim-runc-v2 -namespace k8s.io -id app -address "$socket" start
}

# field NUMBER VALUE: prints a Protocol Buffers field of 1 to 16,383 bytes.
field() {
    local LC_ALL=C header
    header=($(($1 << 3 | 2)) "${#2}")
    ((${#2} < 128)) || header=("${header[0]}" $((${#2} & 127 | 128)) $((${#2} >> 7)))
    printf '%b%s' "$(printf '\\x%02x' "${header[@]}")" "$2"
}

# Stores a constructed record of the pod sandbox `pod` with the id $1. ctr cannot, so this calls containerd's API.
store_sandbox() {
    local LC_ALL=C metadata request
    metadata=$(
        field 1 github.com/containerd/cri/pkg/store/sandbox/Metadata
        field 2 '{"Version":"v1","Metadata":{"ID":"'"$1"'","Name":"pod"}}'
    )
    request=$(field 1 "$(
        field 1 "$1"
        field 2 "$(field 1 io.cri-containerd.kind && field 2 sandbox)"
        field 4 "$(field 1 io.containerd.runc.v2)"
        field 5 "$(field 1 spec && field 2 '{}')"
        field 10 "$(field 1 io.cri-containerd.sandbox.metadata && field 2 "$metadata")"
    )")

    printf '\0\0\0%b%s' "$(printf '\\x%02x' $((${#request} >> 8)) $((${#request} & 255)))" "$request" |
        curl --silent --output /dev/null --http2-prior-knowledge --unix-socket "$socket" --data-binary @- \
            --header 'Content-Type: application/grpc' --header 'containerd-namespace: k8s.io' \
            http://localhost/containerd.services.containers.v1.Containers/Create
}

# Whether process $1 has exactly $2 inotify watches.
watches() { [[ $(cat /proc/"$1"/fdinfo/* | grep -c ^inotify) == "$2" ]]; }

# image NAME imported|preloaded|pulled: imports a constructed image, with the names that ctr, k3s or the kubelet would give
# it. The file `registry` lists the pulled ones.
image() {
    local layer digest
    mkdir -p build
    echo "$1" >build/name
    tar -cf build/layer.tar -C build name
    layer=$(sha256sum <build/layer.tar)
    printf '{"architecture":"%s","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "$(dpkg --print-architecture)" "${layer%% *}" >build/config.json
    printf '[{"Config":"config.json","RepoTags":["images.test/%s:1"],"Layers":["layer.tar"]}]' "$1" >build/manifest.json
    tar -cC build layer.tar config.json manifest.json | ctr images import - >/dev/null
    read -r _ _ digest _ < <(ctr images list | grep "/$1:1")
    [[ $2 == imported ]] || ctr images tag "images.test/$1:1" "images.test/$1@$digest" >/dev/null
    [[ $2 != pulled ]] || echo "images.test/$1@$digest" >>registry
}

# Adds a network link whose other end is also in the node.
add_uplink() {
    ip link add name "$1" up type veth peer name "$1-peer"
    ip link set "$1-peer" up
    ip address add "$2/24" dev "$1"
}
