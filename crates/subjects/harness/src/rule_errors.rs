//! Reads a CLI's warnings that it is running without some of its rules or hooks. The wordings are those of claude
//! 2.1.358 and gemini 0.72.0. codex exits instead of warning.

use super::Harness;
use super::adapter::option_words;
use super::events::json_text;
use serde_json::Value;
use std::collections::BTreeMap;

/// The most hooks whose result is kept from one run.
const MAX_HOOKS: usize = 32;
const LOAD_ERROR_NOTICES: [&str; 8] = [
    "These settings did not load",
    "These settings entries were skipped",
    "Managed settings failed to load",
    "Managed settings contain invalid entries",
    "Policy file error in",
    "Skipping system policies",
    "Skipping system settings file",
    "Skipping system defaults file",
];

/// What one run showed about the CLI's rules. The texts are untrusted, and are not masked.
#[derive(Clone, Debug, Default)]
pub struct RuleErrors {
    /// The CLI's line about a file that it could not load.
    pub load_error: Option<String>,
    /// The hooks that were due before a tool, by their event and tool. Each has its error if it could not start.
    pub hook_start_errors: BTreeMap<String, Option<String>>,
}

impl RuleErrors {
    /// Records claude's report on a `PreToolUse` hook, with an error if the hook could not start. Any other event is
    /// ignored.
    pub(super) fn record_hook(&mut self, event: &Value) {
        if event["subtype"] != "hook_response"
            || event["hook_event"] != "PreToolUse"
            || self.hook_start_errors.len() >= MAX_HOOKS
        {
            return;
        }

        let name = json_text(&event["hook_name"]);
        let error = self.hook_start_errors.entry(name.to_owned()).or_default();
        // A shell exits with 126 or 127 if it cannot run the command. Any other status may be the hook's own answer.
        if let Some(status @ (126 | 127)) = event["exit_code"].as_i64() {
            *error = Some(format!("hook {name} exits with {status}: {}", json_text(&event["stderr"]).trim()));
        }
    }
}

/// The flag to add to `argv` so that the CLI reports its hooks. `None` if it cannot report them, or already does.
pub fn addable_hook_flag(cli: Harness, argv: &[String]) -> Option<&'static str> {
    let words = option_words(argv);
    cli.adapter().hook_flag.filter(|flag| words.contains(&"stream-json") && !words.contains(flag))
}

/// The first line of `stderr` about rules that were not loaded.
pub(super) fn find_load_error(stderr: &str) -> Option<String> {
    let mut lines = stderr.lines().map(str::trim);
    let notice = lines.find(|line| LOAD_ERROR_NOTICES.iter().any(|notice| line.contains(notice)))?;

    let detail = if notice.ends_with(':') { lines.next() } else { None };
    Some(match detail {
        // claude's heading is long, and its next line has both the file and the error.
        Some(detail) if detail.starts_with('/') => detail.to_owned(),
        Some(detail) => format!("{notice} {detail}"),
        None => notice.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These are excerpts of what claude 2.1.358 and gemini 0.72.0 printed.
    #[test]
    fn the_line_that_names_the_file_is_found() {
        let unreadable = "/etc/claude-code/managed-settings.json: Settings file could not be read: EACCES";
        let heading = "Managed settings failed to load; policies from the failed source are NOT in effect:";
        let skipped = "Security Warning: Skipping system policies from /etc/gemini-cli/policies: Directory";
        let settings = "Security Warning: Skipping system settings file '/etc/gemini-cli/settings.json': File is";
        let defaults = "Security Warning: Skipping system defaults file '/etc/gemini-cli/system-defaults.json': File";
        let policy = "[USER] Policy file error in a.toml:";

        for (stderr, expected) in [
            (format!("{heading}\n  {unreadable}\n"), Some(unreadable.to_owned())),
            (format!("YOLO mode is enabled.\n{skipped}\n{policy}"), Some(skipped.to_owned())),
            (format!("{policy}\n  TOML parsing failed\n"), Some(format!("{policy} TOML parsing failed"))),
            (settings.to_owned(), Some(settings.to_owned())),
            (defaults.to_owned(), Some(defaults.to_owned())),
            ("Ripgrep is not available. Falling back to GrepTool.".to_owned(), None),
        ] {
            assert_eq!(find_load_error(&stderr), expected);
        }
    }

    #[test]
    fn only_a_hook_before_a_tool_that_cannot_start_is_an_error() {
        for (event, status, is_error) in [("PreToolUse", 127, true), ("PreToolUse", 2, false), ("Stop", 127, false)] {
            let mut errors = RuleErrors::default();
            // A second hook for the same tool works.
            for status in [status, 0] {
                errors.record_hook(
                    &serde_json::json!({"subtype": "hook_response", "hook_event": event, "exit_code": status}),
                );
            }
            assert_eq!(errors.hook_start_errors.values().any(Option::is_some), is_error, "{event} {status}");
        }
    }
}
