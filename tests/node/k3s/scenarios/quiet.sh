# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# A healthy cluster of three servers and a worker gets no page and no repair during its operator's usual work.

servers=(first second third)

set_up() {
    local node
    add_server first 'cluster-init: true'
    join_server second first
    join_server third first
    add_worker worker first

    for node in "${nodes[@]}"; do
        guard "$node"
    done
    list_others "${servers[@]}"
    settle
}

settle() {
    local node
    for node in "${nodes[@]}"; do
        await works "$node"
        await is_healthy "$node"
    done

    throughout 30 is_quiet "${nodes[@]}"
    for node in "${nodes[@]}"; do
        repairs_are "$node"
    done
}

# Without a second version, each node gets a new copy of the same one.
a_rolling_upgrade() {
    local node next=$k3s_directory/k3s-next
    [[ -e $next ]] || next=$k3s_directory/k3s

    for node in "${nodes[@]}"; do
        put "$node" /usr/local/bin/k3s 755 <"$next"
        on "$node" systemctl restart "$(unit "$node")"
        await works "$node"
    done
    settle
}

# CoreDNS runs on the first server, and has to move.
a_drain_with_a_reboot() {
    kubectl second drain first --ignore-daemonsets --delete-emptydir-data &>/dev/null
    shut_down first
    boot first

    await works first
    kubectl second uncordon first >/dev/null
    settle
}

a_rollout_of_coredns() {
    kubectl first --namespace kube-system rollout restart deployment/coredns >/dev/null
    kubectl first --namespace kube-system rollout status deployment/coredns >/dev/null
    settle
}

a_power_cut() {
    local node
    for node in "${nodes[@]}"; do
        cut_power "$node"
    done
    for node in "${nodes[@]}"; do
        boot "$node"
    done
    settle
}

# The warnings about DNS and the tunnel wait for 5 minutes.
no_warning_follows() {
    throughout 330 is_quiet "${nodes[@]}"
    starts_a_pod worker
    settle
}

steps set_up a_rolling_upgrade a_drain_with_a_reboot a_rollout_of_coredns a_power_cut no_warning_follows
