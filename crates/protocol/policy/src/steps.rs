//! Names of the units that run repair steps: instances of `zeta-bft-rung@.service` and `zeta-bft-user-rung@.service`.
//!
//! A name holds only the subject and the step's number. Root looks the action up in its own configuration, so no
//! message can choose the command (rule S7 in docs/protocol.md).

use crate::action::{Action, RungPolicy};
use crate::evidence::{Activity, ExitZero, UnitReading, UnitState, classify_unit};
use crate::types::{SubjectName, Timestamp};

/// Matches the names of all units that run a ladder step or a runbook.
pub const STEP_UNIT_PATTERNS: [&str; 2] = ["zeta-bft-*rung@*.service", "zeta-bft-runbook@*.service"];

/// A repair step that runs as its persona's user instead of root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersonaStep<'a> {
    /// Restores the last-known-good copy of the CLI.
    Rollback,
    /// Runs the operator's command.
    Run { program: &'a str, args: &'a [String] },
}

impl<'a> PersonaStep<'a> {
    /// The persona's step that `action` stands for, or `None` if it does not run as the persona's user.
    pub fn from_action(action: &'a Action) -> Option<Self> {
        match action {
            Action::Rollback { .. } => Some(Self::Rollback),
            Action::RunAsPersona { program, args, .. } => Some(Self::Run { program, args }),
            _ => None,
        }
    }
}

/// Identifies what a repair runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepId {
    /// The step at this position in the subject's ladder, from 0.
    Ladder(usize),
    Runbook(RunbookStep),
}

impl StepId {
    pub const fn runbook_step(self) -> Option<RunbookStep> {
        match self {
            Self::Ladder(_) => None,
            Self::Runbook(step) => Some(step),
        }
    }
}

/// Identifies a runbook's command or its undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunbookStep {
    /// The runbook's position in the node's list.
    pub index: usize,
    pub undo: bool,
}

/// What a subject's unit needs after a runbook's step or undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunbookFollowUp {
    Nothing,
    /// The unit is changing state, so decide later.
    Wait,
    /// Start the unit, because it has crashed.
    Start,
    Restart,
}

impl RunbookFollowUp {
    /// Decides whether to start or restart the unit after a runbook's command ended at `ended_at`. `wants_restart` is
    /// the runbook's request for a restart. A unit that has already started since `ended_at` is not restarted again.
    pub fn decide(state: &UnitState, exit_zero: ExitZero, wants_restart: bool, ended_at: Timestamp) -> Self {
        let is_under_operator_control = matches!(classify_unit(state, exit_zero, ended_at), UnitReading::Operator(_));
        if is_under_operator_control {
            return Self::Nothing;
        }

        let needs_restart = wants_restart && state.began_at.is_none_or(|began| began <= ended_at);
        match state.activity {
            Activity::Active | Activity::Activating if !needs_restart => Self::Nothing,
            Activity::Activating => Self::Restart,
            Activity::Deactivating => Self::Wait,
            Activity::Active | Activity::AutoRestart { .. } | Activity::Inactive | Activity::Failed
                if state.job_pending =>
            {
                Self::Wait
            }
            Activity::Active => Self::Restart,
            Activity::AutoRestart { .. } | Activity::Inactive | Activity::Failed => Self::Start,
        }
    }
}

/// Whether a ladder has a `rollback` step.
pub fn has_rollback(ladder: &[RungPolicy]) -> bool {
    ladder.iter().any(|step| step.action.is_rollback())
}

/// The systemd instance name for a subject's step, whose `step_number` is counted from 0. As in systemd's path
/// escaping, `/` becomes `-` and `-` becomes `\x2d`, so no two subjects share a name.
pub fn instance_name(subject: &SubjectName, step_number: usize) -> String {
    format!("{}-{step_number}", subject.as_str().replace('-', "\\x2d").replace('/', "-"))
}

/// The name of the systemd unit that runs `action`. Steps that run as a persona's user have their own unit template, so
/// that steps that run as root need no access to home directories.
pub fn step_unit_name(subject: &SubjectName, step_number: usize, action: &Action) -> String {
    match PersonaStep::from_action(action) {
        Some(_) => format!("zeta-bft-user-rung@{}.service", instance_name(subject, step_number)),
        None => root_unit_name(subject, step_number),
    }
}

/// The unit of a step that runs as root.
pub fn root_unit_name(subject: &SubjectName, step_number: usize) -> String {
    format!("zeta-bft-rung@{}.service", instance_name(subject, step_number))
}

/// Whether the action runs in a separate systemd unit instead of in the executor.
pub fn runs_in_own_unit(action: &Action) -> bool {
    matches!(
        action,
        Action::Run { .. }
            | Action::RunAsPersona { .. }
            | Action::Rollback { .. }
            | Action::MoveAside { .. }
            | Action::CopyAside { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::{Enablement, LastExit};

    #[test]
    fn a_runbook_starts_a_crashed_unit_restarts_only_on_request_and_yields_to_the_operator() {
        use RunbookFollowUp::{Nothing, Restart, Start, Wait};
        let idle = UnitState::never_started(Default::default());
        let at = Timestamp::from_nanos;
        let crashed = UnitState { activity: Activity::Failed, last_exit: LastExit::StartLimit, ..idle };
        let running = UnitState { activity: Activity::Active, began_at: Some(at(1)), ..idle };
        for (state, expected) in [
            (crashed, [Start, Start]),
            (running, [Nothing, Restart]),
            (UnitState { activity: Activity::Activating, job_pending: true, ..running }, [Nothing, Restart]),
            (UnitState { began_at: Some(at(3)), ..running }, [Nothing, Nothing]),
            (UnitState { job_pending: true, ..running }, [Nothing, Wait]),
            (UnitState { job_pending: true, ..crashed }, [Wait, Wait]),
            (UnitState { stop_requested: true, ..crashed }, [Nothing, Nothing]),
            (UnitState { enablement: Enablement::Masked, ..crashed }, [Nothing, Nothing]),
            (UnitState { enablement: Enablement::Disabled, ..running }, [Nothing, Nothing]),
        ] {
            let decided = [false, true].map(|restart| RunbookFollowUp::decide(&state, ExitZero::Fault, restart, at(2)));
            assert_eq!(decided, expected, "{state:?}");
        }
    }

    #[test]
    fn no_two_subjects_share_a_step_instance_name() {
        let name = |subject: &str, rung| instance_name(&SubjectName::new(subject).unwrap(), rung);
        assert_eq!(name("otto", 1), "otto-1");
        assert_eq!(name("otto/agent", 1), "otto-agent-1");
        assert_eq!(name("otto-agent", 1), "otto\\x2dagent-1");
    }
}
