# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Something undoes what k3s set up on a sole server. Its cluster is IPv4, and its host also has an IPv6 address.

old_ipv6=2001:db8:1::11

set_up() {
    add_machine server
    on server ip address add $old_ipv6/64 dev eth0 nodad
    on server ip route add default via 2001:db8:1::1
    add_server server
    guard server

    prints $old_ipv6 kubectl server get node server --output 'jsonpath={.status.addresses}'
    await pod_resolves server
    await prints 'conditions: Ready=True' explain server
}

# Outlasts the grace period after the last start, and the last repair's settling.
settle() {
    refill_budget server
    await prints '"state":"healthy"' on server zeta-bft quorum k3s --json
    throughout 125 is_quiet server
}

# within_a_minute NAME COMMAND...: the fault has just begun, and one repair ends it without a page.
within_a_minute() {
    local started=$SECONDS
    await "${@:2}"
    say "$1: repaired after $((SECONDS - started)) s"
    ((SECONDS - started <= 60))

    await is_healthy server
    is_quiet server
}

is_on() { [[ $(on server sysctl --values "$1") == 1 ]] && works server; }

# This also outlasts the first grace period.
a_new_ipv6_prefix_is_only_a_notice() {
    on server ip address add 2001:db8:2::11/64 dev eth0 nodad
    on server ip route replace default via 2001:db8:2::1
    on server ip address delete $old_ipv6/64 dev eth0

    await prints "no longer has $old_ipv6" status server
    throughout 150 is_quiet server
    is_healthy server
    repairs_are server
}

bridged_traffic_bypasses_iptables() {
    on server sysctl --quiet net.bridge.bridge-nf-call-iptables=0
    fails pod_resolves server
    within_a_minute bridge-nf-call-iptables pod_resolves server

    await fails prints "no longer has $old_ipv6" status server
}

forwarding_is_turned_off() {
    settle
    on server sysctl --quiet net.ipv4.ip_forward=0
    within_a_minute ip_forward is_on net.ipv4.ip_forward
}

something_keeps_turning_it_off() {
    on server sysctl --quiet net.ipv4.ip_forward=0
    within 480 prints 'something keeps changing it' pages server

    on server sysctl --quiet net.ipv4.ip_forward=1
    within 900 is_resolved server
    forget_messages server
}

the_bridge_is_deleted() {
    local before started
    settle
    before=$(repairs server)

    started=$SECONDS
    on server ip link delete cni0
    fails works server
    await prints cni0 last_page server
    say "cni0: paged after $((SECONDS - started)) s"
    ((SECONDS - started <= 120))

    # A new pod recreates the bridge, and new agents must still know of the old pods.
    kubectl server run new --image images.test/web:1 >/dev/null
    await on server test -e /sys/class/net/cni0
    on server systemctl restart 'zeta-bft-agent@*'
    throughout 330 fails is_resolved server
    [[ $(repairs server) == "$before" && $(pages server) != *cluster_dns* ]]

    prints k3s-killall.sh last_page server
    on server sh -ec 'k3s-killall.sh; systemctl start k3s' &>>"$logs/server.set-up"
    await pod_resolves server
    within 900 is_resolved server
}

steps set_up a_new_ipv6_prefix_is_only_a_notice bridged_traffic_bypasses_iptables forwarding_is_turned_off \
    something_keeps_turning_it_off the_bridge_is_deleted
