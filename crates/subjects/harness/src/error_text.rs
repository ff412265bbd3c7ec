//! Separates a CLI's final error from answers, warnings, retries and stack traces.

use super::adapter::{CliAdapter, ErrorLayout};
use super::outcome::{FinishedRun, ProcessEnd};
use super::pattern::Pattern;
use super::tail::StreamTail;
use super::wordings::{LOGIN_PROMPT, REQUIRED_MCP, UNCAUGHT};
use zeta_bft_core::protocol::evidence::Reason;

/// Some CLIs print an error to stdout in place of an answer. Output with more lines than this is never taken for such
/// an error.
const MAX_STDOUT_ERROR_LINES: usize = 4;
/// If no line looks like the start of an error message, this many lines from the end of the output are taken as the
/// error.
const UNMARKED_LINES: usize = 8;

/// Matches the first line of an error message. Any indented lines after it belong to the same message.
static ERROR_START: Pattern = Pattern::new(concat!(
    r"^\[?([\w.]*(error|exception)|api error|fatal|panic|uncaught|unknown (argument|option)s?)\b",
    r"|^an unexpected critical error|^thread '[ -~]*panicked|^attempt \d+ failed|^segmentation fault",
));
static TRANSCRIPT_ERROR_START: Pattern = Pattern::new(r"^(?-i:ERROR): |^thread '[ -~]*panicked|^memory allocation of");
static RETRY: Pattern = Pattern::new(r"\bretrying (in|after|with)\b|\bretrying\.\.\.|^error: reconnecting\b");
/// Matches stack frames, runtime trailers, warnings, and non-fatal failures of tools and add-ons.
static NOISE: Pattern = Pattern::new(concat!(
    r"^\s+at |^\s*\d+: (0x|[ -~]*:\d+:\d+\)?$)|^-+( \w+ stack trace -+)?$|^\s*\^+$|^(node\.js|bun) v\d",
    r"|\[object object\]$|rust_backtrace|^\[?warn(ing)?\b|^\(node:\d+\)|^\d{4}-[\w:.-]+ +[a-z]+ +\w+::",
    r"|^error executing tool|\bmcp (server|error|client)\b|^error flushing log events|^\[(routing|debug|startup)\]",
));
/// Matches a line about a tool, an add-on or telemetry. HTTP errors on such lines are not from the model's API.
static SIDE_REQUEST: Pattern = Pattern::new(r"^\s+at |\btools?\b|mcp|plugin|telemetry|analytics|log events|update");
/// Matches the stack frame in which a vendor's HTTP client turns a refusal into an exception.
static API_CLIENT_FRAME: Pattern =
    Pattern::new(r"^\s+at [ -~]*\b(gaxios\._request|throwerrorifnotok|apierror\.generate|makestatuserror)\b");
static JSON_MESSAGE: Pattern = Pattern::new(r#""message": ?"((?u:[^"\\]|\\[^n])+)"#);

/// An error reported by the CLI itself.
#[derive(Clone, Debug, Default)]
pub(super) struct CliError {
    /// The error message, which may span several lines.
    pub text: String,
    /// The HTTP status from a structured field.
    pub http_status: Option<u64>,
    /// The cause indicated by the error type in the CLI's JSON output, if any.
    pub reason_from_type: Option<Reason>,
    /// Whether the CLI reported the error as a failed API request.
    pub is_from_api: bool,
    /// True if no line was marked as an error, so that `text` is just the last lines printed.
    pub is_unmarked: bool,
}

impl CliError {
    pub fn new(text: &str) -> Self {
        Self { text: text.trim().to_owned(), ..Self::default() }
    }

    pub fn from_api(text: &str) -> Self {
        Self { is_from_api: true, ..Self::new(text) }
    }

    /// Copies missing details from the preceding event if it describes the same error.
    pub(crate) fn fill_missing_details_from(&mut self, earlier: &Self) {
        if self.text.is_empty() || self.text == earlier.text {
            self.text.clone_from(&earlier.text);
            self.reason_from_type = self.reason_from_type.or(earlier.reason_from_type);
            self.is_from_api |= earlier.is_from_api;
        }
    }

    /// The line to show to the operator: the error's first line, or the last one if no line was marked as an error. A
    /// heading that ends with `:` is joined with the next line, and a fragment of JSON is replaced by its `message`.
    pub fn summary_line(&self) -> Option<String> {
        let mut lines = self.text.lines().map(str::trim);
        let mut line = if self.is_unmarked { lines.next_back()? } else { lines.next()? };

        // Skip the long path of the report file, which Gemini prints before the error message.
        if let Some((_, rest)) = line.split_once("Full report available at: ")
            && let Some((_, message)) = rest.split_once(' ')
        {
            line = message;
        }

        let is_json_fragment = line.ends_with('{') || line.starts_with('}');
        if is_json_fragment && let Some(message) = JSON_MESSAGE.first_capture(&self.text) {
            return Some(message.to_owned());
        }

        Some(match lines.next() {
            Some(detail) if line.ends_with(':') && !self.is_unmarked => format!("{line} {detail}"),
            _ => line.to_owned(),
        })
    }
}

/// Finds an error that the CLI printed in place of, or after, the model's answer.
pub(super) fn find_in_answer(adapter: &CliAdapter, answer: &str) -> Option<CliError> {
    let answer = answer.trim().replace('’', "'");
    let start = adapter.error_output.regex().find(&answer)?.start();
    Some(CliError::from_api(answer[start..].trim_start_matches(['.', '!', ':'])))
}

/// Reads stdout as the error message, if this CLI prints errors on stdout and has exited with a failure.
pub(super) fn find_instead_of_answer(adapter: &CliAdapter, tick: FinishedRun<'_>) -> Option<CliError> {
    let lines = tick.stdout.lines();
    let is_stdout_an_error = adapter.error_layout == ErrorLayout::ReplacesAnswer
        && matches!(tick.ended, ProcessEnd::Exited(1..))
        && (1..=MAX_STDOUT_ERROR_LINES).contains(&lines.len());
    if !is_stdout_an_error {
        return None;
    }

    let text = lines.join("\n");
    // Claude Code prints API errors as "problem · remedy", so that separator marks the error as coming from the API.
    Some(CliError { is_from_api: text.contains(" · "), ..CliError::new(&text) })
}

/// The last error on stdout. Call this only if stdout cannot hold a model's answer.
pub(super) fn find_on_stdout(tick: FinishedRun<'_>) -> Option<CliError> {
    if has_json(tick.stdout) {
        return None;
    }

    let text = tick.stdout.text();
    last_error(&significant_lines(&text), |line| ERROR_START.is_match(line))
}

/// Whether the stream seems to contain JSON: any line starts with `{` or ends with `}`.
pub(super) fn has_json(stream: &StreamTail) -> bool {
    stream.text().lines().any(|line| line.starts_with('{') || line.ends_with('}'))
}

/// Whether stderr holds a transcript of the conversation with the model.
pub(super) fn has_transcript(adapter: &CliAdapter, stderr: &StreamTail) -> bool {
    adapter.error_layout == ErrorLayout::Transcript && stderr.text().lines().any(is_speaker_heading)
}

/// Whether `line` is a heading with which a transcript begins a turn.
fn is_speaker_heading(line: &str) -> bool {
    matches!(line, "user" | "codex" | "thinking" | "exec")
}

/// The final error on stderr. A retry notice counts only if the CLI was still retrying at the time limit.
pub(super) fn find_on_stderr(adapter: &CliAdapter, tick: FinishedRun<'_>) -> Option<CliError> {
    let text = tick.stderr.text();
    let lines = significant_lines(&text);
    let may_be_truncated_transcript =
        adapter.error_layout == ErrorLayout::Transcript && tick.stderr.total() > StreamTail::KEPT as u64;
    let error = if may_be_truncated_transcript || has_transcript(adapter, tick.stderr) {
        // In a transcript, only a line of the last turn that is marked as an error counts.
        let last_turn = lines.rsplit(|line| is_speaker_heading(line)).next()?;
        let error = last_error(last_turn, |line| TRANSCRIPT_ERROR_START.is_match(line)).filter(|e| !e.is_unmarked)?;
        CliError { is_from_api: tick.ended != ProcessEnd::TimedOut, ..error }
    } else {
        let error = last_error(&lines, |line| ERROR_START.is_match(line) || adapter.error_output.is_match(line))?;
        let from_api = adapter.error_output.is_match(&error.text) || is_thrown_by_api_client(&text, &error);
        CliError { is_from_api: from_api, ..error }
    };

    if tick.ended == ProcessEnd::TimedOut || !RETRY.is_match(&error.text) {
        return Some(error);
    }

    // The CLI got past the retry, so only a message after the last retry notice can be the error.
    let lines: Vec<_> = error.text.lines().collect();
    let after_retry = lines.rsplit(|line| RETRY.is_match(line)).next()?;
    let next_message = after_retry.iter().position(|line| line.starts_with(char::is_alphabetic))?;
    last_error(&after_retry[next_message..], |_| false)
}

/// Whether the first stack frame after `error` is in an API client. The CLI then prints a refusal as if it were a
/// crash.
fn is_thrown_by_api_client(stderr: &str, error: &CliError) -> bool {
    let Some(first_line) = error.text.lines().next() else { return false };
    let Some((_, after_error)) = stderr.rsplit_once(first_line) else { return false };

    let first_frame = after_error.lines().find(|line| line.trim_start().starts_with("at "));
    first_frame.is_some_and(|frame| API_CLIENT_FRAME.is_match(frame))
}

/// The lines of stderr, last first, except those about tools, add-ons or telemetry. What remains may concern a request
/// to the model, and includes warnings, logs and retry notices.
pub(super) fn lines_about_model_requests(stderr: &StreamTail) -> Vec<CliError> {
    stderr.text().lines().rev().filter(|line| !SIDE_REQUEST.is_match(line)).map(CliError::new).collect()
}

/// Whether a line of stderr says that a request to the model will be retried.
pub(super) fn is_retry_notice(line: &str) -> bool {
    // The cheap substring test, for "Retrying" and "retrying", avoids compiling the patterns for ordinary output.
    line.contains("etrying") && RETRY.is_match(line) && !SIDE_REQUEST.is_match(line)
}

/// The most informative line of any failed program's output. A line that is marked as an error is preferred, and then
/// stderr to stdout. It is untrusted text.
pub fn error_line(run: FinishedRun<'_>) -> Option<String> {
    [run.stderr, run.stdout]
        .into_iter()
        .filter_map(|stream| last_error(&significant_lines(&stream.text()), |line| ERROR_START.is_match(line)))
        .min_by_key(|error| error.is_unmarked)?
        .summary_line()
}

/// The line with which the CLI asked for a login, if that is among the last things that it printed.
pub(super) fn find_login_prompt(adapter: &CliAdapter, tick: FinishedRun<'_>) -> Option<String> {
    if has_transcript(adapter, tick.stderr) {
        return None;
    }

    let last_lines = [tick.stdout, tick.stderr].map(|stream| stream.lines().into_iter().rev().take(UNMARKED_LINES));
    last_lines.into_iter().flatten().find(|line| !line.starts_with('{') && LOGIN_PROMPT.is_match(line))
}

/// The lines that the CLI itself wrote to stderr. A transcript has none, because it also holds the output of tools.
pub(super) fn own_stderr_lines(adapter: &CliAdapter, stderr: &StreamTail) -> Vec<String> {
    let may_be_cut_off = adapter.error_layout == ErrorLayout::Transcript && stderr.total() > StreamTail::KEPT as u64;
    if may_be_cut_off || has_transcript(adapter, stderr) { Vec::new() } else { stderr.lines() }
}

pub(super) fn has_uncaught_exception(adapter: &CliAdapter, stderr: &StreamTail) -> bool {
    own_stderr_lines(adapter, stderr).iter().any(|line| UNCAUGHT.is_match(line))
}

/// The non-empty lines of `text`, without stack frames, warnings and other [`NOISE`].
fn significant_lines(text: &str) -> Vec<&str> {
    let is_noise = |line: &str| NOISE.is_match(line) && !REQUIRED_MCP.is_match(line);
    text.split(['\n', '\r']).map(str::trim_end).filter(|line| !line.is_empty() && !is_noise(line)).collect()
}

/// Extracts the final error: the lines from the last one that matches `is_start`, up to any usage text. If no line
/// matches, takes the last [`UNMARKED_LINES`] lines before any usage text.
fn last_error(lines: &[&str], is_start: impl Fn(&str) -> bool) -> Option<CliError> {
    let start = lines.iter().rposition(|line| is_start(line));
    let is_usage = |line: &&str| line.starts_with("Usage: ") || line.starts_with("Usage of ");
    let mut lines = lines[start.unwrap_or(0)..].split(is_usage).next()?;
    if start.is_none() {
        lines = &lines[lines.len().saturating_sub(UNMARKED_LINES)..];
    }

    if lines.is_empty() {
        return None;
    }
    Some(CliError { is_unmarked: start.is_none(), ..CliError::new(&lines.join("\n")) })
}
