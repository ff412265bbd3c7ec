//! The table of page causes. It decides which problems page, how urgently, after how long, how often, and until when.
//!
//! Pages have two sources, and both go through [`Case::rule`]:
//!
//! * The node's problem list. [`Cause::of_problem`] must place every kind, and no error is left without a cause.
//! * The protocol core, which asks for a page about a repair. It has already waited as long as the protocol requires.
//!
//! docs/causes.md is this table for operators.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Reason, closed_set};
use zeta_bft_core::protocol::policy::SubjectKind;

/// No error waits longer than this for its page.
pub const ERROR_GRACE: Duration = Duration::from_mins(5);
/// Long enough for a blocked persona to try again twice, at the default tick interval.
const VENDOR_GRACE: Duration = Duration::from_mins(4);
/// How long a cause must be gone before its page is resolved, unless the table says otherwise.
pub const CALM: Duration = Duration::from_secs(10);

/// The problem key of a configuration whose only error is that `zeta-bft apply` has not signed its roster yet.
pub const AWAITS_APPLY: &str = "awaits_apply";

closed_set!(
    /// A page's `cause`, which is also the label of `zeta_bft_pages_total`.
    Cause {
        Journal = "journal",
        JournalWaits = "journal_waits",
        ConfigInvalid = "config_invalid",
        JournalLost = "journal_lost",
        WardenDown = "warden_down",
        ExecutorDown = "executor_down",
        CollectorDown = "collector_down",
        DiskFull = "disk_full",
        TooSlow = "too_slow",
        PagesUndelivered = "pages_undelivered",
        Credential = "credential",
        CheckFails = "check_fails",
        TicksFail = "ticks_fail",
        Stalled = "stalled",
        Settings = "settings",
        PostsUnstaffed = "posts_unstaffed",
        FewVendors = "few_vendors",
        EvictionNear = "eviction_near",
        NodeCondition = "node_condition",
        Workload = "workload",
        PodsUnreadable = "pods_unreadable",
        K3sConfig = "k3s_config",
        K3sConfigRolledBack = "k3s_config_rolled_back",
        Equivocation = "equivocation",
        NoVote = "no_vote",
        MassAccusation = "mass_accusation",
        MutualAccusation = "mutual_accusation",
        CpuTimeUnknown = "cpu_time_unknown",
        KeptFromAnswering = "kept_from_answering",
        NotAsked = "not_asked",
        NoQuorum = "no_quorum",
        Unheard = "unheard",
        Aborted = "aborted",
        ApprovalWanted = "approval_wanted",
        BudgetSpent = "budget_spent",
        LadderPage = "ladder_page",
        LadderSpent = "ladder_spent",
        CrashLoop = "crash_loop",
        StillDown = "still_down",
        Unconfirmed = "unconfirmed",
        Environment = "environment",
        Failing = "failing",
        WantsHuman = "wants_human",
        CopiedAside = "copied_aside",
        LeftStopped = "left_stopped",
        RunbookApproval = "runbook_approval",
        RunbookFailed = "runbook_failed",
        RunbookUndoFailed = "runbook_undo_failed",
        FleetWait = "fleet_wait",
        FleetCertificate = "fleet_certificate",
        FleetProcess = "fleet_process",
        FleetUnreachable = "fleet_unreachable",
        FleetBreaker = "fleet_breaker",
        FleetSlotStuck = "fleet_slot_stuck",
        FleetStale = "fleet_stale",
        FleetCredential = "fleet_credential",
        FleetEtcdMember = "fleet_etcd_member",
        FleetEtcdAlarm = "fleet_etcd_alarm",
        /// An error that has no cause of its own.
        Other = "other",
    }
);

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
    pub cause: Cause,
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
            Cause::ConfigInvalid if self.detail == Some(AWAITS_APPLY) => {
                Rule::listed(Warning, minutes(10), Hourly, Unlisted)
            }
            Cause::ConfigInvalid => Rule::listed(Warning, seconds(10), Hourly, Unlisted),
            Cause::DiskFull | Cause::JournalLost => Rule::listed(Critical, seconds(10), Hourly, Unlisted),
            // The warden is checked once a minute, so this takes three failed checks in a row.
            Cause::WardenDown => Rule::listed(Critical, seconds(90), Hourly, Unlisted),
            Cause::ExecutorDown | Cause::CollectorDown => Rule::listed(Critical, minutes(2), Hourly, Unlisted),
            Cause::NoQuorum if !self.has_subject => Rule::listed(Critical, ERROR_GRACE, Hourly, Unlisted),
            Cause::PagesUndelivered | Cause::Other => Rule::listed(Critical, ERROR_GRACE, Hourly, Unlisted),
            Cause::TooSlow => Rule::listed(Warning, minutes(3), Daily, Unlisted).calm_for(minutes(3)),
            Cause::Journal => Rule::of_core(Critical, Fixed("Follow the recovery steps in `zeta-bft status`.")),
            Cause::JournalWaits => Rule::of_core(Critical, Fixed("Look for disk errors in `journalctl -k`.")),

            // What the agents find on a node that still works.
            Cause::Credential => Rule::listed(Warning, minutes(1), Daily, Checked),
            Cause::CheckFails => Rule::listed(Warning, ERROR_GRACE, Daily, Checked),
            Cause::K3sConfig => Rule::listed(Warning, minutes(1), Daily, Checked),
            Cause::NodeCondition => Rule::listed(Critical, Duration::ZERO, Daily, Checked),
            Cause::EvictionNear | Cause::Workload | Cause::PodsUnreadable => {
                Rule::listed(Warning, Duration::ZERO, Daily, Checked)
            }

            // Personas and guard posts.
            Cause::TicksFail => Rule::listed(Critical, ERROR_GRACE, Hourly, Unlisted),
            Cause::Stalled | Cause::Settings => Rule::listed(Warning, Duration::ZERO, Daily, Unlisted),
            Cause::PostsUnstaffed if self.is_error => {
                Rule::listed(Critical, seconds(10), Hourly, Staffed).calm_for(minutes(1))
            }
            Cause::PostsUnstaffed => Rule::listed(Warning, VENDOR_GRACE, Hourly, Staffed).calm_for(minutes(1)),
            // After even a brief outage, a persona stays with the other vendor for `min_stay`.
            Cause::FewVendors => Rule::listed(Warning, minutes(15), Daily, Staffed),
            Cause::Environment if self.is_persona_blocked_by(OUTAGES) => {
                Rule::of_core(Warning, OfSubject).after(VENDOR_GRACE)
            }
            Cause::Environment if self.is_persona_blocked_by(&[Reason::NetworkDown]) => {
                Rule::of_core(Critical, OfSubject).after(VENDOR_GRACE)
            }
            Cause::Environment if self.is_persona_blocked_by(&[Reason::Quota]) => Rule::of_core(Warning, OfSubject),

            // A subject is down.
            Cause::Environment | Cause::Failing | Cause::WantsHuman | Cause::StillDown | Cause::CrashLoop => {
                Rule::of_core(Critical, OfSubject)
            }
            Cause::LadderPage | Cause::LadderSpent | Cause::BudgetSpent | Cause::ApprovalWanted => {
                Rule::of_core(Critical, OfSubject)
            }
            Cause::LeftStopped | Cause::NotAsked | Cause::FleetWait => Rule::of_core(Critical, OfSubject),
            Cause::Aborted => {
                Rule::of_core(Critical, Fixed("See why in `zeta-bft history SUBJECT`, and repair it yourself."))
            }
            Cause::CopiedAside => Rule::of_core(Critical, Fixed("Recover the datastore, and only then start SUBJECT.")),
            Cause::NoQuorum | Cause::Unheard | Cause::CpuTimeUnknown | Cause::KeptFromAnswering => {
                Rule::of_core(Critical, InText)
            }
            // The agents cannot see any unit while systemd reloads.
            Cause::Unconfirmed => {
                Rule::of_core(Warning, Fixed("See the agents' reports in `zeta-bft explain SUBJECT`."))
                    .after(minutes(1))
            }

            // Runbooks. A warning about k3s takes a few seconds to be listed, and belongs in the same page.
            Cause::RunbookApproval if self.subject_kind == Some(&SubjectKind::K3s) => {
                Rule::of_core(Critical, APPROVE).after(seconds(10))
            }
            Cause::RunbookApproval => Rule::of_core(Critical, APPROVE),
            Cause::K3sConfigRolledBack => Rule::listed(Warning, Duration::ZERO, Daily, Unlisted),
            Cause::RunbookFailed => Rule::of_core(
                Critical,
                Fixed(
                    "See `zeta-bft history SUBJECT` for the step's output, and `zeta-bft runbooks` for what is left.",
                ),
            ),
            Cause::RunbookUndoFailed => Rule::of_core(
                Critical,
                Fixed("See `zeta-bft history SUBJECT`. Undo the step, then run `zeta-bft release SUBJECT`."),
            ),

            // The committee.
            Cause::Equivocation => Rule::of_core(Critical, Fixed("Investigate with `zeta-bft explain SUBJECT` first.")),
            Cause::NoVote => Rule::of_core(Critical, Fixed("`zeta-bft status` says why, and how to bring it back.")),
            Cause::MassAccusation | Cause::MutualAccusation => {
                Rule::of_core(Warning, Fixed("Check the host's load, memory, disk and network."))
            }

            // The fleet.
            Cause::FleetBreaker | Cause::FleetStale | Cause::FleetSlotStuck | Cause::FleetEtcdAlarm => {
                Rule::of_core(Critical, InText)
            }
            Cause::FleetProcess | Cause::FleetUnreachable => Rule::of_core(Critical, InText),
            Cause::FleetCertificate | Cause::FleetCredential | Cause::FleetEtcdMember => Rule::of_core(Warning, InText),
        }
    }
}
