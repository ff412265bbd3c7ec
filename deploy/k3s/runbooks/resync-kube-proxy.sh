# shellcheck shell=bash
# Has kube-proxy write its rules again. It does so within 30 s once its canary chains are gone, but `iptables --flush` leaves
# them. A firewall's reload that deletes the chains, or that keeps kube-proxy's rules, needs no help.

canary=KUBE-PROXY-CANARY

# is_flushed IPTABLES: whether the chain of Services exists, but is empty or is never reached.
is_flushed() {
    local rules
    rules=$("$1" --wait --table nat --list-rules 2>/dev/null) || return 1
    [[ $rules == *'-N KUBE-SERVICES'* ]] || return 1
    ! grep -q '^-A KUBE-SERVICES ' <<<"$rules" || ! grep -q '^-A OUTPUT .*-j KUBE-SERVICES$' <<<"$rules"
}

check() {
    local program
    flushed=()
    for program in iptables ip6tables; do
        if is_flushed $program && has_chain $program mangle $canary; then
            flushed+=("$program")
        fi
    done
    ((${#flushed[@]} > 0)) || does_not_apply "kube-proxy has its rules, or will notice their loss by itself"
    require_no_recent_step
}

run() {
    local program table
    for program in "${flushed[@]}"; do
        for table in filter nat mangle; do
            ! has_chain "$program" $table $canary || "$program" --wait --table $table --delete-chain $canary
        done
    done
    echo "deleted the chain $canary"
    record_step
}
