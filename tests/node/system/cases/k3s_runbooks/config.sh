# shellcheck shell=bash disable=SC2034,SC2154 # The variables are shared with support.sh.
# The tests of roll-back-config and roll-back-config-any, for entries.sh.

config=/etc/rancher/k3s/config.yaml
registries=/etc/rancher/k3s/registries.yaml
drop_in=/etc/systemd/system/$unit.d/flags.conf

is_refused() { fails systemctl restart "$unit" 2>/dev/null; }
good_config() { printf '%s\n' 'token: s3cret' 'kubelet-arg:' '  - max-pods=200'; }
good_registries() { printf '%s\n' 'configs:' '  images.test:' '    auth:' '      password: s3cret' 'mirrors:'; }
is_healthy() { starts_as v1.34.1 && runbook remember; }

install_good_config() {
    options=(unedited_for=0)
    mkdir -p "$config.d" "${drop_in%/*}"
    good_config | install -m 600 /dev/stdin "$config"
    good_registries | install -m 600 /dev/stdin "$registries"
    echo K3S_TOKEN=s3cret >environment

    cp /opt/kube/refusals.sh behaviour
    release bin/k3s v1.34.1
    define_unit "$data/bin/k3s" "server \$K3S_ARGS"$'\n'"EnvironmentFile=$data/environment"
}

roll_back_config() {
    install_good_config
    # An edit that the healthy run has not read is never kept.
    starts_as v1.34.1
    echo 'node-label: [a=b' >>"$config"
    runbook remember
    left_alone "no healthy configuration"
    good_config >"$config"
    is_healthy
    left_alone "is the last healthy"

    echo 'node-label: [a=b' >>"$config"
    runbook remember
    left_alone "has not been started"
    is_refused
    options=()
    left_alone "must be 600 s old"
    left_alone "applies in "
    options=(unedited_for=0)
    [[ $(runbook run 2>&1) == "restored $config; the rejected version is $config.zeta-bft-aside" ]]
    [[ $(<"$config") == "$(good_config)" && $(stat -c %a "$config"{,.zeta-bft-aside}) == $'600\n600' ]]
    is_healthy
    grep -rq "$config" /var/lib/zeta-bft-replaced

    # A deployment tool makes the same edit again.
    { echo '# Generated today' && cat "$config.zeta-bft-aside"; } >"$config"
    is_refused
    left_alone "rolled back before"
    { good_config && echo 'node-label: [a=c'; } >"$config"
    is_refused
    left_alone "not known to be healthy"
    good_config >"$config"
    is_healthy
    fails grep -rq "$config" /var/lib/zeta-bft-replaced

    roll_back_component_drop_ins
    roll_back_each_kind_of_file
    fails runuser -u nobody -- grep -rqs s3cret /etc/rancher /var/lib/zeta-bft-* /run/zeta-bft-overrides /run/systemd/generator
    rm -r /etc/rancher/k3s
}

kubelet_config() { printf '%s\n' 'apiVersion: kubelet.config.k8s.io/v1beta1' 'kind: KubeletConfiguration' "$@"; }

roll_back_component_drop_ins() {
    local kubelet=agent/etc/kubelet.conf.d runtime=agent/etc/containerd/config-v3.toml.d kept=/var/lib/zeta-bft-runbooks/$unit/config
    mkdir -p $kubelet $runtime
    printf 'version = 2\nimports = ["%s/*.toml"]\n' "$data/$runtime" >agent/etc/containerd/config.toml
    echo "cd $data && . /opt/k3s_runbooks/components.sh" >>behaviour

    # An earlier release's copy says nothing about a drop-in.
    kubelet_config 'maxPods: 200' >$kubelet/40-site.conf
    rm "$kept/covers-components"
    left_alone "is the last healthy"
    is_healthy
    [[ $(ls "$kept/files$data/$kubelet") == 40-site.conf ]]

    kubelet_config 'maxPods: many' >$kubelet/40-site.conf
    is_refused
    [[ $(runbook run | grep -c ^restored) == 1 && $(<$kubelet/40-site.conf) == *200 ]]
    is_healthy

    kubelet_config 'evictionHard:' '  memory.available: [' >$kubelet/50-added.conf
    is_refused
    runbook run
    left_alone "is the last healthy"
    is_healthy

    echo '[plugins' >$runtime/gpu.toml
    is_refused
    left_alone "does not apply"
    entry=roll-back-config-any runbook run
    is_healthy

    # A removal is kept too, although the directory changes after the start.
    rm $kubelet/40-site.conf
    starts_as v1.34.1
    touch $kubelet/10-cli-config.conf
    runbook remember
    left_alone "is the last healthy"
    cp /opt/kube/refusals.sh behaviour
}

roll_back_each_kind_of_file() {
    echo 'kubelet-arg+: ["max-pod=250"]' >"$config.d/more pods.yaml"
    is_refused
    runbook run
    is_healthy

    # The command is unchanged, apart from the flag.
    printf '[Service]\nExecStart=\n%s\n' "ExecStart=$data/bin/k3s server \$K3S_ARGS --node-lable a=b" >"$drop_in"
    systemctl daemon-reload
    is_refused
    runbook run
    is_healthy

    echo 'K3S_ARGS="--node-lable=c=d"' >>environment
    is_refused
    runbook run
    is_healthy

    echo '  docker.io: {endpoint: [' >>"$registries"
    systemctl restart --no-block "$unit"
    await runbook check
    runbook run
    is_healthy

    # k3s fails for another reason, after a good edit.
    echo 'debug: true' >>"$config"
    echo 'say fatal "no default routes found"; exit 1' >>behaviour
    is_refused
    left_alone "no error that names"
}

roll_back_config_any() {
    install_good_config
    is_healthy
    judges_keys
    finds_keys_in_errors

    printf '%s\n' 'token: changed' 'node-label: [' >"$config"
    rm "$registries"
    is_refused
    entry=roll-back-config left_alone "needs approval"
    repairs
    [[ $(cat "$config" "$registries") == "$(good_config && good_registries)" && $(stat -c %a "$registries") == 600 ]]
    undo_twice
    [[ $(<"$config") == *changed* && ! -e $registries ]]

    # The undo leaves a file that the operator has corrected.
    is_refused
    runbook run
    echo 'token: corrected' >"$config"
    runbook undo
    [[ $(<"$config") == 'token: corrected' ]]
    rm -r /etc/rancher/k3s
}

# Each line has whether an added text may be rolled back automatically, the function that reads it, and the text.
judges_keys() (
    # shellcheck source=/dev/null
    source /opt/deploy/k3s/runbooks/config-keys.sh
    while read -r expected reader text; do
        found=yes
        while read -r key _; do
            is_harmless_key "$key" || is_unknown_key "$key" 'unknown flag: --max-pod' || found=no
        done < <(printf '%b\n' "$text" | "$reader")
        [[ $found == "$expected" ]] || { echo "expected $expected for $text" >&2; exit 1; }
    done <<'END'
yes config_keys node-label:\n\t- "a=b"\n- c=d
yes config_keys nonsense: [
yes config_keys kubelet-arg: ["--max-pod=1", "eviction-hard=memory.available<1Gi,nodefs.available<5%"] # more pods
no config_keys kubelet-arg: [max-pod=1,anonymous-auth=false]
no config_keys kube-apiserver-arg:\n  - audit-log-path=/a
no config_keys node-label: a\n  token: b
no config_keys "server" https://a
no config_keys disable+: [traefik
no config_keys --cluster-cidr=10.0.0.0/8
no config_keys datastore_endpoint: a
no config_keys tls-san:\n- a
no config_keys debug: true\n{"token": "a"}
yes kubelet_keys kind: Kubelet\nimageGCHighThresholdPercent: 1\nkubeReserved:\n  cpu: a
no kubelet_keys maxPods: 1\n  readOnlyPort: 0
no kubelet_keys authentication:\n  anonymous:\n    enabled: false
no kubelet_keys maxPods: 1\n"clusterDNS": [
yes registry_keys mirrors:\n  docker.io:\n    endpoint: https://a
no registry_keys mirrors:\n  a:\n    tls:
no registry_keys config:\n  a:\n    password: b
yes assignment_keys K3S_ARGS=--kubelet-arg max-pods=1 --debug
no assignment_keys K3S_ARGS=--kubelet-arg --read-only-port=0
no assignment_keys K3S_ARGS=--debug -t a
no assignment_keys K3S_URL=https://a
no assignment_keys ProtectSystem=strict
END
)

finds_keys_in_errors() (
    # shellcheck source=/dev/null
    source /opt/deploy/k3s/runbooks/config-keys.sh
    while read -r key error; do
        names_key "$error" "${key%:}" || { echo "$key is not found in $error" >&2; exit 1; }
        fails names_key "$error" debug
        [[ $key == kubelet-arg/max-pods: ]] || fails names_key "$error" kubelet-arg/max-pods
    done < <(grep -v '^#' /opt/kubelet-errors.txt)
)
