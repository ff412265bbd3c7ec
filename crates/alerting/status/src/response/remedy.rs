//! Advises on the cause of a subject's fault. Advice names only the affected units, so following it starts no other.

use super::details::SubjectDetails;
use super::{AssessedSituation, SubjectSituation};
use crate::advice::{log_location, missing_unit_advice, read_call_advice, systemctl_phrase};
use crate::health::{FirstTick, Health};
use crate::site::{LocalSetup, unmask_command};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_published::wrapper_notes::TickObstacle;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

/// Advice on the cause of the subject's fault. `None` if it needs no attention, or if a rule of k3s has the advice.
pub(super) fn remedy_text(assessed: AssessedSituation<'_>) -> Option<String> {
    let AssessedSituation { situation: SubjectSituation { view, subject, setup, .. }, assessment, details, .. } =
        assessed;
    if assessment.health != Health::Ok && assessment.first_tick == Some(FirstTick::Running) {
        return None;
    }

    if let Some(fault) = details.environment_fault.as_ref().filter(|_| assessment.health != Health::Ok) {
        return Some(format!("Correct {fault}. Then {}.", systemctl_phrase("restart", &subject.name, setup)));
    }

    let name = &subject.name;
    let log = log_location(name, setup);
    let systemctl = |verb| systemctl_phrase(verb, name, setup);
    let has_k3s_advice =
        subject.kind == KindName::K3s && assessed.relevant_finding().is_some_and(|finding| finding.advice.is_some());
    // Where the rules of k3s ask for a person, only the repair's prospect knows whether a restart may help.
    let is_restart_left_to_prospect = subject.kind == KindName::K3s
        && (assessment.asks_for_person() || assessed.situation.prospect.instruction.is_some());

    // If a missing CLI has a saved copy, it differs from that copy, and so is listed as changed.
    let has_saved_cli = assessed.find_problem(Cause::BadUpdate).or(assessed.find_problem(Cause::CliChanged)).is_some();

    Some(match (assessment.health, assessment.reason) {
        (Health::Ok, _)
            if assessment.asks_for_person() && assessed.listing.is_some() && assessed.relevant_finding().is_none() =>
        {
            format!("Run `zeta-bft explain {name}` to see what the agents have found.")
        }
        (Health::Ok | Health::Paused, _) => return None,

        // The persona has never had a good tick.
        (_, Some(Reason::TickNotStarted)) if assessment.first_tick.is_some() || assessment.awaits_cli() => {
            let table = current_platform().persona_table_name(name);
            format!(
                "Install the CLI, or correct `program` or `command` in {table}. If npm is installing it, wait or stop npm."
            )
        }
        _ if assessment.first_tick.is_some() => match details.login_advice {
            Some(advice) => advice.to_owned(),
            None => format!("Run the CLI{} and fix what it reports, or see {log}.", as_user_phrase(name, setup)),
        },

        (_, Some(Reason::NotFound)) => missing_unit_advice(subject, setup),
        (_, Some(Reason::Disabled)) => match setup.unit(name) {
            Some(unit) => {
                format!(
                    "To guard it, {}.",
                    current_platform().enable_unit_advice(unit, &format!("systemctl enable --now {unit}"))
                )
            }
            None => "To guard it, enable its unit and start it.".to_owned(),
        },
        (_, Some(Reason::Masked)) => match setup.unit(name) {
            Some(unit) => {
                let persona = (subject.kind == KindName::Persona).then_some(name.as_str());
                let command = format!("{} && systemctl start {unit}", unmask_command(unit));
                format!("To guard it, {}.", current_platform().unmask_unit_advice(unit, persona, &command))
            }
            None => "To guard it, unmask its unit and start it.".to_owned(),
        },
        (_, Some(Reason::FrozenUnit)) => format!("To resume it, {}.", systemctl("thaw")),
        (_, Some(Reason::Dependency)) => "Find the failed unit with `systemctl --failed`.".to_owned(),
        (Health::Stopped, _) => format!("It is left stopped. To start it, {}.", systemctl("start")),

        (Health::Blocked, Some(reason)) if subject.kind == KindName::Persona => {
            blocked_persona_advice(assessed, reason)
        }
        (Health::Blocked, _) if has_k3s_advice => return None,
        (Health::Blocked, _) => format!("See {log}."),
        (Health::Unknown, _) => format!("If this lasts, see {log}."),
        (Health::Failing, Some(Reason::TickNotStarted)) if !has_saved_cli => format!(
            "The CLI is gone or cannot be run, and no saved copy is left. Install it again{} ({}, \"Install and \
             log in\"), or correct `program` or `command` in {}.",
            as_user_phrase(name, setup),
            manual::page_path("personas.md"),
            current_platform().persona_table_name(name)
        ),
        (Health::Failing, _) if view.mode == Mode::Observe && !is_restart_left_to_prospect => {
            format!("See {log}, then {}.", systemctl("restart"))
        }
        (Health::Failing, _) if subject.state == StateName::Operator => {
            format!("See {log}, then {}.", systemctl("start"))
        }
        (Health::Failing, _) if has_k3s_advice => return None,
        (Health::Failing, _) => format!("See {log}."),
    })
}

fn as_user_phrase(persona: &str, setup: &LocalSetup) -> String {
    setup.user(persona).map(|user| format!(" as user {user}")).unwrap_or_default()
}

/// Advice for a blocked persona. It prefers the wrapper's notes and the error line, which are more exact than the
/// agents' `reason`.
fn blocked_persona_advice(assessed: AssessedSituation<'_>, reason: Reason) -> String {
    let AssessedSituation { situation: SubjectSituation { subject, setup, .. }, details, .. } = assessed;
    if reason == Reason::Setup {
        let obstacle = details.notes.obstacle.map(|obstacle| setup_obstacle_advice(obstacle, &subject.name, setup));
        // The warden reads the notes a moment after the agents have reported the tick.
        let listed = || assessed.find_problem(Cause::SettingsDamaged)?.next_step.clone();
        if let Some(step) = obstacle.or_else(|| details.settings_advice.clone()).or_else(listed) {
            return step;
        }
    }

    let step = details.login_advice.map_or_else(|| block_reason_advice(assessed, reason), str::to_owned);
    if details.notes.error_names_changed_files && matches!(reason, Reason::Auth | Reason::NetworkDown | Reason::Setup) {
        return format!("First check the changes that the error names. If they are harmless: {step}");
    }
    step
}

/// Advice for an obstacle that the wrapper has found. It names no path, because the persona could choose that path.
fn setup_obstacle_advice(obstacle: TickObstacle, persona: &str, setup: &LocalSetup) -> String {
    let as_user = as_user_phrase(persona, setup);
    let fix = match obstacle {
        TickObstacle::StaleLock => format!("Check that no process is using that lock, then remove it{as_user}."),
        TickObstacle::Interpreter => "Reinstall that interpreter. zeta-bft has no copy that it may restore.".to_owned(),
        TickObstacle::WorkingDir => {
            format!(
                "Bring that directory back{as_user}, or correct `working_dir` in {}.",
                current_platform().persona_table_name(persona)
            )
        }
        TickObstacle::TaskLimit => {
            format!(
                "Find what starts so many processes in {}, or raise the unit's TasksMax.",
                log_location(persona, setup)
            )
        }
        TickObstacle::RequestTooLarge => {
            "Shorten the CLI's instruction files, such as CLAUDE.md, AGENTS.md or GEMINI.md, or the prompt.".to_owned()
        }
    };

    format!("{fix} Ticks are retried; to get one right after the fix, run `zeta-bft tick {persona}`.")
}

/// Advice for a blocked persona, from the agents' `reason`.
///
/// The wrapper reads the environment only when it starts, so a fix that changes a variable needs a restart.
fn block_reason_advice(assessed: AssessedSituation<'_>, reason: Reason) -> String {
    const NO_RESTART: &str = "A restart will not help.";
    let AssessedSituation { situation: SubjectSituation { subject, setup, problems, .. }, details, .. } = assessed;
    let persona = subject.name.as_str();
    let as_user = as_user_phrase(persona, setup);
    let restart = systemctl_phrase("restart", persona, setup);
    let variable_advice = format!("If you change an environment variable, {restart}.");
    let log_advice = format!("Ticks are retried. See {}.", log_location(persona, setup));
    let key_location =
        if setup.on_systemd { format!(" (by default in /etc/zeta-bft/env/{persona})") } else { String::new() };

    match reason {
        Reason::Auth => {
            let how = details.login_command.as_ref().map_or(as_user, |command| format!(" with `{command}`"));
            format!("If the error is the CLI's own, log in{how}. Or replace its API key{key_location}, then {restart}.")
        }
        Reason::TickTimeout => format!(
            "See with `zeta-bft ticks {persona} last` whether the model goes in circles. If not, give it smaller tasks, or raise {}.",
            current_platform().setting_name("`tick_limit`", &format!("personas.{persona}.tickLimit"))
        ),
        Reason::TickHollow => format!(
            "See what the model did with `zeta-bft ticks {persona} last`, and change its task or prompt. Ticks are retried. {NO_RESTART}"
        ),
        Reason::Quota => format!("Wait for the quota to reset, or raise the limit with the vendor. {NO_RESTART}"),
        Reason::VendorDown | Reason::VendorSilent => {
            format!("Ticks are retried. Check the vendor's status page, or see {}.", log_location(persona, setup))
        }
        Reason::TickFailed => format!(
            "{} Then run `zeta-bft tick {persona}`. If it no longer needs its tools, {restart}.",
            read_call_advice(persona)
        ),
        Reason::NetworkDown => format!("{log_advice} {variable_advice}"),
        Reason::DiskFull => {
            let block = problems
                .iter()
                .find(|problem| problem.cause == Cause::Disk && problem.subject.as_deref() == Some(persona));
            match block.and_then(|block| block.next_step.clone()) {
                Some(step) => step,
                None if details.notes.is_disk_full || !details.notes.full_disks.is_empty() => {
                    "Its home, `working_dir` or /tmp is on a full disk. It works again once you free space or inodes; see `df -h` and `df -i`.".to_owned()
                }
                None => log_advice,
            }
        }
        // The kernel has not killed it, so the only sign of a memory shortage is its own error message.
        Reason::OutOfMemory if !was_killed(details) => format!("{log_advice} {variable_advice}"),
        Reason::OutOfMemory => {
            format!(
                "Free memory, or raise the MemoryMax of its unit and slice, or the CLI's heap limit. {variable_advice}"
            )
        }
        _ => format!(
            "Run the CLI{as_user} and fix what it reports. If you change {}, {}. {variable_advice}",
            current_platform().configuration_name(),
            current_platform().apply_config_advice()
        ),
    }
}

/// Whether the last tick ended with SIGKILL, or with the status by which a shell reports that.
fn was_killed(details: &SubjectDetails) -> bool {
    let failure = details.ticks.as_ref().and_then(|ticks| ticks.failure.as_ref());
    failure.is_some_and(|run| run.signal == Some(9) || run.exit_code == Some(137))
}
