//! Combines the agents' verdicts into a subject's health. The warden's pages and every status output use these rules.
//!
//! * Every vendor counts, also the subject's own, because any q vendors include a correct one.
//! * A quorum that reports a fault wins over a quorum that reports none.
//! * Otherwise the subject has the best health that a quorum's verdicts reach.

use super::meaning::VerdictMeaning;

/// A subject's health according to the agents. The variants up to `FirstTickFailed` are UP verdicts, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReportedHealth {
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

impl ReportedHealth {
    const UP: [Self; 5] = [Self::Works, Self::Runs, Self::Unverified, Self::FirstTickRuns, Self::FirstTickFailed];
    const DOWN: [Self; 3] = [Self::Failing, Self::Blocked, Self::Stopped];

    /// The health according to one agent's verdict. `has_process` says whether the subject's unit has a process.
    pub const fn from_meaning(meaning: VerdictMeaning, has_process: bool) -> Self {
        match meaning {
            VerdictMeaning::Works => Self::Works,
            VerdictMeaning::Runs => Self::Runs,
            VerdictMeaning::Unverified => Self::Unverified,
            VerdictMeaning::FirstTickRuns => Self::FirstTickRuns,
            VerdictMeaning::FirstTickFailed => Self::FirstTickFailed,
            VerdictMeaning::Failed
            | VerdictMeaning::AnswersWithError
            | VerdictMeaning::DeadOrBusy
            | VerdictMeaning::Unexplained
            | VerdictMeaning::NeedsOperator
            | VerdictMeaning::NeedsRenewal
            | VerdictMeaning::Restarting
            | VerdictMeaning::HostInDoubt
            | VerdictMeaning::LeftDown => Self::Failing,
            VerdictMeaning::Blocked | VerdictMeaning::DependencyFailed => Self::Blocked,
            VerdictMeaning::Unguarded if has_process => Self::Unknown,
            VerdictMeaning::Unguarded | VerdictMeaning::Stopped => Self::Stopped,
            VerdictMeaning::Unseen | VerdictMeaning::Undecided => Self::Unknown,
        }
    }

    /// The health that a quorum agrees on, or `Unknown` if there is none. If a quorum reports the subject down, it must
    /// agree on how. Otherwise the result is the best UP health that a quorum's reports reach or exceed.
    ///
    /// `has_quorum` must return whether the reports of a quorum of vendors pass the test that it is given.
    pub fn agreed_by_quorum(has_quorum: impl Fn(&dyn Fn(Self) -> bool) -> bool) -> Self {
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
