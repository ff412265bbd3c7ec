//! Sentences about a subject's health and repair state, shared by `quorum`, `explain` and pages.

pub use super::history_fields::outcome_text;

use super::health::{FirstTick, Health, HealthAssessment};
use super::runbooks::progress;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::markers::HoldOwner;
use zeta_bft_core::protocol::policy::{Action, KindName};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::why::StateReason;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::{HoldView, SubjectView, VerdictView};
use zeta_bft_settings::duration::human_duration;
use zeta_bft_settings::platform::current_platform;

/// The display text for [`Reason::NotFound`] when the subject is a persona.
pub const NO_WRAPPER: &str = "its unit does not run `zeta-bft wrap`, or does not exist";

/// One line on a subject's health, such as `lior: blocked: quota used up, until 2027-01-15T08:00:00Z (3 vendors
/// agree)`.
pub fn health_headline(subject: &SubjectView, assessment: HealthAssessment) -> String {
    let name = &subject.name;
    let health = assessment.health.as_str();
    let cause = |reason| subject_reason_text(subject, reason);
    if let Some(fault) = fault_under_repair(subject, assessment) {
        return format!("{name}: it {}, and is being repaired", fault_in_past_tense(fault));
    }

    if assessment.reason == Some(Reason::NotFound) && subject.kind == KindName::Persona {
        let advice = if current_platform().is_nixos() { "" } else { ". Run `zeta-bft adopt`" };
        return format!("{name}: misconfigured: {NO_WRAPPER}, so it is not checked or restarted{advice}");
    }
    if crate::site::is_declared_stopped(subject) {
        return format!("{name}: stopped by the configuration");
    }
    if assessment.awaits_cli() {
        return format!("{name}: waits for its CLI to be installed");
    }
    if assessment.first_tick == Some(FirstTick::Running) {
        return format!("{name}: starting: its first tick is running");
    }

    let agreement = match assessment.vendors {
        0 => String::new(),
        vendors => format!(" ({vendors} vendors agree)"),
    };
    match (assessment.health, assessment.reason) {
        (_, reason) if assessment.first_tick.is_some() => {
            format!("{name}: no good tick yet: {}", cause(reason.unwrap_or(Reason::TickFailed)))
        }
        (Health::Ok, _) => format!("{name}: healthy ({} vendors report it up)", assessment.vendors),
        (Health::Paused, _) => match subject.last_tick.as_deref() {
            Some(reason) => format!("{name}: paused; its last tick {}", tick_end_text(reason)),
            None => format!("{name}: paused"),
        },
        (Health::Stopped, Some(reason @ Reason::FrozenUnit)) => format!("{name}: {health}: {}", cause(reason)),
        (Health::Unknown, None) => format!("{name}: health unknown: too few vendors agree"),
        (Health::Unknown, Some(reason)) => format!("{name}: health unknown: {}", cause(reason)),
        (Health::Failing, Some(Reason::CannotSee)) => {
            format!("{name}: {health}: it does not work, for an unknown reason{agreement}")
        }
        (_, reason) => {
            let cause = reason.map_or("agents report different causes", cause);
            let until = until_suffix(subject, assessment);
            format!("{name}: {health}: {cause}{until}{agreement}")
        }
    }
}

/// How a tick with this reason has ended, in words that follow "its last tick".
pub(crate) fn tick_end_text(reason: &str) -> String {
    match Reason::from_word(reason) {
        Some(Reason::TickOk) => "succeeded".to_owned(),
        Some(Reason::TickFailed) | None => "failed".to_owned(),
        Some(reason) => format!("failed: {}", reason_text(reason)),
    }
}

/// Says when a blocked subject resumes, such as `, until 2027-01-15T08:00:00Z`. Empty if that is not known.
pub(crate) fn until_suffix(subject: &SubjectView, assessment: HealthAssessment) -> String {
    match &subject.resume_at {
        Some(at) if assessment.health == Health::Blocked => format!(", until {at}"),
        _ => String::new(),
    }
}

/// The fault that a step is repairing now, if the agents see only that step's systemd job.
pub(crate) fn fault_under_repair(subject: &SubjectView, assessment: HealthAssessment) -> Option<FaultClass> {
    let is_acting = matches!(subject.state, Known(StateName::Acting | StateName::Reconciling));
    let sees_only_job = assessment.health == Health::Unknown && assessment.reason == Some(Reason::JobPending);
    // A runbook may be preventive.
    let is_step = is_acting && !progress::is_runbook_under_way(subject);
    if !is_step || !sees_only_job {
        return None;
    }
    subject.fault_class.as_ref()?.known()
}

/// What a subject did to need a repair, such as `crashed`.
pub(crate) const fn fault_in_past_tense(class: FaultClass) -> &'static str {
    match class {
        FaultClass::Crash => "crashed",
        FaultClass::Hang => "hung",
        _ => "failed its health checks",
    }
}

/// A start time and its age, such as `2026-12-25T21:58:04Z (12 min ago)`. Both times are Unix milliseconds.
pub(crate) fn start_and_age_text(since_ms: u64, now_ms: u64) -> String {
    let age = human_duration(Duration::from_secs((now_ms.saturating_sub(since_ms) / 1000).max(1)));
    format!("{} ({age} ago)", zeta_bft_host::dates::rfc3339_s(since_ms / 1000))
}

/// Like [`reason_text`], but worded for this kind of subject.
///
/// k3s's rules prove a full disk or a lost network, so those are stated as facts. For a persona, they may rest on one
/// word of its error, so the text says only that ticks fail, and the error is quoted instead.
pub fn subject_reason_text(subject: &SubjectView, reason: Reason) -> &'static str {
    match (subject.kind.known(), reason) {
        (Some(KindName::K3s), Reason::DiskFull) => "the disk is full",
        (Some(KindName::K3s), Reason::NetworkDown) => "the network is unreachable",
        (Some(KindName::Persona), Reason::DiskFull | Reason::NetworkDown) => reason_text(Reason::TickFailed),
        _ => reason_text(reason),
    }
}

/// The display text for a verdict's reason.
pub const fn reason_text(reason: Reason) -> &'static str {
    match reason {
        Reason::Running => "running",
        Reason::TickOk => "running, and the last finished tick succeeded",
        Reason::Exited => "the process exited",
        Reason::Killed => "the process was killed by a signal",
        Reason::StartLimit => "systemd's start limit was hit",
        Reason::AutoRestart => "it crashed and is being restarted by its service manager",
        Reason::Starting => "starting",
        Reason::Stopping => "stopping",
        Reason::JobPending => "a systemd job is pending",
        Reason::Stopped => "the unit was stopped",
        Reason::Disabled => "the unit is disabled",
        Reason::Masked => "the unit is masked",
        Reason::NotFound => "the unit does not exist",
        Reason::Dependency => "a unit that it requires failed",
        Reason::FrozenUnit => "the unit is frozen",
        Reason::PingSilent => "the process does not answer",
        Reason::Grace => "no result yet since its last start or repair",
        Reason::TickFailed => "ticks fail",
        Reason::TickHollow => "ticks end without an answer",
        Reason::TickTimeout => "ticks time out",
        Reason::TickNotStarted => "the tick command cannot be started",
        Reason::CliBroken => "the CLI does not start",
        Reason::Quota => "quota or rate limit reached",
        Reason::Auth => "not logged in, or credentials refused",
        Reason::Setup => "its configuration or account needs a change",
        Reason::VendorDown => "a server error",
        Reason::VendorSilent => "the vendor's API does not answer",
        Reason::NetworkDown => "a connection error",
        Reason::DiskFull => "an out-of-space error",
        Reason::OutOfMemory => "out of memory",
        Reason::ProbeFailed => "health checks fail",
        Reason::CannotSee => "it cannot be checked",
        Reason::SelfUnwell => "the agent is overloaded",
        Reason::WrongPeer => "an unexpected process answers on its socket or port",
        Reason::EmptyFile => "a key or certificate file is empty",
        Reason::Datastore => "the datastore is damaged",
        Reason::CertificateEnds => "a certificate expires soon",
        Reason::CameBack => "the fault returned after a repair",
        Reason::HostInDoubt => "its checks are inconclusive",
        Reason::WantsHuman => "a check has found a problem",
    }
}

/// Whether there is no repair to describe: the subject is healthy, or an operator's hold or an unusable journal blocks
/// repairs. Those two causes are listed as separate problems.
pub(crate) fn is_repair_idle(subject: &SubjectView) -> bool {
    subject.state == StateName::Healthy || (subject.held_by.is_some() && !subject.is_out_of_repairs())
}

/// Describes the state of a subject's ladder, as far as the view shows it. `None` if there is nothing
/// to report. `action` is that of the subject's current step.
pub fn repair_text(
    subject: &SubjectView,
    threshold: usize,
    is_observe_mode: bool,
    action: Option<&Action>,
) -> Option<String> {
    let name = &subject.name;
    let step = if action.is_some_and(Action::is_rollback) {
        "the rollback".to_owned()
    } else if subject.held_by.is_some() {
        "a retry".to_owned()
    } else {
        format!("step {}", subject.rung.saturating_add(1))
    };

    let class = subject.fault_class.as_deref().unwrap_or("a fault");
    let left = subject
        .deadline_ms
        .map(|ms| format!(" ({} left)", human_duration(Duration::from_millis(ms))))
        .unwrap_or_default();
    let outlook = match subject.deadline_ms {
        Some(ms) => format!("The next try is in {}", human_duration(Duration::from_millis(ms))),
        None if matches!(subject.state_reason(), Some(StateReason::BudgetNode | StateReason::BudgetVendor)) => {
            "A person must act: fix the cause, then run `zeta-bft release --all`".to_owned()
        }
        None => format!("A person must act: fix the cause, then run `zeta-bft release {name}`"),
    };

    let state = subject.state.known()?;
    if progress::is_runbook_under_way(subject) {
        return Some("a runbook is in progress. See `zeta-bft runbooks`".to_owned());
    }

    Some(match state {
        StateName::Healthy | StateName::Operator => return None,
        StateName::Suspect => format!("collecting votes for {class}: {} cast, {threshold} needed", subject.votes.len()),
        StateName::Challenged => format!("checking {class} again before a repair"),
        StateName::Certified if subject.state_reason() == Some(StateReason::FleetSlot) => {
            format!("{class} confirmed; waiting for a fleet slot. See `zeta-bft fleet`")
        }
        StateName::Certified => format!("{class} confirmed"),
        StateName::AwaitingApproval => format!("{step} for {class} needs approval{left}"),
        StateName::Settling | StateName::Unconfirmed if is_observe_mode => {
            format!("{step} would have run for {class}, but the mode is observe")
        }
        StateName::Acting => format!("running {step} for {class}"),
        StateName::Settling => format!("{step} ran for {class}; it is not yet known to have helped"),
        StateName::Unconfirmed => format!("{step} ran for {class}; no quorum has confirmed the result yet"),
        StateName::Reconciling => "the warden restarted during a repair and is checking its result".to_owned(),
        StateName::Frozen => "only crashes are repaired for now, because the host itself may be at fault".to_owned(),
        StateName::Held => match subject.held_by {
            Some(Known(HeldBy::Ladder)) => format!("repairs halted: no repair step is left. {outlook}"),
            Some(Known(HeldBy::Budget)) => format!("repairs halted: the budget is spent. {outlook}"),
            Some(Known(HeldBy::Journal)) => "repairs halted: the warden's journal is unusable".to_owned(),
            Some(_) => "repairs held by an operator".to_owned(),
            None => "repairs halted".to_owned(),
        },
    })
}

/// Formats one agent's verdict as a table cell. `reported` is the health that the verdict implies.
pub fn verdict_cell(reported: Health, verdict: &VerdictView) -> &str {
    match (reported, verdict.fault_class.as_deref()) {
        (Health::Ok, _) => "up",
        (_, Some(class)) if verdict.verdict == Verdict::Down => class,
        (health, _) => health.as_str(),
    }
}

/// A subject's repair state as a table cell.
pub fn repair_state_cell(subject: &SubjectView) -> &str {
    match &subject.state {
        Known(StateName::Healthy) => "idle",
        Known(StateName::Operator) => "off",
        Known(StateName::Held) if subject.held_by.as_ref().is_some_and(|by| *by != HeldBy::Operator) => "halted",
        state => state,
    }
}

/// Says how many votes are missing for a quorum. For example, a `margin` of -2 gives "2 votes are missing".
pub fn votes_missing(margin: i32) -> String {
    match margin.unsigned_abs() {
        1 => "one vote is missing".to_owned(),
        n => format!("{n} votes are missing"),
    }
}

/// Joins a [`health_headline`] and a [`repair_text`] into one line.
pub fn summary_line(headline: &str, repair: Option<String>) -> String {
    match repair {
        Some(repair) => format!("{headline}; {repair}."),
        None => format!("{headline}."),
    }
}

pub fn is_fleet_hold(hold: &HoldView) -> bool {
    HoldOwner::decode(hold.uid) == HoldOwner::Fleet
}

/// Whether a person has placed the hold on this node. The warden places one too, and only its reason shows that.
pub(crate) fn is_operators_hold(hold: &HoldView) -> bool {
    !is_fleet_hold(hold) && !hold.reason.starts_with("the undo of runbook ")
}

/// The display name of the user that placed a hold.
pub fn holder_name(hold: &HoldView) -> String {
    if is_fleet_hold(hold) { "the fleet".to_owned() } else { crate::person::user_name(hold.uid) }
}
