//! Tests paging under `zeta-bft up`, with Debian's Alertmanager and ntfy, mocks and a command, all on loopback. Paging
//! through systemd is tested in tests/node/system.

mod alertmanager;
mod causes;
mod delivery;
mod heartbeat;
mod incidents;
#[allow(dead_code, reason = "these nodes are in no fleet")]
#[path = "../../support/node.rs"]
mod node;
#[path = "../../support/ports.rs"]
mod ports;
#[allow(dead_code, reason = "the servers are unpacked, not installed")]
#[path = "../../support/prerequisites.rs"]
mod prerequisites;
#[path = "../../support/servers.rs"]
mod servers;
mod services;
mod sizes;
#[path = "../../support/webhook.rs"]
mod webhook;

use libtest_mimic::{Arguments, Completion, Trial};
use node::Node;
use prerequisites::Unavailable;
use std::process::ExitCode;

/// Starts a node with the TOML text `keys` added to its `[page]` table. Pages are written to the file `pages`. To make
/// otto's ticks fail, write an error message to the file `error`.
fn start(keys: &str) -> Node {
    start_in("act", keys)
}

fn start_in(mode: &str, keys: &str) -> Node {
    let mut node = Node::new("a", keys);
    let script = format!("test ! -s {0} && exec date; cat {0} >&2; exit 1", node.file("error").display());
    let otto = format!("['/bin/sh', '-c', '{script}']\ntick_interval = '500ms'\nblocked_retry_max = '1s'");
    let config = node.read("etc/node.toml").replacen("\"act\"", &format!("\"{mode}\""), 1);
    std::fs::write(node.paths.node_toml(), config.replacen("[\"/bin/date\"]", &otto, 1)).unwrap();
    node.start_committee();
    node
}

const QUOTA: &str = "Error: usage limit reached";
const LOGIN: &str = "Error: Invalid API key. Please run /login";

fn write(node: &Node, file: &str, text: &str) {
    let new = node.file("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, node.file(file)).unwrap();
}

/// Lists each test with the programs that it needs.
macro_rules! trials {
    ($($module:ident::$name:ident: [$($need:path),*],)*) => {
        vec![$(Trial::ignorable_test(stringify!($name), || {
            let needs: &[fn() -> Result<(), Unavailable>] = &[$(|| $need().map(drop)),*];
            if let Err(unavailable) = needs.iter().try_for_each(|need| need()) {
                return unavailable.outcome();
            }
            $module::$name();
            Ok(Completion::Completed)
        })),*]
    };
}

fn main() -> ExitCode {
    let trials = trials![
        services::observe_mode_pages_ntfy_for_a_broken_and_a_dead_persona: [servers::ntfy],
        delivery::an_undelivered_page_survives_restarts_and_reaches_only_the_destination_that_missed_it: [],
        incidents::an_incident_is_one_page_across_restarts_and_the_next_has_its_own_start_and_steps: [],
        incidents::a_page_whose_fault_ended_before_delivery_says_so: [],
        alertmanager::each_alert_keeps_firing_in_alertmanager_until_it_is_resolved: [servers::alertmanager],
        causes::lasting_problems_page_and_repeat_and_stuck_pages_stop_the_heartbeat: [],
        causes::up_pages_about_a_warden_that_cannot_start_and_resolves_the_page: [],
        heartbeat::the_heartbeat_stops_without_a_quorum_a_running_warden_or_a_journal: [],
        sizes::a_page_that_names_every_subject_is_cut_and_keeps_its_next_step: [],
        services::pages_follow_each_services_format_and_rate_limit_and_are_resolved: [],
        alertmanager::each_alertmanager_gets_the_resolved_notice_repeatedly_even_if_another_is_down: [],
        delivery::pages_and_resolved_notices_are_sent_despite_a_broken_spool: [],
        delivery::test_page_reports_each_destination_and_no_secret_is_shown: [],
        delivery::the_error_for_a_plain_self_signed_certificate_says_how_to_make_one_that_works: [],
        delivery::a_guard_post_page_is_resolved_once_posts_are_turned_off: [],
        sizes::a_page_is_whole_at_each_services_limit_and_cut_above_it: [],
        sizes::a_secret_and_a_ca_bundle_are_used_at_their_limits_and_refused_above: [],
        sizes::the_queue_is_read_at_its_limit_and_set_aside_above: [],
    ];
    let mut args = Arguments::from_args();
    // The tests mostly wait, so run five at once.
    args.test_threads.get_or_insert(5);
    libtest_mimic::run(&args, trials).exit_code()
}
