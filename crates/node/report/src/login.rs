//! Gives the operator the command that logs a persona's CLI in, and warns before a login ends.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::daily::DAY_MS;
use zeta_bft_harness::{Harness, preset};
use zeta_bft_host::permissions::shell_word;
use zeta_bft_host::{clock, dates};
use zeta_bft_published::wrapper_notes::Notes;
use zeta_bft_settings::platform::{Platform, platform};
use zeta_bft_status::problems::{Kind, Node, Problem, Severity};
use zeta_bft_status::site::Site;

/// The command for root's shell, or for the operator's under `up`. The persona can choose no part of it.
pub(crate) fn command(settings: &Settings, site: &Site, persona: &PersonaId) -> Option<String> {
    let words = zeta_bft_harness::login::command(settings.personas.get(persona)?)?;
    let login = words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
    if !site.on_systemd {
        return Some(login);
    }

    Some(as_user(&login, site.user(persona.as_str())?, site.unit(persona.as_str())?, platform()))
}

/// The persona controls its `.profile`, so it gets a terminal of its own, and cannot type into root's.
fn as_user(login: &str, user: &str, unit: &str, platform: Platform) -> String {
    let script = if platform.is_nixos() {
        // A CLI from the Nix store is only in the unit's `PATH`.
        format!("\"env $(systemctl show -P Environment {unit}) \"{}", quoted(login))
    } else {
        // The persona's own Node.js must come before the system's.
        quoted(&format!("PATH=~/.local/bin:~/.bun/bin:$PATH {login}"))
    };
    format!("runuser --pty -l {user} -c {script}")
}

fn quoted(word: &str) -> String {
    shell_word(Path::new(word))
}

/// The logins that end soon.
pub fn problems(node: &Node) -> Vec<Problem> {
    let problem = |kind: &SubjectKind| match kind {
        SubjectKind::Wrapper(persona) => of_persona(node, persona),
        _ => None,
    };
    node.policy.subjects.values().filter_map(|subject| problem(&subject.kind)).collect()
}

/// Warns three days ahead. The last access token can outlast the login by hours, but a persona that still works a day
/// later has another credential.
fn of_persona(node: &Node, persona: &PersonaId) -> Option<Problem> {
    let ends_ms = Notes::read(&node.paths, persona)?.login_ends_ms?;
    if !(ends_ms.saturating_sub(3 * DAY_MS)..ends_ms.saturating_add(DAY_MS)).contains(&clock::unix_ms()) {
        return None;
    }

    let Configured { cli, command } = recently_configured(node, persona);
    let how = command.map_or_else(|| "as the persona's user".to_owned(), |command| format!("with `{command}`"));

    let login = cli.map_or_else(|| "login".to_owned(), |cli| format!("{} login", cli.name()));
    let advice = cli.and_then(|cli| preset::adapter(cli).login.end.as_ref()).map(|end| format!(" {}", end.advice));

    let text = format!("{persona}'s {login} is valid only until {}", dates::rfc3339_s(ends_ms / 1000));
    let next_step = format!("Log in again {how}.{}", advice.unwrap_or_default());
    let problem = Problem::new(Kind::Credential, Severity::Warning, text, next_step).about(persona.as_str());
    Some(Problem { key: Some("login".to_owned()), ..problem })
}

/// A persona's CLI and its login command. Neither is known if the configuration cannot be loaded.
#[derive(Clone, Default)]
struct Configured {
    cli: Option<Harness>,
    command: Option<String>,
}

/// The warden asks every second for days, so the configuration is loaded only once a minute.
fn recently_configured(node: &Node, persona: &PersonaId) -> Configured {
    static LOADED: Mutex<BTreeMap<(u64, PersonaId), Configured>> = Mutex::new(BTreeMap::new());
    let minute = clock::unix().as_secs() / 60;
    let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    loaded.retain(|(loaded_in, _), _| *loaded_in == minute);

    let load = || {
        let Ok(settings) = zeta_bft_config::load(&node.paths) else { return Configured::default() };
        let cli = settings.personas.get(persona).and_then(|persona| persona.likely_cli());
        Configured { cli, command: command(&settings, &Site::read(&node.paths, Some(&node.policy)), persona) }
    };
    loaded.entry((minute, persona.clone())).or_insert_with(load).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cli_gets_its_arguments_and_the_personas_path() {
        let stand_ins = r#"runuser() { HOME=/otto /bin/sh -c "$5"; }; systemctl() { echo '"A=b c" PATH=/nix/bin'; }"#;
        let login = format!("/bin/sh -c {}", quoted("echo ${PATH%%:*}"));

        for (platform, expected) in [(Platform::Plain, "/otto/.local/bin\n"), (Platform::NixOs, "/nix/bin\n")] {
            let script = format!("{stand_ins}; {}", as_user(&login, "zeta-otto", "zeta-otto.service", platform));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{script}");
        }
    }
}
