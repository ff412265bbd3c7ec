# shellcheck shell=bash
# Sets up the node and its subject. Each `start_...` function sets `subject` and `unit`, and returns when the subject is healthy.

data=/var/lib/rancher/k3s
tls=$data/server/tls
units=/etc/systemd/system

await() {
    local deadline=$((SECONDS + 90))
    until "$@" &>/dev/null; do
        ((SECONDS < deadline)) || { echo "timed out: $*" && zeta-bft status; return 1; }
        sleep 0.5
    done
}

# write FILE LINE...
write() {
    mkdir -p "${1%/*}"
    printf '%s\n' "${@:2}" >"$1"
}

# Hides the host's name servers and the name of its kernel build. The mount exists only in the node.
hide_host() {
    write /etc/resolv.conf 'nameserver 127.0.0.1'
    write /run/osrelease "$(uname -r | grep -o '^[0-9.]*')"
    mount --bind /run/osrelease /proc/sys/kernel/osrelease
}

# Gives the node an address and a default route. The gateway is a network namespace inside the node, and leads nowhere.
connect() {
    ip netns add gateway
    ip link add eth0 up type veth peer name lan netns gateway
    ip -n gateway link set lo up
    ip -n gateway link set lan up
    ip -n gateway address add 192.0.2.1/24 dev lan
    ip -n gateway address add 198.51.100.5/32 dev lo

    ip address add 192.0.2.10/24 dev eth0
    ip route add default via 192.0.2.1
}

# volume DIRECTORY
volume() {
    mkdir -p "$1"
    mount -t tmpfs -o size=400M,nr_inodes=4000,mode=755 tmpfs "$1"
}

# drop_in LINE...: adds settings to the subject's unit, as `systemctl edit` does.
drop_in() {
    write "$units/$unit.d/override.conf" '[Service]' "$@"
    systemctl daemon-reload
}

health_is() {
    local report
    report=$(zeta-bft quorum --json || :)
    grep -qE "\"health\": ?\"($1)\"" <<<"$report"
}

all_healthy() { zeta-bft quorum && ! health_is unknown; }

# guard LINE...: starts the committee with this configuration.
guard() {
    write /etc/zeta-bft/conf.d/60-subject.toml "$@"
    systemctl enable --quiet --now zeta-bft.target
    await all_healthy
}

has_logged() { journalctl --quiet --unit "$unit" --grep "$1"; }
has_failed_twice() { (($(has_logged 'Failed with result' | wc -l) >= 2)); }

restart_and_fail() {
    systemctl restart --no-block "$unit"
    await has_failed_twice
}

kubectl() {
    command kubectl --server https://127.0.0.1:6443 --certificate-authority $tls/server-ca.crt \
        --client-certificate $tls/client-admin.crt --client-key $tls/client-admin.key "$@"
}

# install_k3s [LINE...]: the lines are added to config.yaml.
install_k3s() {
    connect
    volume $data/server/db
    mkdir -p $data/agent/containerd
    write $data/agent/etc/containerd/config.toml 'version = 2' 'disabled_plugins = ["io.containerd.grpc.v1.cri"]'
    write /etc/rancher/k3s/config.yaml 'node-ip: 192.0.2.10' 'flannel-backend: none' 'disable-kube-proxy: true' "$@"

    install launcher.sh /usr/local/bin/k3s
    install ../kube/k3s.sh /usr/local/lib/k3s
    cp ../kube/kubelet* $units
    sed '/modprobe/d; s/^RestartSec=.*/RestartSec=3s\nNotifyAccess=all/' ../kube/k3s.service >$units/k3s.service
}

issue_credential() {
    local directory=/etc/zeta-bft/k3s
    install -D -m 644 $tls/server-ca.crt $directory/ca.crt
    openssl req -new -config $tls/openssl.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
        -subj /O=zeta-bft/CN=zeta-bft:node1 -keyout $directory/client.key |
        openssl x509 -req -CA $tls/client-ca.crt -CAkey $tls/client-ca.key -days 365 -extfile $tls/openssl.cnf \
            -extensions client -out $directory/client.crt
    chgrp zeta-bft-agents $directory/client.key
    chmod 640 $directory/client.key
}

start_k3s() {
    subject=k3s
    unit=k3s.service
    [[ -e $units/$unit ]] || install_k3s 'cluster-init: true'

    systemctl start kubelet.socket
    systemctl enable --quiet --now $unit
    await kubectl get --raw /readyz
    kubectl create --validate=false -f ../k3s/rbac.yaml
    kubectl create --validate=false -f - <<<'{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node1"},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}}'
    issue_credential

    guard "$(</root/k3s.toml)"
    await compgen -G '/var/lib/zeta-bft/agent-*/stable-k3s.json'
}

is_listening() { [[ $(ss -Hltn "sport = $1") ]]; }

# run_service NAME PORT COMMAND [SETTING...]
run_service() {
    write "$units/$1.service" '[Install]' WantedBy=multi-user.target \
        '[Service]' User=daemon "StateDirectory=$1" "ExecStart=$3" Restart=on-failure RestartSec=1s "${@:4}"
    systemctl enable --quiet --now "$1"
    await is_listening "$2"
}

# run_etcd NAME [SETTING...]
run_etcd() {
    install -D /usr/bin/etcd "/opt/$1/etcd"
    run_service "$1" 2379 "/opt/$1/etcd --data-dir /var/lib/$1/data" Type=notify "${@:2}"
}

# run_web NAME PORT [BACKEND]
run_web() {
    install -D -m 644 shop.js "/opt/$1/main.js"
    write "/etc/$1/settings.json" "{\"port\": $2, \"backend\": \"${3:-}\"}"
    run_service "$1" "$2" "/usr/bin/node /opt/$1/main.js /etc/$1/settings.json"
}

# start_unit RUN_FUNCTION NAME [ARGUMENT...]
start_unit() {
    subject=$2
    unit=$2.service
    connect
    "$@"
    guard "[subjects.$subject]" 'kind = "unit"' "unit = '$unit'"
}

# start_persona NAME CLI [SETTING...]: the node has no network but loopback, where the mock API listens.
start_persona() {
    subject=$1
    unit=zeta-$1.service

    # The disk has failed ticks from the time of `init`, when no CLI was installed.
    rm -rf "/var/lib/zeta/$1/.local/state/zeta-bft-last-ticks"
    write /run/vendor-mode ok
    systemctl start vendor.service
    await is_listening 8999

    guard "[personas.$1]" "harness = '$2'" "prompt = 'Say ok.'" "tick_interval = '3s'" "${@:3}"
    await has_logged 'tick succeeded'
}
