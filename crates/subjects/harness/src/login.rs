//! A CLI's login: how to start it, whether it is there, and when it ends.

use super::settings::PersonaSettings;
use super::{Ended, Harness, Outcome};
use serde_json::Value;

/// The variables with which claude does not use its stored login. Other `CLAUDE_CODE_USE_` variables select no provider.
const CLAUDE_OVERRIDES: [&str; 9] = [
    "ANTHROPIC_API_KEY",
    "ANTHROPIC_AUTH_TOKEN",
    "CLAUDE_CODE_OAUTH_TOKEN",
    "CLAUDE_CODE_USE_ANTHROPIC_AWS",
    "CLAUDE_CODE_USE_ANTHROPIC_GOOGLE_CLOUD",
    "CLAUDE_CODE_USE_BEDROCK",
    "CLAUDE_CODE_USE_FOUNDRY",
    "CLAUDE_CODE_USE_MANTLE",
    "CLAUDE_CODE_USE_VERTEX",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    /// The CLI has credentials. They may have expired.
    Present,
    /// It has none stored. A key in the environment may still work.
    Absent,
    /// The CLI did not understand the question.
    Unsupported,
}

/// The command that logs the persona's CLI in on a node without a browser. `None` if the CLI is unknown, or needs a key.
pub fn command(persona: &PersonaSettings) -> Option<Vec<String>> {
    let cli = persona.cli()?;
    let arguments: &[&str] = match cli {
        Harness::Claude => &["auth", "login"],
        Harness::Codex => &["login", "--device-auth"],
        Harness::Grok => &["login", "--device-code"],
        Harness::Gemini | Harness::Agy => &[],
        Harness::Qwen | Harness::Kiro => return None,
    };

    let runs_cli = persona.work.ends_with_prompt || Harness::of_command(&persona.command).is_some();
    let program = match (persona.command.first().filter(|_| runs_cli), &persona.working_dir) {
        (Some(program), Some(dir)) if program.contains('/') => dir.join(program).display().to_string(),
        (Some(program), _) => program.clone(),
        (None, _) => cli.program().to_owned(),
    };
    Some([program].into_iter().chain(arguments.iter().map(|word| (*word).to_owned())).collect())
}

/// The arguments that print the state of the login. `None` if the CLI has no such command.
pub const fn arguments(cli: Harness) -> Option<&'static [&'static str]> {
    match cli {
        // Without a flag that it rejects, a release from before `auth` would take these words for a prompt.
        Harness::Claude => Some(&["auth", "status", "--json"]),
        Harness::Codex => Some(&["login", "status"]),
        Harness::Gemini | Harness::Qwen | Harness::Grok | Harness::Kiro | Harness::Agy => None,
    }
}

/// Reads the output of that command. `None` if it did not finish.
pub fn read(run: Outcome<'_>) -> Option<Login> {
    let Ended::Exited(status) = run.ended else { return None };
    let output = (run.stdout.text() + &run.stderr.text()).to_ascii_lowercase();
    let is_about_login = ["\"loggedin\"", "logged in", "api key"].iter().any(|words| output.contains(words));

    Some(match status {
        0 if is_about_login => Login::Present,
        1 if is_about_login || output.contains("login status") => Login::Absent,
        _ => Login::Unsupported,
    })
}

/// Whether claude ignores its stored login, given the contents of its `settings` files and its environment.
pub fn claude_has_other_credential(settings: &[Vec<u8>], variable: impl Fn(&str) -> Option<String>) -> bool {
    let is_on = |value: &str| !["", "0", "false", "no", "off"].contains(&value.to_ascii_lowercase().as_str());
    let is_set = |value: &Value| value.as_str().map_or(*value == 1 || *value == true, is_on);
    let mut files = settings.iter().flat_map(|content| serde_json::from_slice::<Value>(content));

    CLAUDE_OVERRIDES.into_iter().filter_map(variable).any(|value| is_on(&value))
        || files.any(|file| is_set(&file["apiKeyHelper"]) || CLAUDE_OVERRIDES.iter().any(|it| is_set(&file["env"][it])))
}

/// When the login in claude's `.credentials.json` ends, in Unix milliseconds. claude 2.1.358 shows the same date in
/// `auth status`.
pub fn claude_ends_at_ms(credentials: &[u8]) -> Option<u64> {
    serde_json::from_slice::<Value>(credentials).ok()?["claudeAiOauth"]["refreshTokenExpiresAt"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Capture;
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
            assert_eq!(claude_has_other_credential(&[settings.into()], variable), expected, "{settings} {name}");
        }
    }

    /// The first four are excerpts of what claude 2.1.330 and codex 0.169.0 printed. The others are constructed.
    #[test]
    fn the_answers_of_claude_and_codex_are_understood() {
        for (status, output, expected) in [
            (0, "{\n  \"loggedIn\": true,", Login::Present),
            (1, "{\n  \"loggedIn\": false,", Login::Absent),
            (0, "API key configured - ***", Login::Present),
            (1, "Not logged in", Login::Absent),
            (1, "Error checking login status: EOF while parsing", Login::Absent),
            (1, "error: unknown option '--json'", Login::Unsupported),
            (0, "ok", Login::Unsupported),
        ] {
            let mut capture = Capture::default();
            capture.push_stdout(output.as_bytes());
            assert_eq!(read(capture.outcome(Ended::Exited(status), Duration::ZERO)), Some(expected), "{output}");
        }
    }
}
