//! Tests the fleet layer against Debian's etcd on loopback. The three-node test with real restarts is in
//! tests/node/system.

mod changes;
mod cluster;
mod committee;
#[path = "../../support/etcd.rs"]
mod etcd;
#[path = "../../support/node.rs"]
mod node;
mod older;
#[path = "../../support/ports.rs"]
mod ports;
#[allow(dead_code, reason = "etcd is unpacked, not installed")]
#[path = "../../support/prerequisites.rs"]
mod prerequisites;
mod released;
mod restricted;
mod setup;
mod slots;
mod warden;

use libtest_mimic::{Arguments, Completion, Trial};
use std::process::ExitCode;

macro_rules! tests {
    ($($module:ident::$name:ident,)*) => { [$((stringify!($name), $module::$name as fn())),*] };
}

fn main() -> ExitCode {
    let tests = tests![
        changes::a_slot_held_by_a_dead_server_blocks_restarts_until_it_is_retired,
        changes::an_etcd_member_that_lost_its_data_causes_a_page_and_can_be_replaced,
        changes::nodes_follow_the_signed_list_and_etcd_can_neither_forge_it_nor_roll_it_back,
        changes::a_full_etcd_is_shown_and_paged_until_its_alarm_is_cleared,
        slots::a_dead_nodes_slot_stays_taken_until_unlocked,
        slots::a_slot_survives_restarts_an_unknown_outcome_compaction_and_a_restore,
        slots::the_breaker_stops_restarts_until_resume_and_workers_share_their_slots,
        committee::a_fleet_hold_survives_an_outage_restarts_and_a_restore,
        committee::with_only_endpoints_set_the_fleet_view_trusts_only_enrolled_nodes,
        committee::the_fleet_view_shows_posts_and_ticks_and_pages_continue_under_a_fleet_hold,
        committee::doctor_checks_the_fleet_and_an_expiring_certificate_pages,
        committee::no_fleet_process_runs_unless_configured,
        released::the_previous_releases_status_and_hold_are_read_from_etcd,
        restricted::an_etcd_that_hides_its_members_and_alarms_is_reported,
        setup::init_makes_a_three_member_etcd_in_which_a_node_writes_only_its_own_status,
    ];
    let older = tests![older::a_fleet_with_older_nodes_is_changed_safely,];
    let tests = tests.into_iter().chain(older.into_iter().filter(|_| std::env::var_os(older::VARIABLE).is_some()));

    let trial = |(name, test): (&str, fn())| {
        Trial::ignorable_test(name, move || match etcd::programs() {
            Ok(_) => {
                test();
                Ok(Completion::Completed)
            }
            Err(unavailable) => unavailable.outcome(),
        })
    };

    let mut args = Arguments::from_args();
    // The tests mostly wait, so run five at once.
    args.test_threads.get_or_insert(5);
    libtest_mimic::run(&args, tests.map(trial).collect()).exit_code()
}
