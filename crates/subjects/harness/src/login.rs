//! A CLI's login: how to start it, whether it is there, and when it ends.

use super::adapter::LoginExpiry;
use super::settings::PersonaSettings;
use super::{FinishedRun, Harness, ProcessEnd};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginStatus {
    /// The CLI has credentials. They may have expired.
    Present,
    /// It has none stored. A key in the environment may still work.
    Absent,
    /// The CLI did not understand the question.
    Unsupported,
}

/// The command that logs the persona's CLI in on a node without a browser. `None` if the CLI is unknown, or needs a
/// key.
pub fn start_command(persona: &PersonaSettings) -> Option<Vec<String>> {
    let cli = persona.cli()?;
    let arguments = cli.adapter().login.start_args?;

    // Use the persona's own program if that is the CLI itself, and not a script around it.
    let runs_cli = persona.work.ends_with_prompt || Harness::from_command(&persona.command).is_some();
    let configured_program = if runs_cli { persona.command.first() } else { None };
    let program = match (configured_program, &persona.working_dir) {
        (Some(program), Some(dir)) if program.contains('/') => dir.join(program).display().to_string(),
        (Some(program), _) => program.clone(),
        (None, _) => cli.program().to_owned(),
    };
    Some([program].into_iter().chain(arguments.iter().map(|word| (*word).to_owned())).collect())
}

/// The arguments that print the state of the login. `None` if the CLI has no such command.
pub fn status_arguments(cli: Harness) -> Option<&'static [&'static str]> {
    cli.adapter().login.status_args
}

/// Parses the output of a CLI that was run with [`status_arguments`]. `None` if it did not exit by itself.
pub fn parse_status(run: FinishedRun<'_>) -> Option<LoginStatus> {
    let ProcessEnd::Exited(status) = run.ended else { return None };
    let output = (run.stdout.text() + &run.stderr.text()).to_ascii_lowercase();
    let is_about_login = ["\"loggedin\"", "logged in", "api key"].iter().any(|words| output.contains(words));

    Some(match status {
        0 if is_about_login => LoginStatus::Present,
        1 if is_about_login || output.contains("login status") => LoginStatus::Absent,
        _ => LoginStatus::Unsupported,
    })
}

/// Whether a CLI ignores its stored login, because its environment or one of its JSON `settings_files` gives it another
/// credential, such as an API key.
pub fn has_other_credential(
    expiry: &LoginExpiry,
    settings_files: &[Vec<u8>],
    read_variable: impl Fn(&str) -> Option<String>,
) -> bool {
    let is_on = |value: &str| !["", "0", "false", "no", "off"].contains(&value.to_ascii_lowercase().as_str());
    let is_set = |value: &Value| value.as_str().map_or(*value == 1 || *value == true, is_on);
    let names = || expiry.overriding_variables.iter().copied();

    if names().filter_map(read_variable).any(|value| is_on(&value)) {
        return true;
    }

    let mut files = settings_files.iter().flat_map(|content| serde_json::from_slice::<Value>(content));
    files.any(|file| is_set(&file[expiry.overriding_setting]) || names().any(|name| is_set(&file["env"][name])))
}

/// When the login in the file `credentials` expires, in Unix milliseconds.
pub fn expires_at_ms(expiry: &LoginExpiry, credentials: &[u8]) -> Option<u64> {
    (expiry.read_expiry_ms)(&serde_json::from_slice(credentials).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OutputCapture;
    use std::time::Duration;

    #[test]
    fn a_key_helper_or_another_provider_replaces_claudes_login() {
        for (settings, name, value, expected) in [
            (r#"{"apiKeyHelper": "/bin/key"}"#, "", "", true),
            (r#"{"env": {"CLAUDE_CODE_USE_VERTEX": "1"}}"#, "", "", true),
            (r#"{"apiKeyHelper": "", "env": 3}"#, "", "", false),
            ("{", "CLAUDE_CODE_USE_MANTLE", "1", true),
            ("{}", "CLAUDE_CODE_USE_BEDROCK", "0", false),
            ("{}", "CLAUDE_CODE_USE_POWERSHELL_TOOL", "1", false),
        ] {
            let variable = |wanted: &str| (wanted == name).then(|| value.to_owned());
            let end = Harness::Claude.adapter().login.expiry.as_ref().unwrap();
            assert_eq!(has_other_credential(end, &[settings.into()], variable), expected, "{settings} {name}");
        }
    }

    /// The first four are excerpts of what claude 2.1.330 and codex 0.169.0 printed. The others are constructed.
    #[test]
    fn the_answers_of_claude_and_codex_are_understood() {
        for (status, output, expected) in [
            (0, "{\n  \"loggedIn\": true,", LoginStatus::Present),
            (1, "{\n  \"loggedIn\": false,", LoginStatus::Absent),
            (0, "API key configured - ***", LoginStatus::Present),
            (1, "Not logged in", LoginStatus::Absent),
            (1, "Error checking login status: EOF while parsing", LoginStatus::Absent),
            (1, "error: unknown option '--json'", LoginStatus::Unsupported),
            (0, "ok", LoginStatus::Unsupported),
        ] {
            let mut capture = OutputCapture::default();
            capture.push_stdout(output.as_bytes());
            assert_eq!(
                parse_status(capture.to_finished_run(ProcessEnd::Exited(status), Duration::ZERO)),
                Some(expected),
                "{output}"
            );
        }
    }
}
