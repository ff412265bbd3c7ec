# shellcheck shell=bash
# Helpers for scenarios.sh.

# These are not in the node's PATH, so that the product cannot rely on them.
bin_of() { echo /nix/store/*-"$1"/bin; }
jq() { "$(bin_of jq)/jq" "$@"; }
kubectl() {
    local tls=/var/lib/rancher/k3s/server/tls
    "$(bin_of kubernetes)/kubectl" --server https://127.0.0.1:6443 --certificate-authority $tls/server-ca.crt \
        --client-certificate $tls/client-admin.crt --client-key $tls/client-admin.key "$@"
}

report_failure() {
    echo "failed at lines ${BASH_LINENO[*]}: $1"
    ((BASH_SUBSHELL == 0)) || return 0
    zeta-bft status || true
    journalctl --no-pager --lines 15 --unit zeta-bft-rollout
    journalctl --no-pager --lines 25 --unit 'zeta-bft-*'
} >&2

run() {
    local scenario started
    for scenario in "$@"; do
        started=$SECONDS
        "$scenario" >&2
        echo "nixos: $scenario took $((SECONDS - started)) s"
    done
}

fails() { ! "$@"; }
# Most checks start several programs, so a long wait polls less often.
await() {
    local began=$SECONDS deadline=$((SECONDS + ${ZETA_BFT_LIMIT:-180}))
    until "$@" &>/dev/null; do
        ((SECONDS < deadline)) || { echo "timed out: $*" >&2; return 1; }
        if ((SECONDS < began + 5)); then sleep 0.3; else sleep 1; fi
    done
}

show() { systemctl show --value --property "$@"; }
invocations() { show InvocationID "$@"; }
process_of() { echo "/proc/$(show MainPID "$1")"; }
has_logged() { journalctl --quiet --boot --unit "$1" --grep "$2" >/dev/null; }

# json_of 'COMMAND' FILTER: whether the filter holds for the JSON that `zeta-bft COMMAND` prints.
json_of() {
    local words
    read -ra words <<<"$1"
    { zeta-bft "${words[@]}" --json || true; } | jq --exit-status "$2" >/dev/null
}
has_problem() { json_of status "any(.problems[]; .kind == \"$1\")"; }
has_health() { json_of quorum "any(.subjects[]; .name == \"$1\" and .health == \"$2\")"; }
has_voters() { json_of quorum ".vendors_live == $1"; }
all_work() { json_of quorum '.status != "lost" and all(.subjects[]; .health == "ok")'; }
repairs_of() { zeta-bft history --json --subject "$1" | jq --slurp 'map(select(.outcome == "ok")) | length'; }
runbook_was_kept() { [[ $(zeta-bft history "$1") == *'was kept'* ]]; }
has_more_repairs() { (($(repairs_of "$1") > $2)); }

kill_and_await_repair() {
    local before
    await has_health "$1" ok
    before=$(repairs_of "$1")
    kill -KILL "$(show MainPID "zeta-$1")"
    await has_more_repairs "$1" "$before"
    await has_health "$1" ok
}

# Adds the options on standard input to the configuration, in place of an earlier change of this name.
configure() { printf '%s\n' '{ lib, pkgs, ... }: {' "$(cat)" '}' >"/etc/nixos/changes/$1.nix"; }

rollout_has_ended() { [[ $(show SubState zeta-bft-rollout) =~ ^(exited|failed)$ ]]; }
await_rollout() {
    await rollout_has_ended
    systemctl is-active --quiet zeta-bft-rollout
}
switch() {
    nixos-rebuild switch "$@"
    await_rollout
}
# For a configuration with a unit that cannot start.
switch_with_failed_unit() { nixos-rebuild switch || (($? == 4)); }
