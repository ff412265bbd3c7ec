//! Classifies a finished tick.
//!
//! For a known CLI, the first of these that applies gives the result:
//!
//! 1. a structured success result with evidence of work, however the process ended afterwards;
//! 2. the operator's patterns;
//! 3. a structured failure result, or a success result without work;
//! 4. a documented exit code;
//! 5. the CLI's final error text: HTTP status and error type, then wording.
//!
//! A failure with no external cause is BROKEN. A command that is not a known CLI is judged by its exit status and by
//! patterns over its last lines. But if its output is recognisably from the vendor's CLI, the list above applies.
//!
//! Exit 0 of an unknown program is `tick_hollow` if it comes within 250 ms with no output. It blocks the persona if the
//! output has at most 300 bytes, with a known quota or login message. A script may pass on its CLI's structured output.

use super::adapter::{CliAdapter, ErrorLayout};
use super::capture::OutputCapture;
use super::error_text::{self, CliError};
use super::events::CliEvent;
use super::narration::Narrator;
use super::outcome::{FinishedRun, HOLLOW, ProcessEnd};
use super::pattern::{FaultPattern, configured_patterns};
use super::preset::{self, Harness};
use super::reading::{self, TickClassification};
use super::tail::StreamTail;
use super::usage::TokenUsage;
use super::work::{self, WorkShortfall};
use super::{cause, remedy, resume};
use jiff::ZonedDateTime;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_published::wrapper_notes::LoginFault;
use zeta_bft_untrusted::mask::KnownSecrets;

/// If a command exits 0, fault patterns are matched only if it printed at most this many bytes.
const SHORT_OUTPUT_BYTES: u64 = 300;
/// If a tick times out, fault patterns are matched only against this many final lines of stdout and of stderr.
const LAST_LINES: usize = 20;
/// A quota's reset time is searched for within this many lines of the line that matched a pattern.
const NEARBY_LINES: usize = 5;

/// A finished tick's classification, with the details that explain it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TickReport {
    pub classification: TickClassification,
    /// The line that best explains a failure. It is untrusted: sanitise it before showing it.
    pub error_line: Option<String>,
    /// The fault that `error_line` explains in our own words.
    pub login_fault: Option<LoginFault>,
    /// Whether the CLI exited with an uncaught exception before its first event, and named no outside cause.
    pub has_crashed_at_start: bool,
    /// Tokens and cost, if the CLI reported them.
    pub usage: Option<TokenUsage>,
}

impl TickReport {
    const GOOD: Self = Self::new(reading::GOOD, None);

    pub const fn new(classification: TickClassification, error_line: Option<String>) -> Self {
        Self { classification, error_line, login_fault: None, has_crashed_at_start: false, usage: None }
    }
}

/// Classifies the finished ticks of one persona's command as good, BROKEN or ENVIRONMENT.
#[derive(Clone, Copy, Debug)]
pub struct Classifier<'a> {
    adapter: Option<&'static CliAdapter>,
    runs_cli: bool,
    /// The command selects structured output, so plain text on stdout is not the model's answer.
    expects_json: bool,
    patterns: &'a [FaultPattern],
}

/// Classifies a tick of a command that is not a known CLI. `now` is the tick's end; its time zone is used to parse
/// quota reset times.
pub fn classify(tick: FinishedRun<'_>, patterns: &[FaultPattern], now: &ZonedDateTime) -> TickClassification {
    Classifier { adapter: None, runs_cli: false, expects_json: false, patterns }
        .classify_plain_command(tick, now)
        .classification
}

impl<'a> Classifier<'a> {
    /// Creates a classifier for one CLI's output. The CLI is identified by `harness`, else by the program name in
    /// `command`, else by `vendor`.
    pub fn new(harness: Option<Harness>, command: &[String], vendor: &str, patterns: &'a [FaultPattern]) -> Self {
        let cli = harness.or_else(|| Harness::from_command(command));
        let adapter = cli.or_else(|| preset::harness_for_vendor(vendor)).map(Harness::adapter);
        let expects_json = cli.is_some_and(|cli| cli.adapter().selects_json(command));
        Self { adapter, runs_cli: cli.is_some(), expects_json, patterns }
    }

    /// Creates an empty capture that parses this CLI's events.
    pub fn capture(&self) -> OutputCapture {
        OutputCapture::new(self.adapter)
    }

    /// Creates the narrator that writes this CLI's events to the log, with `secrets` masked.
    pub fn narrator(&self, secrets: Arc<KnownSecrets>) -> Narrator {
        Narrator::new(self.adapter, self.expects_json, secrets)
    }

    /// Whether the command runs the CLI directly, not through a script. This matters because a script may keep working
    /// after the CLI prints its result.
    pub fn runs_cli(&self) -> bool {
        self.runs_cli
    }

    /// Classifies a tick. `now` is the tick's end; its time zone is used to parse quota reset times.
    pub fn classify(
        &self,
        capture: &OutputCapture,
        ended: ProcessEnd,
        duration: Duration,
        now: &ZonedDateTime,
    ) -> TickReport {
        let tick = capture.to_finished_run(ended, duration);
        let succeeded = matches!(capture.last_event, Some(CliEvent::Succeeded))
            || (ended == ProcessEnd::Exited(0) && capture.is_cancelled_after_answer());
        // A script may still fail after its CLI has succeeded.
        let claims_success =
            succeeded && (self.runs_cli || matches!(ended, ProcessEnd::Exited(0) | ProcessEnd::TimedOut));

        let mut report = match (self.adapter, ended) {
            (_, ProcessEnd::NotStarted) => self.classify_plain_command(tick, now),
            (Some(adapter), _) if claims_success => self.classify_claimed_success(adapter, capture, tick, now),
            (Some(adapter), _) if self.runs_cli || is_output_from_cli(adapter, capture) => {
                self.classify_known_cli(adapter, capture, tick, now)
            }
            _ => self.classify_plain_command(tick, now),
        };

        if report.classification.reason == Reason::Quota {
            let reported =
                capture.quota_reset_at.and_then(|at| resume::validate_resume_time(i64::try_from(at).ok()?, now));
            report.classification.resume_at = reported.or(report.classification.resume_at);
        }
        if report.classification.reason == Reason::Auth {
            report.login_fault = report.error_line.as_deref().and_then(remedy::find_login_fault);
            report.error_line = report.login_fault.map(remedy::explain_login_fault).or(report.error_line);
        }
        TickReport { usage: capture.usage_meter.usage(), ..report }
    }

    /// The last line on stderr, which may explain a tick that went silent without an error. It is untrusted text.
    pub fn last_stderr_line(&self, capture: &OutputCapture) -> Option<String> {
        let stderr = capture.stderr();
        match self.adapter {
            Some(adapter) => error_text::own_stderr_lines(adapter, stderr).pop(),
            None => stderr.lines().pop(),
        }
    }

    /// Classifies a tick by the fault patterns and the exit status alone, with no knowledge of any CLI.
    fn classify_plain_command(&self, tick: FinishedRun<'_>, now: &ZonedDateTime) -> TickReport {
        if let Some(report) = match_patterns(self.patterns.iter(), tick, &tick.stdout.lines(), now) {
            return report;
        }

        match tick.ended {
            ProcessEnd::Exited(0) if tick.printed_bytes() == 0 && tick.duration < HOLLOW => hollow_report(),
            ProcessEnd::Exited(0) => TickReport::GOOD,
            ended => TickReport::new(classify_unexplained_end(ended), error_text::error_line(tick)),
        }
    }

    /// Classifies a run that ended without reporting an error. If it did no work, looks for the reason.
    fn classify_claimed_success(
        &self,
        adapter: &CliAdapter,
        capture: &OutputCapture,
        tick: FinishedRun<'_>,
        now: &ZonedDateTime,
    ) -> TickReport {
        let Some(shortfall) = adapter.format.and_then(|format| capture.work.find_shortfall(format)) else {
            // Some CLIs report success even when an API error cut the answer short. For those, look for the error on
            // stderr.
            if adapter.hides_api_errors
                && tick.stderr.total() > 0
                && let Some(error) = find_error_despite_answer(adapter, tick)
                && let Some(report) = external_cause_report(adapter, &error, now)
            {
                return report;
            }
            return TickReport::GOOD;
        };

        let report = shortfall_report(adapter, &shortfall);
        let line = CliError::new(report.error_line.as_deref().unwrap_or_default());
        if let Some(report) = self.match_operator_patterns(capture.last_event.as_ref(), Some(&line), tick, now) {
            return report;
        }

        let notice = match shortfall {
            WorkShortfall::ToolsNotStarted(_) => {
                // bubblewrap reports ENOSPC when it may create no namespace.
                let shortage = cause::exhausted_resource(&line).filter(|_| !line.text.contains("namespace"));
                return TickReport {
                    classification: shortage.map_or(report.classification, reading::environment),
                    ..report
                };
            }
            WorkShortfall::Denied(_) => return report,
            WorkShortfall::ModelNotRun(notice) if !notice.is_empty() => Some(CliError::from_api(notice)),
            WorkShortfall::ModelNotRun(_)
            | WorkShortfall::NoOutput
            | WorkShortfall::Stopped(_)
            | WorkShortfall::Interrupted => None,
        };

        let quota_error = capture.quota_reset_at.map(|_| CliError::new("usage limit reached"));
        let include_logs = true;
        let errors = quota_error.into_iter().chain(notice).chain(other_errors(adapter, capture, tick, include_logs));
        let reports = errors.filter_map(|error| external_cause_report(adapter, &error, now));
        // Take the first report, but prefer any other cause to `Setup`, which is the least specific.
        reports.min_by_key(|report| report.classification.reason == Reason::Setup).unwrap_or(report)
    }

    /// Classifies a run of a known CLI that reported no success, by steps 2 to 5 of the module's list.
    fn classify_known_cli(
        &self,
        adapter: &CliAdapter,
        capture: &OutputCapture,
        tick: FinishedRun<'_>,
        now: &ZonedDateTime,
    ) -> TickReport {
        let event = capture.last_event.as_ref();
        let lacks_json = self.expects_json && event.is_none();
        let mut error =
            if lacks_json { find_error_without_events(adapter, tick) } else { find_final_error(adapter, event, tick) };
        if adapter.exits_with_http_status
            && let Some(error) = &mut error
            && let ProcessEnd::Exited(code @ 144..=248) = tick.ended
        {
            // The exit code is an HTTP status from 400 to 504, modulo 256.
            error.http_status = error.http_status.or(Some(u64::from(code.unsigned_abs()) + 256));
        }

        if let Some(report) = self.match_operator_patterns(event, error.as_ref(), tick, now) {
            return report;
        }

        let error = error.map(|error| most_specific_error(adapter, error, capture, tick));
        let by_error = || cause::external_cause(adapter, error.as_ref()?);
        let by_exit_code = || {
            let documented = adapter.exit_codes.iter().find(|(code, _)| tick.ended == ProcessEnd::Exited(*code));
            documented.map(|(_, reason)| *reason)
        };
        let reason = match (tick.ended, event) {
            (ProcessEnd::OutOfMemory { .. }, _) => None,
            (_, Some(CliEvent::Failed(_))) => prefer_account_problem(by_error().or_else(by_exit_code), by_exit_code),
            (ProcessEnd::Signalled(_), _) => error.as_ref().and_then(cause::exhausted_resource),
            _ => prefer_account_problem(by_exit_code().or_else(by_error), by_error),
        };
        if let Some(reason) = reason {
            return environment_report(adapter, reason, &error.unwrap_or_default(), now);
        }

        if tick.ended == ProcessEnd::TimedOut
            && capture.work.model_events == 0
            && let Some(prompt) = error_text::find_login_prompt(adapter, tick)
        {
            return TickReport::new(reading::environment(Reason::Auth), Some(prompt));
        }

        let has_thrown = !capture.has_worked_since_stderr() && error_text::has_uncaught_exception(adapter, tick.stderr);
        let hangs_after_crash = has_thrown && tick.ended == ProcessEnd::TimedOut;

        // An `is_unmarked` error is just the CLI's last output, in which no line was labelled as an error. After exit 0 or
        // a timeout, ignore it, because it is usually a start-up notice. After a crash, keep it as a possible
        // explanation.
        let has_crashed = hangs_after_crash || !matches!(tick.ended, ProcessEnd::Exited(0) | ProcessEnd::TimedOut);
        let error = error.filter(|error| !error.is_unmarked || has_crashed);
        let classification = match (tick.ended, event) {
            (ProcessEnd::Exited(0), _) if error.is_none() && lacks_json => {
                return classify_missing_events(adapter, tick);
            }
            (ProcessEnd::Exited(0), Some(CliEvent::Progress)) if error.is_none() => {
                return self.classify_claimed_success(adapter, capture, tick, now);
            }
            (ProcessEnd::Exited(0), _) if error.is_none() => return classify_clean_exit(adapter, event, tick),
            (ProcessEnd::TimedOut, Some(CliEvent::Progress)) if capture.was_working_at_end(tick.duration) => {
                let line = "the tick was still working when it was killed".to_owned();
                return TickReport::new(reading::environment(Reason::TickTimeout), Some(line));
            }
            (ProcessEnd::TimedOut, Some(CliEvent::Failed(_))) => reading::broken(Reason::TickFailed),
            (ProcessEnd::TimedOut, _) if hangs_after_crash => reading::broken(Reason::TickFailed),
            (ended, _) => classify_unexplained_end(ended),
        };

        let has_crashed_at_start =
            has_thrown && self.expects_json && !capture.has_event() && matches!(tick.ended, ProcessEnd::Exited(_));
        TickReport {
            has_crashed_at_start,
            ..TickReport::new(classification, error.and_then(|error| error.summary_line()))
        }
    }

    /// Classifies the tick with the regular expressions that the operator configured for the persona. If the CLI prints
    /// JSON events, only the error text and the raw failure event are searched instead of all of stdout.
    fn match_operator_patterns(
        &self,
        event: Option<&CliEvent>,
        error: Option<&CliError>,
        mut tick: FinishedRun<'_>,
        now: &ZonedDateTime,
    ) -> Option<TickReport> {
        let mut stdout = tick.stdout.lines();
        if event.is_some() {
            let failure_event = if matches!(event, Some(CliEvent::Failed(_))) { stdout.pop() } else { None };
            let error_lines = error.into_iter().flat_map(|error| error.text.lines()).map(str::to_owned);
            stdout = failure_event.into_iter().chain(error_lines).collect();
        }

        // After exit 0, only some patterns apply. A CLI that has printed an error is treated as having failed.
        if tick.ended == ProcessEnd::Exited(0) && error.is_some_and(|error| !error.is_unmarked) {
            tick.ended = ProcessEnd::Exited(1);
        }
        match_patterns(configured_patterns(self.patterns), tick, &stdout, now)
    }
}

/// Whether a script's output comes from its vendor's CLI, and so should be classified by that CLI's rules.
fn is_output_from_cli(adapter: &CliAdapter, capture: &OutputCapture) -> bool {
    match capture.last_event {
        // The CLI succeeded, so any failure is the script's.
        Some(CliEvent::Succeeded) => false,
        Some(_) => true,
        None => {
            // Try a cheap substring test first, so that normal output avoids the cost of compiling the regular
            // expression in `find_in_answer`.
            let stdout = capture.stdout().text();
            error_text::has_transcript(adapter, capture.stderr())
                || (stdout.contains("API Error") && error_text::find_in_answer(adapter, &stdout).is_some())
        }
    }
}

/// The error that ended the run, or that the CLI was retrying when it was stopped.
fn find_final_error(adapter: &CliAdapter, event: Option<&CliEvent>, tick: FinishedRun<'_>) -> Option<CliError> {
    let stderr = || error_text::find_on_stderr(adapter, tick);
    let marked_stderr = || stderr().filter(|error| !error.is_unmarked);
    let despite_answer = || find_error_despite_answer(adapter, tick);
    match event {
        Some(CliEvent::Failed(error)) => Some(error.clone()),
        Some(CliEvent::Error(error)) => marked_stderr().or_else(|| Some(error.clone())),
        Some(CliEvent::Retry(error)) if tick.ended == ProcessEnd::TimedOut => Some(error.clone()),
        Some(CliEvent::Progress) if tick.ended == ProcessEnd::Exited(0) => despite_answer(),
        Some(_) => stderr(),
        None => {
            if let Some(error) = error_text::find_in_answer(adapter, &tick.stdout.text()) {
                return Some(error);
            }
            if tick.ended == ProcessEnd::Exited(0) && !tick.stdout.lines().is_empty() {
                return despite_answer();
            }
            marked_stderr().or_else(|| error_text::find_instead_of_answer(adapter, tick)).or_else(stderr)
        }
    }
}

/// An error on stderr that fails a run even if it printed an answer.
fn find_error_despite_answer(adapter: &CliAdapter, tick: FinishedRun<'_>) -> Option<CliError> {
    error_text::find_on_stderr(adapter, tick).filter(|error| adapter.error_output.is_match(&error.text))
}

/// Replaces a vague `error` with another message from the same run that names the cause, if there is one. Only an error
/// event or an API refusal is replaced, and never a crash.
fn most_specific_error(
    adapter: &CliAdapter,
    error: CliError,
    capture: &OutputCapture,
    tick: FinishedRun<'_>,
) -> CliError {
    let is_refusal = cause::is_api_refusal(adapter, &error);
    let is_event = matches!(capture.last_event, Some(CliEvent::Failed(_) | CliEvent::Error(_)));
    let is_vague =
        (is_event || is_refusal) && !cause::is_crash(&error) && cause::recognised_cause(adapter, &error).is_none();
    if !is_vague {
        return error;
    }

    let others = other_errors(adapter, capture, tick, is_refusal).into_iter();
    let with_cause = others.filter_map(|other| Some((cause::recognised_cause(adapter, &other)?, other)));
    // Take the first, but prefer any other cause to `Setup`, which is the least specific.
    with_cause.min_by_key(|(reason, _)| *reason == Reason::Setup).map_or(error, |(_, other)| other)
}

/// Error messages, other than the CLI's final result, that may explain a failure. The most reliable comes first.
///
/// With `include_logs`, log lines on stderr about login or quota are included. Such lines are weak evidence, so callers
/// do not use them to explain a crash.
fn other_errors(
    adapter: &CliAdapter,
    capture: &OutputCapture,
    tick: FinishedRun<'_>,
    include_logs: bool,
) -> Vec<CliError> {
    let mut errors = Vec::from_iter(capture.pending_error.clone());
    errors.extend(error_text::find_on_stderr(adapter, tick).filter(|error| !error.is_unmarked));

    if include_logs && !error_text::has_transcript(adapter, tick.stderr) {
        let mut lines = error_text::lines_about_model_requests(tick.stderr).into_iter();
        errors.extend(lines.find(|line| cause::recognised_cause(adapter, line).is_some_and(cause::is_account_problem)));
    }
    errors
}

/// Lets a login or quota problem take priority over `Reason::Setup`. If `reason` is `Setup` and the callback `other`
/// finds such a problem, returns that problem. Otherwise returns `reason`.
fn prefer_account_problem(reason: Option<Reason>, other: impl FnOnce() -> Option<Reason>) -> Option<Reason> {
    if reason == Some(Reason::Setup)
        && let Some(other_reason) = other()
        && cause::is_account_problem(other_reason)
    {
        return Some(other_reason);
    }
    reason
}

/// Builds an ENVIRONMENT report for `error`. `None` if the error has no external cause.
fn external_cause_report(adapter: &CliAdapter, error: &CliError, now: &ZonedDateTime) -> Option<TickReport> {
    cause::external_cause(adapter, error).map(|reason| environment_report(adapter, reason, error, now))
}

/// Builds an ENVIRONMENT report with this `reason`, and with the time to resume work if `error` names one.
fn environment_report(adapter: &CliAdapter, reason: Reason, error: &CliError, now: &ZonedDateTime) -> TickReport {
    let resume_at = error.text.lines().find_map(|line| resume::parse_resume_time(line, now));
    TickReport::new(
        TickClassification { resume_at, ..reading::environment(reason) },
        error_line_for_operator(adapter, error),
    )
}

/// The fallback report for a run that did no work, used when no error message explains why.
fn shortfall_report(adapter: &CliAdapter, shortfall: &WorkShortfall<'_>) -> TickReport {
    let hollow = reading::broken(Reason::TickHollow);
    let setup = reading::environment(Reason::Setup);
    let (classification, line) = match shortfall {
        WorkShortfall::NoOutput if adapter.hides_api_errors => return vendor_silent_report(adapter),
        WorkShortfall::NoOutput => (hollow, "ended without an error, but with no answer and no tool call".to_owned()),
        WorkShortfall::ModelNotRun(_) => (hollow, "reported success, but the model never ran".to_owned()),
        WorkShortfall::Interrupted => {
            (reading::broken(Reason::TickFailed), "reported success in the middle of a tool call".to_owned())
        }
        WorkShortfall::Stopped(reason) => (setup, format!("the turn ended early with stop reason {reason}")),
        WorkShortfall::ToolsNotStarted(error) => {
            (setup, format!("no tool could start; check the CLI's sandbox and shell: {error}"))
        }
        WorkShortfall::Denied(denial) => (
            setup,
            format!(
                "denied tools stopped the work; allow them in the CLI's settings, or raise `permissions`: {denial}"
            ),
        ),
    };
    TickReport::new(classification, Some(line))
}

/// Finds the error of a CLI that was asked for JSON events and printed none. Both stdout and stderr are searched,
/// because neither holds a model's answer.
fn find_error_without_events(adapter: &CliAdapter, tick: FinishedRun<'_>) -> Option<CliError> {
    let errors = [
        find_final_error(adapter, None, tick),
        error_text::find_on_stderr(adapter, tick),
        error_text::find_on_stdout(tick),
    ];
    // Prefer a marked error, and then one with an external cause.
    errors
        .into_iter()
        .flatten()
        .min_by_key(|error| (error.is_unmarked, cause::external_cause(adapter, error).is_none()))
}

/// Classifies a tick whose CLI was asked for JSON events, but exited 0 without printing an event or an error.
fn classify_missing_events(adapter: &CliAdapter, tick: FinishedRun<'_>) -> TickReport {
    if error_text::has_json(tick.stdout) {
        // Report unrecognised JSON as a setup problem. It is not BROKEN, because the CLI may be working, and not a
        // success, because no result confirms one.
        let hint =
            format!("{} printed JSON with no known result; check that its version is supported", adapter.program);
        return TickReport::new(reading::environment(Reason::Setup), Some(hint));
    }
    let Some(line) = tick.stdout.lines().into_iter().next() else { return hollow_report() };
    TickReport {
        error_line: Some(format!("exited with status 0 but printed text instead of JSON: {line}")),
        ..hollow_report()
    }
}

/// Picks the line to show the operator for an error caused outside the CLI, such as an exhausted quota.
fn error_line_for_operator(adapter: &CliAdapter, error: &CliError) -> Option<String> {
    // An unmarked error is only the CLI's last output, so look for the line in it that names the cause.
    if error.is_unmarked {
        let mut lines = error.text.lines().map(CliError::new);
        if let Some(line) = lines.find(|line| cause::external_cause(adapter, line).is_some()) {
            return line.summary_line();
        }
    }
    error.summary_line()
}

/// Classifies a tick whose CLI exited 0 but reported neither an error, nor success, nor any event from the model.
fn classify_clean_exit(adapter: &CliAdapter, event: Option<&CliEvent>, tick: FinishedRun<'_>) -> TickReport {
    let has_plain_output =
        event.is_none() && (!tick.stdout.lines().is_empty() || error_text::has_transcript(adapter, tick.stderr));

    if has_plain_output {
        match sandbox_error_in_transcript(adapter, tick) {
            Some(error) => shortfall_report(adapter, &WorkShortfall::ToolsNotStarted(&error)),
            None => TickReport::GOOD,
        }
    } else if adapter.hides_api_errors {
        vendor_silent_report(adapter)
    } else {
        hollow_report()
    }
}

/// Looks for an error from the CLI's sandbox in the conversation that the CLI printed to stderr. `None` if any command
/// in it succeeded, or if it was truncated and so might hide a success.
fn sandbox_error_in_transcript(adapter: &CliAdapter, tick: FinishedRun<'_>) -> Option<String> {
    let has_whole_transcript =
        adapter.error_layout == ErrorLayout::Transcript && tick.stderr.total() <= StreamTail::KEPT as u64;
    if !has_whole_transcript {
        return None;
    }

    let transcript = tick.stderr.text();
    if transcript.contains(" succeeded in ") {
        return None;
    }
    work::quoted_sandbox_error(&transcript).map(str::to_owned)
}

/// The ENVIRONMENT report for a run without any result, if its CLI is known to hide API errors.
fn vendor_silent_report(adapter: &CliAdapter) -> TickReport {
    let hint = format!("{} printed no result; check its own log for a quota or login error", adapter.program);
    TickReport::new(reading::environment(Reason::VendorSilent), Some(hint))
}

/// The BROKEN report for a command that exited 0 without printing a result.
fn hollow_report() -> TickReport {
    TickReport::new(reading::broken(Reason::TickHollow), Some("exited with status 0 but printed no result".to_owned()))
}

/// Classifies a failed tick whose output names no external cause.
fn classify_unexplained_end(ended: ProcessEnd) -> TickClassification {
    match ended {
        ProcessEnd::NotStarted => reading::broken(Reason::TickNotStarted),
        ProcessEnd::TimedOut => reading::broken(Reason::TickTimeout),
        ProcessEnd::OutOfMemory { left_taken: false } => reading::environment(Reason::OutOfMemory),
        // `left_taken` means that earlier ticks used up the memory with files in the unit's private /tmp. A restart
        // frees that memory, so this is BROKEN rather than ENVIRONMENT.
        ProcessEnd::OutOfMemory { left_taken: true } | ProcessEnd::Signalled(_) | ProcessEnd::Exited(_) => {
            reading::broken(Reason::TickFailed)
        }
    }
}

/// Reports an ENVIRONMENT fault for the first pattern that matches a line in `stdout` or in the tick's stderr.
fn match_patterns<'a>(
    patterns: impl Iterator<Item = &'a FaultPattern>,
    tick: FinishedRun<'_>,
    stdout: &[String],
    now: &ZonedDateTime,
) -> Option<TickReport> {
    let max_lines = match tick.ended {
        ProcessEnd::Exited(0) if tick.printed_bytes() > SHORT_OUTPUT_BYTES => return None,
        ProcessEnd::Exited(_) => usize::MAX,
        ProcessEnd::TimedOut => LAST_LINES,
        ProcessEnd::Signalled(_) | ProcessEnd::OutOfMemory { .. } | ProcessEnd::NotStarted => return None,
    };
    let stderr = tick.stderr.lines();
    let streams = [&stderr[..], stdout].map(|lines| &lines[lines.len().saturating_sub(max_lines)..]);

    // After exit 0, only an unmistakable quota or login message counts.
    let is_refusal = |pattern: &FaultPattern| !pattern.loose && matches!(pattern.reason, Reason::Quota | Reason::Auth);
    let exited_zero = tick.ended == ProcessEnd::Exited(0);
    for pattern in patterns.filter(|pattern| !exited_zero || is_refusal(pattern)) {
        for lines in streams {
            let Some(at) = lines.iter().rposition(|line| pattern.regex.is_match(line)) else { continue };

            let mut nearby =
                lines[at..].iter().take(NEARBY_LINES + 1).chain(lines[..at].iter().rev().take(NEARBY_LINES));
            let resume_at = nearby.find_map(|line| resume::parse_resume_time(line, now));
            let classification = TickClassification { resume_at, ..reading::environment(pattern.reason) };
            return Some(TickReport::new(classification, Some(lines[at].clone())));
        }
    }
    None
}
