//! Phrases that several next steps share. Each names only the affected unit, so following it starts no other.

use super::rollout;
use super::site::LocalSetup;
use zeta_bft_core::protocol::markers::HoldOwner;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::wire::v1::{HoldView, SubjectView};
use zeta_bft_settings::platform::current_platform;

pub(crate) const CHECK_HOST: &str = "Check the host's load, memory, disk and network.";
pub(crate) const RESET_DAILY_LIMITS: &str =
    "To reset the daily limits and resume all halted repairs now, run `zeta-bft release --all`.";

/// The command that ends a hold, so that repairs resume.
pub(crate) fn release_command(hold: &HoldView) -> String {
    if HoldOwner::decode(hold.uid) == HoldOwner::Fleet {
        return "`zeta-bft fleet release`".to_owned();
    }

    match &hold.subject {
        Some(subject) => format!("`zeta-bft release {subject}`"),
        None => "`zeta-bft release --all`".to_owned(),
    }
}

/// The command that lifts a subject's spent ladder or budget.
pub(crate) fn release_limit_command(subject: &str, is_at_shared_limit: bool) -> String {
    format!("`zeta-bft release {}`", if is_at_shared_limit { "--all" } else { subject })
}

pub(crate) fn stopped_agent_advice(persona: &str, setup: &LocalSetup) -> String {
    format!("To start the agent of {persona}, {}.", systemctl_phrase("start", &format!("{persona}/agent"), setup))
}

/// Advice for an agent that keeps failing to start. It points to the log, which says how to replace a missing key.
pub(crate) fn restarting_agent_advice(agent: &str, setup: &LocalSetup) -> String {
    format!("Fix the cause in {}. The agent then starts by itself.", log_location(agent, setup))
}

/// Advice for an agent that does not report. It points to the log first, because a restart does not fix a bad key.
pub(crate) fn silent_agent_advice(persona: &str, setup: &LocalSetup) -> String {
    let subject = format!("{persona}/agent");
    format!(
        "See {}. If its key is not at fault, {}.",
        log_location(&subject, setup),
        systemctl_phrase("restart", &subject, setup)
    )
}

/// Advice for a subject whose unit does not exist or, for a persona, does not run the wrapper.
pub(crate) fn missing_unit_advice(subject: &SubjectView, setup: &LocalSetup) -> String {
    let name = &subject.name;
    let unit = setup.unit(name).unwrap_or("the unit");

    match subject.kind.known() {
        Some(KindName::Persona) if current_platform().is_nixos() => format!(
            "{} To replace the unit's earlier program now, run `systemctl restart {unit}`. If that does not help, {}.",
            rollout::next_step(),
            current_platform().adopt_unit_advice()
        ),
        Some(KindName::Persona) => format!(
            "`zeta-bft adopt` shows what {unit} runs and how to switch it to the wrapper. If it is the wrong unit, \
             correct `unit` in node.toml."
        ),
        Some(KindName::Unit) if setup.on_systemd && !current_platform().is_nixos() => format!(
            "If you have removed {unit}, run `zeta-bft guard --remove {name}`. Otherwise install it, or correct `unit` in \
             node.toml. User units are not supported."
        ),
        _ => format!(
            "Install {unit}, or correct `unit` in {}. User units are not supported.",
            current_platform().configuration_name()
        ),
    }
}

/// Names the subject's log, to follow the word "See": a `journalctl` command if the unit is known.
pub(crate) fn log_location(subject: &str, setup: &LocalSetup) -> String {
    match setup.unit(subject) {
        Some(unit) => format!("`journalctl -u {unit}`"),
        None if setup.on_systemd => "the journal of its unit".to_owned(),
        // `up` prints a process's errors, but not the output of ticks.
        None if setup.is_persona(subject) => format!("`zeta-bft ticks {subject} last` and the output of `zeta-bft up`"),
        None => "the output of `zeta-bft up`".to_owned(),
    }
}

/// The phrase that tells the operator to apply `verb`, such as `restart`, to the subject's unit.
pub(crate) fn systemctl_phrase(verb: &str, subject: &str, setup: &LocalSetup) -> String {
    match setup.unit(subject) {
        Some(unit) => format!("run `systemctl {verb} {unit}`"),
        None if setup.on_systemd => format!("{verb} its unit"),
        None => "restart `zeta-bft up`".to_owned(),
    }
}

/// Advice for a persona whose tool calls fail.
pub(crate) fn read_call_advice(persona: &str) -> String {
    format!("Read the whole call with `zeta-bft ticks {persona} last`, and fix what it reports.")
}
