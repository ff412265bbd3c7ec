//! The table of page causes. It decides which problems page, how urgently, after how long, how often, and until when.
//!
//! Pages have two sources, and both go through [`Case::rule`]:
//!
//! * The node's problem list. [`crate::problems::Problem::page_cause`] must place every kind, and no error is left without a cause.
//! * The protocol core, which asks for a page about a repair. It has already waited as long as the protocol requires.
//!
//! docs/operations.md is this table for operators.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::warden::PageCause;

/// No error waits longer than this for its page.
pub const ERROR_GRACE: Duration = Duration::from_mins(5);
/// Long enough for a blocked persona to try again twice, at the default tick interval.
const VENDOR_GRACE: Duration = Duration::from_mins(4);
/// How long a cause must be gone before its page is resolved, unless the table says otherwise.
pub const CALM: Duration = Duration::from_secs(10);

/// The problem key of a configuration whose only error is that `zeta-bft apply` has not signed its roster yet.
pub const AWAITS_APPLY: &str = "awaits_apply";

/// A page's severity, on a node that has `page_severities` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageSeverity {
    /// It can wait for working hours.
    Warning,
    Critical,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Every `page_interval`.
    Hourly,
    Daily,
}

/// What resolves a page. In each case, the problem must also have left the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// The protocol core reports that the cause has ended.
    Core,
    /// Nothing else, except that a page about a subject waits until a quorum sees it working.
    Unlisted,
    /// As for `Unlisted`, and a quorum of agents has checked for the warning without finding it.
    Checked,
    /// Enough guard posts are staffed.
    Staffed,
}

/// Where a page's next step comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// From the listed problem.
    OfProblem,
    /// From the subject's state when the page is delivered.
    OfSubject,
    /// The page's own text has it.
    InText,
    /// This text, in which `SUBJECT` stands for the subject's name.
    Fixed(&'static str),
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    pub severity: PageSeverity,
    /// How long the cause must last before its first page.
    pub grace: Duration,
    pub repeat: Repeat,
    pub resolution: Resolution,
    /// How long the resolution must hold.
    pub calm: Duration,
    pub next_step: NextStep,
}

impl Rule {
    const fn listed(severity: PageSeverity, grace: Duration, repeat: Repeat, resolution: Resolution) -> Self {
        Self { severity, grace, repeat, resolution, calm: CALM, next_step: NextStep::OfProblem }
    }

    const fn of_core(severity: PageSeverity, next_step: NextStep) -> Self {
        let resolution = Resolution::Core;
        Self { severity, grace: Duration::ZERO, repeat: Repeat::Hourly, resolution, calm: CALM, next_step }
    }

    const fn after(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }

    const fn calm_for(self, calm: Duration) -> Self {
        Self { calm, ..self }
    }
}

/// A cause, and the circumstances that select its row.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    pub cause: PageCause,
    pub has_subject: bool,
    /// `None` if the page has no subject, or that subject is no longer configured.
    pub subject_kind: Option<&'a SubjectKind>,
    /// The page's reason, or the problem's key.
    pub detail: Option<&'a str>,
    /// Whether the problem is listed as an error.
    pub is_error: bool,
}

impl Case<'_> {
    /// Whatever its row says, an error is critical, waits at most [`ERROR_GRACE`], and is repeated hourly.
    pub fn rule(self) -> Rule {
        let row = self.row();
        if !self.is_error {
            return row;
        }
        Rule { severity: PageSeverity::Critical, grace: row.grace.min(ERROR_GRACE), repeat: Repeat::Hourly, ..row }
    }

    fn is_persona_blocked_by(self, reasons: &[Reason]) -> bool {
        let reason = self.detail.and_then(Reason::from_word);
        matches!(self.subject_kind, Some(SubjectKind::Wrapper(_))) && reason.is_some_and(|it| reasons.contains(&it))
    }

    fn row(self) -> Rule {
        use NextStep::{Fixed, InText, OfSubject};
        use PageSeverity::{Critical, Warning};
        use Repeat::{Daily, Hourly};
        use Resolution::{Checked, Staffed, Unlisted};

        const OUTAGES: &[Reason] = &[Reason::VendorDown, Reason::VendorSilent];
        const APPROVE: NextStep = Fixed("See `zeta-bft runbooks`. Add --dry-run to see a runbook's commands first.");
        let seconds = Duration::from_secs;
        let minutes = Duration::from_mins;

        match self.cause {
            // The node.
            PageCause::ConfigInvalid if self.detail == Some(AWAITS_APPLY) => {
                Rule::listed(Warning, minutes(10), Hourly, Unlisted)
            }
            PageCause::ConfigInvalid => Rule::listed(Warning, seconds(10), Hourly, Unlisted),
            PageCause::DiskFull | PageCause::JournalLost => Rule::listed(Critical, seconds(10), Hourly, Unlisted),
            // The warden is checked once a minute, so this takes three failed checks in a row.
            PageCause::WardenDown => Rule::listed(Critical, seconds(90), Hourly, Unlisted),
            PageCause::ExecutorDown | PageCause::CollectorDown => Rule::listed(Critical, minutes(2), Hourly, Unlisted),
            PageCause::NoQuorum if !self.has_subject => Rule::listed(Critical, ERROR_GRACE, Hourly, Unlisted),
            PageCause::PagesUndelivered | PageCause::Other => Rule::listed(Critical, ERROR_GRACE, Hourly, Unlisted),
            PageCause::TooSlow => Rule::listed(Warning, minutes(3), Daily, Unlisted).calm_for(minutes(3)),
            PageCause::Journal => Rule::of_core(Critical, Fixed("Follow the recovery steps in `zeta-bft status`.")),
            PageCause::JournalWaits => Rule::of_core(Critical, Fixed("Look for disk errors in `journalctl -k`.")),

            // What the agents find on a node that still works.
            PageCause::Credential => Rule::listed(Warning, minutes(1), Daily, Checked),
            PageCause::CheckFails => Rule::listed(Warning, ERROR_GRACE, Daily, Checked),
            PageCause::K3sConfig => Rule::listed(Warning, minutes(1), Daily, Checked),
            PageCause::NodeCondition => Rule::listed(Critical, Duration::ZERO, Daily, Checked),
            PageCause::EvictionNear | PageCause::Workload | PageCause::PodsUnreadable => {
                Rule::listed(Warning, Duration::ZERO, Daily, Checked)
            }

            // Personas and guard posts.
            PageCause::TicksFail => Rule::listed(Critical, ERROR_GRACE, Hourly, Unlisted),
            PageCause::Stalled | PageCause::Settings => Rule::listed(Warning, Duration::ZERO, Daily, Unlisted),
            PageCause::PostsUnstaffed if self.is_error => {
                Rule::listed(Critical, seconds(10), Hourly, Staffed).calm_for(minutes(1))
            }
            PageCause::PostsUnstaffed => Rule::listed(Warning, VENDOR_GRACE, Hourly, Staffed).calm_for(minutes(1)),
            // After even a brief outage, a persona stays with the other vendor for `min_stay`.
            PageCause::FewVendors => Rule::listed(Warning, minutes(15), Daily, Staffed),
            PageCause::Environment if self.is_persona_blocked_by(OUTAGES) => {
                Rule::of_core(Warning, OfSubject).after(VENDOR_GRACE)
            }
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::NetworkDown]) => {
                Rule::of_core(Critical, OfSubject).after(VENDOR_GRACE)
            }
            // Its tool calls all fail, as they also do during a brief outage of something that they use.
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::TickFailed]) => {
                Rule::of_core(Critical, OfSubject).after(minutes(2))
            }
            // If the warden sees the full disk too, its one page comes first and names every persona.
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::DiskFull]) => {
                Rule::of_core(Critical, OfSubject).after(seconds(15))
            }
            PageCause::Environment if self.is_persona_blocked_by(&[Reason::Quota]) => Rule::of_core(Warning, OfSubject),

            // A subject is down.
            PageCause::Environment
            | PageCause::Failing
            | PageCause::WantsHuman
            | PageCause::StillDown
            | PageCause::CrashLoop => Rule::of_core(Critical, OfSubject),
            PageCause::LadderPage | PageCause::LadderSpent | PageCause::BudgetSpent | PageCause::ApprovalWanted => {
                Rule::of_core(Critical, OfSubject)
            }
            PageCause::LeftStopped | PageCause::NotAsked | PageCause::FleetWait => Rule::of_core(Critical, OfSubject),
            PageCause::Aborted => {
                Rule::of_core(Critical, Fixed("See why in `zeta-bft history SUBJECT`, and repair it yourself."))
            }
            PageCause::CopiedAside => {
                Rule::of_core(Critical, Fixed("Recover the datastore, and only then start SUBJECT."))
            }
            PageCause::NoQuorum => Rule::of_core(
                Critical,
                Fixed("Bring back any agent that cannot vote, or repair SUBJECT yourself. See `zeta-bft quorum`."),
            ),
            PageCause::Unheard | PageCause::CpuTimeUnknown | PageCause::KeptFromAnswering => {
                Rule::of_core(Critical, InText)
            }
            // The agents cannot see any unit while systemd reloads.
            PageCause::Unconfirmed => {
                Rule::of_core(Warning, Fixed("See the agents' reports in `zeta-bft explain SUBJECT`."))
                    .after(minutes(1))
            }

            // Runbooks. A warning about k3s takes a few seconds to be listed, and belongs in the same page.
            PageCause::RunbookApproval if self.subject_kind == Some(&SubjectKind::K3s) => {
                Rule::of_core(Critical, APPROVE).after(seconds(10))
            }
            PageCause::RunbookApproval => Rule::of_core(Critical, APPROVE),
            PageCause::K3sConfigRolledBack => Rule::listed(Warning, Duration::ZERO, Daily, Unlisted),
            PageCause::RunbookFailed => Rule::of_core(
                Critical,
                Fixed(
                    "See `zeta-bft history SUBJECT` for the step's output, and `zeta-bft runbooks` for what is left.",
                ),
            ),
            PageCause::RunbookUndoFailed => Rule::of_core(
                Critical,
                Fixed("See `zeta-bft history SUBJECT`. Undo the step, then run `zeta-bft release SUBJECT`."),
            ),

            // The committee.
            PageCause::Equivocation => {
                Rule::of_core(Critical, Fixed("Investigate with `zeta-bft explain SUBJECT` first."))
            }
            PageCause::NoVote => {
                Rule::of_core(Critical, Fixed("`zeta-bft status` says why, and how to bring it back."))
            }
            PageCause::MassAccusation | PageCause::MutualAccusation => {
                Rule::of_core(Warning, Fixed("Check the host's load, memory, disk and network."))
            }

            // The fleet.
            PageCause::FleetBreaker | PageCause::FleetStale | PageCause::FleetSlotStuck | PageCause::FleetEtcdAlarm => {
                Rule::of_core(Critical, InText)
            }
            PageCause::FleetProcess | PageCause::FleetUnreachable => Rule::of_core(Critical, InText),
            PageCause::FleetCertificate | PageCause::FleetCredential | PageCause::FleetEtcdMember => {
                Rule::of_core(Warning, InText)
            }
        }
    }
}
