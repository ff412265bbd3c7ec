use super::*;
use std::sync::Arc;
use zeta_bft_core::fixture::policy;
use zeta_bft_core::wire::v1::{HoldView, SubjectView};
use zeta_bft_status::causes::AWAITS_APPLY;
use zeta_bft_status::problems::Severity::{self, Error, Notice, Warning};
use zeta_bft_status::staffing::Summary;

const HOUR: u64 = 3600;

/// The pager's use of [`Listed`], with default timings and one list per second.
struct Bench {
    listed: Listed,
    alerts: Alerts,
    overview: Overview,
    second: u64,
    /// Each page as `SECOND CAUSE`, and each resolved notice as `SECOND end`.
    sent: Vec<String>,
}

fn at(second: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(second)
}

fn problem(kind: Kind, severity: Severity) -> Problem {
    Problem::new(kind, severity, "text", "next step")
}

impl Bench {
    fn new() -> Self {
        let mut listed = Listed::new(Rules(Arc::new(policy())), at(120), ["k3s".to_owned()].into());
        listed.set_reports(BTreeMap::new());
        let alerts = Alerts::new(Duration::from_secs(HOUR));
        Self { listed, alerts, overview: Overview::default(), second: 0, sent: Vec::new() }
    }

    fn list(&mut self, seconds: u64, problem: impl Into<Option<Problem>>) -> &mut Self {
        self.overview.problems = Vec::from_iter(problem.into());
        for second in self.second..self.second + seconds {
            for page in self.listed.update(at(second), self.overview.clone(), &self.alerts) {
                self.sent.push(format!("{second} {}", page.topic.cause));
                self.alerts.raise(at(second), 0, page.topic, page.text, false);
            }
            for topic in self.alerts.topics() {
                let state = self.listed.state(&topic, CauseState::Unknown);
                if self.alerts.observe(at(second), 0, &topic, state, self.listed.rules.of_topic(&topic).calm).is_some()
                {
                    self.listed.forget(&topic);
                    self.sent.push(format!("{second} end"));
                }
            }
        }
        self.second += seconds;
        self
    }

    /// Records a page that did not come from this list.
    fn paged(&mut self, cause: &str, subject: &str) -> &mut Self {
        let topic = Topic { subject: Some(subject.into()), ..Topic::of_node(cause) };
        self.alerts.raise(at(self.second), 0, topic, "text", false);
        self
    }
}

fn posts(staffed: u32, vendors_working: u32, held: u32, failed_over: u32) -> Option<Problem> {
    Summary { count: 3, staffed, vendors_working, held, failed_over }.shortage()
}

#[test]
fn an_error_of_any_kind_pages_after_five_minutes_at_most_and_is_repeated() {
    for &kind in Kind::ALL {
        for error in [problem(kind, Error), problem(kind, Error).about("otto")] {
            let mut bench = Bench::new();
            assert_eq!(bench.list(311, error.clone()).sent.len(), 1, "{error:?}");
            assert_eq!(bench.list(HOUR + 310, error.clone()).sent.len(), 2, "{error:?}");
        }
    }
}

#[test]
fn an_invalid_configuration_is_repeated_and_waits_longer_for_apply() {
    let invalid = problem(Kind::Configuration, Warning);
    let wanted = ["10 config_invalid", "3610 config_invalid", "4010 end"];
    assert_eq!(Bench::new().list(4000, invalid.clone()).list(60, None).sent, wanted);

    let unsigned = Problem { key: Some(AWAITS_APPLY.into()), ..invalid };
    assert_eq!(Bench::new().list(1000, unsigned).sent, ["600 config_invalid"]);
}

#[test]
fn a_repeat_has_the_start_time_of_the_first_page() {
    let stopped = |since_ms| problem(Kind::ExecutorDown, Error).since(Some(since_ms));
    let mut bench = Bench::new();
    bench.list(200, stopped(5)).list(HOUR, stopped(200_000));
    assert_eq!((bench.sent.len(), bench.alerts.since_ms(&Topic::of_node("executor_down"))), (2, Some(5)));
}

#[test]
fn a_recurrence_gets_its_whole_grace() {
    let stopped = || problem(Kind::ExecutorDown, Error);
    let wanted = ["120 executor_down", "210 end", "340 executor_down"];
    assert_eq!(Bench::new().list(200, stopped()).list(20, None).list(200, stopped()).sent, wanted);
}

#[test]
fn a_node_that_is_slow_now_and_then_pages_only_if_it_is_slow_most_of_the_time() {
    for (slow, pages) in [(20, 0), (45, 1)] {
        let mut bench = Bench::new();
        for _ in 0..60 {
            bench.list(slow, problem(Kind::TooSlow, Notice)).list(60 - slow, None);
        }
        assert_eq!(bench.sent.len(), pages);
    }
}

#[test]
fn a_hold_silences_its_subject_but_not_the_node() {
    let failing = || problem(Kind::Failing, Error).about("otto");
    let mut bench = Bench::new();
    bench.overview.view.holds.push(HoldView::default());
    bench.list(200, problem(Kind::ExecutorDown, Error)).list(801, failing());

    bench.overview.view.holds.clear();
    assert_eq!(bench.list(400, failing()).sent, ["120 executor_down", "210 end", "1310 still_down"]);
}

#[test]
fn only_a_recent_page_about_the_same_subjects_fault_covers_an_error() {
    for (cause, subject, second) in
        [("aborted", "otto", 3909), ("aborted", "lior", 310), ("unconfirmed", "otto", 310), ("stalled", "otto", 310)]
    {
        let mut bench = Bench::new();
        bench.overview.view.subjects.push(SubjectView { name: "otto".into(), ..SubjectView::default() });
        bench.paged(cause, subject).list(4000, problem(Kind::Failing, Error).about("otto"));
        assert_eq!(bench.sent, [format!("{second} still_down")]);
    }
}

#[test]
fn a_warning_that_becomes_an_error_pages_again_once() {
    let mut bench = Bench::new();
    for _ in 0..3 {
        bench.list(100, problem(Kind::Credential, Warning)).list(100, problem(Kind::Credential, Error));
    }
    assert_eq!(bench.sent, ["60 credential", "100 credential"]);
}

#[test]
fn a_request_to_approve_a_runbook_covers_only_the_warnings_before_it() {
    let disk = || problem(Kind::Pressure, Warning).about("k3s").paged_as(PageCause::EvictionNear);
    assert!(Bench::new().list(20, disk()).paged("runbook_approval", "k3s").list(600, disk()).sent.is_empty());
    assert_eq!(
        Bench::new().paged("runbook_approval", "k3s").list(5, None).list(600, disk()).sent,
        ["50 eviction_near"]
    );
}

#[test]
fn a_slow_boot_a_hold_a_shared_vendor_and_a_brief_vendor_outage_send_no_page_about_posts() {
    let mut bench = Bench::new();
    bench.list(100, posts(0, 0, 0, 0)).list(HOUR, posts(2, 2, 1, 0)).list(HOUR, posts(3, 2, 0, 0));
    bench.list(70, posts(2, 2, 0, 0)).list(660, posts(3, 2, 0, 1));
    assert!(bench.sent.is_empty(), "{:?}", bench.sent);
}

#[test]
fn pages_about_posts_stay_open_until_the_posts_are_staffed() {
    let mut bench = Bench::new();
    bench.list(1000, posts(3, 2, 0, 1)).list(500, posts(0, 0, 0, 0)).list(500, posts(0, 0, 3, 0)).list(100, None);
    assert_eq!(bench.sent, ["900 few_vendors", "1010 posts_unstaffed", "2010 end", "2060 end"]);
}
