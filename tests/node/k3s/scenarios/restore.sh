# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# A sole etcd server has an empty key at a start, and is then restored from a snapshot at a new address.

set_up() {
    add_server server 'cluster-init: true'
    guard server
}

an_empty_key_needs_no_grace_period() {
    local started=$SECONDS
    on server sh -ec ": >$data/agent/client-kubelet.key; systemctl restart --no-block k3s"
    await fails kubelet_answers server

    await works server
    say "an empty key: repaired after $((SECONDS - started)) s"
    ((SECONDS - started <= 60))
    await repairs_are server 'move-aside ok'
    is_quiet server
}

a_snapshot_is_restored_at_a_new_address() {
    local snapshot
    on server k3s etcd-snapshot save &>>"$logs/server.set-up"
    snapshot=$(on server find "$data/server/db/snapshots" -type f -print -quit)

    on server systemctl stop k3s
    on server sh -ec 'ip -4 address flush dev eth0; ip address add 192.0.2.98/24 dev eth0; ip route add default via 192.0.2.1'
    on server k3s server --cluster-reset "--cluster-reset-restore-path=$snapshot" &>>"$logs/server.set-up"
    on server systemctl start --no-block k3s

    await prints 'disable-network-policy: true' pages server
    fails prints 'Give the host' pages server
    fails prints worker pages server
}

the_advice_cures_it() {
    put server "$config.d/moved.yaml" <<<'disable-network-policy: true'
    on server systemctl restart k3s
    await prints 192.0.2.98 kubectl server get nodes --output wide

    on server rm "$config.d/moved.yaml"
    on server systemctl restart k3s
    on server zeta-bft guard k3s &>>"$logs/server.set-up"
    await works server
    within 900 is_resolved server
}

steps set_up an_empty_key_needs_no_grace_period a_snapshot_is_restored_at_a_new_address the_advice_cures_it
