# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Repairs that depend on k3s's exit status, the clock and the keys. The server has `bind-address`, and is etcd's only member.

set_up() {
    local node
    add_server server 'cluster-init: true' 'bind-address: 192.0.2.11'
    add_worker worker server

    for node in server worker; do
        put $node "/etc/systemd/system/$(unit $node).service.d/restart.conf" <<<$'[Service]\nRestart=on-failure'
        guard $node
    done
    pods="$(pod_pid server) $(pod_pid worker)"
}

# await_recovery NODE
await_recovery() {
    await works "$1"
    await is_healthy "$1"
    starts_a_pod "$1"

    [[ "$(pod_pid server) $(pod_pid worker)" == "$pods" ]]
    refill_budget "$1"
    forget_messages "$1"
}

is_inactive() { prints inactive on "$1" systemctl is-active "$(unit "$1")"; }
kill_containerd() { on "$1" pkill -KILL --parent "$(k3s_pid "$1")" containerd; }

a_server_with_a_bind_address_is_well() {
    await prints '"row":"well"' on server zeta-bft explain k3s --json
    await prints 'check="ping"} 1' on server curl --silent http://127.0.0.1:9465/metrics
}

a_killed_containerd_is_repaired() {
    grep -qF 'exit0 = "fault"' "$logs/server.set-up"
    kill_containerd server

    await repairs_are server 'restart ok'
    await_recovery server
}

# k3s exits with 0 then too.
a_stopped_k3s_stays_stopped() {
    on worker systemctl stop k3s-agent
    throughout 15 is_inactive worker

    on worker systemctl restart zeta-bft-hand zeta-bft-warden 'zeta-bft-agent@*'
    throughout 30 is_inactive worker
    repairs_are worker
}

a_key_full_of_zeros_is_moved_aside() {
    on worker shred --iterations 0 --zero --exact "$data/agent/serving-kubelet.key"
    on worker systemctl start --no-block k3s-agent

    await repairs_are worker 'move-aside ok'
    await_recovery worker
}

a_damaged_key_is_named() {
    local key=$data/agent/client-k3s-controller.key
    on worker truncate --size 100 "$key"
    on worker systemctl restart --no-block k3s-agent

    await prints "error loading key from $key" last_page worker
    prints 'key or certificate file does not load' last_page worker

    on worker mv "$key" /root
    await_recovery worker
    repairs_are worker 'move-aside ok'
}

# Its page comes after 5 minutes, so the last step checks it.
containerd_is_killed_without_exit0() {
    on worker sed -i /^exit0/d /etc/zeta-bft/conf.d/k3s.toml
    apply worker
    await is_healthy worker

    kill_containerd worker
    await is_inactive worker
}

a_sole_etcd_server_without_ntp_gets_flannels_file_back() {
    lose_ntp server
    # They ask for the clock's state when they start, and then every 5 minutes.
    on server systemctl restart 'zeta-bft-agent@*'

    within 600 prints 'firing warning node k3s_config' pages server
    prints 'the clock is not synchronised' pages server
    fails prints critical pages server
    is_healthy server

    on server rm "$data/agent/etc/cni/net.d/10-flannel.conflist"
    await prints 'restore-cni-config of k3s: helped and was kept' on server zeta-bft history k3s
    await_recovery server
    fails prints critical pages server
}

# The nodes share the host's clock, so a certificate from the future stands for a clock in the past.
issue_future_certificate() {
    on server sh -es "$1" <<'END'
cd "$(mktemp -d)"
mkdir demoCA
touch demoCA/index.txt
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=future -keyout key -out request 2>/dev/null
openssl ca -batch -notext -selfsign -keyfile key -in request -policy policy_anything -rand_serial -outdir . \
    -startdate 20900101000000Z -enddate 20910101000000Z -out "$1" 2>/dev/null
END
}

a_hang_without_ntp_is_repaired_unless_the_clock_is_behind() {
    local certificate=$data/agent/serving-kubelet.crt
    on server mv "$certificate" /root/valid.crt
    issue_future_certificate "$certificate"
    on server kill -STOP "$(k3s_pid server)"

    await prints 'may not be valid yet' pages server
    has_restarts 1 server

    on server mv /root/valid.crt "$certificate"
    await has_restarts 2 server
    await_recovery server
}

the_page_names_exit0() {
    within 420 prints 'exit0 = "fault"' last_page worker
    prints 'Shutdown request received: containerd exited' last_page worker
    is_inactive worker

    on worker systemctl start k3s-agent
    await_recovery worker
}

steps set_up a_server_with_a_bind_address_is_well a_killed_containerd_is_repaired a_stopped_k3s_stays_stopped \
    a_key_full_of_zeros_is_moved_aside a_damaged_key_is_named containerd_is_killed_without_exit0 \
    a_sole_etcd_server_without_ntp_gets_flannels_file_back a_hang_without_ntp_is_repaired_unless_the_clock_is_behind the_page_names_exit0
