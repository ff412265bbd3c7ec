# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Faults outside a server's k3s that break pods, after a plain `guard k3s`. CoreDNS runs on the server.

# use_resolver ADDRESS: the LAN's resolver moves there, and the server follows.
use_resolver() {
    on router systemctl stop resolver &>/dev/null || on router ip address add 192.0.2.54/24 dev eth0
    on router systemd-run --quiet --collect --unit resolver /opt/guest/resolver "$1"
    on server tee /etc/resolv.conf <<<"nameserver $1" >/dev/null
}

set_up() {
    add_machine router
    add_machine server
    use_resolver "$(address router)"
    add_server server
    add_worker worker server
    add_worker spare server
    guard server
    guard worker
    within 600 on server grep --recursive --quiet --devices skip upstream_dns /var/lib/zeta-bft
}

# page_about TEXT
page_about() { pages server | grep --fixed-strings "$1"; }

# The faults overlap, because each has a long wait.
the_resolver_moves_and_a_worker_loses_power() {
    cut_power spare
    use_resolver 192.0.2.54
    throughout 240 is_quiet server worker

    await page_about 'Node spare has not been Ready'
    await page_about 'root zone'
    [[ $(page_about 'root zone') == *"no longer lists $(address router)"*'delete pod -l k8s-app=kube-dns'* ]]
    is_quiet worker
}

the_advice_ends_both() {
    kubectl server cordon spare >/dev/null
    kubectl server cordon worker >/dev/null
    kubectl server --namespace kube-system delete pod --selector k8s-app=kube-dns >/dev/null

    within 600 prints 'resolved warning node node_not_ready' messages server
    within 600 prints 'resolved warning node cluster_dns' messages server
    forget_messages server
    boot spare
}

a_firewall_begins_to_drop_forwarded_packets() { on server iptables --insert FORWARD --jump DROP; }

a_servers_unit_on_the_worker_is_named() {
    on worker systemctl stop k3s-agent
    on worker rm "$config"
    run_installer worker server
    put worker "$config" <<<$'token: test-token\nserver: '"https://$(address server):6443"
    on worker systemctl start --no-block k3s-agent

    within 600 prints 'systemctl disable --now k3s.service' pages worker
    on worker systemctl --quiet disable --now k3s
}

the_firewall_is_among_the_things_to_check() {
    within 600 page_about 'root zone'
    [[ $(page_about 'root zone') == *'iptables -S FORWARD'* ]]
    repairs_are server
    on server iptables --delete FORWARD --jump DROP
}

lose_bridge_filtering() { on server sysctl --quiet net.bridge.bridge-nf-call-iptables=0; }
has_bridge_filtering() { prints '= 1' on server sysctl net.bridge.bridge-nf-call-iptables; }

offers_release() { prints 'zeta-bft release k3s' pages server; }
is_repaired_or_offered() { has_bridge_filtering || offers_release; }

# k3s's budget has two repairs.
a_release_allows_another_restart() {
    for _ in 1 2 3; do
        await is_healthy server
        throughout 30 is_healthy server
        lose_bridge_filtering
        within 600 is_repaired_or_offered
        ! offers_release || break
    done

    fails prints 'When it is fixed' pages server
    prints 'repairs of k3s resume' on server zeta-bft release k3s --reason 'the page says so'
    await has_bridge_filtering
}

steps set_up the_resolver_moves_and_a_worker_loses_power the_advice_ends_both a_firewall_begins_to_drop_forwarded_packets \
    a_servers_unit_on_the_worker_is_named the_firewall_is_among_the_things_to_check a_release_allows_another_restart
