# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# What a plain `guard k3s` repairs and explains on a sole server.

copies=/var/lib/zeta-bft-runbooks/k3s.service

set_up() {
    add_server server
    guard server
    await prints 'DNS at 10.43.0.10 answers' explain server
}

# The copies are saved meanwhile.
a_forwarding_loop_is_quoted() {
    kubectl server --namespace kube-system create configmap coredns-custom \
        --from-literal 'loop.server=loop.test:53 {
            loop
            forward . 127.0.0.1
        }' >/dev/null
    kubectl server --namespace kube-system delete pod --selector k8s-app=kube-dns --wait=false >/dev/null

    within 900 prints '[FATAL] plugin/loop' pages server
    prints 'ConfigMap coredns-custom' last_page server
    await prints "the cluster's DNS has failed" explain server
    prints 'k3s: healthy' explain server
}

a_cordon_is_named() {
    kubectl server cordon server >/dev/null
    kubectl server --namespace kube-system delete configmap coredns-custom >/dev/null
    kubectl server --namespace kube-system delete pod --selector k8s-app=kube-dns --wait=false >/dev/null
    await prints 'because it is cordoned' explain server

    kubectl server uncordon server >/dev/null
    within 900 is_resolved server
    repairs_are server
}

an_emptied_token_is_restored() {
    local token
    on server test -f $copies/k3s.stamp -a -f $copies/token -a -f $copies/password
    token=$(on server cat "$data/server/token")
    put server "$config" <<<'disable: [traefik, metrics-server, local-storage, gateway-api-crd]'
    # k3s v1.37 replaces an empty token by itself, but not the zero bytes that a power cut can leave.
    head --bytes ${#token} /dev/zero | put server "$data/server/token" 600
    on server systemctl restart --no-block k3s

    await prints 'runbook restore-token' on server zeta-bft history k3s
    await works server
    [[ $(on server cat "$data/server/token") == "$token" ]]
    within 600 prints 'was kept' on server zeta-bft history k3s
}

has_saved_this_run() { on server grep --recursive --quiet "$(on server systemctl show --value --property InvocationID k3s)" $copies; }

a_rollback_is_turned_on_after_the_fault() {
    within 600 has_saved_this_run
    forget_messages server
    put server "$config.d/typo.yaml" <<<'kubelet-arg: [max-pods=many]'
    on server systemctl restart --no-block k3s
    within 600 prints 'add [runbooks.roll-back-config]' pages server

    put server /etc/zeta-bft/conf.d/runbooks.toml <<<$'[runbooks.roll-back-config]\nunedited_for = "1s"'
    apply server
    await prints 'runbook roll-back-config' on server zeta-bft history k3s
    await works server
}

steps set_up a_forwarding_loop_is_quoted a_cordon_is_named an_emptied_token_is_restored a_rollback_is_turned_on_after_the_fault
