#!/bin/bash
# Runs on one node of the downtime benchmark.
#
#   k3s.sh set_up zeta-bft|systemd
#   k3s.sh measure FAULT SECONDS      prints the downtime, `works` or `fails`, and the first page's delay and cause
set -Eeuo pipefail

data=/var/lib/rancher/k3s
config=/etc/rancher/k3s/config.yaml

# shellcheck source=tests/node/system/cases/k3s_outages/support.sh
source /opt/k3s_outages/support.sh
# shellcheck source=tests/node/system/cases/k3s_outages/node.sh
source /opt/k3s_outages/node.sh

set_up() {
    prepare_host
    build_image
    mkdir -p /etc/systemd/system/k3s.service.d
    printf '[Service]\nRestartSec=5s\n' >/etc/systemd/system/k3s.service.d/as-shipped.conf

    # The kubelet's flags are checked first, or each failing start would take CPU time from the other nodes.
    cat >/root/k3s <<END
#!/bin/bash
kubelet \$(sed -n 's/^kubelet-arg: /--/p' $config) --version >/dev/null || exit
exec bash /opt/k3s_outages/k3s.sh "\$@"
END
    install_k3s /root/k3s
    ctr images import /root/images.tar >/dev/null
    start_pod web

    [[ $1 == systemd ]] || guard
    await pod_answers web
    await works
}

# All timings are the defaults. The host's clock may be unsynchronised.
guard() {
    cat >/etc/zeta-bft/conf.d/50-bench.toml <<'END'
mode = "act"
personas = { otto.command = ["/bin/date"], lior.command = ["/bin/date"], vera.command = ["/bin/date"] }
page.command = ["/bin/sh", "-c", 'echo "$ZETA_BFT_PAGE_SUBJECT $(date +%s) $ZETA_BFT_PAGE_CAUSE $1" | systemd-cat -t paged', "page"]
END
    zeta-bft guard k3s >/dev/null
    kubectl create --filename "$data/server/manifests/zeta-bft.yaml" >/dev/null
    cat >>/etc/zeta-bft/conf.d/k3s.toml <<'END'
ignored_faults = ["clock-unsynchronised", "clock-unsynchronised-but-well"]

[runbooks.roll-back-config]
END
    systemctl --quiet enable --now zeta-bft.target
}

# Whether the kubelet answers, and the API server says through its Service that the Node is Ready.
works() {
    local tls=$data/server/tls
    [[ $(curl --silent --max-time 5 --cacert $tls/server-ca.crt --cert $tls/client-admin.crt --key $tls/client-admin.key \
        "https://10.43.0.1/api/v1/nodes/$HOSTNAME?pretty=false" http://127.0.0.1:10248/healthz) == *'"Ready","status":"True"'*ok ]]
}

inject() {
    case $1 in
        'k3s hang') kill -STOP "$(pgrep --exact kube-apiserver)" ;;
        'k3s empty key') : >$data/agent/client-kubelet.key && systemctl restart --no-block k3s ;;
        'k3s bad edit') echo 'kubelet-arg: max-pod=250' >>$config && systemctl restart --no-block k3s ;;
        'k3s lost CNI') rm $data/agent/etc/cni/net.d/10-flannel.conflist ;;
        'k3s flushed iptables') iptables --table nat --flush ;;
    esac
}

measure() {
    local start=$EPOCHSECONDS downtime=0 state=works asked paged_at cause
    works
    forget_notices
    inject "$1"

    while ((EPOCHSECONDS < start + $2)); do
        asked=$EPOCHSECONDS
        if works; then state=works; else state=fails; fi
        sleep 2
        [[ $state == works ]] || downtime=$((downtime + EPOCHSECONDS - asked))
    done

    notices >&2
    ! systemctl --quiet is-active zeta-bft-warden || history >&2
    read -r paged_at cause _ < <(notices) || true
    echo "$downtime $state ${paged_at:+$((paged_at - start)) $cause}"
}

"$@"
