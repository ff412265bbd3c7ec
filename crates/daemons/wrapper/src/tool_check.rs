//! Keeps a [`ToolWatch`] for the wrapper's own persona and for each guest, and words a failed call.

use crate::tick::{Finished, Job, TickLoop};
use crate::tool_watch::{History, Observed, ToolWatch, Verdict};
use crate::{WrapperConfig, counts_file, own_secrets};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::{Digest, PersonaId};
use zeta_bft_harness::brief::REPORT_PROMPT;
use zeta_bft_harness::{FailedCall, reading};
use zeta_bft_untrusted as untrusted;

/// An error line has 300 characters. These limits leave room for the names of changed files.
const ARGUMENT_CHARS: usize = 50;
const ERROR_CHARS: usize = 110;
const ERROR_WORDS: [&str; 5] = ["fatal", "error", "not found", "denied", "refused"];

#[derive(Debug)]
pub(super) struct ToolWatches {
    file: PathBuf,
    watches: BTreeMap<String, ToolWatch>,
    saved: BTreeMap<String, History>,
}

impl ToolWatches {
    pub fn open(config: &WrapperConfig) -> Self {
        let file = counts_file::path(&config.paths, &config.persona).with_extension("tools.json");
        let saved: BTreeMap<String, History> = counts_file::read(&file);
        let watches = saved.iter().map(|(name, history)| (name.clone(), ToolWatch::new(history.clone()))).collect();
        Self { file, watches, saved }
    }

    pub fn of(&mut self, persona: &PersonaId) -> &mut ToolWatch {
        self.watches.entry(persona.to_string()).or_default()
    }

    pub async fn save(&mut self) {
        let known = self.watches.iter().filter(|(_, watch)| watch.history.is_worth_keeping());
        let histories: BTreeMap<_, _> = known.map(|(name, watch)| (name.clone(), watch.history.clone())).collect();
        if histories == self.saved {
            return;
        }

        self.saved = histories.clone();
        let file = self.file.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || counts_file::write(&file, &histories)).await {
            tracing::warn!(file = ?self.file, %error, "cannot save whether tools work; a restart would forget it");
        }
    }
}

impl TickLoop {
    /// Counts a tick's tool calls. `program` identifies the CLI with which it began.
    pub(super) fn count_tools(&mut self, job: &Job<'_>, finished: &Finished, program: Option<&str>) -> Verdict {
        let guest = self.config.posts.as_ref().filter(|_| *job.persona != self.config.persona);
        let task = match guest.and_then(|posts| posts.profiles.get(job.persona.as_str())) {
            Some(profile) => format!("{}\0{}", profile.permissions.as_str(), profile.prompt.as_deref().unwrap_or("")),
            None => self.config.settings.command.join("\0"),
        };

        let watch = self.tools.of(job.persona);
        watch.set_task(Digest::of(task.as_bytes()).to_string());
        watch.count(Observed {
            tools: finished.tools,
            shell: finished.shell,
            failed_call: finished.failed_call.as_deref(),
            is_good: finished.end.fault.is_none(),
            is_report: task.contains(REPORT_PROMPT),
            program,
        })
    }

    /// Turns a reported success into a blocked tick if the persona's tools keep failing. Returns whether it did.
    pub(super) fn block_for_tools(&mut self, persona: &PersonaId, finished: &mut Finished) -> bool {
        let failure = self.tools.of(persona).lasting_failure().filter(|_| finished.end.fault.is_none());
        let Some(failure) = failure else { return false };

        finished.report.error_line = Some(failure.to_owned());
        finished.reclassify(reading::environment(Reason::TickFailed));
        true
    }
}

/// The call and its error, masked. `env` has the tick's own variables.
pub(super) fn describe(call: &FailedCall, env: &[(String, OsString)]) -> String {
    let output = own_secrets::mask(&call.output, env);
    let mut lines = output.lines().filter(|line| !line.trim().is_empty());
    let names_error = |line: &&str| ERROR_WORDS.iter().any(|word| line.to_ascii_lowercase().contains(word));
    let error = lines.clone().find(names_error).or_else(|| lines.next_back());

    let tool = shorten(&call.tool, ARGUMENT_CHARS);
    let argument = shorten(&own_secrets::mask(&call.argument, env), ARGUMENT_CHARS);
    let name = if argument.is_empty() { tool } else { format!("{tool} `{argument}`") };
    let status = call.exit_status.map(|status| format!(" exits with {status}")).unwrap_or_default();

    match error {
        Some(error) => format!("{name}{status}: {}", shorten(error, ERROR_CHARS)),
        None => format!("{name}{status} and prints nothing"),
    }
}

/// One masked line of at most `chars` characters.
pub(super) fn shorten(text: &str, chars: usize) -> String {
    let line = untrusted::line(text);
    if line.chars().count() <= chars { line } else { line.chars().take(chars - 1).chain(['…']).collect() }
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
        };

        let line = describe(&call, &[("GH_TOKEN".to_owned(), "planted-value".into())]);
        assert!(line.starts_with("Bash `git pull https://") && !line.contains("hunter2"), "{line}");
        assert!(line.ends_with("exits with 128: fatal: [masked] is refused"), "{line}");
    }
}
