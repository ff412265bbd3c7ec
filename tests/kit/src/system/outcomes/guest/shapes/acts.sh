#!/bin/sh
# acts.sh FUNCTION: one act of the test. `shapes/mod.rs` has their order, and sets $CLOCK and $SLACK, in seconds.
set -eu
# shellcheck source=tests/kit/src/system/outcomes/guest/shapes/operator.sh
. /opt/outcomes/shapes/operator.sh
# shellcheck source=tests/kit/src/system/outcomes/guest/shapes/units.sh
. /opt/outcomes/shapes/units.sh
# shellcheck source=tests/kit/src/system/outcomes/guest/shapes/faults.sh
. /opt/outcomes/shapes/faults.sh

KEYS=/etc/zeta-bft/keys

guarded_units() {
    sed -n 's/^\[subjects\.\(.*\)\]$/\1/p' $CONFIG
}

is_healthy() {
    zeta-bft status >/dev/null
}

has_all_voters() {
    zeta-bft quorum --json | grep -q '"vendors_live":3'
}

# A unit that nothing has triggered yet records nothing itself.
await_committee() {
    for name in idle-job idle-socket busy-socket; do
        systemctl -q is-active "$(unit_of $name)"
        note $name works and is idle
    done
    within 60 has_all_voters
}

expect_health() {
    within 20 is_healthy || note node misses "is not healthy in \`status\` $1: $(zeta-bft status | head -n 1)"
}

set_up() {
    chmod 666 /srv/events
    chmod 755 /opt/outcomes/call.sh /opt/outcomes/k3s
    install_all

    printf '%s\n' "mode = 'act'" "page.webhook = '$WEBHOOK'" >/etc/zeta-bft/conf.d/60-node.toml
    if [ "$CLOCK" != 300 ]; then
        printf '%s\n' "policy.page_interval = '${CLOCK}s'" "personas.otto.tick_interval = '$((CLOCK / 5))s'" \
            >>/etc/zeta-bft/conf.d/60-node.toml
    fi
    zeta-bft init --refresh
    systemctl daemon-reload
    systemctl start multi-user.target
    systemctl enable --now zeta-bft.target

    await_committee
    within 60 test -e /var/lib/zeta/otto/.zeta-bft-rollback/otto/manifest.json
    expect_health "after its set-up"
}

upgrade() {
    note node is-upgraded
    dpkg -i /root/zeta-bft.deb
    note node reboots
}

stop_and_start() {
    await_committee
    expect_health "after a reboot"
    request_busy_socket

    # The apps go down with their dependencies, and shop-part with its target.
    subjects="$(guarded_units) k3s vera"
    for name in $subjects; do
        case $name in
        *-app | shop-part) intend "$name" "the operator stopped its dependency or target" ;;
        esac
    done
    systemctl stop shop.target
    for name in $subjects; do
        case $name in
        *-app | shop-part | busy-socket) ;;
        *) stop_by_hand "$name" ;;
        esac
    done
    sleep $((CLOCK + 8))

    systemctl start shop.target
    for name in $subjects; do
        start_by_hand "$name"
    done
    expect_health "after its units were started again"
}

faults() {
    await_committee
    # Let the agents see the probes pass.
    sleep 3

    scenarios=$(sed -n 's/^\(when_.*\)() {$/\1/p' /opt/outcomes/shapes/faults.sh)
    for scenario in $scenarios; do
        sh "$0" "$scenario" || note node misses "could not play $scenario" &
    done
    wait
}

kill_main_process() {
    systemctl kill --kill-whom=main --signal=KILL "$1"
}

break_agents() {
    for persona in lior vera; do
        note $persona/agent fails without its key
        mv $KEYS/$persona.pem /root/
        kill_main_process zeta-bft-agent@$persona.service
    done
    sleep 2
    signal unseen-crash KILL
}

break_warden() {
    note warden fails with an empty key
    cp $KEYS/warden.pem /root/
    : >$KEYS/warden.pem
    kill_main_process zeta-bft-warden.service
}

mend_watchers() {
    cat /root/warden.pem >$KEYS/warden.pem
    mv /root/lior.pem /root/vera.pem $KEYS/
    systemctl restart zeta-bft-warden.service zeta-bft-agent@lior.service zeta-bft-agent@vera.service
    for watcher in warden lior/agent vera/agent; do
        note $watcher works
    done
    expect_repair unseen-crash $REPAIR
}

"$@"
