#!/bin/bash
# Plays the scenarios and prints all violations. real_services.rs sets $CLOCK, in seconds, and $WEBHOOK.
set -Eeuo pipefail

# shellcheck source=tests/node/system/cases/real_services/support.sh
source /opt/real_services/support.sh
# shellcheck source=tests/node/system/cases/real_services/node.sh
source /opt/real_services/node.sh
# shellcheck source=tests/node/system/cases/real_services/scenarios.sh
source /opt/real_services/scenarios.sh

trap 'note "line $LINENO of ${BASH_SOURCE[0]##*/} failed: $BASH_COMMAND"' ERR
start_services
start_committee

play only_an_umbrella_unit_is_guarded guard_changes_nothing_after_a_mistake_or_a_second_time the_node_is_healthy_without_personas
play a_probe_goes_through_another_unit a_held_subject_is_renamed an_ordinary_day

# Within a line, the scenarios that need the probe come first, because it has a grace after each start.
play postgres_recovers_slowly 'it_hangs postgres' 'it_is_killed postgres' postgres_is_stopped_for_a_cold_backup &
play the_disk_of_redis_is_full 'it_hangs redis' 'it_is_killed redis' &
play a_server_is_drained &
play slow_requests_fill_the_pool the_application_fails_while_a_file_is_unfinished &
play postfix_is_stopped &
play the_backend_hangs 'it_hangs haproxy' 'it_is_killed haproxy' &
play 'it_hangs nginx' 'it_is_killed nginx' \
    a_dependency_hangs_while_a_wanted_unit_is_held a_dependency_crashes_while_a_wanted_unit_is_held &
play a_replica_loads_slowly a_server_without_a_stop_timeout_deadlocks &
play a_command_takes_long a_server_with_a_stop_timeout_deadlocks &
play the_host_is_overloaded &
wait

play a_package_is_purged every_page_had_a_cause_and_resolves
if grep -E 'VIOLATION|failed: ' /run/timeline; then
    exit 1
fi
echo "real services: no violation in $SECONDS s"
