# shellcheck shell=bash
# Boots a guest that has the package installed, and provides queries about its committee.
source tests/vm/machine.sh

configure() { put /etc/zeta-bft/conf.d/50-part.toml; }

start_committee() {
    quietly guest zeta-bft init --refresh
    quietly guest systemctl enable --no-reload --now zeta-bft.target
    await_healthy
    guest sync
}

# json COMMAND...: the JSON output of a zeta-bft command, whatever its exit code.
json() { guest eval "zeta-bft $* --json 2>/dev/null" || true; }

# shows COMMAND FILTER: whether the jq filter is true of the command's output.
shows() { [[ $(json "$1" | jq "$2") == true ]]; }

await_healthy() {
    await "a healthy node" shows quorum '.status == "healthy" and all(.subjects[]; .health == "ok" and .state == "healthy")'
}

# repairs FILTER: the number of repairs in the history that match the jq filter and may have run.
repairs() { guest zeta-bft history --json | jq -s "map(select(.intent and .outcome != \"aborted\" and ($1))) | length"; }

# property UNIT NAME
property() { guest systemctl show --value --property="$2" "$1"; }

# counter CGROUP_FILE KEY
counter() { guest cat "/sys/fs/cgroup/$1" | sed -n "s/^$2 //p"; }

# cpu_share CGROUP SECONDS: the percentage of the guest's CPU that the cgroup uses.
cpu_share() { guest measure_cpu "$@"; }

new_disk "$VM_RUN/install/disk" qcow2
boot
