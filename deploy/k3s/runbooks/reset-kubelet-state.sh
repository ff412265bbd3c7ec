# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Sets aside the state of the kubelet's CPU or memory manager if it is not JSON. The kubelet then writes a new file.
# It logs the same error for a valid file of another policy. That file stays, because the node must be drained first.

# Older versions of k3s keep the kubelet's files in a data directory that is not the default.
directories=(/var/lib/kubelet "$data/agent/kubelet")
states=(cpu_manager_state memory_manager_state)

# for_each COMMAND: runs it with the name of each state file, in that file's directory.
for_each() {
    local directory file
    for directory in "${directories[@]}"; do
        enter "$(readlink -m "$directory")" || continue
        for file in "${states[@]}"; do "$1" "$file"; done
    done
}

is_damaged() { is_regular "$1" && ! is_json "$1" '\s*\z'; }
count() { ! is_damaged "$1" || damaged=$((damaged + 1)); }
reset() { ! is_damaged "$1" || set_aside "$1"; }

check() {
    damaged=0
    for_each count
    ((damaged > 0)) || does_not_apply "no state file of the kubelet is empty or damaged"
}

# There is no undo, because a damaged file could only stop the kubelet again.
run() { for_each reset; }
