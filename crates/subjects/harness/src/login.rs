//! Asks a CLI whether it is logged in, where that needs no run of the model.

use super::{Ended, Harness, Outcome};

/// The variables with which claude does not use its stored login.
pub const CLAUDE_OVERRIDES: [&str; 6] = [
    "ANTHROPIC_API_KEY",
    "ANTHROPIC_AUTH_TOKEN",
    "CLAUDE_CODE_OAUTH_TOKEN",
    "CLAUDE_CODE_USE_BEDROCK",
    "CLAUDE_CODE_USE_FOUNDRY",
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

/// When the login in claude's `.credentials.json` ends, in Unix milliseconds. claude 2.1.358 shows the same date in
/// `auth status`.
pub fn claude_ends_at_ms(credentials: &[u8]) -> Option<u64> {
    serde_json::from_slice::<serde_json::Value>(credentials).ok()?["claudeAiOauth"]["refreshTokenExpiresAt"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Capture;
    use std::time::Duration;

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
