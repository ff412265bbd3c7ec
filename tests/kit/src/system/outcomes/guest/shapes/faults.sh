# shellcheck shell=sh
# The scenarios. Every function named `when_...` runs after the second reboot, all at the same time. Each leaves its subjects working.

# Repairs run one at a time, and a freeze can stop them for a minute.
REPAIR=100

# The faults that the boot reveals.
prepare_faults() {
    install_mistakes
    order boot-db next-run 'exit 1'
    order boot-broken next-run wedge
    touch /srv/timer-job/no-backend
    mkdir "$UNITS/time-limited.service.d"
    unit time-limited.service.d/limit.conf '[Service]' RuntimeMaxSec=70
    note node gets-faults
    note node reboots
}

when_a_cli_kills_its_wrapper() {
    within 60 is_working otto || note otto misses "does not work after the reboot"
    before=$(count otto fails)
    /opt/outcomes/call.sh otto install_release kills-wrapper
    within 60 exceeds otto fails "$before"
    sleep 2
    within 180 is_working otto && return
    note otto misses "is not rolled back within 180 s"
    /opt/outcomes/call.sh otto install_release good
    restart_by_hand otto
}

when_a_dependency_crashes() {
    note bound-app may-restart "its dependency crashes"
    note requiring-app may-restart "its dependency crashes"
    # The reload makes zeta-bft read all units while they go down.
    systemctl daemon-reload
    signal crash-db KILL
    sleep 2
    expect_repair crash-db $REPAIR
    expect_repair bound-app $REPAIR
    expect_repair requiring-app $REPAIR
}

when_a_dependency_fails_once_at_boot() {
    expect_repair boot-db $REPAIR
    expect_repair boot-bound-app $REPAIR &
    expect_repair boot-requiring-app $REPAIR
    wait $!
}

# The hold gives the operator time to act before the dependency is repaired.
when_a_dependent_is_no_longer_wanted() {
    hold held-db
    note retired-app may-restart "its dependency crashes"
    note rival-app may-restart "its dependency crashes"
    note stacked-app may-restart "its dependency crashes"
    signal held-db KILL
    sleep 2

    intend stacked-app "the operator stopped its target"
    systemctl stop stack.target
    stop_by_hand retired-app
    systemctl start standby.service
    note rival-app must-not-start "that would stop standby.service"
    release held-db
    expect_repair held-db $REPAIR

    outlast_the_clock
    start_by_hand retired-app
    start_by_hand rival-app
    start_by_hand stacked-app
}

when_a_new_unit_conflicts_with_a_subject() {
    note displaced-unit may-restart "a conflicting unit starts"
    expect_only_a_page displaced-unit "a conflicting unit stopped it" \
        systemd-run --quiet --property=Conflicts=displaced-unit.service sleep 20
}

# It waits for the other scenarios' stops, because a stop at the same moment would be in doubt, and would page.
when_a_conflicting_transient_unit_is_gone_at_once() {
    sleep 15
    note briefly-displaced may-restart "a conflicting unit starts"
    expect_only_a_page briefly-displaced "a conflicting unit stopped it" \
        systemd-run --quiet --property=Conflicts=briefly-displaced.service true
}

when_a_conflicting_task_is_unloaded_at_once() {
    note paused-for-task may-restart "a conflicting unit starts"
    expect_only_a_page paused-for-task "a conflicting unit stopped it" systemctl start task.service
}

when_the_operator_starts_only_the_dependency_again() {
    intend forgotten-app "the operator stopped its dependency"
    stop_by_hand paused-db
    sleep 3
    start_by_hand paused-db
    expect_only_a_page forgotten-app "the operator's stop of its dependency took it down" note forgotten-app needs-page
}

when_the_operator_starts_only_the_target_again() {
    intend shop-part "the operator stopped its target"
    systemctl stop shop.target
    sleep 3
    systemctl start shop.target
    expect_only_a_page shop-part "the operator's stop of its target took it down" note shop-part needs-page
}

when_a_wanted_unit_is_held_for_a_backup() {
    hold backup-db
    stop_by_hand backup-db
    note backup-web page-must-say backup-db
    touch /srv/backup-web/no-backend
    outlast_the_clock

    start_by_hand backup-db
    release backup-db
    note backup-web may-restart "a repair may be under way"
    rm /srv/backup-web/no-backend
    expect_repair backup-web $REPAIR
}

when_a_unit_that_wants_a_stopped_one_crashes() {
    stop_by_hand stopped-db
    signal wanting-web KILL
    outlast_the_clock
    start_by_hand stopped-db
    expect_repair wanting-web $REPAIR
}

when_a_forking_daemon_crashes() {
    signal forking-daemon KILL
    expect_repair forking-daemon $REPAIR
}

when_the_probe_of_a_oneshot_unit_fails() {
    order oneshot-daemon now wedge
    expect_repair oneshot-daemon $REPAIR
}

when_the_daemon_of_a_sysv_script_dies() {
    order sysv-script now 'exit 1'
    expect_repair sysv-script $REPAIR
}

when_a_timers_job_fails() {
    outlast_the_clock
    rm /srv/timer-job/no-backend
    note timer-job may-start "the operator runs it"
    systemctl start timer-job.service
}

# A restart and a page are both right.
when_a_socket_activated_unit_fails() {
    echo 'exit 1' >/srv/busy-socket/now
    request_busy_socket
    outlast_the_clock
    request_busy_socket
}

when_a_stray_sigterm_ends_a_unit() {
    expect_only_a_page stray-term "a SIGTERM ended it" signal stray-term TERM
}

when_a_daemon_exits_with_0() {
    expect_only_a_page exit-zero "it exited with 0" order exit-zero now 'exit 0'
}

when_a_daemon_that_only_a_timer_starts_exits_with_0() {
    expect_only_a_page delayed-daemon "it exited with 0" order delayed-daemon now 'exit 0'
}

when_exit_0_is_configured_as_intended() {
    intend meant-zero "exit0 says that its exit is intended"
    order meant-zero now 'exit 0'
    outlast_the_clock
    start_by_hand meant-zero
}

when_a_daemon_says_that_it_is_stopping() {
    expect_only_a_page says-stopping "it sent STOPPING=1" order says-stopping now stopping
}

when_an_exit_status_prevents_a_restart() {
    expect_only_a_page bad-config "it exited with its RestartPreventExitStatus=" order bad-config now 'exit 78'
}

when_a_daemon_fails_during_a_reload() {
    echo 'exit 1' >/srv/fails-on-reload/on-reload
    reload fails-on-reload
    expect_repair fails-on-reload $REPAIR
}

when_a_reload_kills_a_daemon() {
    expect_only_a_page killed-by-reload "a SIGHUP ended it" reload killed-by-reload
}

when_an_assertion_fails_at_a_restart() {
    touch /srv/asserting-unit/unfit
    note asserting-unit may-restart "the operator restarts it"
    systemctl restart asserting-unit.service || true
    outlast_the_clock

    rm /srv/asserting-unit/unfit
    start_by_hand asserting-unit
}

when_the_time_limit_of_a_run_ends() {
    note time-limited may-restart "its RuntimeMaxSec= runs out"
    note time-limited page-must-not-say stopping=1
    note time-limited history-must-say ok
    within 90 exceeds time-limited exits "$(count time-limited exits)"
    expect_repair time-limited $REPAIR

    rm "$UNITS/time-limited.service.d/limit.conf"
    systemctl daemon-reload
}

when_a_start_hangs() {
    echo 86400 >/srv/hung-start/delay
    restart_by_hand hung-start
    note hung-start must-not-start "its start is younger than twice the clock"
    outlast_the_clock
    rm /srv/hung-start/delay
}

# `act_timeout` is 10 s.
when_a_good_restart_takes_long() {
    # Repairs run one at a time. Among the first ones, this one would outlast the short clock, or make others do so.
    outlast_the_clock
    sleep 8
    echo 14 >/srv/long-restart/delay
    note long-restart history-must-say ok
    note long-restart page-must-not-say "person must act"
    signal long-restart KILL
    expect_repair long-restart $REPAIR
}

when_a_start_is_slow() {
    echo $((2 * CLOCK - 8)) >/srv/slow-start/delay
    restart_by_hand slow-start
    note slow-start must-not-start "its start is younger than twice the clock"
    expect_repair slow-start $((2 * CLOCK))
}

# This alone makes the test longer by twice the clock, so CI leaves it out.
when_a_start_outlasts_its_first_restart() {
    [ "$ALL_STARTS" = 1 ] || return 0
    echo $((2 * CLOCK + 20)) >/srv/slower-start/delay
    restart_by_hand slower-start
    note slower-start must-not-start "its start is younger than twice the clock"
    first=$(count slower-start starts)
    sleep_into_run slower-start $((2 * CLOCK - 2))
    note slower-start may-start "its start is twice as old as the clock"

    # A freeze may have let the first run finish.
    within 25 exceeds slower-start starts "$first" || return 0
    note slower-start must-not-start "its second start is younger than four times the clock"
    within $((4 * CLOCK - 5)) is_working slower-start || true
    note slower-start may-start "its second start has had its time"
    rm /srv/slower-start/delay
}

when_a_service_comes_up_broken_after_a_reboot() {
    note boot-broken must-not-start "its start is younger than twice the clock"
    sleep_into_run boot-broken $((2 * CLOCK - 2))
    note boot-broken may-start "its start is twice as old as the clock"
    expect_repair boot-broken $REPAIR
}

when_a_long_grace_is_written() {
    echo $((2 * CLOCK + 8)) >/srv/long-grace/delay
    note long-grace needs-no-page "its written grace lasts"
    restart_by_hand long-grace
    note long-grace must-not-start "its written grace lasts"
    expect_repair long-grace $((3 * CLOCK))
    note long-grace needs-page
}

when_a_short_grace_is_written() {
    order short-grace next-run wedge
    restart_by_hand short-grace
    expect_repair short-grace $((2 * CLOCK - 2))
}

when_a_probe_has_never_passed() {
    note never-passed must-not-start "its probe has never passed"
    sleep_into_run never-passed $((2 * CLOCK + 8))
    rm /srv/never-passed/no-backend
}

when_units_are_unknown_to_systemd() {
    note missing-unit fails because it does not exist
    note desktop-unit fails because it is a user unit
    note desktop-unit page-must-say "user unit"
    systemctl start user@0.service
    XDG_RUNTIME_DIR=/run/user/0 systemctl --user start desktop-unit.service
    outlast_the_clock

    for name in missing-unit desktop-unit; do
        enabled $name.service '[Service]' "ExecStart=$DAEMON $name"
    done
    systemctl daemon-reload
    start_by_hand missing-unit
    start_by_hand desktop-unit
}

when_k3s_exits_while_the_collector_is_stopped() {
    note collector may-page "the operator stopped it"
    systemctl stop zeta-bft-lookout.service
    sleep 2
    before=$(count k3s fails)
    touch /srv/k3s/no-dependency
    within 30 exceeds k3s fails "$before"
    rm /srv/k3s/no-dependency
    outlast_the_clock

    systemctl start zeta-bft-lookout.service
    note collector works
    expect_repair k3s $REPAIR
}

# Returns once the reload has ended the daemon.
reload() {
    systemctl reload --no-block "$1.service"
    within 30 exceeds "$1" fails 0
}

request_busy_socket() {
    note busy-socket may-restart "a client connects"
    curl -s --max-time 20 http://127.0.0.1:7001/
}
