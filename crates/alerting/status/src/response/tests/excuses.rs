//! The warnings and pages about a reload or a queued job that does not end.

use super::example::{Example, START_MS};
use crate::problems::{Problem, excuses};
use crate::response::details::{QuorumFinding, SubjectDetails};
use crate::site::LocalSetup;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::fixture::now;
use zeta_bft_core::protocol::evidence::{FaultClass, PendingWork, Reason, UnitContext, UnitState};
use zeta_bft_core::protocol::types::Incarnation;
use zeta_bft_core::protocol::warden::facts::{SubjectHealth, WardenFacts};

/// Makes `pending` begin at the time of the gallery's views, less this many seconds.
fn pending_for(pending: PendingWork, seconds: u64) -> impl FnOnce(&mut Example) {
    let unit = UnitState { job_pending: true, ..UnitState::never_started(Incarnation::default()) };
    let context = UnitContext { pending: Some(pending), ..UnitContext::default() };
    move |it| it.facts.runs.observe(now() - Duration::from_secs(seconds), &unit, &context)
}

pub(super) fn outages() -> Vec<(&'static str, Example)> {
    let unproven = |reason| {
        Example::failing("shop", FaultClass::Unknown, reason).with(|it| it.facts.health = SubjectHealth::Unproven)
    };
    let seen = Some("no answer within 5s".to_owned());
    let finding = Some(QuorumFinding {
        cause: "The probe fails".into(),
        advice: None,
        evidence_line: seen,
        is_fault: true,
        has_rule: true,
    });
    let hung = unproven(Reason::ProbeFailed).with_details(SubjectDetails { finding, ..SubjectDetails::default() });

    vec![
        ("The probe fails during a reload", hung.with(pending_for(PendingWork::Reload, 90))),
        ("A start waits for another unit", unproven(Reason::JobPending).with(pending_for(PendingWork::QueuedJob, 90))),
    ]
}

fn warning_after(minutes: u64, is_open: bool) -> Option<Problem> {
    let example = Example::working("shop").with(pending_for(PendingWork::Reload, 0));
    let facts = WardenFacts {
        at: now() + Duration::from_mins(minutes),
        subjects: vec![example.facts],
        ..WardenFacts::default()
    };
    excuses::problems(&facts, |_| is_open, &LocalSetup::from_policy(Some(&example.policy), true), |_| 0).pop()
}

#[test]
fn a_reload_is_a_warning_after_ten_minutes_or_at_once_if_an_earlier_warden_has_paged_it() {
    assert_eq!(warning_after(9, false), None);

    let warning = warning_after(10, false).unwrap();
    assert_eq!(warning.text, "shop has been reloading for over 10 min, and gets no repair until that ends");
    assert_eq!(warning.page_cause(), Some(Cause::Stalled));

    assert_eq!(warning_after(0, true), Some(warning));
}

#[test]
fn a_reload_is_dated_from_its_start_if_the_warden_saw_that() {
    for (was_seen_before, expected) in [(true, (Some(START_MS - 600_000), true)), (false, (Some(START_MS), false))] {
        let mut example = Example::working("shop");
        if was_seen_before {
            let unit = UnitState::never_started(Incarnation::default());
            example.facts.runs.observe(now(), &unit, &UnitContext::default());
        }
        let example = example.with(pending_for(PendingWork::Reload, 0));

        let facts = WardenFacts {
            at: now() + Duration::from_mins(10),
            subjects: vec![example.facts.clone()],
            ..WardenFacts::default()
        };
        let problems = example.overview(&facts, &LocalSetup::default(), START_MS).problems;
        let listed = crate::problems::listed_for_alerter(&problems).remove(0);
        assert_eq!((listed.since_ms, listed.is_start_known), expected);
    }
}
