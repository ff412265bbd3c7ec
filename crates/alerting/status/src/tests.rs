//! Views and facts that the tests share.

mod listed_receipts;
mod listed_warnings;
mod lost_quorum;
mod paged;
mod problem_list;
mod responses;
mod tiles;
mod view;

use super::receipts::Receipts;
use super::site::LocalSetup;
use super::snapshot::CoreSnapshot;
use super::tracker::{AgentWarnings, PagerState, ProblemTracker};
use super::*;
use crate::problems::{Problem, Severity};
use std::cell::RefCell;
use std::time::Duration;
use zeta_bft_alerter::rules::RuleSelector;
use zeta_bft_alerter::{DuePage, PageTrigger, Topic};
use zeta_bft_causes::{Cause, EndEvidence};
use zeta_bft_core::fixture::{SECOND, all_well, detailed_receipt, healthy, now, policy, receipt, said};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::fixture::{persona, roster, subject};
use zeta_bft_core::protocol::statement::{Receipt, ReceiptKind, StateName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{self, NextAction, RepairObstacle, Restraint, SubjectFacts};
use zeta_bft_core::protocol::warden::gate::{FleetAlert, FleetCause};
use zeta_bft_core::wire::decode_envelope;
use zeta_bft_host::dates::rfc3339_ms;
use zeta_bft_outages::{ClockReading, OutageLog};
use zeta_bft_published::warnings::Warning;

fn shown(view: &WardenView) -> v1::QuorumView {
    shown_by(view, &policy(), true)
}

fn shown_by(view: &WardenView, policy: &Policy, isolation: bool) -> v1::QuorumView {
    quorum_view(
        &zeta_bft_core::fixture::assessed(view, policy),
        ViewContext { roster: &roster(), policy, is_isolated: isolation, has_disk_trouble: false, now: now() },
        None,
        |_| None,
    )
}

/// Builds the list for one moment.
fn overview(
    tracker: &ProblemTracker,
    view: &WardenView,
    facts: &WardenFacts,
    log: &OutageLog,
    now: ClockReading,
) -> NodeOverview {
    let context =
        ViewContext { roster: &roster(), policy: &policy(), is_isolated: true, has_disk_trouble: false, now: now.boot };
    let state = zeta_bft_core::fixture::shown(view, &policy(), facts);
    let view = view_without_status(&state, context, |_| None);
    tracker.overview(&CoreSnapshot::new(now.boot, view, state, facts.clone(), log), context, now.unix_ms)
}

/// A tracker, with the facts and the log of outages that its snapshots have.
struct Tracked {
    tracker: ProblemTracker,
    facts: RefCell<(WardenFacts, OutageLog)>,
}

impl std::ops::Deref for Tracked {
    type Target = ProblemTracker;

    fn deref(&self) -> &ProblemTracker {
        &self.tracker
    }
}

fn tracked(tracker: &Tracked, view: &WardenView, now: Timestamp, unix_ms: u64) -> NodeOverview {
    let (facts, log) = &*tracker.facts.borrow();
    overview(tracker, view, facts, log, ClockReading { boot: now, unix_ms })
}

fn tracker() -> Tracked {
    tracker_for(LocalSetup::default())
}

fn tracker_for(setup: LocalSetup) -> Tracked {
    let tracker = ProblemTracker::new(setup, Default::default(), now());
    tracker.set_surveyed_problems(Vec::new());
    Tracked { tracker, facts: RefCell::new((WardenFacts::default(), log_of(&WardenFacts::default(), 0))) }
}

/// A log of outages that has seen `facts` at this Unix time.
pub(crate) fn log_of(facts: &WardenFacts, unix_ms: u64) -> zeta_bft_outages::OutageLog {
    let mut log = zeta_bft_outages::OutageLog::resume(Default::default(), Default::default(), Timestamp::ZERO);
    log.observe(zeta_bft_outages::ClockReading { boot: now(), unix_ms }, facts);
    log
}

fn set_facts(tracker: &Tracked, facts: WardenFacts) {
    let log = log_of(&facts, 9000);
    tracker.facts.replace((facts, log));
}

fn kinds(overview: &NodeOverview) -> Vec<Cause> {
    overview.problems.iter().map(|problem| problem.cause).collect()
}

fn with_otto(verdict: Verdict, class: Option<FaultClass>, reason: Reason) -> WardenView {
    let mut view = all_well();
    for (_, word) in &mut view.subjects[1].verdicts {
        *word = Attestation { reason, ..said("otto", verdict, class) };
    }
    view
}

/// Otto has crashed, and this is what the protocol core says will happen.
fn facts_with(next: NextAction) -> WardenFacts {
    let otto = SubjectFacts {
        name: subject("otto"),
        kind: SubjectKind::Wrapper(persona("otto")),
        health: facts::SubjectHealth::Down,
        is_held: false,
        is_paused: false,
        outage: Some(facts::Outage { since: now(), since_ms: 5000, is_inherited: false, is_only_noticed: false }),
        recovery_count: 0,
        fault: None,
        is_fault_past: false,
        next_action: next,
        cool_down_left: Duration::from_secs(40),
        is_at_shared_limit: false,
        has_approval_step: false,
        planned_repair: None,
        setbacks: Vec::new(),
        operator_order_count: 0,
        restarts: None,
        runs: Default::default(),
        start_grace: None,
        needs_runbook: false,
        vote: None,
    };
    WardenFacts { subjects: vec![otto], ..WardenFacts::default() }
}

/// Lists the problems of a warden that has finished starting.
fn after_start(tracker: &Tracked, view: &WardenView) -> NodeOverview {
    tracked(tracker, view, now() + tracker::START_LIMIT, 9000)
}
