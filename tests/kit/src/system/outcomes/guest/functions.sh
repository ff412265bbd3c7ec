# shellcheck shell=sh
# Functions for the faults, the units and the stand-in CLI. They act on the subject $NAME, whose unit is $UNIT.

# shellcheck source=tests/kit/src/system/outcomes/guest/damage.sh
. /opt/outcomes/damage.sh

# Appends an event to the log that the test reads.
record() {
    read -r uptime _ </proc/uptime
    echo "$uptime $NAME $*" >>/srv/events
}

# Stops the main process and sets $pid. Fails if there is none.
suspend_process() {
    pid=$(systemctl show -P MainPID "$UNIT")
    [ "$pid" != 0 ] && kill -STOP "$pid"
}

hang() {
    suspend_process || return 0
    record hangs
}

# The process is stopped first, so that it cannot record any work after this failure.
crash() {
    suspend_process || return 0
    record fails killed
    kill -KILL "$pid" || true
}

# Writes twice, because the subject's own temporary file may hold a block during the first attempt.
fill_disk() {
    touch disk-is-full
    for _ in 1 2; do
        cat /dev/zero >>data/filler 2>/dev/null || sleep 0.05
    done
}

# The disk is a tmpfs, so it has to be filled again after a reboot.
before_start() {
    record starts
    if [ -e disk-is-full ] && [ ! -e data/filler ]; then
        fill_disk
    fi
}

# install_release good|bad|kills-wrapper: gives a service a new version number, or a persona a new CLI.
install_release() {
    version=$(($(cat version) + 1))
    echo "$version" >version

    if [ -e cli ]; then
        program=/var/lib/zeta/$NAME/.local/bin/$(cat cli)
        sed "1s|/bin/sh|$PWD/node|; s/@NAME@/$NAME/; s/@VERSION@/$version/; s/@QUALITY@/$1/" \
            /opt/outcomes/cli.sh >"$program.new"
        chown "zeta-$NAME:" "$program.new"
        chmod 755 "$program.new"
        mv "$program.new" "$program"
    fi
    record "gets-$1-release" "$version"
}

# edit_k3s FILE TEXT: a bad edit, which a crash then reveals.
edit_k3s() {
    echo "$2" >"/etc/rancher/k3s/$1"
    crash
}

add_k3s_flag() {
    printf '[Service]\nExecStart=\nExecStart=/opt/outcomes/k3s agent %s\n' "$1" >"/etc/systemd/system/$UNIT.d/flag.conf"
    systemctl daemon-reload
    crash
}

# The step of a runbook.
restore_file() {
    record runbook restores "$1"
    cp "$1" "$1.before"
    echo valid >"$1"
}

undo_restore_file() {
    record runbook undoes "$1"
    [ ! -e "$1.before" ] || mv "$1.before" "$1"
}
