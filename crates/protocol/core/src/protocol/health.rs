//! The one rule by which verdicts add up to a subject's health, for the warden's pages and for every status output.
//!
//! * Every vendor counts, also the subject's own, because any q vendors include a correct one.
//! * A quorum that reports a fault wins over a quorum that reports none.
//! * Otherwise the subject has the best health that a quorum's verdicts reach.

use super::meaning::Meaning;

/// A subject's health according to the agents. The variants up to `FirstTickFailed` are UP verdicts, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reported {
    Works,
    Runs,
    Unverified,
    FirstTickRuns,
    FirstTickFailed,
    Failing,
    Blocked,
    Stopped,
    Unknown,
}

impl Reported {
    const UP: [Self; 5] = [Self::Works, Self::Runs, Self::Unverified, Self::FirstTickRuns, Self::FirstTickFailed];
    const DOWN: [Self; 3] = [Self::Failing, Self::Blocked, Self::Stopped];

    pub const fn by_one(meaning: Meaning, has_process: bool) -> Self {
        match meaning {
            Meaning::Works => Self::Works,
            Meaning::Runs => Self::Runs,
            Meaning::Unverified => Self::Unverified,
            Meaning::FirstTickRuns => Self::FirstTickRuns,
            Meaning::FirstTickFailed => Self::FirstTickFailed,
            Meaning::Failed
            | Meaning::AnswersWithError
            | Meaning::DeadOrBusy
            | Meaning::Unexplained
            | Meaning::NeedsOperator
            | Meaning::NeedsRenewal
            | Meaning::Restarting
            | Meaning::HostInDoubt
            | Meaning::LeftDown => Self::Failing,
            Meaning::Blocked | Meaning::DependencyFailed => Self::Blocked,
            Meaning::Unguarded if has_process => Self::Unknown,
            Meaning::Unguarded | Meaning::Stopped => Self::Stopped,
            Meaning::Unseen | Meaning::Undecided => Self::Unknown,
        }
    }

    /// `has_quorum` says whether the reports of q vendors pass a test.
    pub fn by_quorum(has_quorum: impl Fn(&dyn Fn(Self) -> bool) -> bool) -> Self {
        let agreed = if has_quorum(&|report| Self::DOWN.contains(&report)) {
            Self::DOWN.into_iter().find(|health| has_quorum(&|report| report == *health))
        } else {
            Self::UP.into_iter().find(|health| has_quorum(&|report| report <= *health))
        };
        agreed.unwrap_or(Self::Unknown)
    }

    /// Whether the subject is UP, and is not a persona whose every tick has failed.
    pub(crate) fn is_up(self) -> bool {
        self < Self::FirstTickFailed
    }
}
