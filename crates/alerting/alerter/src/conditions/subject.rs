//! The conditions of one subject. Their causes say why it is still down, and all belong to one group.

use super::super::notice::Topic;
use super::super::rules::{Case, MAX_DISAGREEMENT};
use super::super::time::Moment;
use super::{Condition, Context, Readiness, Repair};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{DownCause, FaultClass, Reason};
use zeta_bft_core::protocol::meaning::Meaning;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::statement::ActionKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::{
    Fault, Health, Next, Obstacle, Plan, Restraint, Setback, SetbackKind, SubjectFacts, Undo, Vote,
};

/// How long systemd's own restarts may try to fix a unit.
const AUTO_RESTART_WAIT: Duration = Duration::from_secs(60);
/// The same, and the time to confirm that the last of them has helped.
const AUTO_RESTART_CONFIRMED: Duration = Duration::from_secs(80);
/// An agent is silent while it exits to load a new configuration, and systemd's watchdog ends one that hangs after 30 s.
const AGENT_RESTART_WAIT: Duration = Duration::from_secs(60);
/// A warning about k3s takes a few seconds to be listed, and belongs in the request to approve its runbook.
const WARNING_LAG: Duration = Duration::from_secs(10);
/// The warden reads a wrapper's notes at least every 4 s. They give a page the command that restores a CLI or its settings.
const NOTES_LAG: Duration = Duration::from_secs(5);

/// `start` is that of the subject's outage. `is_overdue` says that it has lasted too long, so a condition is due.
pub(in super::super) fn of_subject(
    context: Context<'_>,
    subject: &SubjectFacts,
    start: Option<Moment>,
    is_overdue: bool,
) -> Vec<Condition> {
    let outage_age = start.map_or(Duration::ZERO, |start| context.now.since(start));
    let reader = Reader { context, subject, outage_age };
    let mut states: Vec<_> = reader.of_vote().into_iter().chain(reader.of_next()).chain(reader.of_fault()).collect();
    // That repair is likely to end the outage before a person could.
    if subject.plan.as_ref().is_some_and(Plan::is_known_fix) {
        states.iter_mut().for_each(|state| state.readiness = Readiness::NotYet);
    }
    if is_overdue {
        if states.is_empty() {
            states.push(reader.still_down());
        }
        states[0].readiness = Readiness::Due;
    }
    states.iter_mut().for_each(|state| state.is_silenced |= subject.is_held);

    subject.setbacks.iter().rev().filter_map(|setback| reader.of_setback(setback)).chain(states).collect()
}

struct Reader<'a> {
    context: Context<'a>,
    subject: &'a SubjectFacts,
    outage_age: Duration,
}

impl Reader<'_> {
    fn condition(&self, cause: PageCause, reason: Option<Reason>) -> Condition {
        let is_persona = matches!(self.subject.kind, SubjectKind::Wrapper(_));
        // A new persona's login is as urgent as its CLI.
        let is_first_login = reason == Some(Reason::Auth) && self.subject.fault.is_some_and(Fault::is_first_login);
        let ranked_as = if is_first_login { Some(Reason::TickNotStarted) } else { reason };
        let case = Case { is_persona, detail: ranked_as.map(Reason::as_str), ..Case::of(cause, true) };
        let mut rule = case.rule(self.context.settings);
        if is_persona && self.needs_notes(cause, reason) {
            rule.wait = self.context.limit(NOTES_LAG);
        }

        let subject = Some(self.subject.name.to_string());
        let topic = Topic { cause: cause.to_string(), subject, reason: reason.map(|reason| reason.to_string()) };
        Condition {
            needs_person: self.subject.needs_person(),
            repair: match &self.subject.next {
                next if next.is_repair() => Repair::UnderWay,
                Next::Paused { .. } | Next::NoRepair(_) => Repair::Halted,
                _ => Repair::Undecided,
            },
            round: self.subject.orders,
            ..Condition::new(topic, rule)
        }
    }

    /// Whether a persona's page would go out at once, although its next step comes from the wrapper's notes.
    fn needs_notes(&self, cause: PageCause, reason: Option<Reason>) -> bool {
        match cause {
            PageCause::Failing => self.subject.fault.is_some_and(|fault| fault.class == Some(FaultClass::Broken)),
            PageCause::Environment => reason == Some(Reason::Setup),
            _ => false,
        }
    }

    fn plain(&self, cause: PageCause) -> Condition {
        self.condition(cause, None)
    }

    fn of_setback(&self, setback: &Setback) -> Option<Condition> {
        let cause = match &setback.kind {
            SetbackKind::PageStep => PageCause::LadderPage,
            SetbackKind::Stopped => PageCause::LeftStopped,
            SetbackKind::Copied { .. } => PageCause::CopiedAside,
            SetbackKind::RunbookFailed { undo: Undo::Failed(_), .. } => PageCause::RunbookUndoFailed,
            // Another repair may still help.
            SetbackKind::RunbookFailed { .. } if self.subject.next.is_repair() => return None,
            SetbackKind::RunbookFailed { .. } => PageCause::RunbookFailed,
        };
        Some(Condition { request: Some(format!("{cause} {}", setback.serial)), is_event: true, ..self.plain(cause) })
    }

    fn of_vote(&self) -> Option<Condition> {
        let (cause, request) = match self.subject.vote? {
            Vote::Quarantined => (PageCause::Equivocation, Some(PageCause::Equivocation.to_string())),
            Vote::Missing if !matches!(self.subject.health, Health::Stopped { .. }) => (PageCause::NoVote, None),
            Vote::Missing | Vote::Counts => return None,
        };
        let readiness = if self.keeps_failing_to_start() { Readiness::Due } else { Readiness::AfterWait };
        Some(Condition { request, readiness, needs_person: true, ..self.plain(cause) })
    }

    /// Whether an agent has failed for as long as any unit's crash loop waits. A lost quorum has one page for all agents.
    fn keeps_failing_to_start(&self) -> bool {
        let latest = self.subject.failing_agent_restarts().and_then(|restarts| restarts.latest);
        self.context.facts.warden.blindness.is_none()
            && latest.is_some_and(|latest| self.has_outlasted_restarts(latest))
    }

    /// Whether systemd's `latest` restart came after its restarts had had their time.
    fn has_outlasted_restarts(&self, latest: Timestamp) -> bool {
        self.outage_age >= self.context.now.since_boot_time(latest) + AUTO_RESTART_WAIT
    }

    fn of_next(&self) -> Option<Condition> {
        let subject = self.subject;
        match &subject.next {
            Next::Nothing | Next::Step | Next::Runbook => None,
            // That is a warning about the agent.
            Next::Votes { .. } if subject.has_dissent() => None,
            Next::Votes { delay, .. } => {
                let mut condition = self.plain(PageCause::NoQuorum);
                condition.rule.wait += *delay;
                Some(condition)
            }
            // A subject that is not up is paged for that.
            Next::Unconfirmed => subject.health.is_up().then(|| self.plain(PageCause::Unconfirmed)),
            Next::Slot { .. } => {
                let renews = subject.fault.is_some_and(|fault| fault.reason == Reason::CertificateEnds);
                Some(self.plain(if renews { PageCause::FleetCertificate } else { PageCause::FleetWait }))
            }
            // A restart of the warden changes the episode that the operator must name.
            Next::Approval(step) => {
                let request = format!("approve {} {} {}", self.context.facts.warden.instance.0, subject.orders, step.0);
                Some(Condition { request: Some(request), ..self.plain(PageCause::ApprovalWanted) })
            }
            Next::RunbookApproval { names, .. } => {
                let mut condition = self.plain(PageCause::RunbookApproval);
                condition.request = Some(format!("approve {}", names.join(" ")));
                if subject.kind == SubjectKind::K3s {
                    condition.rule.wait = self.context.limit(WARNING_LAG);
                }
                Some(condition)
            }
            Next::Paused { by, .. } => self.of_pause(*by),
            Next::NoRepair(obstacle) => self.of_obstacle(obstacle),
        }
    }

    fn of_pause(&self, by: HeldBy) -> Option<Condition> {
        let subject = self.subject;
        let has_fault = subject.health == Health::Down || (subject.health == Health::Works && subject.fault.is_some());
        let awaits_systemd = subject.restarts.is_some() && self.outage_age < self.context.limit(AUTO_RESTART_CONFIRMED);

        let cause = if by == HeldBy::Budget { PageCause::BudgetSpent } else { PageCause::LadderSpent };
        let readiness = Readiness::due_if(has_fault && !awaits_systemd);
        (has_fault || !subject.health.is_up()).then(|| Condition {
            readiness,
            is_answered_by_order: true,
            ..self.plain(cause)
        })
    }

    /// `None` for an obstacle that may well pass, or that only the operator has caused.
    fn of_obstacle(&self, obstacle: &Obstacle) -> Option<Condition> {
        let cause = match obstacle {
            // While the cause appears or changes, the agents disagree for a moment.
            Obstacle::Environment { reason, .. } => {
                let reason = reason.or(self.blocked_by());
                let mut condition = self.condition(PageCause::Environment, reason);
                if reason.is_none() {
                    condition.rule.wait = self.context.limit(MAX_DISAGREEMENT);
                }
                return Some(condition);
            }
            Obstacle::NoStep(reason) => return Some(self.condition(PageCause::WantsHuman, Some(*reason))),
            // k3s's fault table may ask for a person at once.
            Obstacle::LeftDown { .. } => {
                let is_k3s = self.subject.kind == SubjectKind::K3s;
                let fault = self.subject.fault.filter(|fault| is_k3s && fault.reason.calls_human())?;
                return Some(self.condition(PageCause::WantsHuman, Some(fault.reason)));
            }
            // systemd restarts an agent, and one that stays down has no vote.
            Obstacle::ObserveMode { is_confirmed: true } if self.subject.vote.is_none() => PageCause::Failing,
            Obstacle::Restrained { restraint, .. } => match restraint {
                Restraint::SlowStart { .. } | Restraint::Unavailable | Restraint::Unclear { .. } => return None,
                _ => PageCause::WantsHuman,
            },
            Obstacle::StoppedByStep(ActionKind::CopyAside) => PageCause::CopiedAside,
            Obstacle::StoppedByStep(_) => PageCause::LeftStopped,
            Obstacle::NoExecutor(_) => PageCause::NotAsked,
            Obstacle::Aborted => PageCause::Aborted,
            Obstacle::Unheard => PageCause::Unheard,
            Obstacle::ConnectionRefused | Obstacle::KeptFromAnswering(_) => PageCause::KeptFromAnswering,
            Obstacle::CpuTimeUnknown => PageCause::CpuTimeUnknown,
            Obstacle::ObserveMode { .. }
            | Obstacle::Hold
            | Obstacle::FleetHold
            | Obstacle::Journal
            | Obstacle::Freeze
            | Obstacle::UnitNotFound
            | Obstacle::JobRuns
            | Obstacle::Starved
            | Obstacle::StepHangs { .. } => return None,
        };

        let mut condition = self.plain(cause);
        if matches!(self.subject.kind, SubjectKind::Agent(_)) {
            condition.rule.wait = condition.rule.wait.max(self.context.limit(AGENT_RESTART_WAIT));
        }
        Some(condition)
    }

    /// The faults that page although a repair may be under way.
    fn of_fault(&self) -> Option<Condition> {
        let subject = self.subject;
        if subject.health != Health::Down || matches!(subject.next, Next::Runbook | Next::Paused { .. }) {
            return None;
        }

        // The restart of a k3s that is broken for an unknown reason is only a guess.
        if subject.fault.is_some_and(|fault| fault.meaning(&subject.kind) == Meaning::Unexplained) {
            return Some(self.condition(PageCause::WantsHuman, Some(Reason::WantsHuman)));
        }

        let latest = subject.restarts.filter(|restarts| restarts.is_crash_loop)?.latest?;
        let has_lasted = self.has_outlasted_restarts(latest);

        // The result of a running step is seconds away, and would need a second page.
        Some(Condition {
            readiness: Readiness::due_if(has_lasted && !subject.next.is_repair()),
            ..self.plain(PageCause::CrashLoop)
        })
    }

    /// A blocked subject keeps its cause and severity while no quorum reports on it.
    fn still_down(&self) -> Condition {
        let reason = self.blocked_by();
        let cause = if reason.is_some() { PageCause::Environment } else { PageCause::StillDown };

        // An exit with 0 is not among the faults, so a page that is open for an earlier one would hide it.
        let needs_start = self.subject.kind == SubjectKind::K3s
            && matches!(
                self.subject.next,
                Next::NoRepair(Obstacle::LeftDown { cause: Some(DownCause::CleanExit), .. })
            );
        Condition { request: needs_start.then(|| "start".to_owned()), ..self.condition(cause, reason) }
    }

    fn blocked_by(&self) -> Option<Reason> {
        self.subject.fault.filter(|fault| fault.class == Some(FaultClass::Environment)).map(|fault| fault.reason)
    }
}
