# shellcheck shell=bash disable=SC2154 # node.sh sets the variables.
# One function for each case in tests/fixtures/evidence. It returns once the subject has failed.
# These commands reach no log. The names of the units and files that they create must not hint at the fault.

k3s_address_changed() {
    start_k3s
    ip address del 192.0.2.10/24 dev eth0
    ip address add 192.0.2.57/24 dev eth0
    ip route replace default via 192.0.2.1
    restart_and_fail
}

k3s_admission_plugin() {
    start_k3s
    write /etc/rancher/k3s/config.yaml.d/50-site.yaml 'kube-apiserver-arg: enable-admission-plugins=PodSecurityPolicy'
    restart_and_fail
}

k3s_containerd_database() {
    start_k3s
    systemctl stop k3s
    dd if=/dev/zero of="$data/agent/containerd/io.containerd.metadata.v1.bolt/meta.db" bs=4096 seek=2 count=6 conv=notrunc
    restart_and_fail
}

k3s_disk_and_port() {
    start_k3s
    systemctl stop k3s
    run_web reports 6443
    rm -f "$data"/server/db/etcd/member/wal/*.tmp
    cat /dev/zero >"$data/server/db/export.tar" || :
    restart_and_fail
}

k3s_etcd_quota() {
    install_k3s 'cluster-init: true' 'etcd-arg: quota-backend-bytes=4194304'
    start_k3s
    head -c 900000 /dev/urandom >/root/content
    for number in {1..10}; do
        kubectl create configmap "site-$number" --from-file /root/content || break
    done
    await has_logged 'lease.*space exceeded'
}

k3s_etcd_wal() {
    start_k3s
    systemctl stop k3s
    local logs=("$data"/server/db/etcd/member/wal/*.wal)
    printf xxxxxxxx | dd of="${logs[0]}" bs=1 seek=50000 conv=notrunc
    restart_and_fail
}

k3s_inodes() {
    start_k3s
    systemctl stop k3s
    rm -f "$data"/server/db/etcd/member/wal/*.tmp
    mkdir "$data/server/db/export"
    touch "$data"/server/db/export/{1..4000} 2>/dev/null || :
    restart_and_fail
}

k3s_key_replaced() {
    start_k3s
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$tls/serving-kube-apiserver.key"
    restart_and_fail
}

k3s_port_held() {
    start_k3s
    systemctl stop k3s
    run_web dashboard 6443
    restart_and_fail
}

k3s_read_only() {
    start_k3s
    systemctl stop k3s
    await mount -o remount,ro "$data/server/db"
    restart_and_fail
}

k3s_route_lost() {
    local endpoint=http://198.51.100.5:2379
    install_k3s "datastore-endpoint: $endpoint"
    ip netns exec gateway etcd --data-dir /root/etcd --listen-client-urls $endpoint --advertise-client-urls $endpoint &>/dev/null &
    start_k3s
    ip route del default
    await health_is 'failing|blocked'
}

persona_binary_truncated() {
    local program=/usr/lib/node_modules/@anthropic-ai/claude-code/bin/claude.exe
    start_persona otto claude
    head -c 8000000 $program >/root/program
    install /root/program $program
    await health_is 'failing|blocked'
}

persona_interpreter_removed() {
    start_persona vera codex "model = 'gpt-5'"
    rm /usr/bin/node
    await health_is 'failing|blocked'
}

persona_state_owner() {
    start_persona vera codex "model = 'gpt-5'"
    chown -R root: /var/lib/zeta/vera/.codex
    await health_is 'failing|blocked'
}

unit_backend_killed() {
    run_etcd catalog Restart=no
    start_unit run_web shop 8080 http://127.0.0.1:2379/version
    kill -KILL "$(systemctl show --value --property MainPID catalog)"
    restart_and_fail
}

unit_file_owner() {
    start_unit run_etcd catalog
    chown root: /var/lib/catalog/data/member/snap/db
    restart_and_fail
}

unit_file_size_limit() {
    start_unit run_etcd catalog
    printf '{"key": "aXRlbQ==", "value": "%s"}' "$(head -c 1000000 /dev/zero | base64 --wrap 0)" >/root/item
    for _ in {1..20}; do
        curl --silent --fail --output /dev/null --data @/root/item http://127.0.0.1:2379/v3/kv/put
    done

    drop_in LimitNOFILE=65536 LimitFSIZE=16M LimitCORE=0
    restart_and_fail
}

unit_noexec_mount() {
    volume /opt
    start_unit run_etcd catalog
    mount -o remount,nosuid,nodev,noexec /opt
    restart_and_fail
}

unit_sandbox() {
    start_unit run_web shop 8080
    drop_in NoNewPrivileges=yes PrivateTmp=yes MemoryDenyWriteExecute=yes ProtectHome=yes
    restart_and_fail
}

unit_settings_emptied() {
    start_unit run_web shop 8080
    truncate --size 0 /etc/shop/settings.json
    restart_and_fail
}
