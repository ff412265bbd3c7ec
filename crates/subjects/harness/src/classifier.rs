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

use super::adapter::{Adapter, Layout};
use super::capture::Capture;
use super::error_text::{self, CliError};
use super::events::Event;
use super::outcome::{Ended, HOLLOW, Outcome};
use super::pattern::{FaultPattern, configured_patterns};
use super::preset::{self, Harness};
use super::reading::{self, Reading};
use super::tail::Tail;
use super::usage::Usage;
use super::work::{self, Shortfall};
use super::{cause, remedy, resume};
use jiff::Zoned;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_published::wrapper_notes::LoginFault;

/// If a command exits 0, fault patterns are matched only if it printed at most this many bytes.
const SHORT_OUTPUT: u64 = 300;
/// If a tick times out, fault patterns are matched only against this many final lines of stdout and of stderr.
const LAST_LINES: usize = 20;
/// A quota's reset time is searched for within this many lines of the line that matched a pattern.
const NEARBY: usize = 5;

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Report {
    pub reading: Reading,
    /// The line that best explains a failure. It is untrusted: sanitise it before showing it.
    pub error_line: Option<String>,
    /// The fault that `error_line` explains in our own words.
    pub login_fault: Option<LoginFault>,
    /// Whether the CLI exited with an uncaught exception before its first event, and named no outside cause.
    pub has_crashed_at_start: bool,
    /// Tokens and cost, if the CLI reported them.
    pub usage: Option<Usage>,
}

impl Report {
    const GOOD: Self = Self::new(reading::GOOD, None);

    pub const fn new(reading: Reading, error_line: Option<String>) -> Self {
        Self { reading, error_line, login_fault: None, has_crashed_at_start: false, usage: None }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Classifier<'a> {
    adapter: Option<&'static Adapter>,
    runs_cli: bool,
    /// The command selects structured output, so plain text on stdout is not the model's answer.
    expects_json: bool,
    patterns: &'a [FaultPattern],
}

/// Classifies a tick of a command that is not a known CLI. `now` is the tick's end; its time zone is used to parse
/// quota reset times.
pub fn classify(tick: Outcome<'_>, patterns: &[FaultPattern], now: &Zoned) -> Reading {
    Classifier { adapter: None, runs_cli: false, expects_json: false, patterns }.any_command(tick, now).reading
}

impl<'a> Classifier<'a> {
    /// Creates a classifier for one CLI's output. The CLI is identified by `harness`, else by the program name in
    /// `command`, else by `vendor`.
    pub fn new(harness: Option<Harness>, command: &[String], vendor: &str, patterns: &'a [FaultPattern]) -> Self {
        let cli = harness.or_else(|| Harness::of_command(command));
        let adapter = cli.or_else(|| preset::of_vendor(vendor)).map(Harness::adapter);
        let expects_json = cli.is_some_and(|cli| cli.adapter().selects_json(command));
        Self { adapter, runs_cli: cli.is_some(), expects_json, patterns }
    }

    pub fn capture(&self) -> Capture {
        Capture::new(self.adapter)
    }

    /// Whether the command runs the CLI directly, not through a script. This matters because a script may keep working
    /// after the CLI prints its result.
    pub fn runs_cli(&self) -> bool {
        self.runs_cli
    }

    /// Classifies a tick. `now` is the tick's end; its time zone is used to parse quota reset times.
    pub fn classify(&self, capture: &Capture, ended: Ended, duration: Duration, now: &Zoned) -> Report {
        let tick = capture.outcome(ended, duration);
        let succeeded = matches!(capture.last_event, Some(Event::Succeeded))
            || (ended == Ended::Exited(0) && capture.is_cancelled_after_answer());
        let mut report = match (self.adapter, ended) {
            (_, Ended::NotStarted) => self.any_command(tick, now),
            (Some(adapter), _)
                if succeeded && (self.runs_cli || matches!(ended, Ended::Exited(0) | Ended::TimedOut)) =>
            {
                self.claimed_success(adapter, capture, tick, now)
            }
            (Some(adapter), _) if self.runs_cli || is_cli_output(adapter, capture) => {
                self.known_cli(adapter, capture, tick, now)
            }
            _ => self.any_command(tick, now),
        };
        if report.reading.reason == Reason::Quota {
            let reported = capture.quota_reset.and_then(|at| resume::plausible(i64::try_from(at).ok()?, now));
            report.reading.resume_at = reported.or(report.reading.resume_at);
        }
        if report.reading.reason == Reason::Auth {
            report.login_fault = report.error_line.as_deref().and_then(remedy::find);
            report.error_line = report.login_fault.map(remedy::explain).or(report.error_line);
        }
        Report { usage: capture.meter.usage(), ..report }
    }

    /// The last line on stderr, which may explain a tick that went silent without an error. It is untrusted text.
    pub fn last_on_stderr(&self, capture: &Capture) -> Option<String> {
        let stderr = capture.stderr();
        self.adapter.map_or_else(|| stderr.lines(), |adapter| error_text::own_stderr(adapter, stderr)).pop()
    }

    fn any_command(&self, tick: Outcome<'_>, now: &Zoned) -> Report {
        match_patterns(self.patterns.iter(), tick, &tick.stdout.lines(), now).unwrap_or_else(|| match tick.ended {
            Ended::Exited(0) if tick.printed() == 0 && tick.duration < HOLLOW => hollow(),
            Ended::Exited(0) => Report::GOOD,
            ended => Report::new(unexplained(ended), error_text::error_line(tick)),
        })
    }

    /// Classifies a run that ended without reporting an error. If it did no work, looks for the reason.
    fn claimed_success(&self, adapter: &Adapter, capture: &Capture, tick: Outcome<'_>, now: &Zoned) -> Report {
        let Some(shortfall) = adapter.format.and_then(|format| capture.work.shortfall(format)) else {
            // Some CLIs report success even when an API error cut the answer short. For those, look for the error on
            // stderr.
            let checks_stderr = adapter.hides_api_errors && tick.stderr.total() > 0;
            let error = checks_stderr.then(|| error_despite_answer(adapter, tick)).flatten();
            return error.and_then(|error| blocked(adapter, &error, now)).unwrap_or(Report::GOOD);
        };

        let report = describe(adapter, &shortfall);
        let line = CliError::new(report.error_line.as_deref().unwrap_or_default());
        if let Some(report) = self.operator_patterns(capture.last_event.as_ref(), Some(&line), tick, now) {
            return report;
        }

        let notice = match shortfall {
            Shortfall::ToolsNotStarted(_) => {
                // bubblewrap reports ENOSPC when it may create no namespace.
                let lacking = cause::exhausted_resource(&line).filter(|_| !line.text.contains("namespace"));
                return Report { reading: lacking.map_or(report.reading, reading::environment), ..report };
            }
            Shortfall::Denied(_) => return report,
            Shortfall::ModelNotRun(notice) if !notice.is_empty() => Some(CliError::from_api(notice)),
            Shortfall::ModelNotRun(_) | Shortfall::NoOutput | Shortfall::Stopped(_) | Shortfall::Interrupted => None,
        };

        let rejected = capture.quota_reset.map(|_| CliError::new("usage limit reached"));
        let errors = rejected.into_iter().chain(notice).chain(other_errors(adapter, capture, tick, true));
        let reports = errors.filter_map(|error| blocked(adapter, &error, now));
        reports.min_by_key(|report| report.reading.reason == Reason::Setup).unwrap_or(report)
    }

    fn known_cli(&self, adapter: &Adapter, capture: &Capture, tick: Outcome<'_>, now: &Zoned) -> Report {
        let event = capture.last_event.as_ref();
        let lacks_json = self.expects_json && event.is_none();
        let mut error = if lacks_json { error_before_events(adapter, tick) } else { final_error(adapter, event, tick) };
        if let (true, Some(error), Ended::Exited(code @ 144..=248)) =
            (adapter.exits_with_http_status, &mut error, tick.ended)
        {
            error.status = error.status.or(Some(u64::from(code.unsigned_abs()) + 256));
        }

        if let Some(report) = self.operator_patterns(event, error.as_ref(), tick, now) {
            return report;
        }

        let error = error.map(|error| with_cause(adapter, error, capture, tick));
        let by_error = || cause::of(adapter, error.as_ref()?);
        let by_exit_code = || {
            let documented = adapter.exit_codes.iter().find(|(code, _)| tick.ended == Ended::Exited(*code));
            documented.map(|(_, reason)| *reason)
        };
        let reason = match (tick.ended, event) {
            (Ended::OutOfMemory { .. }, _) => None,
            (_, Some(Event::Failed(_))) => unless_account(by_error().or_else(by_exit_code), by_exit_code),
            (Ended::Signalled(_), _) => error.as_ref().and_then(cause::exhausted_resource),
            _ => unless_account(by_exit_code().or_else(by_error), by_error),
        };
        if let Some(reason) = reason {
            return environment(adapter, reason, &error.unwrap_or_default(), now);
        }

        if tick.ended == Ended::TimedOut
            && capture.work.model_events == 0
            && let Some(prompt) = error_text::login_prompt(adapter, tick)
        {
            return Report::new(reading::environment(Reason::Auth), Some(prompt));
        }

        let has_thrown = !capture.has_worked_since_stderr() && error_text::has_uncaught_exception(adapter, tick.stderr);
        let hangs_after_crash = has_thrown && tick.ended == Ended::TimedOut;

        // An `unmarked` error is just the CLI's last output, in which no line was labelled as an error. After exit 0 or
        // a timeout, ignore it, because it is usually a start-up notice. After a crash, keep it as a possible
        // explanation.
        let has_crashed = hangs_after_crash || !matches!(tick.ended, Ended::Exited(0) | Ended::TimedOut);
        let error = error.filter(|error| !error.unmarked || has_crashed);
        let reading = match (tick.ended, event) {
            (Ended::Exited(0), _) if error.is_none() && lacks_json => return without_events(adapter, tick),
            (Ended::Exited(0), Some(Event::Progress)) if error.is_none() => {
                return self.claimed_success(adapter, capture, tick, now);
            }
            (Ended::Exited(0), _) if error.is_none() => return clean_exit(adapter, event, tick),
            (Ended::TimedOut, Some(Event::Progress)) if capture.was_working(tick.duration) => {
                let line = "the tick was still working when it was killed".to_owned();
                return Report::new(reading::environment(Reason::TickTimeout), Some(line));
            }
            (Ended::TimedOut, Some(Event::Failed(_))) => reading::broken(Reason::TickFailed),
            _ if hangs_after_crash => reading::broken(Reason::TickFailed),
            (ended, _) => unexplained(ended),
        };

        let has_crashed_at_start =
            has_thrown && self.expects_json && !capture.has_event() && matches!(tick.ended, Ended::Exited(_));
        Report { has_crashed_at_start, ..Report::new(reading, error.and_then(|error| error.line())) }
    }

    /// Classifies the tick with the regular expressions that the operator configured for the persona. If the CLI prints
    /// JSON events, only the error text and the raw failure event are searched instead of all of stdout.
    fn operator_patterns(
        &self,
        event: Option<&Event>,
        error: Option<&CliError>,
        mut tick: Outcome<'_>,
        now: &Zoned,
    ) -> Option<Report> {
        let mut stdout = tick.stdout.lines();
        if event.is_some() {
            let raw = stdout.pop().filter(|_| matches!(event, Some(Event::Failed(_))));
            stdout = raw.into_iter().chain(error.iter().flat_map(|e| e.text.lines()).map(str::to_owned)).collect();
        }
        if tick.ended == Ended::Exited(0) && error.is_some_and(|error| !error.unmarked) {
            tick.ended = Ended::Exited(1);
        }
        match_patterns(configured_patterns(self.patterns), tick, &stdout, now)
    }
}

/// Whether a script's output comes from its vendor's CLI, and so should be classified by that CLI's rules.
fn is_cli_output(adapter: &Adapter, capture: &Capture) -> bool {
    match capture.last_event {
        // The CLI succeeded, so any failure is the script's.
        Some(Event::Succeeded) => false,
        Some(_) => true,
        None => {
            // Try a cheap substring test first, so that normal output avoids the cost of compiling the regular
            // expression in `in_answer`.
            let stdout = capture.stdout().text();
            error_text::has_transcript(adapter, capture.stderr())
                || (stdout.contains("API Error") && error_text::in_answer(adapter, &stdout).is_some())
        }
    }
}

/// The error that ended the run, or that the CLI was retrying when it was stopped.
fn final_error(adapter: &Adapter, event: Option<&Event>, tick: Outcome<'_>) -> Option<CliError> {
    let stderr = || error_text::on_stderr(adapter, tick);
    let marked_stderr = || stderr().filter(|error| !error.unmarked);
    let despite_answer = || error_despite_answer(adapter, tick);
    match event {
        Some(Event::Failed(error)) => Some(error.clone()),
        Some(Event::Error(error)) => marked_stderr().or_else(|| Some(error.clone())),
        Some(Event::Retry(error)) if tick.ended == Ended::TimedOut => Some(error.clone()),
        Some(Event::Progress) if tick.ended == Ended::Exited(0) => despite_answer(),
        Some(_) => stderr(),
        None => error_text::in_answer(adapter, &tick.stdout.text()).or_else(|| {
            if tick.ended == Ended::Exited(0) && !tick.stdout.lines().is_empty() {
                return despite_answer();
            }
            marked_stderr().or_else(|| error_text::instead_of_answer(adapter, tick)).or_else(stderr)
        }),
    }
}

/// An error on stderr that fails a run even if it printed an answer.
fn error_despite_answer(adapter: &Adapter, tick: Outcome<'_>) -> Option<CliError> {
    error_text::on_stderr(adapter, tick).filter(|error| adapter.error_output.is_match(&error.text))
}

/// Replaces a vague `error` with another message from the same run that names the cause, if there is one. Only an error
/// event or an API refusal is replaced, and never a crash.
fn with_cause(adapter: &Adapter, error: CliError, capture: &Capture, tick: Outcome<'_>) -> CliError {
    let is_refusal = cause::is_refusal(adapter, &error);
    let is_event = matches!(capture.last_event, Some(Event::Failed(_) | Event::Error(_)));
    if !(is_event || is_refusal) || cause::is_crash(&error) || cause::named(adapter, &error).is_some() {
        return error;
    }
    let others = other_errors(adapter, capture, tick, is_refusal).into_iter();
    let named = others.filter_map(|other| Some((cause::named(adapter, &other)?, other)));
    named.min_by_key(|(reason, _)| *reason == Reason::Setup).map_or(error, |(_, other)| other)
}

/// Error messages, other than the CLI's final result, that may explain a failure. The most reliable comes first.
///
/// If `logs` is true, log lines on stderr about login or quota are included. Such lines are weak evidence, so callers
/// do not use them to explain a crash.
fn other_errors(adapter: &Adapter, capture: &Capture, tick: Outcome<'_>, logs: bool) -> Vec<CliError> {
    let stderr = error_text::on_stderr(adapter, tick).filter(|error| !error.unmarked);
    let logged = (logs && !error_text::has_transcript(adapter, tick.stderr)).then(|| {
        let mut lines = error_text::request_lines(tick.stderr).into_iter();
        lines.find(|line| cause::named(adapter, line).is_some_and(cause::is_account))
    });
    [capture.pending_error.clone(), stderr, logged.flatten()].into_iter().flatten().collect()
}

/// Lets a login or quota problem take priority over `Reason::Setup`. If `reason` is `Setup` and the callback `other`
/// finds such a problem, returns that problem. Otherwise returns `reason`.
fn unless_account(reason: Option<Reason>, other: impl FnOnce() -> Option<Reason>) -> Option<Reason> {
    reason.filter(|reason| *reason == Reason::Setup).and_then(|_| other().filter(|r| cause::is_account(*r))).or(reason)
}

/// Builds an ENVIRONMENT report for `error`. `None` if the error has no external cause.
fn blocked(adapter: &Adapter, error: &CliError, now: &Zoned) -> Option<Report> {
    cause::of(adapter, error).map(|reason| environment(adapter, reason, error, now))
}

fn environment(adapter: &Adapter, reason: Reason, error: &CliError, now: &Zoned) -> Report {
    let resume_at = error.text.lines().find_map(|line| resume::resume_at(line, now));
    Report::new(Reading { resume_at, ..reading::environment(reason) }, explanation(adapter, error))
}

/// The fallback report for a run that did no work, used when no error message explains why.
fn describe(adapter: &Adapter, shortfall: &Shortfall<'_>) -> Report {
    let hollow = reading::broken(Reason::TickHollow);
    let setup = reading::environment(Reason::Setup);
    let (reading, line) = match shortfall {
        Shortfall::NoOutput if adapter.hides_api_errors => return silent(adapter),
        Shortfall::NoOutput => (hollow, "ended without an error, but with no answer and no tool call".to_owned()),
        Shortfall::ModelNotRun(_) => (hollow, "reported success, but the model never ran".to_owned()),
        Shortfall::Interrupted => {
            (reading::broken(Reason::TickFailed), "reported success in the middle of a tool call".to_owned())
        }
        Shortfall::Stopped(reason) => (setup, format!("the turn ended early with stop reason {reason}")),
        Shortfall::ToolsNotStarted(error) => {
            (setup, format!("no tool could start; check the CLI's sandbox and shell: {error}"))
        }
        Shortfall::Denied(denial) => (
            setup,
            format!(
                "denied tools stopped the work; allow them in the CLI's settings, or raise `permissions`: {denial}"
            ),
        ),
    };
    Report::new(reading, Some(line))
}

/// Finds the error of a CLI that was asked for JSON events and printed none. Both stdout and stderr are searched,
/// because neither holds a model's answer.
fn error_before_events(adapter: &Adapter, tick: Outcome<'_>) -> Option<CliError> {
    let errors = [final_error(adapter, None, tick), error_text::on_stderr(adapter, tick), error_text::on_stdout(tick)];
    errors.into_iter().flatten().min_by_key(|error| (error.unmarked, cause::of(adapter, error).is_none()))
}

/// Classifies a tick whose CLI was asked for JSON events, but exited 0 without printing an event or an error.
fn without_events(adapter: &Adapter, tick: Outcome<'_>) -> Report {
    if error_text::has_json(tick.stdout) {
        // Report unrecognised JSON as a setup problem. It is not BROKEN, because the CLI may be working, and not a
        // success, because no result confirms one.
        let hint =
            format!("{} printed JSON with no known result; check that its version is supported", adapter.program);
        return Report::new(reading::environment(Reason::Setup), Some(hint));
    }
    let Some(line) = tick.stdout.lines().into_iter().next() else { return hollow() };
    Report { error_line: Some(format!("exited with status 0 but printed text instead of JSON: {line}")), ..hollow() }
}

/// Picks the line to show the operator for an error caused outside the CLI, such as an exhausted quota.
fn explanation(adapter: &Adapter, error: &CliError) -> Option<String> {
    let mut candidates = error.text.lines().filter(|_| error.unmarked).map(CliError::new);
    candidates.find(|line| cause::of(adapter, line).is_some()).as_ref().unwrap_or(error).line()
}

/// Classifies a tick whose CLI exited 0 but reported neither an error, nor success, nor any event from the model.
fn clean_exit(adapter: &Adapter, event: Option<&Event>, tick: Outcome<'_>) -> Report {
    if event.is_none() && (!tick.stdout.lines().is_empty() || error_text::has_transcript(adapter, tick.stderr)) {
        let error = sandbox_error_in_transcript(adapter, tick);
        error.map_or(Report::GOOD, |error| describe(adapter, &Shortfall::ToolsNotStarted(&error)))
    } else if adapter.hides_api_errors {
        silent(adapter)
    } else {
        hollow()
    }
}

/// Looks for an error from the CLI's sandbox in the conversation that the CLI printed to stderr. `None` if any command
/// in it succeeded, or if it was truncated and so might hide a success.
fn sandbox_error_in_transcript(adapter: &Adapter, tick: Outcome<'_>) -> Option<String> {
    let is_whole = adapter.layout == Layout::Transcript && tick.stderr.total() <= Tail::KEPT as u64;
    let transcript = is_whole.then(|| tick.stderr.text()).filter(|text| !text.contains(" succeeded in "))?;
    work::quoted_sandbox_error(&transcript).map(str::to_owned)
}

fn silent(adapter: &Adapter) -> Report {
    let hint = format!("{} printed no result; check its own log for a quota or login error", adapter.program);
    Report::new(reading::environment(Reason::VendorSilent), Some(hint))
}

fn hollow() -> Report {
    Report::new(reading::broken(Reason::TickHollow), Some("exited with status 0 but printed no result".to_owned()))
}

/// Classifies a failed tick whose output names no external cause.
fn unexplained(ended: Ended) -> Reading {
    match ended {
        Ended::NotStarted => reading::broken(Reason::TickNotStarted),
        Ended::TimedOut => reading::broken(Reason::TickTimeout),
        Ended::OutOfMemory { left_taken: false } => reading::environment(Reason::OutOfMemory),
        // `left_taken` means that earlier ticks used up the memory with files in the unit's private /tmp. A restart
        // frees that memory, so this is BROKEN rather than ENVIRONMENT.
        Ended::OutOfMemory { left_taken: true } | Ended::Signalled(_) | Ended::Exited(_) => {
            reading::broken(Reason::TickFailed)
        }
    }
}

/// Reports an ENVIRONMENT fault for the first pattern that matches a line in `stdout` or in the tick's stderr.
fn match_patterns<'a>(
    patterns: impl Iterator<Item = &'a FaultPattern>,
    tick: Outcome<'_>,
    stdout: &[String],
    now: &Zoned,
) -> Option<Report> {
    let last = match tick.ended {
        Ended::Exited(0) if tick.printed() > SHORT_OUTPUT => return None,
        Ended::Exited(_) => usize::MAX,
        Ended::TimedOut => LAST_LINES,
        Ended::Signalled(_) | Ended::OutOfMemory { .. } | Ended::NotStarted => return None,
    };
    let stderr = tick.stderr.lines();
    let streams = [&stderr[..], stdout].map(|lines| &lines[lines.len().saturating_sub(last)..]);
    let is_refusal = |pattern: &FaultPattern| !pattern.loose && matches!(pattern.reason, Reason::Quota | Reason::Auth);
    let exited_zero = tick.ended == Ended::Exited(0);
    patterns.filter(|pattern| !exited_zero || is_refusal(pattern)).find_map(|pattern| {
        streams.iter().find_map(|lines| {
            let at = lines.iter().rposition(|line| pattern.regex.is_match(line))?;
            let mut nearby = lines[at..].iter().take(NEARBY + 1).chain(lines[..at].iter().rev().take(NEARBY));
            let resume_at = nearby.find_map(|line| resume::resume_at(line, now));
            Some(Report::new(Reading { resume_at, ..reading::environment(pattern.reason) }, Some(lines[at].clone())))
        })
    })
}
