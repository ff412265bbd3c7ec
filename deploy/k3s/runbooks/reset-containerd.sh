# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Sets containerd's state aside. The whole directory moves, because its databases and snapshots refer to each other.

scratch=$state/containerd-probe
metadata=io.containerd.metadata.v1.bolt/meta.db
snapshots=io.containerd.snapshotter.v1.overlayfs/metadata.db
# The snapshotter's errors for a layer that meta.db knows. The error for any other name quotes it after "snapshot".
lost_layer='(snapshot|bucket) does not exist'

# Containers outlive containerd, and can outlive their shims.
has_containers() {
    grep -qsaP "^[^\\x00]*containerd-shim.*\\x00$containerd_socket\\x00" /proc/[0-9]*/cmdline ||
        grep -qs '^[^:]*:[^:]*:/kubepods' /proc/[0-9]*/cgroup
}

# Starts a private containerd on copies of the databases, and reads them through it. Prints `sound` or `damaged`.
# Call it in a subshell.
probe() {
    rm -rf "$scratch"
    mkdir -p "$scratch/root"
    trap 'kill "${pid-}" 2>/dev/null || true; wait; rm -rf "$scratch"' EXIT
    cp --parents -- "$@" "$scratch/root"
    # These plugins would act outside the scratch directory.
    printf -v plugins '"io.containerd.%s",' grpc.v1.cri cri.v1.{images,runtime} nri.v1.nri internal.v1.{opt,restart}
    printf 'version = 2\ndisabled_plugins = [%s]\n' "$plugins" >"$scratch/config.toml"
    containerd_socket=$scratch/socket
    env -u NOTIFY_SOCKET timeout --kill-after 1 7 "$bundled/containerd" --config "$scratch/config.toml" \
        --root "$scratch/root" --state "$scratch/state" --address "$containerd_socket" &>"$scratch/output" &
    pid=$!
    while kill -0 "$pid" 2>/dev/null && [[ ! -S $containerd_socket ]]; do sleep 0.05; done
    if [[ -S $containerd_socket ]] && read_databases >/dev/null 2>"$scratch/errors"; then
        echo sound
    elif grep -qsE "invalid database|checksum error|file size too small|$lost_layer" "$scratch"/{output,errors} ||
        { grep -qE '^(panic: |unexpected fault address)' "$scratch/output" && grep -q /bbolt "$scratch/output"; }; then
        echo damaged
    else
        die "cannot test containerd's database: $(tail -1 "$scratch/output")"
    fi
}

read_databases() {
    ctr containers list -q && ctr images list -q && { [[ ! -f $snapshots ]] || ctr snapshots list; } && has_layers
}

# An emptied snapshot database is valid, and containerd does not list what it lacks. So ask for the oldest layers in meta.db.
has_layers() {
    local layer answer error=''
    while IFS=/ read -r _ _ layer; do
        if answer=$(ctr snapshots info "$layer" 2>&1); then return; fi
        [[ ! $answer =~ $lost_layer ]] || error=$answer
    done < <(grep -aoE 'k8s\.io/[0-9]+/sha256:[0-9a-f]{64}' "$metadata" | sort -t/ -nuk2 | head -8)

    [[ -z $error ]] || { echo "$error" >&2; return 1; }
}

# Whether the CRI service's latest start failed on records that conflict or are incomplete. The probe cannot show that,
# because it runs without this service. A timeout or a full disk does not count.
fails_to_recover() {
    local last reasons='failed to (reserve|add|get metadata)'
    is_regular containerd.log && [[ ! $metadata -nt containerd.log ]] || return 1
    last=$(tail -c 256K containerd.log | grep -aE '^time="[^"]*" level=(fatal |info msg="Start event monitor")' | tail -1)
    [[ $last =~ 'failed to recover state: '$reasons ]]
}

check() {
    local databases=("$metadata") before result
    ! has_containers || does_not_apply "containers are running"
    enter "$data/agent/containerd" || does_not_apply "agent/containerd is missing or a symbolic link"
    [[ $(stat -c %m .) != "$PWD" ]] || does_not_apply "agent/containerd is a mount point"
    is_regular "$metadata" || does_not_apply "containerd has no database"
    if fails_to_recover; then return; fi
    if [[ -S $containerd_socket ]] && read_databases &>/dev/null; then does_not_apply "containerd works"; fi

    # The probe is repeated only when a database has changed.
    ! is_regular "$snapshots" || databases+=("$snapshots")
    mkdir -p "$state"
    exec 9>"$scratch.lock"
    flock 9
    before=$(stamp "${databases[@]}")
    if [[ ! -f $scratch.result || $(<"$scratch.result") != "$before "* ]]; then
        result=$(probe "${databases[@]}")
        [[ $before == "$(stamp "${databases[@]}")" ]] || die "containerd's database changed during the test"
        write "$scratch.result" <<<"$before $result"
    fi
    [[ $(<"$scratch.result") == *damaged ]] || does_not_apply "containerd's database is sound"
}

run() {
    # k3s does not import the image archives that this cache lists.
    if enter "$(readlink -m "$data/agent/images")" && is_regular .cache.json; then write .cache.json </dev/null; fi
    enter "$data/agent"
    set_aside containerd
}

undo() { ! enter "$data/agent" || put_back containerd; }
