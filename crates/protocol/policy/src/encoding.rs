//! How repair steps are written in the policy digest, root's policy file, requests and receipts.
//!
//! These formats are released and have no field for a persona's step or a runbook, so they use reserved values. Only
//! this module knows them.

use crate::action::Action;
use crate::steps::{RunbookStep, StepId};
use std::time::Duration;

// A configured `argv` starts with an absolute path, so it never matches these words.
const ROLLBACK: &str = "@rollback";
const AS_PERSONA: &str = "@persona";

/// The number of the first runbook's step. Its undo has the next number, and each further runbook takes two more.
const FIRST_RUNBOOK_STEP: usize = 1000;

/// How the output of a successful rollback begins. Only this tells its receipt apart from that of a `run` step.
pub const ROLLBACK_OUTPUT: &str = "restored the last-known-good copy";

/// The action of a repair step as it is stored and sent. A persona's step is a `Run` with a reserved first word.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum EncodedAction {
    /// Kill any hung processes, then start the unit again.
    Restart,
    /// Clear systemd's failure count, then restart.
    ResetFailed,
    /// Run a command, without a shell.
    Run {
        /// Program and arguments.
        argv: Vec<String>,
        /// Time limit for the command.
        limit: Duration,
    },
    /// Stop the unit.
    Stop,
    /// Move the file at `path` aside, then restart. If `path` is k3s's agent directory, only its empty key and
    /// certificate files are moved.
    MoveAside { path: String },
    /// Make a backup copy of a file or of k3s's datastore directory.
    CopyAside { path: String },
    /// Only page the operator.
    Page,
}

impl From<Action> for EncodedAction {
    fn from(action: Action) -> Self {
        match action {
            Action::Rollback { limit } => Self::Run { argv: vec![ROLLBACK.to_owned()], limit },
            Action::RunAsPersona { program, args, limit } => {
                Self::Run { argv: [vec![AS_PERSONA.to_owned(), program], args].concat(), limit }
            }
            Action::Restart => Self::Restart,
            Action::ResetFailed => Self::ResetFailed,
            Action::Run { argv, limit } => Self::Run { argv, limit },
            Action::Stop => Self::Stop,
            Action::MoveAside { path } => Self::MoveAside { path },
            Action::CopyAside { path } => Self::CopyAside { path },
            Action::Page => Self::Page,
        }
    }
}

impl From<EncodedAction> for Action {
    fn from(encoded: EncodedAction) -> Self {
        match encoded {
            EncodedAction::Restart => Self::Restart,
            EncodedAction::ResetFailed => Self::ResetFailed,
            EncodedAction::Run { argv, limit } => match &argv[..] {
                [word] if word == ROLLBACK => Self::Rollback { limit },
                [word, program, args @ ..] if word == AS_PERSONA => {
                    Self::RunAsPersona { program: program.clone(), args: args.to_vec(), limit }
                }
                _ => Self::Run { argv, limit },
            },
            EncodedAction::Stop => Self::Stop,
            EncodedAction::MoveAside { path } => Self::MoveAside { path },
            EncodedAction::CopyAside { path } => Self::CopyAside { path },
            EncodedAction::Page => Self::Page,
        }
    }
}

impl StepId {
    /// Decodes the `rung` field of a request or a receipt. A number below `FIRST_RUNBOOK_STEP` is a position in the
    /// ladder. From there on, each runbook has two numbers: one for its command, and the next for its undo.
    pub fn decode(number: usize) -> Self {
        match number.checked_sub(FIRST_RUNBOOK_STEP) {
            Some(offset) => Self::Runbook(RunbookStep { index: offset / 2, undo: offset % 2 == 1 }),
            None => Self::Ladder(number),
        }
    }

    /// The number for the `rung` field of a request or a receipt.
    pub fn encode(self) -> usize {
        match self {
            Self::Ladder(index) => index,
            Self::Runbook(RunbookStep { index, undo }) => FIRST_RUNBOOK_STEP + index * 2 + usize::from(undo),
        }
    }
}

impl serde::Serialize for Action {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        EncodedAction::from(self.clone()).serialize(serializer)
    }
}

impl<'de> serde::Deserialize<'de> for Action {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        EncodedAction::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_keep_their_released_encoding() {
        let limit = Duration::from_secs(60);
        for (action, argv) in [
            (Action::Rollback { limit }, "@rollback"),
            (
                Action::RunAsPersona { program: "/bin/fix".into(), args: vec!["-v".into()], limit },
                "@persona /bin/fix -v",
            ),
            (Action::Run { argv: vec!["/bin/fix".into(), "@rollback".into()], limit }, "/bin/fix @rollback"),
        ] {
            let encoded = EncodedAction::Run { argv: argv.split(' ').map(Into::into).collect(), limit };
            assert_eq!(EncodedAction::from(action.clone()), encoded);
            assert_eq!(Action::from(encoded), action);
        }
    }

    #[test]
    fn steps_keep_their_released_numbers() {
        let runbook = |index, undo| StepId::Runbook(RunbookStep { index, undo });
        for (step, number) in [(StepId::Ladder(2), 2), (runbook(0, false), 1000), (runbook(3, true), 1007)] {
            assert_eq!(step.encode(), number);
            assert_eq!(StepId::decode(number), step);
        }
    }
}
