# shellcheck shell=bash disable=SC2154 # `play` sets the shared variables.
# Sets up zeta-bft as the manual says, and reads what it says and does. All timings and budgets are the defaults.

declare -A forgotten

# install_package NODE [PACKAGE]
install_package() {
    put "$1" /root/zeta-bft.deb <"${2:-$package}"
    on "$1" dpkg --install /root/zeta-bft.deb &>>"$logs/$1.set-up"
}

# set_up_zeta_bft NODE [PACKAGE]: a node in act mode without personas, which logs its pages.
set_up_zeta_bft() {
    install_package "$@"
    on "$1" zeta-bft init --no-personas &>>"$logs/$1.set-up"

    put "$1" /etc/zeta-bft/conf.d/50-test.toml <<'END'
mode = "act"

[page]
command = ["/bin/sh", "-c", """
    echo "$ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_SEVERITY $ZETA_BFT_PAGE_SUBJECT $ZETA_BFT_PAGE_CAUSE $ZETA_BFT_PAGE_TEXT" | systemd-cat -t paged""", "page"]
command_resolved = true
END
    apply "$1"
}

apply() { on "$1" zeta-bft apply &>>"$logs/$1.set-up"; }

# guard NODE [ARGUMENT...]: a worker's server must be guarded first.
guard() {
    set_up_zeta_bft "$1"
    [[ $(unit "$1") == k3s ]] || copy_credential "$1"

    on "$1" zeta-bft guard k3s "${@:2}" &>>"$logs/$1.set-up"
    await is_healthy "$1"
}

# Pastes the commands that mint-credential prints, except `guard k3s`.
copy_credential() {
    local server instructions
    server=$(server_of "$1")

    instructions=$(on "$server" /usr/share/zeta-bft/k3s/mint-credential --for "$1" --out "/root/$1")
    on "$server" tar -C /root -c "$1" | on "$1" tar -C /root -x
    sed -n '/guard k3s/d; s/^    //p' <<<"$instructions" | on "$1" env --chdir "/root/$1" sh -e
}

# list_others SERVER...: gives each of these servers the rest as its `others`.
list_others() {
    local server other urls
    for server; do
        urls=
        for other; do
            [[ $other == "$server" ]] || urls+="\"https://$(address "$other"):6443\", "
        done
        put "$server" /etc/zeta-bft/conf.d/others.toml <<<"subjects.k3s.others = [$urls]"
        apply "$server"
    done
}

# These commands wrap their lines, and fail if the node is not healthy.
status() { on "$1" zeta-bft status | tr -s ' \n' ' ' || true; }
explain() { on "$1" zeta-bft explain k3s | tr -s ' \n' ' ' || true; }

is_healthy() { prints '"health":"ok"' on "$1" zeta-bft quorum k3s --json; }

# The action and outcome of each repair of k3s, such as `restart ok, restart ok`.
repairs() {
    on "$1" zeta-bft history --json --subject k3s | jq --slurp --raw-output 'map(select(.action) | "\(.action) \(.outcome)") | join(", ")'
}
repairs_are() { [[ $(repairs "$1") == "${2-}" ]]; }
restarts() { repairs "$1" | { grep --only-matching restart || true; } | wc -l; }
has_restarts() { (($(restarts "$2") == $1)); }

# k3s's budget has two repairs.
refill_budget() { on "$1" zeta-bft release k3s --reason 'the next test' >/dev/null; }

# Each line is `STATUS SEVERITY SUBJECT CAUSE TEXT`.
all_messages() { on "$1" journalctl --quiet --identifier paged --output cat; }

# The messages since `forget_messages`. `too_slow` is left out, because it reports the test's host.
messages() { all_messages "$1" | awk -v forgotten="${forgotten[$1]-0}" 'NR > forgotten && $4 != "too_slow"'; }
forget_messages() { forgotten[$1]=$(all_messages "$1" | wc -l); }

pages() { messages "$1" | sed -n '/^firing /p'; }
last_page() { pages "$1" | tail -n 1; }
is_resolved() { [[ $(messages "$1" | tail -n 1) != firing* ]]; }

# is_quiet NODE...
is_quiet() {
    local node
    for node; do
        [[ -z $(messages "$node") ]] || return
    done
}
