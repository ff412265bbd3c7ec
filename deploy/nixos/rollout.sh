# shellcheck shell=bash
# Restarts outdated daemons after `nixos-rebuild switch`: each agent, the executor, the warden, then each wrapper between two ticks.
# zeta-bft-rollout.service runs it as root.
#
#   rollout KIND,UNIT,GENERATION[,NAME]...
#
# KIND is hand, warden, agent, wrap or post. NAME is a wrapper's persona, or a guard post's number.
#
# Rules:
#   * One at a time. The next waits until the last runs the new generation and every agent that was reporting still is.
#   * Nothing is restarted if the configuration does not fit the roster and keys, because it could not start again.
#   * A unit that is not running is not started. The operator stopped it, or the committee will repair it.
#   * An up-to-date unit is skipped, so an interrupted rollout can be repeated.
#   * A persona's unit that still runs its program from before zeta-bft, such as a shell loop, is restarted while that sleeps.
#     It has no tick limit and is not guarded, so it is restarted in any case after LOOP_PATIENCE.
#     Its health cannot be seen before the restart, so it counts as having worked, unless a login, a quota, the vendor,
#     the network or the disk then blocks it. Those probably blocked its loop too. A second blocked one is a failure
#     unless a former loop has worked, because the move itself may be the cause.
#   * The first failure ends the rollout. The remaining units keep running unchanged.
#   * Only worse health than before counts as a failure.
#   * A wrapper is under the AI's control. None of its files is opened, its answers are limited in time and size, and one
#     that never finishes a tick delays only itself.
set -euo pipefail

PATIENCE=${ZETA_BFT_ROLLOUT_PATIENCE:-60}        # seconds for one daemon to come back
TICK_PATIENCE=${ZETA_BFT_ROLLOUT_TICK:-7200}     # seconds for the ticks of all wrappers to end
LOOP_PATIENCE=${ZETA_BFT_ROLLOUT_LOOP:-1800}     # seconds for the ticks of shell loops to end
RUNG_PATIENCE=${ZETA_BFT_ROLLOUT_RUNG:-600}      # seconds for a step of a repair that root carries out to end
PAUSE=${ZETA_BFT_ROLLOUT_PAUSE:-2}               # seconds between two looks
MOST=1048576                                     # bytes that are read of a scrape
PROC=${ZETA_BFT_ROLLOUT_PROC:-/proc}
CONFIG=${ZETA_BFT_ROLLOUT_CONFIG:-/etc/zeta-bft}
FAILURE=${ZETA_BFT_ROLLOUT_FAILURE:?}            # the file from which the warden reads why the rollout failed

fail() {
    printf 'rollout stopped: %s\n' "$*" >&2
    printf '%s\n' "$*" >"$FAILURE"
    exit 1
}

# A jq function on the output of `zeta-bft quorum`.
BLOCKED='def blocked_by(reasons): [.subjects[] | select(.health == "blocked" and any(.verdicts[]?; IN(.reason; reasons))).name];
    def blocked_in_loop_too: blocked_by("auth", "quota", "vendor_down", "network_down", "disk_full");'

# Whether the unit's main process was started with this word in its environment.
was_started_with() {
    local pid
    pid=$(systemctl show --property=MainPID --value -- "$1") || return 1
    # With a time limit: it is read out of the process's own memory, and a wrapper's is the AI's to arrange.
    [ "${pid:-0}" != 0 ] && timeout 5 grep -zqxF -- "$2" "$PROC/$pid/environ" 2>/dev/null
}

# Whether the unit's main process dates from before this module defined the unit.
runs_loop() {
    local pid code=0
    pid=$(systemctl show --property=MainPID --value -- "$1") || return 1
    [ "${pid:-0}" != 0 ] || return 1

    timeout 5 grep -zq '^ZETA_BFT_GENERATION=' "$PROC/$pid/environ" 2>/dev/null || code=$?
    [ "$code" -eq 1 ]
}

# Whether a process has no child other than `sleep`.
only_sleeps() {
    local children child
    children=$(cat "$PROC/$1"/task/*/children 2>/dev/null) || return 1
    for child in $children; do
        [ "$(cat "$PROC/$child/comm" 2>/dev/null)" = sleep ] || return 1
    done
}

# Repeats a command until it succeeds, at most so many seconds.
until_true() {
    local end=$((SECONDS + $1))
    shift
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep "$PAUSE"
    done
}

# Prints the JSON of `zeta-bft status` or `zeta-bft quorum`. Fails if the warden does not answer.
ask() {
    local code=0
    timeout 5 zeta-bft "$1" --json 2>/dev/null || code=$?
    # 0 is healthy, 1 degraded and 2 lost.
    [ "$code" -le 2 ]
}

# Whether no repair step is running. Restarting the executor or the warden would interrupt the step, or lose its result.
no_rung_runs() {
    local units view
    units=$(systemctl list-units --plain --no-legend --state=activating,active 'zeta-bft-*rung@*.service' 'zeta-bft-runbook@*.service')
    [ -z "$units" ] || return 1

    # After the step's own unit has ended, the executor may still have to start the subject.
    view=$(ask quorum) || return 0
    jq -e 'all(.subjects[]; .state != "acting")' <<<"$view" >/dev/null
}

no_repair_runs() {
    local view
    view=$(ask quorum) || return 0
    jq -e 'IN(.subjects[].state; "challenged", "certified", "acting", "settling") | not' <<<"$view" >/dev/null
}

# A warden that has just started, as at the first switch, does not list all problems yet.
warden_has_started() {
    local status
    status=$(ask status) || return 0
    jq -e 'any(.problems[]; .kind == "starting" and .subject == null) | not' <<<"$status" >/dev/null
}

# Records the node's health before the first restart. A repair gets time to finish, but a degraded node must still get its fix.
record_health() {
    [ -z "${status_before-}" ] || return 0
    until_true "$PATIENCE" warden_has_started || true
    until_true "$PATIENCE" no_repair_runs || true
    status_before=$(ask status) || status_before=null
    quorum_before=$(ask quorum) || quorum_before=null
}

# Sets `worse` to the text of each problem that makes the node's health worse than before, and fails if there is one: a subject
# that worked and no longer does, a new error of the whole node, or a lost quorum. Problems of kind $1 count for a subject too.
# The agents may notice a disk that was already full only later, so a subject that it blocks does not count.
is_no_worse() {
    local status view
    worse="the warden does not answer"
    status=$(ask status) && view=$(ask quorum) || return 1

    worse=$(jq -r --argjson before "$status_before" --argjson quorum "$quorum_before" --argjson view "$view" \
        --arg also "${1-}" --arg loops "${replaced_loops[*]}" "$BLOCKED"'
        [$before.problems[]? | select(.severity != "notice")] as $known
        | [$known[] | select(.kind == "ticks_fail").subject] as $unsteady
        | (if IN("disk_full"; $known[].kind) then $view | blocked_by("disk_full") else [] end) as $explained
        | (($loops | split(" ")) - ($view | blocked_in_loop_too)) as $working_loops
        | ([$quorum.subjects[]? | select(.health == "ok").name] - $unsteady - $explained + $working_loops) as $worked
        | def stopped_working: IN(.subject; $worked[]) and IN(.kind; "failing", "no_good_tick", "blocked", "unknown", $also);
          def is_new_error: $before and .subject == null and .severity == "error" and (IN(.kind; "agent", $known[].kind) | not);
          [.problems[] | select(stopped_working or is_new_error or .kind == "no_quorum").text] | join("; ")
    ' <<<"$status") && [ -z "$worse" ]
}

# is_free_of PERSONA KINDS: whether the persona has no problem whose kind matches this regular expression.
is_free_of() {
    local status
    status=$(ask status) || return 0
    jq -e --arg name "$1" --arg kinds "^($2)$" \
        'any(.problems[]; .subject == $name and (.kind | test($kinds))) | not' <<<"$status" >/dev/null
}

# Ends the rollout if a restarted persona's first ticks fail, because the same change may break the others.
check_first_ticks() {
    sleep "$PAUSE"
    until_true "$PATIENCE" is_free_of "$1" 'starting|failing|no_good_tick' || is_free_of "$1" 'failing|no_good_tick' ||
        fail "$1 has failed since its restart, so the remaining wrappers were not restarted. See: zeta-bft status"
}

does_as_well_as_its_loop() {
    local view
    view=$(ask quorum) || return 1
    jq -e --arg name "$1" "$BLOCKED"'any((.subjects[] | select(.health == "ok").name), blocked_in_loop_too[]; . == $name)' <<<"$view" >/dev/null
}

# Whether a former loop works, or at most one is blocked.
is_move_cleared() {
    local view
    view=$(ask quorum) || return 0
    jq -e --arg loops "${replaced_loops[*]}" '[.subjects[] | select(IN(.name; $loops | split(" ")[])).health]
        | any(. == "ok") or (map(select(. == "blocked")) | length) < 2' <<<"$view" >/dev/null
}

# Ends the rollout if the wrapper that replaced a loop fails. This waits for a good tick, because at first the warden still
# reports on the loop. A first tick that is still running is no failure.
check_former_loop() {
    if ! { until_true "$PATIENCE" does_as_well_as_its_loop "$1" || is_free_of "$1" 'failing|no_good_tick|blocked|unknown|repair'; } ||
        ! is_move_cleared; then
        fail "$1 does not work since its wrapper replaced its loop. Any remaining loops still run. See: zeta-bft explain $1." \
            "To go on, fix it and run: systemctl restart zeta-bft-rollout. To go back, add --rollback to your usual nixos-rebuild command"
    fi
}

# Sets `heard` to the configured personas whose agents report to the warden, one per line.
# An agent with another policy counts, because that is normal during a rollout. So does a quarantined one: it has no vote to lose.
listen() {
    local view
    view=$(ask quorum) || return 1
    heard=$(jq -r --arg configured "${agents[*]}" \
        '.personas[] | select(.live or .quarantined).persona | select("@\(.).service," | inside($configured))' <<<"$view")
}

# The running warden refuses an agent that has a newer roster, or that its own configuration lacks.
warden_accepts_agents() {
    local view
    view=$(ask quorum) || return 1
    [ ! -e "$CONFIG/roster.$(jq -r .roster_epoch <<<"$view")" ] || return 1
    jq -e --arg configured "${agents[*]}" \
        '[$configured | scan("@([^,]+)[.]service,")[0] + "/agent"] - [.subjects[].name] == []' <<<"$view" >/dev/null
}

hears() {
    local persona
    listen || return 1
    for persona in "$@"; do grep -qxF -- "$persona" <<<"$heard" || return 1; done
}

# Prints the loopback addresses at which a process listens. The configuration cannot tell: it may have moved them since.
loopback_addresses() {
    local address owners
    while read -r _ _ _ address _ owners; do
        address=${address/#0.0.0.0:/127.0.0.1:}
        address=${address/#'*:'/127.0.0.1:}
        address=${address/#'[::]:'/[::1]:}
        if [[ $owners == *",pid=$1,"* && $address =~ ^(127\.[0-9.]+|\[::1\]):[0-9]+$ ]]; then echo "$address"; fi
    done < <(ss --no-header --listening --tcp --numeric --processes)
}

# Whether a wrapper or guard post runs no tick. A wrapper that does not answer may be in a tick.
# Its answer is untrusted, so curl uses no proxy, no redirect, no other protocol and none of root's settings.
between_ticks() {
    local kind=$1 unit=$2 name=$3 pid addresses address text
    if [ "$kind" = post ]; then
        text=$(timeout 5 zeta-bft posts --json 2>/dev/null) || true
        [[ $text != *"\"post\":$name,\"state\":\"running\""* ]]
        return
    fi

    pid=$(systemctl show --property=MainPID --value -- "$unit") || return 1
    [ "$pid" != 0 ] || return 0
    if runs_loop "$unit"; then
        only_sleeps "$pid" || [ "$SECONDS" -ge "$loops_end" ]
        return
    fi

    mapfile -t -n 4 addresses < <(loopback_addresses "$pid")

    # Its metrics port is taken, or is on another interface. A tick is a child process.
    if [ "${#addresses[@]}" -eq 0 ]; then
        text=$(cat "$PROC/$pid"/task/*/children 2>/dev/null) && [ -z "$text" ]
        return
    fi

    for address in "${addresses[@]}"; do
        text=$(curl --disable --silent --noproxy '*' --proto '=http' --max-redirs 0 --connect-timeout 2 --max-time 5 \
            --max-filesize "$MOST" "http://$address/metrics" 2>/dev/null | head -c "$MOST" | tr -d '\0') || true
        if [[ $'\n'$text$'\n' == *$'\n'"zeta_bft_wrapper_info{persona=\"$name\"} 1"$'\n'* ]]; then
            [[ $'\n'$text$'\n' == *$'\nzeta_bft_tick_running 0\n'* ]]
            return
        fi
    done
    return 1
}

# Whether this unit runs and is old; says why not.
is_old() {
    if ! systemctl is-active --quiet -- "$1"; then
        printf '%s is not running; it will be up to date when it starts\n' "$1"
        return 1
    fi
    if was_started_with "$1" "ZETA_BFT_GENERATION=$2"; then
        printf '%s is up to date\n' "$1"
        return 1
    fi
}

# Ends the rollout, unless the quorum is lost. That happens when a new policy has reached some agents but not the warden, and only
# going on brings the quorum back.
stop_unless_lost() {
    local code=0
    zeta-bft quorum >/dev/null 2>&1 || code=$?
    [ "$code" -eq 2 ] || fail "$*"
    printf 'continuing, because the quorum is already lost: %s\n' "$*" >&2
}

# Restarts a unit, if it still runs and is old. Fails, with nothing done, where that would end a tick.
renew() {
    local kind=$1 unit=$2 generation=$3 name=${4-} persona wanted
    heard=
    case $kind in
    hand | warden) listen || true ;;
    *) listen || fail "the warden does not answer, so $unit and the remaining units were not restarted. See: journalctl -u zeta-bft-warden" ;;
    esac
    mapfile -t wanted < <(printf '%s' "$heard")
    # Also one that was not heard before.
    if [ "$kind" = agent ]; then
        persona=${unit#*@}
        wanted+=("${persona%.service}")
    fi
    if [[ $kind == hand || $kind == warden ]] && ! no_rung_runs; then
        printf 'a repair step is running; waiting up to %s s for it\n' "$RUNG_PATIENCE"
        until_true "$RUNG_PATIENCE" no_rung_runs || true
    fi
    # Not try-restart, and not restart of what ended meanwhile: both would make a unit that failed look like the operator's.
    is_old "$unit" "$generation" || return 0
    # A tick may have begun since it was asked.
    if [ -n "$name" ] && ! between_ticks "$kind" "$unit" "$name"; then return 1; fi
    printf 'restarting %s\n' "$unit"
    restarted=yes
    if ! systemctl restart -- "$unit"; then
        stop_unless_lost "$unit failed to restart. See: journalctl -u $unit"
        return 0
    fi
    if ! until_true "$PATIENCE" was_started_with "$unit" "ZETA_BFT_GENERATION=$generation"; then
        stop_unless_lost "$unit is not running the new generation after $PATIENCE s. See: journalctl -u $unit"
        return 0
    fi
    # For a moment the warden still hears the process before.
    [ "$kind" != agent ] || sleep "$PAUSE"
    # A warden that did not answer before answers when it is new, and not for a new hand.
    if [ "$kind" = hand ] && [ "${#wanted[@]}" -eq 0 ]; then return 0; fi
    until_true "$PATIENCE" hears "${wanted[@]}" ||
        stop_unless_lost "after restarting $unit, an agent stopped reporting (expected: ${wanted[*]}). See: zeta-bft quorum"
}

rm -f -- "$FAILURE"
zeta-bft check-config ||
    fail "nothing was restarted. Fix the error above (after changing personas or vendors, run zeta-bft apply), then run: systemctl restart zeta-bft-rollout"

# A switch leaves the agent of a removed persona running, because its template unit still exists.
while read -r unit _; do
    [[ " $* " != *",$unit,"* ]] || continue
    printf 'stopping %s, which is no longer configured\n' "$unit"
    systemctl stop -- "$unit" || true
done < <(systemctl list-units --plain --no-legend --full --state=active,activating 'zeta-bft-agent@*.service')

restarted=no
daemons=() agents=() wrappers=() replaced_loops=()
for what in "$@"; do
    case $what in
    agent,*) agents+=("$what") ;;
    wrap,* | post,*) wrappers+=("$what") ;;
    *) daemons+=("$what") ;;
    esac
done

# Agents go first if they can: when one does not come back, the others and the old warden still share one policy.
if warden_accepts_agents; then order=("${agents[@]}" "${daemons[@]}"); else order=("${daemons[@]}" "${agents[@]}"); fi

for what in "${order[@]}"; do
    IFS=, read -r kind unit generation _ <<<"$what"
    if ! is_old "$unit" "$generation"; then
        # One that an earlier try left unheard takes no other one along.
        persona=${unit#*@}
        if [ "$kind" = agent ] && [[ $(systemctl is-active -- "$unit") == activ* ]]; then
            until_true "$PATIENCE" hears "${persona%.service}" ||
                stop_unless_lost "$unit is up to date but does not report to the warden. See: journalctl -u $unit"
        fi
        continue
    fi
    record_health
    renew "$kind" "$unit" "$generation"
done

old=() loops=()
for what in "${wrappers[@]}"; do
    IFS=, read -r kind unit generation _ <<<"$what"
    is_old "$unit" "$generation" || continue
    old+=("$what")
    if runs_loop "$unit"; then
        loops+=("$unit")
        printf '%s does not run the wrapper yet; waiting up to %s s for its tick to end\n' "$unit" "$LOOP_PATIENCE"
    fi
done
wrappers=("${old[@]}")

# The next wrapper is whichever is between two ticks. That holds only for a moment, so the wait for health comes first.
end=$((SECONDS + TICK_PATIENCE))
loops_end=$((SECONDS + LOOP_PATIENCE))
settled=no
remaining=${#wrappers[@]}
while [ "${#wrappers[@]}" -gt 0 ]; do
    record_health
    ticking=()
    for what in "${wrappers[@]}"; do
        IFS=, read -r kind unit generation name <<<"$what"
        if [ "$settled" = no ]; then
            until_true "$PATIENCE" is_no_worse || true
            troubled=$(ask status | jq -r '.problems[] | select(.severity != "notice").subject // empty') || troubled=
            settled=yes
        fi

        if between_ticks "$kind" "$unit" "$name" && renew "$kind" "$unit" "$generation" "$name"; then
            settled=no
            remaining=$((remaining - 1))
            if [[ " ${loops[*]} " == *" $unit "* ]]; then
                replaced_loops+=("$name")
                check_former_loop "$name"
            elif [[ $kind == wrap && $remaining -gt 0 ]] && ! grep -qxF -- "$name" <<<"$troubled"; then
                check_first_ticks "$name"
            fi
        else
            ticking+=("$what")
        fi
    done
    wrappers=("${ticking[@]}")
    if [ "${#wrappers[@]}" -eq 0 ] || [ "$SECONDS" -ge "$end" ]; then break; fi
    sleep "$PAUSE"
done

skipped=
for what in "${wrappers[@]}"; do
    IFS=, read -r kind unit generation name <<<"$what"
    skipped+=" $unit"
    printf 'SKIPPED %s: in %s s, it never showed a pause between ticks. Check its log, then run: systemctl restart %s\n' \
        "$unit" "$TICK_PATIENCE" "$unit" >&2
done

if [ "$restarted" = yes ]; then
    # Wait for the first ticks, which show whether the new settings work. One that is still running is no failure.
    sleep "$PAUSE"
    until_true "$PATIENCE" is_no_worse starting || is_no_worse '' ||
        fail "the restarts are done, but the node is less healthy than before: $worse. See: zeta-bft status"
fi
[ -z "$skipped" ] || fail "still outdated:$skipped. To try again, run: systemctl restart zeta-bft-rollout"
echo "all running daemons are up to date"
