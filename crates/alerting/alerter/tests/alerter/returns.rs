//! Tests a problem that returns after its resolved notice.

use super::*;

impl Bench {
    /// Ends one run of the job `db`, and lets a minute pass. `F` fails, `.` succeeds, and `w` restarts the warden instead.
    fn runs_job(&mut self, runs: &str) -> &mut Self {
        for run in runs.chars() {
            match run {
                'F' => self.fails("db", EXIT_1, GIVEN_UP),
                '.' => self.recovers("db"),
                _ => {
                    self.restart_warden();
                    continue;
                }
            };

            let invocation = InvocationId(u128::from(self.second).to_be_bytes());
            let idle = UnitState::never_started(Incarnation { invocation, ..Incarnation::default() });
            let activity = if run == 'F' { Activity::Failed } else { Activity::Active };
            let context = UnitContext { is_job: true, has_succeeded: run == '.', ..UnitContext::default() };
            self.with("db", |db| db.runs.observe(Timestamp::ZERO, &UnitState { activity, ..idle }, &context)).run(60);
        }
        self
    }
}

#[test]
fn a_job_that_fails_one_run_in_three_stays_open_until_three_in_a_row_succeed() {
    for cycle in ["F..", "wFw.w.", "F..w"] {
        let mut bench = Bench::new();
        bench.runs_job(&cycle.repeat(10));
        assert_eq!(bench.sent, ["0 ladder_spent", "70 end of ladder_spent", "180 ladder_spent"], "{cycle}");

        assert_eq!(bench.runs_job(".").run(1).pages("end of ladder_spent").len(), 2, "{cycle}");
    }
}

#[test]
fn a_skipped_run_ends_the_page_of_a_job_that_failed_again() {
    let mut bench = Bench::new();
    assert_eq!(bench.runs_job("F.F.").run(HOUR).open.len(), 1);

    let skipped = UnitContext { is_job: true, skipped_at: Some(Timestamp::ZERO), ..UnitContext::default() };
    bench.with("db", |db| db.runs.update_from_context(&skipped));
    assert_eq!(bench.run(60).open.len(), 0);
}

#[test]
fn the_good_runs_of_a_job_add_up_across_reboots() {
    let mut bench = Bench::new();
    bench.runs_job("F.F.").reboot().run(60).runs_job(".").reboot().run(60);
    assert_eq!(bench.open.len(), 1);
    assert_eq!(bench.runs_job("..").open.len(), 0);
}

#[test]
fn a_job_that_fails_again_after_an_hour_needs_one_good_run() {
    let mut bench = Bench::new();
    bench.runs_job("F.").run(HOUR).runs_job("F.");
    assert_eq!(bench.sent[2..], ["3720 ladder_spent", "3790 end of ladder_spent"]);
}

#[test]
fn the_count_of_returns_outlasts_a_restart_and_a_reboot_but_not_an_hour() {
    for restart in [Bench::restart_warden, Bench::reboot] {
        let mut bench = Bench::new();
        for _ in 0..4 {
            bench.fails("db", EXIT_1, RETRYING).run(1).recovers("db");
            while !bench.open.is_empty() {
                bench.run(1);
            }
            restart(&mut bench);
        }

        assert_eq!(bench.pages("ladder_spent"), [0, 12, 74, 436]);
        assert!(bench.run(HOUR + 1).alerter.memory().is_empty());
    }
}

#[test]
fn a_node_that_crashes_every_five_hours_warns_once_a_day() {
    let mut bench = Bench::new();
    for _ in 0..10 {
        bench.reboot().list([listed("unclean_boot", None, None)]).run(HOUR).list([]).run(4 * HOUR);
    }
    assert_eq!(
        bench.sent,
        ["0 unclean_boot", "3610 end of unclean_boot", "90000 unclean_boot", "93610 end of unclean_boot"]
    );
}

#[test]
fn a_node_that_crashes_every_half_hour_keeps_its_warning_open() {
    let mut bench = Bench::new();
    for _ in 0..50 {
        bench.reboot().list([listed("unclean_boot", None, None)]).run(HOUR / 2);
    }
    assert_eq!(bench.sent, ["0 unclean_boot", "86400 unclean_boot"]);
}
