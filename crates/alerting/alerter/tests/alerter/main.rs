//! Tests the alerter on constructed facts. The core's tests and the simulator run it on a real warden's facts.

mod inhibition;
mod news;
mod repeats;
mod restarts;
mod returns;
mod spans;
mod timing;

use std::time::Duration;
use zeta_bft_alerter::rules::AWAITS_APPLY;
use zeta_bft_alerter::{
    Alerter, AlerterFacts, AlerterMemory, AlerterSettings, DiskDependencies, DuePage, ErrorDigest, ListedProblem,
    NodeFacts, Notice, OpenAlert, Topic,
};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::{Activity, Reason, UnitContext, UnitState};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::fixture::{persona, subject};
use zeta_bft_core::protocol::statement::{ActionKind, ActionOutcome};
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Timestamp};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{
    self as core, AutoRestarts, Blindness, Fault, FleetFacts, NextAction, Outage, RepairObstacle, RetryOutlook,
    RunHistory, Setback, SetbackKind, SubjectFacts, SubjectHealth, VoteStatus,
};
use zeta_bft_core::protocol::warden::gate::{FleetAlert, FleetCause, NodeAbsence};
use zeta_bft_outages::{BadSpells, ClockReading, OutageLog, OutageRecord};

const HOUR: u64 = 3600;
const EXIT_1: &str = "CRASH exited code 1";
const EXIT_2: &str = "CRASH exited code 2";
const RETRYING: NextAction = NextAction::Paused { by: HeldBy::Ladder, outlook: RetryOutlook::Retry(Timestamp::ZERO) };
const GIVEN_UP: NextAction = NextAction::Paused { by: HeldBy::Ladder, outlook: RetryOutlook::NeedsOperator };
const NOTHING: [&str; 0] = [];

/// An alerter with default timings, which gets the facts once a second.
struct Bench {
    settings: AlerterSettings,
    alerter: Alerter,
    outages: OutageLog,
    warden: core::WardenFacts,
    node: NodeFacts,
    second: u64,
    /// Each notice as `SECOND CAUSE`, `SECOND diagnosis` or `SECOND end of CAUSES`.
    sent: Vec<String>,
    open: Vec<(DuePage, u64)>,
    resolved_spells: Option<BadSpells>,
}

fn settings() -> AlerterSettings {
    AlerterSettings {
        fleet_wait: Duration::from_mins(5),
        may_need_approval: ["k3s".to_owned()].into(),
        ..AlerterSettings::default()
    }
}

fn at(second: u64) -> ClockReading {
    ClockReading { boot: Timestamp::ZERO + Duration::from_secs(second), unix_ms: second * 1000 }
}

fn working(name: &str, kind: SubjectKind) -> SubjectFacts {
    SubjectFacts {
        name: subject(name),
        vote: matches!(kind, SubjectKind::Agent(_)).then_some(VoteStatus::Counts),
        kind,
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
        runs: RunHistory::default(),
        start_grace: None,
        needs_runbook: false,
    }
}

fn blocked(reason: Reason) -> (String, NextAction) {
    let obstacle = RepairObstacle::Environment { reason: Some(reason), stays_down: false };
    (format!("ENVIRONMENT {reason}"), NextAction::NoRepair(obstacle))
}

fn listed(cause: &str, about: Option<&str>, key: Option<&str>) -> ListedProblem {
    let is_node_warning =
        ["workload", "node_condition", "eviction_near", "cluster_dns", "k3s_tunnel", "k3s_peer"].contains(&cause);
    let subject = about.map(str::to_owned);
    let key = key.map(str::to_owned);
    ListedProblem {
        index: 0,
        topic: Topic {
            cause: Cause::from_word(cause).unwrap(),
            subject: subject.clone().filter(|_| !is_node_warning),
            reason: key.clone(),
        },
        subject,
        key,
        affected_items: Vec::new(),
        is_error: false,
        since_ms: None,
        is_start_known: false,
        is_due_to_hold: false,
        is_normal_at_start: false,
    }
}

/// Everything is on `/`.
fn one_disk() -> DiskDependencies {
    let root = || ["/".to_owned()].into();
    let subjects = ["k3s", "otto", "vera"].map(|name| (name.to_owned(), root())).into();
    DiskDependencies { journal: Some("/".to_owned()), kubelet: root(), subjects }
}

impl Bench {
    fn new() -> Self {
        let subjects = vec![
            working("db", SubjectKind::Unit),
            working("k3s", SubjectKind::K3s),
            working("otto", SubjectKind::Wrapper(persona("otto"))),
            working("otto/agent", SubjectKind::Agent(persona("otto"))),
            working("vera", SubjectKind::Wrapper(persona("vera"))),
        ];
        Self {
            settings: settings(),
            alerter: Alerter::new(settings(), at(0)),
            outages: OutageLog::resume(Default::default(), settings().timing, at(0).boot),
            warden: core::WardenFacts { subjects, ..core::WardenFacts::default() },
            node: NodeFacts { disks: Some(one_disk()), ..NodeFacts::default() },
            second: 0,
            sent: Vec::new(),
            open: Vec::new(),
            resolved_spells: None,
        }
    }

    fn run(&mut self, seconds: u64) -> &mut Self {
        for second in self.second..self.second + seconds {
            self.end_unlisted(second);
            self.outages.observe(at(second), &self.warden);
            let downtimes = &self.outages.downtimes();
            for notice in
                self.alerter.step(at(second), AlerterFacts { warden: &self.warden, downtimes, node: &self.node })
            {
                let text = self.receive(notice, second);
                self.sent.push(format!("{second} {text}"));
            }
        }
        self.second += seconds;
        self
    }

    /// Stands in for the warden's log of problems, whose own rules the crate `status` tests.
    fn end_unlisted(&mut self, second: u64) {
        for topic in self.open.iter().map(|(page, _)| &page.topic).filter(|topic| topic.outage_subject().is_none()) {
            let subject = topic.subject.as_ref().and_then(|name| self.warden.subject(name));
            let is_listed = self.node.listed_problems.iter().any(|listed| listed.topic == *topic);
            if is_listed || subject.is_some_and(|subject| subject.health != SubjectHealth::Works) {
                self.node.ends.remove(topic);
            } else {
                self.node.ends.entry(topic.clone()).or_insert(second * 1000);
            }
        }
    }

    /// Adds a problem of the node to the list.
    fn also_list(&mut self, cause: &str) -> &mut Self {
        self.node.listed_problems.push(listed(cause, None, None));
        self
    }

    fn loses_quorum(&mut self) -> &mut Self {
        self.warden.blindness = Some(Blindness::TooFewVoters);
        self.also_list("no_quorum")
    }

    fn receive(&mut self, notice: Notice, second: u64) -> String {
        match notice {
            Notice::Page(page) => {
                self.open.retain(|(open, _)| open.topic != page.topic);
                self.open.push((page.clone(), second));
                page.topic.cause.to_string()
            }
            Notice::Diagnosis(_) => "diagnosis".to_owned(),
            Notice::Resolved { topics, spells, .. } => {
                self.resolved_spells = spells;
                self.open.retain(|(open, _)| !topics.contains(&open.topic));
                format!("end of {}", Vec::from_iter(topics.into_iter().map(|topic| topic.cause.as_str())).join(" and "))
            }
        }
    }

    fn with(&mut self, name: &str, change: impl FnOnce(&mut SubjectFacts)) -> &mut Self {
        change(self.warden.subjects.iter_mut().find(|subject| subject.name.as_str() == name).unwrap());
        self
    }

    fn fails(&mut self, name: &str, fault: &str, next: NextAction) -> &mut Self {
        let ClockReading { boot: since, unix_ms: since_ms } = at(self.second);
        self.with(name, |subject| {
            subject.outage.get_or_insert(Outage { since, since_ms, is_inherited: false, is_only_noticed: false });
            subject.health = SubjectHealth::Down;
            subject.fault = Some(Fault::parse(fault).unwrap());
            subject.next_action = next;
        })
    }

    fn is_blocked(&mut self, name: &str, reason: Reason) -> &mut Self {
        let (fault, next) = blocked(reason);
        self.fails(name, &fault, next)
    }

    fn recovers(&mut self, name: &str) -> &mut Self {
        self.with(name, |it| {
            *it = SubjectFacts { recovery_count: it.recovery_count + 1, ..working(name, it.kind.clone()) }
        })
    }

    fn list(&mut self, problems: impl IntoIterator<Item = ListedProblem>) -> &mut Self {
        self.node.listed_problems = problems.into_iter().collect();
        self
    }

    /// The seconds at which a page with this cause, or another notice with this text, was sent.
    fn pages(&self, cause: &str) -> Vec<u64> {
        let all = self.sent.iter().filter_map(|notice| notice.split_once(' '));
        all.filter(|(_, text)| *text == cause).map(|(second, _)| second.parse().unwrap()).collect()
    }

    fn restart_warden(&mut self) -> &mut Self {
        self.resume(&self.alerter.memory())
    }

    fn reboot(&mut self) -> &mut Self {
        let mut memory = self.alerter.memory();
        memory.restart_page_delays();
        let mut record = self.outages.record().clone();
        record.restart_waits();
        self.outages = OutageLog::resume(record, self.settings.timing, at(self.second).boot);
        self.list([]).resume(&memory)
    }

    /// The new warden gets the memory through JSON, and dates every outage from its own start.
    fn resume(&mut self, memory: &AlerterMemory) -> &mut Self {
        let now = at(self.second);
        let memory = serde_json::from_value(serde_json::json!(memory)).unwrap();
        let record: OutageRecord = serde_json::from_value(serde_json::json!(self.outages.record())).unwrap();
        self.outages = OutageLog::resume(record, self.settings.timing, now.boot);
        let saved = |(page, second): &(DuePage, u64)| OpenAlert {
            topic: page.topic.clone(),
            severity: page.severity,
            paged_ms: second * 1000,
            since_ms: Some(page.span.since_ms),
            is_outage: true,
            needs_person: page.needs_person,
            diagnosis: self.node.diagnoses.get(&page.topic).copied(),
        };
        self.alerter = Alerter::resume(self.settings.clone(), now, self.open.iter().map(saved).collect(), memory);

        for subject in &mut self.warden.subjects {
            let inherited =
                Outage { since: now.boot, since_ms: now.unix_ms, is_inherited: true, is_only_noticed: true };
            subject.outage = subject.outage.map(|_| inherited);
            subject.recovery_count = 0;
        }
        self
    }

    fn last_since(&self) -> u64 {
        self.open.last().unwrap().0.span.since_ms / 1000
    }

    fn reads_line(&mut self, digest: u64) -> &mut Self {
        self.reads_line_of("db", digest)
    }

    fn reads_line_of(&mut self, name: &str, digest: u64) -> &mut Self {
        self.node.error_lines.insert(name.into(), ErrorDigest { digest, read_ns: at(self.second).boot.as_nanos() });
        self.run(15)
    }

    /// Reports these nodes of the fleet as missing, each with the second of its last report and its count.
    fn misses(&mut self, nodes: &[(&str, u64, u32)]) -> &mut Self {
        let absence = |&(node, since, count): &(&str, u64, u32)| NodeAbsence {
            node: node.into(),
            since_ms: since * 1000,
            first_ms: 0,
            count,
        };
        let absences = nodes.iter().map(absence).collect();
        let alert = FleetAlert { cause: FleetCause::Stale, text: String::new(), since_ms: None, absences };

        let (alerts, cleared) = if nodes.is_empty() { (vec![], vec![alert.cause]) } else { (vec![alert], vec![]) };
        self.warden.fleet = Some(FleetFacts { alerts, cleared: Some(cleared), ..FleetFacts::default() });
        self
    }
}
