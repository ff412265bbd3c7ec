//! Gives the operator the command that logs a persona's CLI in, and warns before a login ends.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use zeta_bft_causes::Cause;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::{DAY, PersonaId, millis};
use zeta_bft_harness::Harness;
use zeta_bft_host::permissions::shell_quote_path;
use zeta_bft_host::{clock, dates};
use zeta_bft_published::wrapper_notes::WrapperNotes;
use zeta_bft_settings::platform::{Platform, current_platform};
use zeta_bft_status::problems::{Problem, Severity, SurveyedNode};
use zeta_bft_status::site::LocalSetup;

/// The command that logs the persona's CLI in. It is meant for root's shell, or for the operator's under `up`. The
/// persona can choose no part of it.
pub(crate) fn login_command(settings: &Settings, local_setup: &LocalSetup, persona: &PersonaId) -> Option<String> {
    let words = zeta_bft_harness::login::start_command(settings.personas.get(persona)?)?;
    let login = words.iter().map(|word| shell_quoted(word)).collect::<Vec<_>>().join(" ");
    if !local_setup.on_systemd {
        return Some(login);
    }

    Some(runuser_command(
        &login,
        local_setup.user(persona.as_str())?,
        local_setup.unit(persona.as_str())?,
        current_platform(),
    ))
}

/// Wraps `login` in a command that runs it as `user`. The persona controls its `.profile`, so the command gives it a
/// terminal of its own, from which it cannot type into root's.
fn runuser_command(login: &str, user: &str, unit: &str, platform: Platform) -> String {
    let script = if platform.is_nixos() {
        // A CLI from the Nix store is only in the unit's `PATH`.
        format!("\"env $(systemctl show -P Environment {unit}) \"{}", shell_quoted(login))
    } else {
        // The persona's own Node.js must come before the system's.
        shell_quoted(&format!("PATH=~/.local/bin:~/.bun/bin:$PATH {login}"))
    };
    format!("runuser --pty -l {user} -c {script}")
}

fn shell_quoted(word: &str) -> String {
    shell_quote_path(Path::new(word))
}

/// A warning for each persona whose login ends soon.
pub fn expiring_login_problems(node: &SurveyedNode) -> Vec<Problem> {
    let problem = |kind: &SubjectKind| match kind {
        SubjectKind::Wrapper(persona) => expiring_login_problem(node, persona),
        _ => None,
    };
    node.policy.subjects.values().filter_map(|subject| problem(&subject.kind)).collect()
}

/// Warns from three days before the persona's login ends until one day after. The last access token can outlast the
/// login by hours, but a persona that still works a day later has another credential.
fn expiring_login_problem(node: &SurveyedNode, persona: &PersonaId) -> Option<Problem> {
    let ends_ms = WrapperNotes::read(&node.paths, persona)?.login_ends_ms?;
    let warning_period = ends_ms.saturating_sub(millis(3 * DAY))..ends_ms.saturating_add(millis(DAY));
    if !warning_period.contains(&clock::unix_ms()) {
        return None;
    }

    let LoginSettings { cli, command } = cached_login_settings(node, persona);
    let how = command.map_or_else(|| "as the persona's user".to_owned(), |command| format!("with `{command}`"));

    let login = cli.map_or_else(|| "login".to_owned(), |cli| format!("{} login", cli.name()));
    let advice = cli.and_then(|cli| cli.adapter().login.expiry.as_ref()).map(|end| format!(" {}", end.advice));

    let text = format!("{persona}'s {login} is valid only until {}", dates::rfc3339_s(ends_ms / 1000));
    let next_step = format!("Log in again {how}.{}", advice.unwrap_or_default());
    let problem = Problem::new(Cause::Credential, Severity::Warning, text, next_step).with_subject(persona.as_str());
    Some(Problem { key: Some("login".to_owned()), ..problem })
}

/// A persona's CLI and its login command. Neither is known if the configuration cannot be loaded.
#[derive(Clone, Default)]
struct LoginSettings {
    cli: Option<Harness>,
    command: Option<String>,
}

/// The persona's CLI and login command. They are loaded only once a minute, because the warden asks every second.
fn cached_login_settings(node: &SurveyedNode, persona: &PersonaId) -> LoginSettings {
    static LOADED: Mutex<BTreeMap<(u64, PersonaId), LoginSettings>> = Mutex::new(BTreeMap::new());
    let minute = clock::since_unix_epoch().as_secs() / 60;
    let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    loaded.retain(|(loaded_in, _), _| *loaded_in == minute);

    let load = || {
        let Ok(settings) = zeta_bft_config::load(&node.paths) else { return LoginSettings::default() };
        let cli = settings.personas.get(persona).and_then(|persona| persona.likely_cli());
        LoginSettings {
            cli,
            command: login_command(&settings, &LocalSetup::read(&node.paths, Some(&node.policy)), persona),
        }
    };
    loaded.entry((minute, persona.clone())).or_insert_with(load).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cli_gets_its_arguments_and_the_personas_path() {
        let stand_ins = r#"runuser() { HOME=/otto /bin/sh -c "$5"; }; systemctl() { echo '"A=b c" PATH=/nix/bin'; }"#;
        let login = format!("/bin/sh -c {}", shell_quoted("echo ${PATH%%:*}"));

        for (platform, expected) in [(Platform::Plain, "/otto/.local/bin\n"), (Platform::NixOs, "/nix/bin\n")] {
            let script =
                format!("{stand_ins}; {}", runuser_command(&login, "zeta-otto", "zeta-otto.service", platform));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{script}");
        }
    }
}
