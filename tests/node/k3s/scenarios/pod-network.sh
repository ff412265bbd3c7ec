# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# The host loses what the pod network needs, while the Nodes stay Ready. CoreDNS runs on the server.

set_up() {
    add_server server
    add_worker worker server
    guard server
    guard worker

    await prints 'DNS at 10.43.0.10 answers' explain worker
}

pods_talk() { pod_resolves worker && pod_reaches worker server && pod_reaches server worker; }

# is_repaired RULE COMMAND...: the command breaks the pod network, and one restart of the worker repairs it without a page.
is_repaired() {
    local before started
    before=$(repairs worker)
    refill_budget worker
    # A restart waits for the grace period after the last start.
    throughout 120 is_quiet server worker
    # A fault that returns before the last repair has settled shows that a restart does not help, and pages.
    await prints '"state":"healthy"' on worker zeta-bft quorum k3s --json

    started=$SECONDS
    "${@:2}"
    fails pods_talk
    await prints "$1" explain worker
    await pods_talk
    say "$1: the pods talk again after $((SECONDS - started)) s"

    await is_healthy worker
    [[ $(repairs worker) =~ ^"${before:+$before, }"restart\ [a-z_]+$ ]]
    is_quiet server worker
}

# set_address NODE ADDRESS
set_address() {
    on "$1" sh -ec "ip -4 address flush dev eth0; ip address add $2/24 dev eth0; ip route add default via 192.0.2.1"
}

flannels_routes_are_deleted() { is_repaired flannel-routes-lost on worker ip route flush dev flannel.1; }
flannels_link_goes_down_and_up() {
    is_repaired flannel-routes-lost on worker sh -ec 'ip link set flannel.1 down; ip link set flannel.1 up'
}
the_workers_address_changes() { is_repaired node-address-changed set_address worker 192.0.2.99; }
forwarding_is_turned_off() { is_repaired ip-forwarding-off on worker sysctl --quiet net.ipv4.ip_forward=0; }

has_no_peer_route() { [[ -z $(on server ip -4 route show dev flannel.1) ]]; }

a_server_without_workers_has_lost_no_route_even_if_dns_times_out() {
    local coredns
    on worker systemctl stop k3s-agent
    kubectl server delete node worker
    await has_no_peer_route
    await works server

    coredns=$(on server pgrep --exact coredns)
    on server nsenter --target "$coredns" --net iptables --append INPUT --protocol udp --jump DROP
    fails pod_resolves server
    await prints 'DNS at 10.43.0.10 times out' explain server
    throughout 75 is_healthy server

    on server nsenter --target "$coredns" --net iptables --flush
    await works server
    is_quiet server
}

a_servers_lost_address_only_pages() {
    set_address server 192.0.2.98
    fails works server

    await prints "no longer has $(address server)" last_page server
    throughout 75 repairs_are server

    set_address server "$(address server)"
    await works server
    await is_resolved server
    repairs_are server
}

steps set_up flannels_routes_are_deleted flannels_link_goes_down_and_up the_workers_address_changes forwarding_is_turned_off \
    a_server_without_workers_has_lost_no_route_even_if_dns_times_out a_servers_lost_address_only_pages
