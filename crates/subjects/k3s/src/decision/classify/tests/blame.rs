//! Tests which findings count against the current run of k3s. The log lines are constructed.

use super::super::*;
use super::bench::*;
use super::logs::{ended, logged, of_run};
use crate::decision::blame::BlameTracker;

const EMPTY_TOKEN: &str = r#"time="2026-01-02T03:04:05Z" level=fatal msg="failed to normalize server token""#;
const EMPTY_CACHE: &str = r#"time="2026-01-02T03:04:15Z" level=error msg="dynamiclistener [::]:6443: failed to update cert with connection local address: EOF""#;

/// A sample of the sixth run, after the fifth has ended with `line`.
fn starting(age: u64, line: &str) -> Sample {
    Sample { age: Some(Duration::from_secs(age)), fatal: words(5, line), ..ended(6) }
}

#[test]
fn a_crash_loop_does_not_count_against_a_run_that_is_starting() {
    for (line, rule) in [(EMPTY_TOKEN, "token-malformed"), ("panic: unknown", "crash-loop")] {
        let mut driver = Driver::new(judge());
        for number in 1..=5 {
            let waiting = of_run(number, UnitWord::AutoRestart);
            let finding = driver.sample(&Sample { fatal: words(number, line), ..ended(number) }, &waiting);
            assert!(number == 1 || BlameTracker::default().has_current_run_failed(&finding, &waiting), "{finding}");
        }

        let unit = of_run(6, UnitWord::Activating);
        for age in [1, 500] {
            let finding = driver.sample(&starting(age, line), &unit);
            assert_eq!((&*finding.row, finding.page, finding.is_votable()), (rule, true, false));
            assert!(!BlameTracker::default().has_current_run_failed(&finding, &unit), "{finding}");
        }
    }
}

#[test]
fn an_exit_counts_against_the_next_run_only_if_systemd_left_no_time_to_vote() {
    // A restart by the operator does not raise the counter.
    for (wait, restarts, counts) in [(1, 1, true), (1, 0, false), (5, 1, false)] {
        let activity = Activity::AutoRestart { due: at(0), wait: Duration::from_secs(wait) };
        let mut blame = BlameTracker::default();
        blame.track_restart(&UnitState { activity, ..of_run(5, UnitWord::AutoRestart) });

        let unit = UnitState { restarts, ..of_run(6, UnitWord::Activating) };
        let finding = Driver::new(judge()).sample(&starting(1, EMPTY_TOKEN), &unit);
        assert_eq!(blame.has_current_run_failed(&finding, &unit), counts, "{wait} s, {restarts} restarts");
    }
}

#[test]
fn the_fatal_line_of_a_repaired_fault_does_not_hide_the_next_fault() {
    let unit = of_run(6, UnitWord::Activating);
    let sample = logged(&starting(500, EMPTY_TOKEN), 6, &[EMPTY_CACHE.to_owned()], 3);

    let finding = Driver::new(judge()).sample(&sample, &unit);
    assert_eq!(finding.row, "certificate-cache-damaged");
    assert!(BlameTracker::default().has_current_run_failed(&finding, &unit));
}
