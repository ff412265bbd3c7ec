# shellcheck shell=sh
# The units, and the configuration that guards them. The names are not English words, so that the judge can find them in a page.

UNITS=/etc/systemd/system
CONFIG=/etc/zeta-bft/conf.d/50-shapes.toml
DAEMON='/usr/bin/perl /opt/outcomes/shapes/daemon.pl'

# unit FILE LINE...
unit() {
    file=$UNITS/$1
    shift
    printf '%s\n' "$@" >"$file"
}

# enabled FILE LINE...
enabled() {
    unit "$@" '[Install]' WantedBy=multi-user.target
    ln -sf "$UNITS/$1" "$UNITS/multi-user.target.wants/"
}

# guard NAME [LINE...]
guard() {
    mkdir -p "/srv/$1"
    printf '%s\n' "[subjects.$1]" "kind = 'unit'" "unit = '$1.service'" >>$CONFIG
    shift
    printf '%s\n' "$@" >>$CONFIG
}

# probe NAME [SECONDS]: gives a probe to the subject that was guarded last. SECONDS is the time that its start may take.
probe() {
    port=$((8000 + $(wc -l <$CONFIG)))
    echo $port >"/srv/$1/port"
    printf '%s\n' "probe.http = 'http://127.0.0.1:$port/'" "probe.interval = '2s'" "probe.grace = '${2:-60}s'" \
        "probe.silence = '$((CLOCK * 3 / 5))s'" "probe.slow_start = '${2:-$((2 * CLOCK))}s'" >>$CONFIG
}

# service NAME [LINE...]: an enabled, guarded daemon. The lines continue its [Service] section.
service() {
    name=$1
    shift
    enabled "$name.service" '[Service]' "ExecStart=$DAEMON $name" "$@"
    guard "$name"
}

# dependent NAME KIND OTHER [LINE]
dependent() {
    service "$1" '[Unit]' "$2=$3.service" "After=$3.service" "${4:-}"
}

# timer_job NAME DELAY: the timer fires once per boot. With OnActiveSec=, it would fire again after each daemon-reload.
# systemd lists the service as disabled.
timer_job() {
    unit "$1.service" '[Service]' Type=oneshot "ExecStart=$DAEMON $1 job" '[Install]' WantedBy=multi-user.target
    enabled "$1.timer" '[Timer]' "OnStartupSec=$2" OnUnitActiveSec=1d AccuracySec=100ms
    guard "$1"
}

# socket_service NAME PORT: it exits with 0 whenever it is idle.
socket_service() {
    unit "$1.service" '[Service]' "ExecStart=$DAEMON $1 socket"
    enabled "$1.socket" '[Socket]' "ListenStream=127.0.0.1:$2"
    guard "$1"
}

install_dependencies() {
    service crash-db Type=notify
    dependent bound-app BindsTo crash-db
    dependent requiring-app Requires crash-db

    service boot-db Type=notify
    dependent boot-bound-app BindsTo boot-db
    dependent boot-requiring-app Requires boot-db

    service held-db Type=notify
    dependent retired-app BindsTo held-db
    dependent rival-app BindsTo held-db Conflicts=standby.service
    unit standby.service '[Service]' 'ExecStart=/bin/sleep infinity'

    enabled stack.target '[Unit]' Description=Stack
    dependent stacked-app BindsTo held-db PartOf=stack.target
    service displaced-unit
    service briefly-displaced
    service paused-for-task
    unit task.service '[Unit]' Conflicts=paused-for-task.service '[Service]' Type=oneshot ExecStart=/bin/true

    service paused-db Type=notify
    dependent forgotten-app Requires paused-db
    enabled shop.target '[Unit]' Description=Shop
    service shop-part '[Unit]' PartOf=shop.target

    service backup-db Type=notify
    dependent backup-web Wants backup-db
    probe backup-web 5
    service stopped-db Type=notify
    dependent wanting-web Wants stopped-db
}

install_types() {
    enabled forking-daemon.service '[Service]' Type=forking PIDFile=/srv/forking-daemon/pid \
        "ExecStart=$DAEMON forking-daemon fork"
    guard forking-daemon

    enabled oneshot-daemon.service '[Service]' Type=oneshot RemainAfterExit=yes "ExecStart=$DAEMON oneshot-daemon fork"
    guard oneshot-daemon
    probe oneshot-daemon 5

    install /opt/outcomes/shapes/sysv.sh /etc/init.d/sysv-script
    update-rc.d sysv-script defaults
    guard sysv-script
    probe sysv-script 5

    timer_job timer-job 1s
    timer_job idle-job 1d
    socket_service busy-socket 7001
    socket_service idle-socket 7002
}

install_exits() {
    service stray-term Restart=on-failure
    enabled stray-term.timer '[Timer]' OnStartupSec=1s AccuracySec=100ms
    service exit-zero
    service meant-zero
    echo "exit0 = 'operator'" >>$CONFIG
    enabled meant-zero.timer '[Timer]' OnStartupSec=1s AccuracySec=100ms
    unit delayed-daemon.service '[Service]' "ExecStart=$DAEMON delayed-daemon"
    enabled delayed-daemon.timer '[Timer]' OnStartupSec=1s AccuracySec=100ms
    guard delayed-daemon
    service says-stopping Type=notify
    service bad-config Restart=always RestartPreventExitStatus=78
    service unseen-crash

    # The reload is still under way when the daemon ends.
    for shape in fails-on-reload killed-by-reload; do
        service $shape "ExecReload=/bin/kill -HUP \$MAINPID" 'ExecReload=/bin/sleep 2'
    done
    service asserting-unit '[Unit]' 'AssertPathExists=!/srv/asserting-unit/unfit'
    service time-limited Type=notify
}

install_starts() {
    service hung-start Type=notify TimeoutStartSec=infinity
    service long-restart Type=notify

    for shape in slow-start slower-start boot-broken; do
        service $shape
        probe $shape
    done
    service long-grace
    probe long-grace $((11 * CLOCK))
    service short-grace
    probe short-grace 5
}

# These can never be healthy, so they come with the faults.
install_mistakes() {
    guard missing-unit

    mkdir -p /root/.config/systemd/user
    printf '%s\n' '[Service]' 'ExecStart=/bin/sleep infinity' >/root/.config/systemd/user/desktop-unit.service
    guard desktop-unit

    service never-passed
    probe never-passed
    touch /srv/never-passed/no-backend
}

# The stand-ins for k3s and the CLIs cannot record their own start and end.
record_runs() {
    mkdir -p "$UNITS/$(unit_of "$1").d" "/srv/$1/data"
    chmod 777 "/srv/$1/data"
    echo 0 >"/srv/$1/version"
    unit "$(unit_of "$1").d/record.conf" '[Service]' ExecStartPre= \
        "ExecStartPre=+/opt/outcomes/call.sh $1 record starts" "ExecStopPost=+/opt/outcomes/call.sh $1 record exits"
}

install_stand_ins() {
    for persona in otto lior vera; do
        record_runs $persona
        runuser -u zeta-$persona -- mkdir -p /var/lib/zeta/$persona/.local/bin
        ln -s /bin/bash /srv/$persona/node
        /opt/outcomes/call.sh $persona install_release good
    done

    # If systemd restarted k3s, its exit would not need a repair.
    record_runs k3s
    unit k3s-agent.service.d/restart.conf '[Service]' Restart=no
    systemctl enable --no-reload k3s-agent.service
}

install_all() {
    unit record-boot.service '[Unit]' DefaultDependencies=no Before=sysinit.target \
        '[Service]' Type=oneshot RemainAfterExit=yes 'ExecStart=/bin/sh /opt/outcomes/shapes/acts.sh note node boots' \
        '[Install]' WantedBy=sysinit.target
    systemctl enable --no-reload record-boot.service

    install_dependencies
    install_types
    install_exits
    install_starts
    install_stand_ins
}
