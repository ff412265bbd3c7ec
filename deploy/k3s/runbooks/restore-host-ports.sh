# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Writes the rules for pods' host ports again. The plugin portmap writes them once, when a pod starts, so they stay lost after a
# flush of iptables or a firewall's reload. This calls it again, with the arguments that containerd has kept.
#
# A pod's annotations are in the same file. They come after the id, the configuration and the names, and their values are strings
# with escaped quotes, so they cannot pass for the ports or the result.

# containerd stops a sandbox before it removes its network.
is_running() { [[ -d /run/k3s/containerd/io.containerd.runtime.v2.task/k8s.io/$1 ]]; }

# read_sandbox FILE: sets id, ports, result, namespace and pod. Fails unless that sandbox runs, and portmap serves it on IPv4.
read_sandbox() {
    local text
    text=$(<"$1")
    [[ $text =~ \"containerId\":\"([0-9a-f]+)\" ]] && id=${BASH_REMATCH[1]} && is_running "$id" &&
        [[ $text =~ \"portMappings\":(\[\{[^]]*\]) ]] && ports=${BASH_REMATCH[1]} &&
        [[ $text =~ \[\"K8S_POD_NAMESPACE\",\"([a-z0-9-]+)\"\] ]] && namespace=${BASH_REMATCH[1]} &&
        [[ $text =~ \[\"K8S_POD_NAME\",\"([a-z0-9.-]+)\"\] ]] && pod=${BASH_REMATCH[1]} &&
        [[ $text =~ ,\"result\":(\{.*\})\}$ ]] && result=${BASH_REMATCH[1]} &&
        [[ $result =~ \"address\":\"[0-9.]+/ && $text =~ \"config\":\"([A-Za-z0-9+/=]+)\" ]] &&
        config=${BASH_REMATCH[1]}
}

# Whether the sandbox's network has portmap as k3s configures it, without any option.
has_plain_portmap() {
    [[ $(base64 --decode <<<"$config" | tr -d '[:space:]') == *'{"type":"portmap","capabilities":{"portMappings":true}}'* ]]
}

# Prints the warning's text and next step. They name at most three pods.
describe_loss() {
    local names="${lost_pods[*]:0:3}" first=${lost_pods[0]}
    names=${names// /, }
    ((${#lost_pods[@]} <= 3)) || names+=" and $((${#lost_pods[@]} - 3)) more"

    echo "iptables has lost the rules for the host ports of $names"
    echo "In act mode, run \`zeta-bft runbooks run $entry\`. Or replace each pod that has a controller:" \
        "\`kubectl -n ${first%/*} delete pod ${first#*/}\`."
}

check() {
    local file rules files=(/var/lib/cni/results/cbr0-*)
    lost=() lost_pods=()
    ((${#files[@]} == 0)) || mapfile -t files < <(grep -lF '"portMappings":[{' -- "${files[@]}")
    ((${#files[@]} > 0)) || does_not_apply "no pod has a host port"

    rules=$(iptables --wait --table nat --list-rules)
    [[ $rules =~ -A\ PREROUTING\ [^$'\n']*-j\ CNI-HOSTPORT-DNAT ]] || rules=''
    for file in "${files[@]}"; do
        if read_sandbox "$file" && [[ $rules != *"$id"* ]] && has_plain_portmap; then
            lost+=("$file")
            lost_pods+=("$namespace/$pod")
        fi
    done
    ((${#lost[@]} > 0)) || does_not_apply "every host port has its rules"
    require_no_recent_step

    # The kubelet brings this chain back within a minute of a reload. Without it, these may not be the tables that k3s uses.
    has_chain iptables mangle KUBE-KUBELET-CANARY || die "iptables shows none of the kubelet's chains"
    describe_loss
}

# portmap ADD|DEL
portmap() {
    local version=0.3.1
    [[ ! $result =~ \"cniVersion\":\"([0-9.]+)\" ]] || version=${BASH_REMATCH[1]}
    printf '{"name":"cbr0","cniVersion":"%s","type":"portmap","runtimeConfig":{"portMappings":%s},"prevResult":%s}' \
        "$version" "$ports" "$result" |
        CNI_COMMAND=$1 CNI_CONTAINERID=$id CNI_NETNS=/nonexistent CNI_IFNAME=eth0 CNI_PATH=$bundled "$bundled/portmap"
}

run() {
    local file output
    for file in "${lost[@]}"; do
        read_sandbox "$file" || continue
        output=$(portmap ADD) || die "portmap has failed for $namespace/$pod: ${output//$'\n'/}"
        # The rules of a pod that has ended meanwhile would take the port from its successor.
        is_running "$id" || portmap DEL
        echo "restored the host ports of $namespace/$pod"
    done
    record_step
}
