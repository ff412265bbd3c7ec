# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Faults between three etcd servers and a worker. They must page, and restart nothing.

set_up() {
    add_server s1 'cluster-init: true'
    join_server s2 s1
    join_server s3 s1
    add_worker worker s1

    local node
    for node in "${nodes[@]}"; do
        guard "$node"
    done
    list_others s1 s2 s3
    for node in s1 s2; do
        await is_healthy $node
        await has_heard $node s3
    done
    is_quiet "${nodes[@]}"
}

api() { echo "$(address "$1"):6443"; }

# has_heard NODE SERVER: whether all agents of NODE have recorded an answer from SERVER.
has_heard() { on "$1" sh -ec "for file in /var/lib/zeta-bft/agent-*/stable-k3s.json; do grep -qF $(api "$2") \$file; done"; }

# reads_logs SERVER: whether `kubectl logs` reaches the worker's pod through that server.
reads_logs() {
    local pod
    pod=$(kubectl "$1" get pods --field-selector spec.nodeName=worker --output name)
    kubectl "$1" logs --request-timeout 20s "$pod" &>/dev/null
}

# tunnel_rule --insert|--delete
tunnel_rule() { on worker iptables "$1" OUTPUT --protocol tcp --destination "$(address s2)" --dport 6443 --jump REJECT --reject-with tcp-reset; }

has_one_page() { [[ $(pages "$1" | wc -l) == 1 ]]; }

# The tunnel's case runs during the 10 minutes that this takes to page. It also shows that the tunnel to s3 gets no warning.
cut_off_a_server() {
    await reads_logs s2
    partition s3
    cut_off_at=$SECONDS

    await fails works s3
    await pod_sees_ready_node worker
}

a_blocked_tunnel() {
    local blocked_at=$SECONDS
    tunnel_rule --insert
    await fails reads_logs s2
    await pod_reaches worker s1

    within 480 prints "the tunnel to the k3s server $(api s2) has failed" pages worker
    say "the tunnel paged after $((SECONDS - blocked_at)) s"
    ((SECONDS - blocked_at >= 300))
    prints 'firing warning' last_page worker
    has_one_page worker
}

the_others_name_the_server_that_is_cut_off() {
    throughout $((cut_off_at + 580 - SECONDS)) is_quiet s1 s2

    local node
    for node in s1 s2; do
        await prints "the k3s server $(api s3) has failed" pages $node
        prints 'firing warning' last_page $node
        has_one_page $node
    done
    say "the others paged after $((SECONDS - cut_off_at)) s"
    prints 'may be the one that is cut off' pages s3

    heal s3
    await works s3
    await is_resolved s1
    await is_resolved s2
}

a_restart_just_after_the_block_is_quiet() {
    tunnel_rule --delete
    await reads_logs s2
    on s2 systemctl restart k3s

    await reads_logs s2
    await works worker
    await is_resolved worker
    throughout 30 has_one_page worker
}

# The operator rejoins the first server, and forgets to set `server`. If it were still a member, its etcd would panic.
a_server_founds_an_empty_cluster() {
    forget_messages s1
    on s1 systemctl stop k3s
    kubectl s2 delete node s1
    on s1 sh -ec "rm -r $data/server/db; systemctl start k3s"
    await fails pod_sees_ready_node s1

    within 420 prints 'Rejoin a server' pages s1
    local node
    for node in s2 s3; do
        await prints "the k3s server $(api s1) is in another cluster" status $node
        fails prints 'Rejoin a server' pages $node
    done
    await prints "the k3s server $(api s1) is in another cluster" pages s2
    fails prints 'works again' messages s1

    on s1 sed -i "s|^cluster-init:.*|server: https://$(api s2)|" "$config"
    on s1 sh -ec "k3s-killall.sh; rm -r $data/server/db; systemctl start k3s" &>>"$logs/s1.set-up"
    await works s1
    await is_healthy s1
    await is_resolved s2
}

two_of_three_are_gone() {
    local node
    for node in "${nodes[@]}"; do
        repairs_are "$node"
    done

    forget_messages s2
    partition s1
    partition s3
    await fails pod_sees_ready_node s2

    within 420 prints "All other servers fail: $(api s1), $(api s3)" pages s2
    prints 'before any reset' pages s2
    repairs_are s2
}

steps set_up cut_off_a_server a_blocked_tunnel the_others_name_the_server_that_is_cut_off a_restart_just_after_the_block_is_quiet \
    a_server_founds_an_empty_cluster two_of_three_are_gone
