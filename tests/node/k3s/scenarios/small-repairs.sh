# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# What a plain `guard k3s` repairs on a worker without a restart, what it leaves alone, and how it is removed.

cni_file=$data/agent/etc/cni/net.d/10-flannel.conflist

# vxlan_rule --insert|--delete
vxlan_rule() { on worker iptables "$1" INPUT --protocol udp --dport 8472 --jump DROP; }
host_port_answers() { prints hello on server curl --silent --max-time 2 "$(address worker):8080"; }
flush() { on worker sh -c 'iptables --flush; iptables --table nat --flush'; }
has_kept() { prints "$1 of k3s: helped and was kept" on worker zeta-bft history k3s; }
steps_run() { on worker zeta-bft history k3s | grep --count ': ran'; }

# timed TEXT COMMAND...: waits for the command, and says how long after $began it succeeded.
timed() {
    await "${@:2}"
    say "$1 after $((SECONDS - began)) s"
}

set_up() {
    add_server server
    add_worker worker server
    kubectl server run ingress --image images.test/web:1 --overrides '{"spec": {"nodeName": "worker", "containers": [{
        "name": "web", "image": "images.test/web:1", "command": ["/bin/busybox", "httpd", "-f", "-h", "/www"],
        "ports": [{"containerPort": 80, "hostPort": 8080}]}]}}' >/dev/null
    await host_port_answers

    vxlan_rule --insert
    guard server
    guard worker
}

dns_that_never_worked_pages() {
    fails pod_resolves worker
    within 480 prints cluster_dns last_page worker
    [[ $(last_page worker) == *'has never answered this node'*'UDP 8472'*ignored_faults* ]]

    vxlan_rule --delete
    await works worker
    await is_resolved worker
    forget_messages worker
}

flushed_iptables() {
    began=$SECONDS
    flush
    fails works worker
    fails host_port_answers

    timed 'Services work' works worker
    timed 'the host port answers' host_port_answers
    await prints MASQUERADE on worker iptables --table nat --list-rules FLANNEL-POSTRTG
    await is_healthy worker
}

a_second_flush_at_once() {
    flushed_iptables
    within 480 has_kept restore-host-ports
    throughout 70 is_healthy worker
}

a_lost_cni_configuration() {
    began=$SECONDS
    on worker rm "$cni_file"

    timed 'the file is back' on worker test -s "$cni_file"
    timed 'the Node is Ready' works worker
    starts_a_pod worker
}

the_repairs_are_kept_without_a_restart_or_a_page() {
    local runbook
    for runbook in resync-kube-proxy restore-host-ports restore-cni-config; do
        within 480 has_kept $runbook
    done
    fails prints restart repairs worker
    is_quiet server worker
}

a_reload_that_deletes_the_chains_needs_only_the_host_ports() {
    local before table
    before=$(steps_run)
    began=$SECONDS
    for table in filter nat mangle; do
        on worker iptables-restore <<<"*$table"$'\nCOMMIT'
    done

    timed 'Services work' works worker
    timed 'the host port answers' host_port_answers
    await is_healthy worker
    throughout 40 is_healthy worker
    (($(steps_run) == before + 1))
    is_quiet server worker
}

a_change_of_plugin_is_left_alone() {
    local before
    before=$(steps_run)
    on worker sh -c "mv $cni_file /root/; touch ${cni_file%/*}/05-other.conflist"
    throughout 75 fails on worker test -e "$cni_file"

    on worker sh -c "mv /root/${cni_file##*/} $cni_file; rm ${cni_file%/*}/05-other.conflist"
    await is_healthy worker
    (($(steps_run) == before))
}

a_stopped_k3s() {
    local pid
    pid=$(k3s_pid worker)
    began=$SECONDS
    on worker kill -STOP "$pid"

    timed 'the stopped k3s works again' works worker
    [[ $(k3s_pid worker) != "$pid" ]]
    await is_healthy worker
}

in_observe_mode_lost_host_ports_page() {
    refill_budget worker
    on worker zeta-bft mode observe &>>"$logs/worker.set-up"
    await is_healthy worker
    within 900 is_resolved worker
    forget_messages worker
    on worker iptables --table nat --flush CNI-HOSTPORT-DNAT

    await prints 'host ports' pages worker
    # shellcheck disable=SC2016
    [[ $(pages worker) == *'host ports of default/ingress'*'`kubectl -n default delete pod ingress`'* ]]
    say "pages in observe mode: $(pages worker | cut -d ' ' -f 4 | xargs)"
}

k3s_is_no_longer_guarded() {
    on server zeta-bft guard k3s --safe-runbooks &>>"$logs/server.set-up"
    within 600 on server test -s /var/lib/zeta-bft-runbooks/k3s.service/token

    prints 'k3s kubectl delete clusterrolebinding' on server zeta-bft guard --remove k3s
    [[ -z $(on server find /var/lib/zeta-bft-runbooks /etc/zeta-bft /etc/systemd/system/zeta-bft* -name 'k3s*' -not -name '*.removed') ]]
    fails prints k3s on server zeta-bft quorum
    kubectl server get clusterrole zeta-bft >/dev/null

    on server zeta-bft guard k3s &>>"$logs/server.set-up"
    await is_healthy server
}

steps set_up dns_that_never_worked_pages flushed_iptables a_second_flush_at_once a_lost_cni_configuration \
    the_repairs_are_kept_without_a_restart_or_a_page a_reload_that_deletes_the_chains_needs_only_the_host_ports \
    a_change_of_plugin_is_left_alone a_stopped_k3s \
    in_observe_mode_lost_host_ports_page k3s_is_no_longer_guarded
