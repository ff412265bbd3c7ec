//! Tests the status page in headless Chromium, and the files for Prometheus and Grafana against Debian's Prometheus.
//!
//! Screenshots of the page are left in `target/tmp/status-page/`.

mod access;
mod browser;
#[allow(dead_code, reason = "shared with tests/services/fleet")]
#[path = "../../support/etcd.rs"]
mod etcd;
#[allow(dead_code, reason = "shared with tests/services/fleet")]
#[path = "../../support/node.rs"]
mod node;
mod page;
#[path = "../../support/ports.rs"]
mod ports;
#[path = "../../support/prerequisites.rs"]
mod prerequisites;
mod prometheus;
#[allow(dead_code, reason = "shared with tests/services/paging")]
#[path = "../../support/servers.rs"]
mod servers;
mod stage;
#[allow(dead_code, reason = "shared with tests/services/paging")]
#[path = "../../support/webhook.rs"]
mod webhook;

use libtest_mimic::{Arguments, Completion, Trial};
use prerequisites::Unavailable;
use std::process::ExitCode;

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
        page::the_page_follows_a_committee_and_never_shows_old_data_as_healthy: [browser::install],
        page::the_page_shows_the_posts_and_the_fleet: [browser::install, etcd::programs],
        page::a_diagnosis_is_shown_as_text_and_apart_from_the_next_step: [browser::install],
        page::an_undelivered_page_is_shown: [],
        access::a_foreign_host_gets_metrics_but_not_the_page: [],
        access::the_page_can_be_turned_off_and_bad_host_names_are_refused: [],
        access::a_flood_of_page_requests_is_paced_and_stops_no_repair: [],
        prometheus::targets_follow_the_configuration: [],
        prometheus::every_alert_has_a_firing_test_a_quiet_test_and_a_runbook_entry: [prometheus::programs],
        prometheus::a_dead_warden_reaches_the_receiver_through_prometheus_and_alertmanager: [prometheus::programs, servers::alertmanager],
        prometheus::every_query_and_rule_finds_series_of_a_real_committee: [prometheus::programs, etcd::programs],
    ];
    let mut args = Arguments::from_args();
    args.test_threads.get_or_insert(2);
    libtest_mimic::run(&args, trials).exit_code()
}
