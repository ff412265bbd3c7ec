# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# Gives each fault to two sole SQLite servers, one with zeta-bft and one with install.sh's `Restart=always` alone, and prints
# how long each was down. The guarded one must come back. An operator then cures the other.

set_up() {
    add_server guarded
    guard guarded
    put guarded /etc/zeta-bft/conf.d/runbooks.toml <<<'[runbooks.roll-back-config]'
    apply guarded

    add_server plain
}

# time_outage NODE SECONDS: prints the time from now until the node worked for good.
time_outage() {
    local start=$SECONDS result='never down'
    while ((SECONDS < start + $2)); do
        if ! works "$1" &>/dev/null; then
            result="not back within $2 s"
        elif [[ $result == 'not back'* ]]; then
            result="back after $((SECONDS - start)) s"
        fi
        sleep 2
    done
    echo "$result"
}

# compare SECONDS FAULT CURE: the last two are shell commands.
compare() {
    local start node paged_at
    # Outlast the grace after the last start.
    throughout 60 is_healthy guarded
    refill_budget guarded

    start=$EPOCHSECONDS
    for node in guarded plain; do
        on $node sh -c "$2"
        time_outage $node "$1" >"$logs/$node.outage" &
    done
    wait

    paged_at=$(on guarded journalctl --quiet --identifier paged --since "@$start" --output short-unix |
        awk '/ firing [a-z]* k3s / && !found++ { print int($1) }')
    say "${FUNCNAME[1]}: with systemd alone, $(<"$logs/plain.outage"); with zeta-bft, $(<"$logs/guarded.outage")"
    [[ -z $paged_at ]] || say "${FUNCNAME[1]}: first page after $((paged_at - start)) s"
    [[ $(<"$logs/guarded.outage") == back* ]]
    starts_a_pod guarded

    on plain sh -c "$3"
    await works plain
}

restart='systemctl restart --no-block k3s'
cure='systemctl restart k3s'
key=$data/agent/client-kubelet.key

flushed_iptables() { compare 240 'iptables --flush; iptables --table nat --flush' "$cure"; }
a_lost_cni_configuration() { compare 240 "rm $data/agent/etc/cni/net.d/10-flannel.conflist" "$cure"; }
a_hang() { compare 240 'systemctl kill --kill-whom main --signal STOP k3s' "$cure"; }
an_empty_key() { compare 240 ": >$key; $restart" "[ -s $key ] || rm $key; $cure"; }

a_bad_edit() {
    within 600 on guarded test -e /var/lib/zeta-bft-runbooks/k3s.service/config/run
    compare 780 "echo 'kubelet-arg+: [max-podz=50]' >>$config; $restart" "sed -i /max-podz/d $config; $cure"
}

steps set_up flushed_iptables a_lost_cni_configuration a_hang an_empty_key a_bad_edit
say "repairs: $(repairs guarded)"
