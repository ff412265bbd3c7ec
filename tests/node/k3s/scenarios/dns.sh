# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Faults of the cluster's DNS that no restart cures. CoreDNS runs on the server. Its address and the pod network are not the defaults.

drop_in=/etc/systemd/system/zeta-bft-agent@.service.d/k3s-dns.conf

# dns_query NODE RESULT
dns_query() { prints "DNS at 10.43.0.53 $2" explain "$1"; }

set_up() {
    add_server server 'cluster-cidr: 10.52.0.0/16' 'cluster-dns: 10.43.0.53'
    add_worker worker server
    guard server
    guard worker

    grep -q 'may now reach the whole pod network' "$logs/worker.set-up"
    await dns_query server answers
    await dns_query worker answers
}

the_pod_network_is_found_without_flannels_file_too() {
    on worker mv "$data"/agent/etc/flannel{,.away}
    prints 'IPAddressAllow=10.52.0.0/16 10.43.0.53' on worker zeta-bft guard k3s --dry-run
    on worker mv "$data"/agent/etc/flannel{.away,}
}

await_recovery() {
    local node
    for node in server worker; do
        await pod_resolves $node
        within 900 is_resolved $node
        repairs_are $node
        forget_messages $node
    done
}

# One outage has both causes in turn, which saves five minutes.
a_firewall_on_the_worker() {
    on worker iptables --insert INPUT --protocol udp --dport 8472 --jump DROP
    fails pod_resolves worker
    throughout 120 is_quiet worker
    dns_query worker 'times out'

    on worker ufw --force enable
    on worker iptables --delete INPUT --protocol udp --dport 8472 --jump DROP
    fails pod_resolves worker
    throughout 150 is_quiet worker

    await prints cluster_dns last_page worker
    [[ $(last_page worker) == 'firing warning'*'times out'*'UDP 8472'*CoreDNS*NetworkPolicy*ignored_faults* ]]
    is_quiet server

    on worker ufw allow 8472/udp
    await_recovery
    on worker ufw disable
}

coredns_is_scaled_to_zero() {
    kubectl server --namespace kube-system scale deployment coredns --replicas 0
    await fails pod_resolves worker

    within 420 prints 'is refused' last_page worker
    await prints 'is refused' last_page server
}

the_probe_is_turned_off() {
    put worker /etc/zeta-bft/conf.d/dns.toml <<<'subjects.k3s.ignored_faults = ["cluster-dns"]'
    prints "removed $drop_in" on worker zeta-bft guard k3s
    await fails prints DNS explain worker
}

coredns_is_scaled_up() {
    kubectl server --namespace kube-system scale deployment coredns --replicas 1
    await_recovery
}

steps set_up the_pod_network_is_found_without_flannels_file_too a_firewall_on_the_worker coredns_is_scaled_to_zero \
    the_probe_is_turned_off coredns_is_scaled_up
