# shellcheck shell=bash disable=SC2154 # play.sh sets $scenario.
# The scenarios. Each leaves its services working. play.sh has their order.

# Repairs run one at a time, and a hang takes up to 45 s to detect.
REPAIR=100
# The default time after a start in which a probe's failures do not count.
GRACE=60
# How long a running service may be silent.
SILENCE=$((CLOCK * 3 / 5))
# Longer than three failed probes, and within that time.
BUSY=$((SILENCE < 60 ? SILENCE : 60))

# warns COMMAND WORD...: whether one of the command's warnings has all the words.
warns() {
    local findings word
    # Each finding is a JSON object with no other inside it.
    findings=$({ zeta-bft "$1" --json || true; } | tr -d '\n' | grep -o '{[^{}]*}' | grep -E '"warning"') || return
    for word in "${@:2}"; do
        findings=$(grep -F -- "$word" <<<"$findings") || return
    done
}

only_an_umbrella_unit_is_guarded() {
    local command
    for command in doctor status; do
        within 10 warns $command umbrella "$(unit_of postgres)" ||
            violation "\`$command\` has no warning about umbrella that names $(unit_of postgres)"
    done

    [[ $(systemctl show --property ExecPaths zeta-bft-agent@otto) != *'/usr '* ]] || violation "the agents may run /usr without an exec probe"
    guard postgres
    scale_waits postgres
    zeta-bft apply >/dev/null
    within 60 is_healthy postgres
}

# refuses TEXT ARGUMENT...: `guard` must fail with that text.
refuses() {
    local said
    if said=$(zeta-bft guard "${@:2}" 2>&1) || [[ $said != *"$1"* ]]; then
        violation "\`guard ${*:2}\` is not refused with \"$1\": ${said//$'\n'/ }"
    fi
}

guard_changes_nothing_after_a_mistake_or_a_second_time() {
    local before primary
    state() { cat /etc/zeta-bft/node.toml && systemctl show --property InvocationID 'zeta-bft-agent@*' | sort; }
    before=$(state)
    primary=$(unit_of primary)

    refuses 'does not exist' ngnix
    refuses "guard $(unit_of postgres)" postgresql -- pg_isready
    refuses 'Connection refused' "$primary" --tcp 127.0.0.1:8009
    refuses 'nginx.service answers the probe' "$primary" --http http://127.0.0.1/
    refuses 'not a loopback address' "$primary" --tcp 192.0.2.1:6380
    refuses 'already guards nginx.service' "$primary" --name nginx
    # Only the sandbox hides this file.
    touch /tmp/ready
    refuses 'exit status 1' "$primary" -- test -e /tmp/ready

    echo 'mode = "observe"' >"$CONFIG/60-pending.toml"
    refuses 'not applied' "$primary"
    rm "$CONFIG/60-pending.toml"

    guard redis
    [[ $(state) == "$before" ]] || violation "\`guard\` changed node.toml or restarted an agent"
}

the_node_is_healthy_without_personas() {
    within 30 zeta-bft status || violation "\`status\` fails: $(zeta-bft status | xargs -d '\n')"
    answers 'lior, otto, vera: stopped by' zeta-bft status || violation "\`status\` lists each stopped persona"
    zeta-bft status | grep -E ' ([0-9]+) of \1 subjects ok' >/dev/null || violation "\`status\` counts the stopped personas"
    local errors
    errors=$({ zeta-bft doctor --json || true; } | tr -d '\n' | grep -o '{[^{}]*}' | grep -E '"(error|warning|persona-read-only)"' | grep -E 'otto|lior|vera|persona') || true
    [[ -z $errors ]] || violation "\`doctor\` reports the stopped personas: ${errors//$'\n'/ }"
}

a_probe_goes_through_another_unit() {
    fails warns doctor nginx.service || violation "\`doctor\` warns about nginx.service, although each probe has its own unit's port"

    subject primary '{ http = "http://127.0.0.1/" }' >"$CONFIG/60-mistake.toml"
    warns doctor primary nginx.service || violation "\`doctor\` does not warn that the port of primary's probe belongs to nginx.service"
    rm "$CONFIG/60-mistake.toml"
}

an_ordinary_day() {
    local name units=(postgresql redis-server nginx haproxy)
    store postgres
    store redis

    systemctl reload postgresql nginx haproxy
    systemctl restart "${units[@]}"
    logrotate --force /etc/logrotate.conf
    DEBIAN_FRONTEND=noninteractive dpkg --install /opt/packages/{postgresql-common,redis-server,nginx,haproxy}_*.deb >/dev/null

    within 60 serves postgres
    (cd / && runuser -u postgres -- pg_basebackup --checkpoint fast --format tar --pgdata /tmp/backup)
    redis redis bgsave >/dev/null

    systemctl stop "${units[@]}"
    sleep 10
    for name in "${SERVICES[@]}"; do
        fails is_active "$name" || violation "$name was started after the operator's stop"
    done
    systemctl start "${units[@]}"

    for name in "${SERVICES[@]}"; do
        expect_service "$name" 30
        expect_data "$name"
    done
    # This also outlasts the probes' grace.
    sleep $((CLOCK > GRACE ? CLOCK + 5 : GRACE + 5))
    [[ -z $(all_pages) ]] || violation "there are pages: $(all_pages | xargs -d '\n')"
    [[ -z $(zeta-bft history --json) ]] || violation "there are repairs: $(zeta-bft history | xargs -d '\n')"
}

# The postmaster keeps its pid and recovers in place. It asks the WAL archive first, which is slow.
crash_a_postgres_child() {
    touch /run/slow-archive
    runuser -u postgres -- touch /var/lib/postgresql/15/main/recovery.signal
    kill -KILL "$(sql "select pid from pg_stat_activity where backend_type = 'walwriter'")"
    within 10 answers 'the database system is' sql 'select 1'
}

postgres_recovers_slowly() {
    store postgres
    expect_only_a_page postgres 'rejecting connections' crash_a_postgres_child

    rm /run/slow-archive
    expect_service postgres 60
    expect_data postgres
    await_recovery postgres
}

postgres_is_stopped_for_a_cold_backup() {
    local since
    store postgres
    since=$(now)
    su postgres -c 'cd / && pg_ctlcluster 15 main stop'
    # An application crashes when its database goes away.
    kill -KILL "$(property stuck MainPID)"

    # The backup outlasts the cool-down of the earlier repairs.
    sleep 40
    within $((CLOCK + SLACK - 40)) is_paged postgres "$since" || violation "postgres is not paged"
    fails serves postgres || violation "postgres was started during the backup"

    systemctl start "$(unit_of postgres)"
    expect_service postgres 60
    expect_data postgres
    expect_service stuck $REPAIR
}

# The record exists only in memory.
fill_the_disk_of_redis() {
    redis redis set "$scenario" stored >/dev/null
    fails cp /dev/zero /var/lib/redis/filler 2>/dev/null
    redis redis bgsave >/dev/null
    within 10 answers MISCONF redis redis ping
}

REDIS_DISK=' firing disk_low .*the disk at /var/lib/redis '

the_disk_of_redis_is_full() {
    expect_only_a_page redis MISCONF fill_the_disk_of_redis
    within 90 grep -q "$REDIS_DISK" /run/pages || violation "there is no warning about the disk of redis"
    expect_data redis

    rm /var/lib/redis/filler
    redis redis bgsave >/dev/null
    expect_service redis 30
    await_recovery redis
}

KEYS=5000

begin_a_slow_sync() {
    redis primary eval "for key = 1, $KEYS do redis.call('set', key, string.rep('x', 1024)) end" 0 >/dev/null
    redis replica config set key-load-delay 100000 >/dev/null
    redis replica replicaof 127.0.0.1 "${PORTS[primary]}" >/dev/null
    within 20 answers LOADING redis replica ping
}

a_replica_loads_slowly() {
    expect_only_a_page replica LOADING begin_a_slow_sync

    redis replica config set key-load-delay 0 >/dev/null
    expect_service replica 30
    answers $KEYS redis replica dbsize || violation "the replica's sync has not ended"
    await_recovery replica
}

# redis saves into a pipe that has no reader. SIGTERM only makes it save again.
deadlock() {
    runuser -u redis -- mkfifo "/run/redis-$1/temp-$(property "$1" MainPID).rdb"
    fails redis "$1" save
}

a_server_with_a_stop_timeout_deadlocks() {
    deadlock stuck
    expect_service stuck $((SILENCE + REPAIR))
}

is_stopping() { [[ $(property "$1" ActiveState) == deactivating ]]; }

# Debian's unit has no stop time-out. A long command looks the same, and a kill would lose unsaved data.
a_server_without_a_stop_timeout_deadlocks() {
    local pid since
    pid=$(property replica MainPID)
    since=$(now)
    deadlock replica

    within $((SILENCE + REPAIR)) is_stopping replica || violation "replica gets no restart"
    within $((CLOCK + SLACK)) is_paged replica "$since" || violation "replica is not paged"
    kill -KILL "$pid" || violation "replica was killed, although its unit does not allow that"
    expect_service replica 30
}

a_server_is_drained() {
    expect_only_a_page proxy 503 drain disable
    answers 503 get proxy || violation "the drained server gets requests again"

    drain enable
    expect_service proxy 30
    await_recovery proxy
}

the_application_fails_while_a_file_is_unfinished() {
    echo 'server {' >/etc/nginx/unfinished-site
    expect_only_a_page site 500 touch /run/site.fails

    rm /run/site.fails /etc/nginx/unfinished-site
    expect_service site 30
}

# expect_no_restart SUBJECT COMMAND...: the command keeps the subject busy until it ends.
expect_no_restart() {
    local run
    run=$(run_of "$1")
    "${@:2}"

    await_recovery "$1"
    [[ $(run_of "$1") == "$run" ]] || violation "$1 was restarted while it was busy"
}

# hang_application SUBJECT SECONDS
hang_application() {
    touch "/run/$1.hangs"
    sleep "$2"
    fails serves "$1"
    rm "/run/$1.hangs"
}

slow_requests_fill_the_pool() { expect_no_restart site hang_application site $((BUSY - 3)); }
the_backend_hangs() { expect_no_restart haproxy hang_application haproxy $((SILENCE + 30)); }
a_command_takes_long() { expect_no_restart stuck redis_sleeps stuck; }
redis_sleeps() { answers OK redis-cli -p "${PORTS[$1]}" debug sleep $BUSY; }

# systemd cannot tell `postfix stop` from a killed master, so it pages and stays down.
postfix_is_stopped() {
    zeta-bft hold postfix --reason migration >/dev/null
    answers 'longer hold stays' zeta-bft hold postfix --for 1s --reason script || violation "\`hold\` does not name the longer hold"
    postfix stop 2>/dev/null
    sleep 15
    fails serves postfix || violation "postfix was started during its hold"

    zeta-bft release postfix --reason finished >/dev/null
    within $((CLOCK + SLACK)) is_paged postfix 0 || violation "postfix is not paged"
    fails serves postfix || violation "postfix was started after \`postfix stop\`"
    systemctl start "$(unit_of postfix)"
    await_recovery postfix

    systemctl stop "$(unit_of postfix)"
    sleep 15
    fails serves postfix || violation "postfix was started after the operator's stop"
    systemctl start "$(unit_of postfix)"
}

a_held_subject_is_renamed() {
    zeta-bft hold jobs --reason migration >/dev/null
    sed -i 's/^\[subjects.jobs/[subjects.queue/' /etc/zeta-bft/node.toml
    answers 'under its new name queue. Nothing was changed' zeta-bft apply || violation "\`apply\` drops the hold on jobs"

    sed -i 's/^\[subjects.queue/[subjects.jobs/' /etc/zeta-bft/node.toml
    zeta-bft release jobs --reason finished >/dev/null
}

# starve SUBJECT CPU: the server gets about a hundredth of that CPU, and a client gives it a few seconds of work.
starve() {
    local pid
    pid=$(property "$1" MainPID)
    taskset --cpu-list --pid "$2" "$pid" >/dev/null
    chrt --idle --pid 0 "$pid"
    # The kernel may share the CPU by session first.
    [[ ! -e /proc/$pid/autogroup ]] || echo 19 >"/proc/$pid/autogroup"

    redis-cli -p "${PORTS[$1]}" eval "for step = 1, $((CLOCK * 15000000)) do end return 'finished'" 0 &>"/run/$1.reply" &
}

# Other tests may keep the host busy, so the end of the spinner is not enough.
feed() {
    chrt --other --pid 0 "$1"
    [[ ! -e /proc/$1/autogroup ]] || echo 0 >"/proc/$1/autogroup"
}

# Only these two servers are starved: other processes can move to another CPU, or share this one with a single spinner.
the_host_is_overloaded() {
    local cpu spinner stalled
    cpu=$(awk -F '[-,\t]' '/^Cpus_allowed_list/ { print $NF }' /proc/self/status)
    setsid timeout $((CLOCK + REPAIR)) taskset --cpu-list "$cpu" sh -c 'while :; do :; done' &
    spinner=$!

    play "a_starved_server_hangs $cpu" &
    stalled=$!
    expect_only_a_page starved overloaded starve starved "$cpu"
    wait $stalled
    kill $spinner

    feed "$(property starved MainPID)"
    within 60 grep finished /run/starved.reply || violation "the client of starved got: $(</run/starved.reply)"
    expect_service starved 30
}

# The restart lets it finish its client's work, for which it needs the CPU again.
a_starved_server_hangs() {
    local pid
    pid=$(property stalled MainPID)
    starve stalled "$1"
    sleep 5
    kill -STOP "$pid"

    within $REPAIR is_stopping stalled || violation "stalled gets no restart"
    feed "$pid"
    expect_service stalled 60
}

# A stopped master alone would leave its workers serving.
it_hangs() {
    store "$1"
    systemctl kill --signal STOP "$(unit_of "$1")"
    fails serves "$1"

    expect_service "$1" $REPAIR
    expect_data "$1"
    await_recovery "$1"
}

has_new_run() { is_active "$1" && [[ $(run_of "$1") != "$2" ]]; }

it_is_killed() {
    local run
    store "$1"
    run=$(run_of "$1")
    kill -KILL "$(property "$1" MainPID)"

    # Its workers may serve for a moment longer.
    within $REPAIR has_new_run "$1" "$run" || violation "$1 is not started again"
    expect_service "$1" 30
    expect_data "$1"
    await_recovery "$1"
}

stop_jobs() {
    zeta-bft hold jobs --reason maintenance >/dev/null
    systemctl stop "$(unit_of jobs)"
}

expect_jobs_to_be_stopped() {
    # A restart of nginx follows that of sessions.
    sleep 5
    fails serves jobs || violation "the repair of sessions started jobs, which the operator holds and stopped"
    serves nginx || violation "nginx does not serve its clients"

    systemctl start "$(unit_of jobs)"
    zeta-bft release jobs --reason finished >/dev/null
}

is_repaired_or_paged() { has_new_run "$1" "$2" || is_paged "$1" "$3"; }

a_dependency_hangs_while_a_wanted_unit_is_held() {
    local run since
    stop_jobs
    run=$(run_of sessions)
    since=$(now)
    systemctl kill --signal STOP "$(unit_of sessions)"

    within $((CLOCK + SLACK)) is_repaired_or_paged sessions "$run" "$since" || violation "sessions is neither repaired nor paged"
    systemctl kill --signal CONT "$(unit_of sessions)"
    await_recovery sessions
    expect_jobs_to_be_stopped
}

a_dependency_crashes_while_a_wanted_unit_is_held() {
    stop_jobs
    kill -KILL "$(property sessions MainPID)"

    expect_service sessions $REPAIR
    expect_jobs_to_be_stopped
}

a_package_is_purged() {
    DEBIAN_FRONTEND=noninteractive dpkg --purge haproxy &>/dev/null
    systemctl daemon-reload
    within 30 answers 'guard --remove haproxy' zeta-bft status --json || violation "\`status\` does not name \`guard --remove\`"

    refuses 'is not a guarded service' --remove otto
    zeta-bft guard --remove haproxy >/dev/null
    fails answers haproxy zeta-bft quorum || violation "haproxy is still a subject"
}

has_no_open_page() { [[ -z $(open_pages) ]]; }

every_page_had_a_cause_and_resolves() {
    local noise
    noise=$(all_pages | grep -v "$REDIS_DISK" |
        grep -vE '^[0-9]+ (postgres|postfix|redis|nginx|haproxy|site|proxy|replica|starved|stalled|stuck|sessions) ' | xargs -d '\n') || true
    [[ -z $noise ]] || violation "there are pages about what had no fault: $noise"

    within 120 has_no_open_page || violation "these pages are not resolved: $(open_pages | xargs -d '\n')"
}
