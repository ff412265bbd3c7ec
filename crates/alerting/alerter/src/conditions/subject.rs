//! The conditions of one subject. Their causes say why it is still down, and all belong to one group.

use super::super::notice::Topic;
use super::super::rules::RuleSelector;
use super::{Condition, Readiness, RepairState, StepContext};
use std::time::Duration;
use zeta_bft_causes::{Cause, MAX_DISAGREEMENT};
use zeta_bft_core::protocol::evidence::{DownCause, FaultClass, Reason};
use zeta_bft_core::protocol::meaning::VerdictMeaning;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::statement::ActionKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{
    Fault, NextAction, PlannedRepair, RepairObstacle, Restraint, Setback, SetbackKind, SubjectFacts, SubjectHealth,
    UndoResult, VoteStatus,
};

/// How long systemd's own restarts may try to fix a unit.
const AUTO_RESTART_WAIT: Duration = Duration::from_secs(60);
/// [`AUTO_RESTART_WAIT`], plus the time to confirm that the last restart has helped.
const AUTO_RESTART_CONFIRMED: Duration = Duration::from_secs(80);
/// The shortest wait before an obstacle to an agent's repair pages. An agent is silent while it exits to load a new
/// configuration, and systemd's watchdog ends one that hangs after 30 s.
const AGENT_RESTART_WAIT: Duration = Duration::from_secs(60);
/// A warning about k3s takes a few seconds to be listed, and belongs in the request to approve its runbook.
const WARNING_LAG: Duration = Duration::from_secs(10);
/// How long a page waits for a wrapper's notes, which the warden reads at least every 4 s. They contain the command
/// that restores a CLI or its settings.
const NOTES_LAG: Duration = Duration::from_secs(5);

/// Finds the conditions of one subject, in order of preference.
///
/// Setbacks of its repair come first, newest first. If the outage is overdue, the first of the
/// other conditions is due at once.
pub(in super::super) fn subject_conditions(context: StepContext<'_>, subject: &SubjectFacts) -> Vec<Condition> {
    let outage_age = context.spell_start(subject).map_or(Duration::ZERO, |start| context.now.since(start));
    let finder = ConditionFinder { context, subject, outage_age };
    let mut conditions: Vec<_> = finder
        .vote_condition()
        .into_iter()
        .chain(finder.next_action_condition())
        .chain(finder.fault_condition())
        .collect();

    // A known fix is likely to end the outage before a person could.
    if subject.planned_repair.as_ref().is_some_and(PlannedRepair::is_known_fix) {
        conditions.iter_mut().for_each(|condition| condition.readiness = Readiness::NotYet);
    }
    if context.is_overdue(subject) {
        if conditions.is_empty() {
            conditions.push(finder.still_down_condition());
        }
        conditions[0].readiness = Readiness::Due;
    }
    conditions.iter_mut().for_each(|condition| condition.is_silenced |= subject.is_held);

    subject.setbacks.iter().rev().filter_map(|setback| finder.setback_condition(setback)).chain(conditions).collect()
}

/// Whether the subject has recovered from the outage that paged with `cause`. After a page about a runbook, that
/// runbook must also need no more attention.
pub(super) fn works_again(subject: &SubjectFacts, cause: Cause) -> bool {
    let is_runbook_unresolved = match cause {
        Cause::RunbookUndoFailed => subject.is_held,
        Cause::RunbookApproval | Cause::RunbookFailed => subject.needs_runbook,
        _ => false,
    };
    !is_runbook_unresolved
        && !subject.runs.awaits_good_run()
        && matches!(subject.health, SubjectHealth::Works | SubjectHealth::Recovering)
}

/// Finds the reasons to page about one subject.
struct ConditionFinder<'a> {
    context: StepContext<'a>,
    subject: &'a SubjectFacts,
    outage_age: Duration,
}

impl ConditionFinder<'_> {
    /// Builds a condition about this subject, with the paging rule for `cause` and `reason` and the state of its
    /// repair.
    fn condition(&self, cause: Cause, reason: Option<Reason>) -> Condition {
        let is_persona = matches!(self.subject.kind, SubjectKind::Wrapper(_));
        // A new persona's login is as urgent as its CLI.
        let is_first_login = reason == Some(Reason::Auth) && self.subject.fault.is_some_and(Fault::is_first_login);
        let rule_reason = if is_first_login { Some(Reason::TickNotStarted) } else { reason };
        let selector =
            RuleSelector { is_persona, detail: rule_reason.map(Reason::as_str), ..RuleSelector::new(cause, true) };
        let mut rule = selector.rule(self.context.settings);
        if is_persona && self.needs_wrapper_notes(cause, reason) {
            rule.wait = self.context.cap_wait(NOTES_LAG);
        }

        let subject = Some(self.subject.name.to_string());
        let topic = Topic { cause, subject, reason: reason.map(|reason| reason.to_string()) };
        Condition {
            needs_person: self.subject.needs_person(),
            repair: match &self.subject.next_action {
                next if next.is_repairing() => RepairState::UnderWay,
                NextAction::Paused { .. } | NextAction::NoRepair(_) => RepairState::Halted,
                _ => RepairState::Undecided,
            },
            order_count: self.subject.operator_order_count,
            ..Condition::new(topic, rule)
        }
    }

    /// Whether a persona's page takes its next step from the wrapper's notes, and so must not go out at once.
    fn needs_wrapper_notes(&self, cause: Cause, reason: Option<Reason>) -> bool {
        match cause {
            Cause::Failing => self.subject.fault.is_some_and(|fault| fault.class == Some(FaultClass::Broken)),
            Cause::Environment => reason == Some(Reason::Setup),
            _ => false,
        }
    }

    fn condition_without_reason(&self, cause: Cause) -> Condition {
        self.condition(cause, None)
    }

    /// The condition that reports one setback of a repair, such as a failed runbook. Each setback pages only once.
    fn setback_condition(&self, setback: &Setback) -> Option<Condition> {
        let cause = match &setback.kind {
            SetbackKind::PageStep => Cause::LadderPage,
            SetbackKind::Stopped => Cause::LeftStopped,
            SetbackKind::Copied { .. } => Cause::CopiedAside,
            SetbackKind::RunbookFailed { undo: UndoResult::Failed(_), .. } => Cause::RunbookUndoFailed,
            // Another repair may still help.
            SetbackKind::RunbookFailed { .. } if self.subject.next_action.is_repairing() => return None,
            SetbackKind::RunbookFailed { .. } => Cause::RunbookFailed,
        };
        Some(Condition {
            request: Some(format!("{cause} {}", setback.serial)),
            is_event: true,
            ..self.condition_without_reason(cause)
        })
    }

    /// The condition of an agent whose vote does not count.
    fn vote_condition(&self) -> Option<Condition> {
        let (cause, request) = match self.subject.vote? {
            VoteStatus::Quarantined => (Cause::Equivocation, Some(Cause::Equivocation.to_string())),
            VoteStatus::Missing if !matches!(self.subject.health, SubjectHealth::Stopped { .. }) => {
                (Cause::NoVote, None)
            }
            VoteStatus::Missing | VoteStatus::Counts => return None,
        };
        let readiness = if self.keeps_failing_to_start() { Readiness::Due } else { Readiness::AfterWait };
        Some(Condition { request, readiness, needs_person: true, ..self.condition_without_reason(cause) })
    }

    /// Whether an agent still fails after [`AUTO_RESTART_WAIT`], like a unit in a crash loop. It is false while no
    /// subject can be judged, because a lost quorum has one page for all agents.
    fn keeps_failing_to_start(&self) -> bool {
        let latest = self.subject.failing_agent_restarts().and_then(|restarts| restarts.latest);
        self.context.facts.warden.blindness.is_none()
            && latest.is_some_and(|latest| self.has_outlasted_restarts(latest))
    }

    /// Whether systemd's `latest_restart` restart came at least [`AUTO_RESTART_WAIT`] after the outage began.
    fn has_outlasted_restarts(&self, latest_restart: Timestamp) -> bool {
        self.outage_age >= self.context.now.since_boot_time(latest_restart) + AUTO_RESTART_WAIT
    }

    /// The condition that follows from what will happen to the subject next, such as a wait for votes or approval.
    fn next_action_condition(&self) -> Option<Condition> {
        let subject = self.subject;
        match &subject.next_action {
            NextAction::Nothing | NextAction::Step | NextAction::Runbook => None,
            // Dissent pages as a warning about the dissenting agent instead.
            NextAction::Votes { .. } if subject.has_dissent() => None,
            NextAction::Votes { delay, .. } => {
                let mut condition = self.condition_without_reason(Cause::NoQuorum);
                condition.rule.wait += *delay;
                Some(condition)
            }
            NextAction::Unconfirmed if subject.health.is_up() => {
                Some(self.condition_without_reason(Cause::Unconfirmed))
            }
            // A subject that is not up pages for being down instead.
            NextAction::Unconfirmed => None,
            NextAction::Slot { .. } => {
                let is_certificate_renewal = subject.fault.is_some_and(|fault| fault.reason == Reason::CertificateEnds);
                Some(self.condition_without_reason(if is_certificate_renewal {
                    Cause::FleetCertificate
                } else {
                    Cause::FleetWait
                }))
            }
            // A restart of the warden changes the episode that the operator must name.
            NextAction::Approval(step) => {
                let request = format!(
                    "approve {} {} {}",
                    self.context.facts.warden.instance.0, subject.operator_order_count, step.0
                );
                Some(Condition { request: Some(request), ..self.condition_without_reason(Cause::ApprovalWanted) })
            }
            NextAction::RunbookApproval { names, .. } => {
                let mut condition = self.condition_without_reason(Cause::RunbookApproval);
                condition.request = Some(format!("approve {}", names.join(" ")));
                if subject.kind == SubjectKind::K3s {
                    condition.rule.wait = self.context.cap_wait(WARNING_LAG);
                }
                Some(condition)
            }
            NextAction::Paused { by, .. } => self.pause_condition(*by),
            NextAction::NoRepair(obstacle) => self.obstacle_condition(obstacle),
        }
    }

    /// The condition of a subject whose repairs are paused, because its steps or its repair budget are used up. `None`
    /// if it is up without a fault.
    ///
    /// It is due once the subject has a fault and systemd's own restarts have had their time.
    fn pause_condition(&self, paused_by: HeldBy) -> Option<Condition> {
        let subject = self.subject;
        let has_fault = subject.health == SubjectHealth::Down
            || (subject.health == SubjectHealth::Works && subject.fault.is_some());
        if !has_fault && subject.health.is_up() {
            return None;
        }

        let awaits_systemd =
            subject.restarts.is_some() && self.outage_age < self.context.cap_wait(AUTO_RESTART_CONFIRMED);
        let cause = if paused_by == HeldBy::Budget { Cause::BudgetSpent } else { Cause::LadderSpent };
        let readiness = Readiness::due_if(has_fault && !awaits_systemd);
        Some(Condition { readiness, is_answered_by_order: true, ..self.condition_without_reason(cause) })
    }

    /// The condition of a subject that gets no repair. `None` if the obstacle is likely to pass, or if only the
    /// operator has caused it.
    fn obstacle_condition(&self, obstacle: &RepairObstacle) -> Option<Condition> {
        let cause = match obstacle {
            // While the cause appears or changes, the agents disagree for a moment.
            RepairObstacle::Environment { reason, .. } => {
                let reason = reason.or(self.blocking_reason());
                let mut condition = self.condition(Cause::Environment, reason);
                if reason.is_none() {
                    condition.rule.wait = self.context.cap_wait(MAX_DISAGREEMENT);
                }
                return Some(condition);
            }
            RepairObstacle::NoStep(reason) => return Some(self.condition(Cause::WantsHuman, Some(*reason))),
            // k3s's fault table may ask for a person at once.
            RepairObstacle::LeftDown { .. } => {
                let is_k3s = self.subject.kind == SubjectKind::K3s;
                let fault = self.subject.fault.filter(|fault| is_k3s && fault.reason.calls_human())?;
                return Some(self.condition(Cause::WantsHuman, Some(fault.reason)));
            }
            // systemd restarts an agent, and one that stays down has no vote.
            RepairObstacle::ObserveMode { is_confirmed: true } if self.subject.vote.is_none() => Cause::Failing,
            RepairObstacle::Restrained { restraint, .. } => match restraint {
                Restraint::SlowStart { .. } | Restraint::AnswersWithError | Restraint::DeadOrBusy { .. } => {
                    return None;
                }
                _ => Cause::WantsHuman,
            },
            RepairObstacle::StoppedByStep(ActionKind::CopyAside) => Cause::CopiedAside,
            RepairObstacle::StoppedByStep(_) => Cause::LeftStopped,
            RepairObstacle::NoExecutor(_) => Cause::NotAsked,
            RepairObstacle::Aborted => Cause::Aborted,
            RepairObstacle::Unheard => Cause::Unheard,
            RepairObstacle::ConnectionRefused | RepairObstacle::KeptFromAnswering(_) => Cause::KeptFromAnswering,
            RepairObstacle::CpuTimeUnknown => Cause::CpuTimeUnknown,
            RepairObstacle::ObserveMode { .. }
            | RepairObstacle::Hold
            | RepairObstacle::FleetHold
            | RepairObstacle::Journal
            | RepairObstacle::Freeze
            | RepairObstacle::UnitNotFound
            | RepairObstacle::JobRuns
            | RepairObstacle::Starved
            | RepairObstacle::StepHangs { .. } => return None,
        };

        let mut condition = self.condition_without_reason(cause);
        if matches!(self.subject.kind, SubjectKind::Agent(_)) {
            condition.rule.wait = condition.rule.wait.max(self.context.cap_wait(AGENT_RESTART_WAIT));
        }
        Some(condition)
    }

    /// The condition for an unexplained fault or a crash loop. These page although a repair may be under way.
    fn fault_condition(&self) -> Option<Condition> {
        let subject = self.subject;
        if subject.health != SubjectHealth::Down
            || matches!(subject.next_action, NextAction::Runbook | NextAction::Paused { .. })
        {
            return None;
        }

        // The restart of a k3s that is broken for an unknown reason is only a guess.
        if subject.fault.is_some_and(|fault| fault.meaning(&subject.kind) == VerdictMeaning::Unexplained) {
            return Some(self.condition(Cause::WantsHuman, Some(Reason::WantsHuman)));
        }

        let crash_loop = subject.restarts.filter(|restarts| restarts.is_crash_loop)?;
        let has_lasted = self.has_outlasted_restarts(crash_loop.latest?);

        // The result of a running step is seconds away, and would need a second page.
        Some(Condition {
            readiness: Readiness::due_if(has_lasted && !subject.next_action.is_repairing()),
            ..self.condition_without_reason(Cause::CrashLoop)
        })
    }

    /// The condition of an overdue outage that has no other. A blocked subject keeps its cause and severity while no
    /// quorum reports on it.
    fn still_down_condition(&self) -> Condition {
        let reason = self.blocking_reason();
        let cause = if reason.is_some() { Cause::Environment } else { Cause::StillDown };

        // An exit with status 0 is not a fault. Without a request, the open page of an earlier fault would hide it.
        let needs_start = self.subject.kind == SubjectKind::K3s
            && matches!(
                self.subject.next_action,
                NextAction::NoRepair(RepairObstacle::LeftDown { cause: Some(DownCause::CleanExit), .. })
            );
        Condition { request: needs_start.then(|| "start".to_owned()), ..self.condition(cause, reason) }
    }

    /// The reason of the subject's fault, if that fault lies in its environment, such as a full disk or an expired
    /// login.
    fn blocking_reason(&self) -> Option<Reason> {
        self.subject.fault.filter(|fault| fault.class == Some(FaultClass::Environment)).map(|fault| fault.reason)
    }
}
