# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Three etcd servers lose a member in several ways. The page must name the cause, and docs/recovery.md must cure it.

servers=(founder joined peer)

set_up() {
    # On a busy host, a server would exit whenever it is late in renewing a lease.
    local times='[leader-elect-lease-duration=60s, leader-elect-renew-deadline=50s]'
    local leases=(kube-{scheduler,controller-manager,cloud-controller-manager}"-arg: $times")

    add_server founder 'cluster-init: true' "${leases[@]}"
    guard founder
    join_server joined founder "${leases[@]}"
    guard joined
    join_server peer founder "${leases[@]}"
}

# commands HEADING NUMBER: prints that code block of a section of the manual.
commands() {
    awk -v heading="$1" -v number="$2" '
        /^##/ { is_inside = $0 == heading }
        is_inside && /```/ { fences++; next }
        is_inside && fences == 2 * number - 1' docs/recovery.md | grep .
}

paste_on() { on "$1" bash -ec "$(cat)" &>>"$logs/$1.set-up"; }

stop_and_copy() { commands '## k3s' 1 | paste_on "$1"; }
unset_server() { on "$1" sed -i '/^cluster-init:/d; /^server:/d' "$config"; }

# set_server NODE OTHER
set_server() {
    unset_server "$1"
    on "$1" sh -c "echo 'server: https://$(address "$2"):6443' >>$config"
}

start_afresh() { commands '### Rejoin a server' 2 | paste_on "$1"; }

# rejoin NODE OTHER
rejoin() {
    stop_and_copy "$1"
    set_server "$1" "$2"
    commands '### Rejoin a server' 1 | sed "s/NAME/$1/" | paste_on "$2"
    start_afresh "$1"
}

# A pod that has kept its old subnet fails only some of the requests to its Service.
all_pods_talk() {
    local node other
    for node in "${servers[@]}"; do
        works "$node" || return
        for other in "${servers[@]}"; do
            pod_reaches "$node" "$other" && pod_fetches "$node" web && pod_fetches "$node" web || return
        done
    done
}

await_recovery() {
    local node
    await all_pods_talk
    for node in founder joined; do
        await is_healthy $node
        repairs_are $node ''
    done
}

# `joined` logs "bad handshake" while its peer starts.
a_partition_after_a_peers_restart() {
    # Probes do not count during the grace period.
    throughout 60 repairs_are joined ''
    on peer systemctl restart k3s
    await is_healthy joined
    forget_messages joined

    partition joined
    await prints 'critical k3s' pages joined
    [[ $(pages joined) =~ quorum|'another member' && ! $(pages joined) =~ 'same CAs' ]]

    heal joined
    await_recovery
}

# remove NODE
remove() {
    forget_messages "$1"
    kubectl peer delete node "$1" >/dev/null
    await prints 'Rejoin a server' last_page "$1"
}

stays_removed() { prints etcd-member-removed explain "$1" && prints 'Rejoin a server' last_page "$1" && repairs_are "$1" ''; }

# The partition cost it its leases, so it keeps running. etcd's line about the removal counts for only a minute.
a_joined_server_is_removed() {
    remove joined
    throughout 90 stays_removed joined

    rejoin joined peer
    await_recovery
}

# Without the veto, zeta-bft would restart a k3s that systemd leaves down.
the_founding_server_is_removed() {
    local drop_in=/etc/systemd/system/k3s.service.d/no-restart.conf
    put founder $drop_in <<<$'[Service]\nRestart=no'
    on founder systemctl daemon-reload

    remove founder
    on founder systemctl restart --no-block k3s
    await prints 'removed all voters' on founder journalctl --unit k3s --lines 200
    await stays_removed founder
    throughout 30 stays_removed founder

    on founder rm $drop_in
    on founder systemctl daemon-reload
    rejoin founder peer
    await_recovery
}

etcd_is_reset() {
    local node
    for node in "${servers[@]}"; do
        stop_and_copy "$node"
    done

    unset_server joined
    paste_on joined <<<'k3s server --cluster-reset; systemctl start k3s'
    for node in founder peer; do
        set_server $node joined
        start_afresh $node
    done

    set_server joined peer
    on joined systemctl restart k3s
    await_recovery
    starts_a_pod joined
}

steps set_up a_partition_after_a_peers_restart a_joined_server_is_removed the_founding_server_is_removed etcd_is_reset
