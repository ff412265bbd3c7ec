//! Tests that an error which may have been fixed is not quoted as current. The log lines are constructed.

use super::super::*;
use super::bench::*;
use super::logs::{ended, of_run};
use crate::log::{ErrorLine, RunLog};

const TOKEN: &str = "ERRO[0001] token CA hash does not match the cluster CA";
const MEMBER: &str = "ERRO[0001] this server is not a member of the etcd cluster";
const SERVER: &str = "ERRO[0001] failed to get CA certs: connection refused";
const UNKNOWN: &str = "ERRO[0001] the flux capacitor failed";

fn error(line: &str, count: u32, age: u64) -> ErrorLine {
    ErrorLine { line: line.to_owned(), count, age: Duration::from_secs(age) }
}

/// The finding for a run that has been starting for `age` seconds. `fatal` ended the run before it.
fn starting(age: u64, fatal: Option<&str>, errors: &[ErrorLine]) -> Finding {
    let sample = Sample {
        age: Some(Duration::from_secs(age)),
        fatal: fatal.and_then(|line| words(1, line)),
        log: Some((run(2).invocation, RunLog { errors: errors.to_vec(), ..RunLog::default() })),
        // With healthy peers, a long start is restarted unless a rule prevents that.
        others: (2, 0),
        ..ended(2)
    };
    Driver::new(judge()).samples(4, &sample, &of_run(2, UnitWord::Activating))
}

#[test]
fn a_fixed_error_gives_way_to_any_newer_one_without_causing_a_restart() {
    for (line, rule) in [(MEMBER, "etcd-membership"), (SERVER, "servers-unreachable"), (UNKNOWN, NO_RULE)] {
        let after_restart = starting(1000, Some(TOKEN), &[error(line, 5, 1)]);
        let in_one_run = starting(1000, None, &[error(TOKEN, 50, 900), error(line, 5, 1)]);

        for finding in [after_restart, in_one_run] {
            assert_eq!((&*finding.row, finding.page, finding.act), (rule, true, RuleAction::None), "{finding}");
            assert_eq!(quoted_log_line(&finding), Some(line));
            assert!(finding.reason != Reason::Auth && !finding.to_string().contains("token"), "{finding}");
        }
    }
}

#[test]
fn during_the_grace_an_earlier_runs_error_is_marked_or_replaced_and_still_pages() {
    let quiet = starting(30, Some(TOKEN), &[]);
    assert!(quiet.page && quiet.detail.starts_with("an earlier run's log: token"), "{quiet}");

    let failing = starting(30, Some(TOKEN), &[error("ERRO[0001] snapshotter cannot be enabled", 1, 1)]);
    assert!(failing.page && failing.says.starts_with("containerd") && !failing.detail.contains("token"), "{failing}");
}

#[test]
fn an_error_that_goes_on_or_was_logged_only_once_keeps_its_rule() {
    let again = starting(1000, Some(TOKEN), &[error(UNKNOWN, 9, 1), error(TOKEN, 5, 1)]);
    assert_eq!(again.row, "token-or-password");

    let once = starting(1000, None, &[error(UNKNOWN, 9, 1), error(MEMBER, 1, 900)]);
    assert_eq!(once.row, "etcd-membership");
    assert!(once.detail.starts_with("log: the flux capacitor failed; 15 min ago, log: this server"), "{once}");
}
