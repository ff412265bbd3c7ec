# shellcheck shell=bash disable=SC2154 # `play` sets the shared variables.
# Runs a scenario's steps, waits for conditions, and saves the logs.

say() { echo "$scenario: $*" | tee --append "$logs/steps.log"; }

# steps FUNCTION...
steps() {
    local step started
    for step; do
        started=$SECONDS
        $step
        say "$step took $((SECONDS - started)) s"
    done
}

fails() { ! "$@"; }

# prints TEXT COMMAND...: whether the command's output has that text, whatever its exit status.
prints() { [[ $("${@:2}" 2>&1 || true) == *"$1"* ]]; }

# within SECONDS COMMAND...: waits until the command succeeds.
within() {
    local deadline=$((SECONDS + $1))
    until "${@:2}" &>/dev/null; do
        ((SECONDS < deadline)) || { say "timed out after $1 s: ${*:2}"; return 1; }
        sleep 2
    done
}

await() { within 300 "$@"; }

# throughout SECONDS COMMAND...: the command must keep succeeding.
throughout() {
    local deadline=$((SECONDS + $1))
    while ((SECONDS < deadline)); do
        sleep 5
        "${@:2}" || { say "no longer true: ${*:2}"; return 1; }
    done
}

report_failure() {
    ((BASH_SUBSHELL > 0)) || say "FAILED in ${FUNCNAME[*]:1}, at lines ${BASH_LINENO[*]}: $1"
}

save_logs() {
    local node
    for node in "${nodes[@]}"; do
        on "$node" journalctl --output short-iso-precise >"$logs/$node.journal"
        all_messages "$node" >"$logs/$node.pages"
        on "$node" sh -c 'zeta-bft status; zeta-bft explain k3s; zeta-bft history' &>"$logs/$node.status"
    done
}

finish() {
    local status=$?
    trap - ERR
    set +e
    save_logs

    if ((status != 0)) && [[ -n ${ZETA_BFT_KEEP-} ]]; then
        touch "$logs/kept"
        within "$ZETA_BFT_KEEP" test ! -e "$logs/kept"
    fi

    rm -f "$logs"/on-* "$logs"/*.deb
    echo 'done' >&"$requests"
}
