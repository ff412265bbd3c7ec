//! Suggests the operator's next step. Advice names only the affected units, so following it starts no other unit.

use super::health::{Assessment, FirstTick, Health};
use super::rollout;
use super::runbooks::progress;
use super::site::{Site, unmask_command};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::markers::Holder;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::statement::{Outcome, StateName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::{HoldView, QuorumView, SubjectView};
use zeta_bft_published::wrapper_notes::Obstacle;
use zeta_bft_settings::platform::platform;

pub(crate) const RESET_DAILY_LIMITS: &str =
    "To reset the daily limits and resume all paused repairs now, run `zeta-bft release --all`.";

/// The command that ends a hold, so that repairs resume.
pub(crate) fn release_command(hold: &HoldView) -> String {
    match &hold.subject {
        _ if Holder::decode(hold.uid) == Holder::Fleet => "`zeta-bft fleet release`".to_owned(),
        Some(subject) => format!("`zeta-bft release {subject}`"),
        None => "`zeta-bft release --all`".to_owned(),
    }
}

pub(crate) fn for_stopped_agent(persona: &str, site: &Site) -> String {
    format!("To start the agent of {persona}, {}.", systemctl("start", &format!("{persona}/agent"), site))
}

pub(crate) fn for_silent_agent(persona: &str, site: &Site) -> String {
    let subject = format!("{persona}/agent");
    format!(
        "If this lasts, see {}. If that names the agent's key, restore it or run `zeta-bft rotate-key {persona}`. \
         Otherwise {}.",
        log(&subject, site),
        systemctl("restart", &subject, site)
    )
}

/// The next step for a persona that `obstacle` blocks. It has no path, because the persona could choose that.
pub fn for_obstacle(obstacle: Obstacle, persona: &str, site: &Site) -> String {
    let as_user = site.user(persona).map(|user| format!(" as user {user}")).unwrap_or_default();
    let fix = match obstacle {
        Obstacle::StaleLock => format!("Check that no process is using that lock, then remove it{as_user}."),
        Obstacle::Interpreter => "Reinstall that interpreter. A restart or a rollback does not restore it.".to_owned(),
        Obstacle::WorkingDir => {
            format!("Bring that directory back{as_user}, or correct `working_dir` in {}.", platform().persona(persona))
        }
        Obstacle::RequestTooLarge => {
            "Shorten the CLI's instruction files, such as CLAUDE.md, AGENTS.md or GEMINI.md, or the prompt.".to_owned()
        }
    };

    format!("{fix} Ticks are retried; to get one right after the fix, {}.", systemctl("restart", persona, site))
}

pub(crate) fn log(subject: &str, site: &Site) -> String {
    match site.unit(subject) {
        Some(unit) => format!("`journalctl -u {unit}`"),
        None if site.on_systemd => "the journal of its unit".to_owned(),
        None => "the output of `zeta-bft up --verbose`".to_owned(),
    }
}

fn systemctl(verb: &str, subject: &str, site: &Site) -> String {
    match site.unit(subject) {
        Some(unit) => format!("run `systemctl {verb} {unit}`"),
        None if site.on_systemd => format!("{verb} its unit"),
        None => "restart `zeta-bft up`".to_owned(),
    }
}

/// The operator's next step for a subject; `None` if the subject needs no attention.
pub fn next_step(view: &QuorumView, subject: &SubjectView, found: Assessment, site: &Site) -> Option<String> {
    if let Some(step) = progress::next_step(&site.runbooks, view, subject).filter(|_| site.executor_down.is_none()) {
        return Some(step);
    }

    let name = &subject.name;
    let log = log(name, site);
    let unit = site.unit(name).unwrap_or("the unit");
    let systemctl = |verb| systemctl(verb, name, site);
    let as_user = site.user(name).map(|user| format!(" as user {user}")).unwrap_or_default();

    let is_unattended = view.mode == Mode::Observe || subject.held_by.is_some() || subject.margin < 0;
    let ticks_fail =
        found.health == Health::Failing && subject.pid.is_some() && found.reason != Some(Reason::PingSilent);
    if let Some(restore) = site.bad_updates.get(name).filter(|_| is_unattended && ticks_fail) {
        return Some(restore.clone());
    }
    if let Some(step) = site.damaged_settings.get(name).filter(|_| found.reason == Some(Reason::Setup)) {
        return Some(step.clone());
    }

    Some(match (found.health, found.reason) {
        (Health::Ok, _) => return None,
        _ if found.first_tick == Some(FirstTick::Running) => return None,
        (_, Some(Reason::TickNotStarted)) if found.first_tick.is_some() || found.awaits_cli() => {
            format!("Install the CLI, or correct `program` or `command` in {}.", platform().persona(name))
        }
        _ if found.first_tick.is_some() => format!("Run the CLI{as_user} and fix what it reports, or see {log}."),
        (_, Some(Reason::NotFound)) if subject.kind == KindName::Persona && platform().is_nixos() => format!(
            "{} To replace the unit's earlier program now, run `systemctl restart {unit}`. If that does not help, {}.",
            rollout::next_step(),
            platform().adopt()
        ),
        (_, Some(Reason::NotFound)) if subject.kind == KindName::Persona => format!(
            "`zeta-bft adopt` shows what {unit} runs and how to switch it to the wrapper. If it is the wrong unit, correct `unit` in node.toml."
        ),
        (_, Some(Reason::NotFound)) if subject.kind == KindName::Unit && site.on_systemd && !platform().is_nixos() => {
            format!(
                "If you have removed {unit}, run `zeta-bft guard --remove {name}`. Otherwise install it, or correct `unit` in \
             node.toml. User units (`systemctl --user`) are not supported."
            )
        }
        (_, Some(Reason::NotFound)) => format!(
            "Install {unit}, or correct `unit` in {}. User units (`systemctl --user`) are not supported.",
            platform().configuration()
        ),
        (_, Some(Reason::Disabled)) => match site.unit(name) {
            Some(unit) => {
                format!("To guard it, {}.", platform().enable(unit, &format!("systemctl enable --now {unit}")))
            }
            None => "To guard it, enable its unit and start it.".to_owned(),
        },
        (_, Some(Reason::Masked)) => match site.unit(name) {
            Some(unit) => {
                let persona = (subject.kind == KindName::Persona).then_some(name.as_str());
                let command = format!("{} && systemctl start {unit}", unmask_command(unit));
                format!("To guard it, {}.", platform().unmask(unit, persona, &command))
            }
            None => "To guard it, unmask its unit and start it.".to_owned(),
        },
        (_, Some(Reason::FrozenUnit)) => format!("To resume it, {}.", systemctl("thaw")),
        (_, Some(Reason::Dependency)) => "Find the failed unit with `systemctl --failed`.".to_owned(),
        (Health::Stopped, _) => format!("zeta-bft leaves it stopped. To start it, {}.", systemctl("start")),
        (Health::Blocked, Some(reason)) if subject.kind == KindName::Persona => unblock(reason, name, &as_user, site),
        (Health::Blocked, _) => format!("See {log}."),
        (Health::Unknown, Some(Reason::ProbeFailed)) if subject.kind == KindName::Unit && !is_unattended => {
            format!("See {log}. If it is only busy, prevent a restart with `zeta-bft hold {name} --reason TEXT`.")
        }
        (Health::Unknown, _) => format!("If this lasts, see {log}. `zeta-bft doctor` checks the set-up."),
        (Health::Failing, _) if view.mode == Mode::Observe => {
            format!("Observe mode repairs nothing. See {log}, then {}.", systemctl("restart"))
        }
        (Health::Failing, _) => for_failing(view, subject, site),
    })
}

/// The operator's next step for a failing subject. Advises waiting only if nothing is known to block a repair.
fn for_failing(view: &QuorumView, subject: &SubjectView, site: &Site) -> String {
    let name = &subject.name;
    let log = log(name, site);
    let restart = systemctl("restart", name, site);
    let was_aborted = subject
        .last_action
        .as_ref()
        .is_some_and(|last| last.episode == subject.episode && last.outcome == Outcome::Aborted);

    match (&subject.held_by, subject.state.known(), subject.reason.as_deref()) {
        (Some(Known(HeldBy::Journal)), ..) => "Run `zeta-bft quorum` for the journal's recovery steps.".to_owned(),
        (Some(Known(HeldBy::Operator)), ..) => {
            let holds = view.holds.iter().filter(|hold| hold.subject.as_ref().is_none_or(|held| held == name));
            let commands: Vec<_> = holds.map(release_command).collect();
            format!("A hold prevents its repair. See {log}; when the work is done, run {}.", commands.join(" and "))
        }
        (Some(_), _, Some("budget_node" | "budget_vendor")) => {
            format!("Fix the cause (see {log}). {RESET_DAILY_LIMITS}")
        }
        (Some(_), ..) if subject.deadline_ms.is_some() => {
            format!("Fix the cause (see {log}). To try again at once, run `zeta-bft release {name}`.")
        }
        (Some(_), ..) => format!("Fix the cause (see {log}), then run `zeta-bft release {name}`."),
        _ if site.executor_down.is_some() => {
            format!(
                "It cannot be repaired while the executor is stopped. {}",
                site.executor_down.as_deref().unwrap_or_default()
            )
        }
        (_, Some(StateName::AwaitingApproval), _) => {
            format!("See {log}, then allow the repair with `zeta-bft approve {}`.", subject.episode)
        }
        _ if subject.margin < 0 => {
            "Too few agents can vote on a repair, so bring them back first. `zeta-bft doctor` shows how.".to_owned()
        }
        (_, Some(StateName::Frozen), _) => {
            format!(
                "It is not repaired while the host is in doubt. Check the host's load, clock and network, and see {log}."
            )
        }
        _ if was_aborted => {
            format!(
                "The last repair was aborted; `zeta-bft history {name}` says why. To repair it yourself, {restart}."
            )
        }
        (_, Some(StateName::Operator), _) => {
            format!("Find the cause in {log}, then {}.", systemctl("start", name, site))
        }
        (_, Some(StateName::Healthy), _) => format!("Find the cause in {log}."),
        _ => format!("Wait for the automatic repair. Find the cause in {log}."),
    }
}

/// The next step for a blocked persona. Its wrapper reads the environment only when it starts, so a fix that changes a
/// variable needs a restart.
fn unblock(reason: Reason, persona: &str, as_user: &str, site: &Site) -> String {
    const NO_RESTART: &str = "A restart will not help.";
    let restart = systemctl("restart", persona, site);
    let for_variable = format!("If you change an environment variable, {restart}.");
    let place = if site.on_systemd { format!(" (by default in /etc/zeta-bft/env/{persona})") } else { String::new() };

    match reason {
        Reason::Auth => format!("Log in to the CLI{as_user}. Or replace its API key{place}, then {restart}."),
        Reason::Quota => format!("Wait for the quota to reset, or raise the limit with the vendor. {NO_RESTART}"),
        Reason::VendorDown | Reason::VendorSilent => {
            format!("Check the vendor's status page; ticks are retried. {NO_RESTART}")
        }
        Reason::TickFailed => format!(
            "Run that call{as_user} in a login shell, and fix what it reports. Check any file that the error names. If \
             the persona no longer needs its tools, {restart}."
        ),
        Reason::NetworkDown => format!("Check this node's DNS, proxy and routes. {for_variable}"),
        Reason::DiskFull => format!("Free disk space or inodes (`df -h`, `df -i`). {NO_RESTART}"),
        Reason::OutOfMemory => {
            format!("Free memory, or raise the unit's MemoryMax or the CLI's heap limit. {for_variable}")
        }
        _ => format!(
            "Run the CLI{as_user} and fix what it reports. If you change {}, {}. {for_variable}",
            platform().configuration(),
            platform().apply()
        ),
    }
}
