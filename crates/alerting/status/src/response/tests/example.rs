//! Takes one constructed fault through the alerter, the warden's list, the wire and the delivery of its page.

use crate::overview::NodeOverview;
use crate::page_text::PageText;
use crate::problems::Problem;
use crate::prospect::RepairProspect;
use crate::response::details::SubjectDetails;
use crate::response::{PageInDelivery, SubjectSituation, decide_response};
use crate::site::LocalSetup;
use crate::tracker::ProblemTracker;
use crate::{ViewContext, view_without_status};
use std::time::Duration;
use zeta_bft_alerter::{self as alerter, Alerter, DuePage, NodeFacts, Notice};
use zeta_bft_causes::Cause;
use zeta_bft_core::fixture::{all_well, healthy, now, policy, said};
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::roster::fixture::{persona, roster, subject};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::{SubjectStatus, WardenView};
use zeta_bft_core::protocol::warden::facts::{Fault, NextAction, Outage, SubjectFacts, SubjectHealth, WardenFacts};
use zeta_bft_core::wire::v1::{ActionView, HistoryEntry};
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_outages::{BadSpells, ClockReading};

/// When each fault begins, in Unix milliseconds.
pub(super) const START_MS: u64 = 1_800_000_000_000;

pub(super) struct Example {
    pub(super) policy: Policy,
    /// The committee, without the subject.
    pub(super) view: WardenView,
    pub(super) status: SubjectStatus,
    pub(super) facts: SubjectFacts,
    pub(super) others: Vec<Problem>,
    pub(super) earlier: Option<BadSpells>,
    pub(super) details: SubjectDetails,
}

impl Example {
    /// `name` is `shop`, `k3s`, `otto` or `otto/agent`. Its process runs.
    pub(super) fn working(name: &str) -> Self {
        let mut policy = policy();
        let template = policy.subjects[&subject("otto")].clone();
        let unit = |kind, unit: &str| SubjectPolicy { kind, unit: unit.to_owned(), ..template.clone() };
        policy.subjects.insert(subject("shop"), unit(SubjectKind::Unit, "shop.service"));
        policy.subjects.insert(subject("k3s"), unit(SubjectKind::K3s, "k3s.service"));
        for owner in ["lior", "otto", "vera"] {
            let agent = unit(SubjectKind::Agent(persona(owner)), &format!("zeta-bft-agent@{owner}.service"));
            policy.subjects.insert(subject(&format!("{owner}/agent")), agent);
        }

        let facts = SubjectFacts {
            name: subject(name),
            kind: policy.subjects[&subject(name)].kind.clone(),
            health: SubjectHealth::Works,
            is_held: false,
            is_paused: false,
            outage: None,
            recovery_count: 0,
            fault: None,
            is_fault_past: false,
            next_action: NextAction::Nothing,
            cool_down_left: Duration::ZERO,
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
        let view = WardenView { subjects: Vec::new(), ..all_well() };
        let details = SubjectDetails { receipts: Some(Vec::new()), ..SubjectDetails::default() };
        Self { policy, view, status: healthy(name), facts, others: Vec::new(), earlier: None, details }
    }

    /// Every agent reports this fault. After a crash, the subject has no process.
    pub(super) fn failing(name: &str, class: FaultClass, reason: Reason) -> Self {
        let mut example = Self::working(name);
        let verdict = match class {
            FaultClass::Operator | FaultClass::Unknown => Verdict::Unknown,
            _ => Verdict::Down,
        };
        for (_, reported) in &mut example.status.verdicts {
            *reported = Attestation { reason, ..said(name, verdict, Some(class)) };
        }

        example.status.class = Some(class);
        example.status.pid.take_if(|_| matches!(class, FaultClass::Crash | FaultClass::Operator));
        example.facts.health = SubjectHealth::Down;
        example.facts.fault = Fault::parse(&format!("{class} {reason}"));
        example.facts.outage =
            Some(Outage { since: now(), since_ms: START_MS, is_inherited: false, is_only_noticed: false });
        example
    }

    pub(super) fn next(mut self, state: StateName, next: NextAction) -> Self {
        self.status.state = state;
        self.status.held_by = if let NextAction::Paused { by, .. } = next { Some(by) } else { None };
        self.facts.next_action = next;
        self
    }

    /// These steps have run since the fault began.
    pub(super) fn after(mut self, steps: &[&str]) -> Self {
        let receipt = |action: &&str| HistoryEntry {
            at: rfc3339_s(START_MS / 1000),
            action: (*action).to_owned(),
            outcome: Some("ok".into()),
            ..HistoryEntry::default()
        };
        self.details.receipts = Some(steps.iter().map(receipt).collect());
        self
    }

    pub(super) fn with_details(self, details: SubjectDetails) -> Self {
        Self { details: SubjectDetails { receipts: self.details.receipts, ..details }, ..self }
    }

    pub(super) fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    pub(super) fn page(&self) -> (Cause, PageText) {
        let facts = WardenFacts { subjects: vec![self.facts.clone()], ..WardenFacts::default() };
        let (page, now_ms) = first_page(&facts, &[]);
        let page = DuePage { span: zeta_bft_outages::OutageSpan { earlier_spells: self.earlier, ..page.span }, ..page };
        let cause = page.topic.cause;

        let site = LocalSetup::from_policy(Some(&self.policy), true);
        let overview = self.overview(&facts, &site, now_ms);
        let queued = PageText::from_due_page(&page, &overview, now_ms);

        let overview = NodeOverview::decode(overview.encode());
        let NodeOverview { view, problems, .. } = &overview;
        let subject = &view.subjects[0];
        let listed = overview.health_or_repair_problem(&subject.name).and_then(|problem| problem.prospect.clone());
        let prospect = &listed.unwrap_or_else(|| RepairProspect::from_view(view, subject, &site));

        let span = Some(page.span);
        let page = Some(PageInDelivery { cause, outage: queued.outage.as_ref() });
        let situation = SubjectSituation { view, subject, prospect, problems, setup: &site, span, page, now_ms };
        let response = decide_response(situation, Some(&self.details));
        (cause, PageText::from_response(queued, &response, now_ms))
    }

    /// The subject's problem, as `status` shows it.
    pub(super) fn listed(&self) -> Problem {
        let facts = WardenFacts { subjects: vec![self.facts.clone()], ..WardenFacts::default() };
        let site = &LocalSetup::from_policy(Some(&self.policy), true);
        let overview = self.overview(&facts, site, START_MS);
        let NodeOverview { view, problems, .. } = &overview;

        let subject = &view.subjects[0];
        let problem = overview.health_or_repair_problem(&subject.name).expect("it has a problem");
        let prospect = problem.prospect.as_ref().expect("the warden has its facts");
        let situation = SubjectSituation {
            view,
            subject,
            prospect,
            problems,
            setup: site,
            span: None,
            page: None,
            now_ms: START_MS,
        };
        decide_response(situation, Some(&self.details)).apply_to_problem(problem.clone())
    }

    pub(super) fn overview(&self, facts: &WardenFacts, site: &LocalSetup, now_ms: u64) -> NodeOverview {
        let tracker = ProblemTracker::new(site.clone(), Default::default(), Timestamp::ZERO);
        tracker.set_surveyed_problems(self.others.clone());

        let view = WardenView { subjects: vec![self.status.clone()], ..self.view.clone() };
        let view = zeta_bft_core::fixture::shown(&view, &self.policy, facts);
        let at = ViewContext {
            roster: &roster(),
            policy: &self.policy,
            is_isolated: true,
            has_disk_trouble: false,
            now: now(),
        };
        let last = self.details.receipts.iter().flatten().last().map(|last| ActionView {
            at: last.at.clone(),
            outcome: "ok".into(),
            ..ActionView::default()
        });
        let shown = view_without_status(&view, at, |_| last.clone());
        let log = crate::tests::log_of(facts, now_ms);
        tracker.overview(&crate::snapshot::CoreSnapshot::new(now(), shown, view, facts.clone(), &log), at, now_ms)
    }
}

/// The first page about these facts and this list, and its Unix time in milliseconds.
pub(super) fn first_page(facts: &WardenFacts, listed: &[Problem]) -> (DuePage, u64) {
    let at =
        |second: u64| ClockReading { boot: now() + Duration::from_secs(second), unix_ms: START_MS + second * 1000 };
    let settings =
        alerter::AlerterSettings { fleet_wait: Duration::from_mins(5), ..alerter::AlerterSettings::default() };
    let mut alerter = Alerter::new(settings, at(0));

    let mut log = zeta_bft_outages::OutageLog::resume(Default::default(), Default::default(), now());
    let node = NodeFacts { listed_problems: crate::problems::listed_for_alerter(listed), ..NodeFacts::default() };
    let page_at = |second| {
        log.observe(at(second), facts);
        let facts = alerter::AlerterFacts { warden: facts, downtimes: &log.downtimes(), node: &node };
        let Notice::Page(page) = alerter.step(at(second), facts).pop()? else { return None };
        Some((page, at(second).unix_ms))
    };
    (0..7200).find_map(page_at).unwrap_or_else(|| panic!("no page about {facts:?}"))
}
