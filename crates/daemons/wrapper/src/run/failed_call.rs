//! Describes a failed tool call for an error line.

use crate::process::own_secrets;
use std::ffi::OsString;
use zeta_bft_harness::FailedCall;
use zeta_bft_judge::shorten_line;

/// An error line has 300 characters. These limits leave room for the names of changed files.
const MAX_ARGUMENT_CHARS: usize = 50;
const MAX_ERROR_CHARS: usize = 110;
const ERROR_WORDS: [&str; 5] = ["fatal", "error", "not found", "denied", "refused"];

/// Describes the call and its error in one line, with secrets masked. `env` has the tick's own variables.
pub(crate) fn describe(call: &FailedCall, env: &[(String, OsString)]) -> String {
    let output = own_secrets::mask(&call.output, env);
    let mut lines = output.lines().filter(|line| !line.trim().is_empty());
    let names_error = |line: &&str| ERROR_WORDS.iter().any(|word| line.to_ascii_lowercase().contains(word));
    // Quote the first line that names an error, or else the last line.
    let error = lines.clone().find(names_error).or_else(|| lines.next_back());

    let name = call_name(&call.tool, &call.argument, env);
    let status = call.exit_status.map(|status| format!(" exits with {status}")).unwrap_or_default();

    match error {
        Some(error) => format!("{name}{status}: {}", shorten_line(error, MAX_ERROR_CHARS)),
        None => format!("{name}{status} and prints nothing"),
    }
}

/// Names a call by its tool and argument, both shortened and with secrets masked.
pub(crate) fn call_name(tool: &str, argument: &str, env: &[(String, OsString)]) -> String {
    let tool = shorten_line(&own_secrets::mask(tool, env), MAX_ARGUMENT_CHARS);
    let argument = shorten_line(&own_secrets::mask(argument, env), MAX_ARGUMENT_CHARS);
    if argument.is_empty() { tool } else { format!("{tool} `{argument}`") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_call_is_masked_before_it_is_shortened() {
        let call = FailedCall {
            tool: "Bash".into(),
            argument: format!("git pull https://otto:{}@example.org/a", "hunter2".repeat(9)),
            exit_status: Some(128),
            output: "Fetching\nfatal: planted-value is refused\nhint: try again".into(),
            kind: zeta_bft_harness::ToolFailureKind::RanAndFailed,
        };

        let line = describe(&call, &[("GH_TOKEN".to_owned(), "planted-value".into())]);
        assert!(line.starts_with("Bash `git pull https://") && !line.contains("hunter2"), "{line}");
        assert!(line.ends_with("exits with 128: fatal: [masked] is refused"), "{line}");
    }
}
