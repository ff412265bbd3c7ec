# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Three etcd servers after a plain `guard k3s`. No restart may cost them a majority that they had.

servers=(s1 s2 s3)

# on_all COMMAND...: the command must succeed with each server as its last argument.
on_all() {
    local node
    for node in "${servers[@]}"; do
        "$@" "$node" || return
    done
}

probes_services() { prints 'Service at 10.43.0.1:443 answers' explain "$1"; }
is_active() { on "$1" systemctl is-active --quiet k3s; }
forwards() { prints 1 on "$1" sysctl --values net.ipv4.ip_forward; }
has_settled() { prints '"state":"healthy"' on "$1" zeta-bft quorum k3s --json; }
run_on() { on "$2" sh -c "$1"; }

set_up() {
    add_server s1 'cluster-init: true'
    join_server s2 s1
    join_server s3 s1

    on_all guard
    await on_all probes_services
}

flushed_rules_on_all_three() {
    on_all run_on 'iptables --flush; iptables --table nat --flush'
    fails works s1

    await on_all works
    await on_all is_healthy
    on_all has_restarts 0
}

a_shared_fault_is_repaired_in_turns() {
    local node down deadline=$((SECONDS + 900))
    on_all run_on 'sysctl --quiet net.ipv4.ip_forward=0'

    until on_all forwards; do
        ((SECONDS < deadline))
        down=0
        for node in "${servers[@]}"; do
            is_active "$node" || down=$((down + 1))
        done
        ((down <= 1))
        sleep 1
    done
    await on_all works
    await on_all has_restarts 1
}

two_servers_hang_together() {
    within 600 on_all has_settled
    on_all refill_budget
    throughout 125 on_all is_healthy
    on s2 kill -STOP "$(k3s_pid s2)"
    on s3 kill -STOP "$(k3s_pid s3)"

    await has_restarts 2 s2
    await has_restarts 2 s3
    await on_all works
    await on_all is_healthy
    has_restarts 1 s1
}

a_server_that_would_take_another_address_is_not_restarted() {
    local advice
    refill_budget s1
    on s1 ip address add 198.51.100.7/24 dev eth0 scope link
    await prints 'it would take the address 198.51.100.7' pages s1

    on s1 sysctl --quiet net.ipv4.ip_forward=0
    await prints 'its etcd would refuse' pages s1
    throughout 180 has_restarts 1 s1

    # shellcheck disable=SC2016
    advice=$(pages s1 | sed -n 's/.*Run `\(echo .node-ip[^`]*\)`.*/\1/p' | tail -n 1)
    on s1 sh -ec "$advice"
    await fails prints 'would not come back' status s1
    on s1 systemctl restart k3s
    await works s1
}

steps set_up flushed_rules_on_all_three a_shared_fault_is_repaired_in_turns two_servers_hang_together \
    a_server_that_would_take_another_address_is_not_restarted
