# shellcheck shell=sh
# What the scenarios can do and say. `shapes/events.rs` lists the events that the judge understands.

# note SUBJECT EVENT...
note() {
    read -r uptime _ </proc/uptime
    echo "$uptime $*" >>/srv/events
}

now() {
    read -r uptime _ </proc/uptime
    echo "${uptime%.*}"
}

unit_of() {
    case $1 in
    otto | lior | vera) echo "zeta-$1.service" ;;
    k3s) echo k3s-agent.service ;;
    *-job) echo "$1.timer" ;;
    *-socket) echo "$1.socket" ;;
    *) echo "$1.service" ;;
    esac
}

is_working() {
    grep -E "^[^ ]+ ($1 (starts|works|fails|exits)|node boots)" /srv/events | tail -n 1 | grep -q " $1 works"
}

# count SUBJECT EVENT
count() {
    grep -c " $1 $2" /srv/events || true
}

# exceeds SUBJECT EVENT COUNT
exceeds() {
    [ "$(count "$1" "$2")" -gt "$3" ]
}

# within SECONDS COMMAND...: waits until the command succeeds.
within() {
    deadline=$(($(now) + $1))
    shift
    until "$@"; do
        [ "$(now)" -lt "$deadline" ] || return 1
        sleep 0.5
    done
}

# sleep_into_run SUBJECT SECONDS: returns once the latest run is that old.
sleep_into_run() {
    started=$(grep " $1 starts" /srv/events | tail -n 1 | cut -d. -f1)
    left=$((started + $2 - $(now)))
    [ "$left" -le 0 ] || sleep "$left"
}

# Long enough for a page to be overdue, and for a page that resolves too early to show.
outlast_the_clock() {
    sleep $((CLOCK + SLACK + 3))
}

# order SUBJECT now|next-run ORDER: see daemon.pl. With `now`, it returns once the subject has failed.
order() {
    before=$(count "$1" fails)
    echo "$3" >"/srv/$1/order"
    mv "/srv/$1/order" "/srv/$1/$2"
    [ "$2" = next-run ] || within 30 exceeds "$1" fails "$before"
}

# signal SUBJECT SIGNAL: bypasses systemd.
signal() {
    pid=$(systemctl show -P MainPID "$(unit_of "$1")")
    [ "$pid" != 0 ]
    note "$1" fails by "SIG$2"
    kill -s "$2" "$pid"
}

# intend SUBJECT REASON: the operator wants the subject as it is, or is about to take it down.
intend() {
    note "$1" may-restart "$2"
    note "$1" needs-no-page "$2"
    note "$1" must-not-start "$2"
}

stop_by_hand() {
    intend "$1" "the operator stopped it"
    systemctl stop "$(unit_of "$1")"
}

start_by_hand() {
    note "$1" may-start "the operator starts it"
    note "$1" may-restart "the operator starts it"
    note "$1" needs-page
    systemctl reset-failed "$(unit_of "$1")" 2>/dev/null || true
    systemctl start "$(unit_of "$1")"
}

# Returns once the new run has begun.
restart_by_hand() {
    before=$(count "$1" starts)
    note "$1" may-start "the operator restarts it"
    note "$1" may-restart "the operator restarts it"
    systemctl restart --no-block "$(unit_of "$1")"
    within 30 exceeds "$1" starts "$before"
}

hold() {
    zeta-bft hold "$1" --reason maintenance
    intend "$1" "the operator holds it"
}

release() {
    note "$1" may-start "the operator releases it"
    note "$1" needs-page
    zeta-bft release "$1" --reason finished
}

# expect_repair SUBJECT SECONDS: the subject must come back with no help. If it does not, the operator steps in.
expect_repair() {
    within "$2" is_working "$1" && return
    note "$1" misses "is not repaired within $2 s"
    restart_by_hand "$1"
}

# expect_only_a_page SUBJECT REASON COMMAND...: after the command, the subject must stay down until the operator starts it.
expect_only_a_page() {
    subject=$1
    note "$subject" must-not-start "$2"
    shift 2
    "$@"
    outlast_the_clock
    start_by_hand "$subject"
}
