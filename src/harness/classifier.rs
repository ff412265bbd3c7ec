//! Classifies a finished tick.
//!
//! For a known CLI the first of these that applies decides:
//!
//! 1. a structured success result, however the process ended afterwards;
//! 2. the operator's patterns;
//! 3. a structured failure result;
//! 4. a documented exit code;
//! 5. the CLI's final error text: HTTP status and error type, then wording.
//!
//! A failure with no outside cause is BROKEN. Any other command is judged by its exit status and by patterns over all its last
//! lines, unless its output is recognisably that of the vendor's CLI.

use super::adapter::Adapter;
use super::capture::Capture;
use super::error_text::{self, CliError};
use super::events::Event;
use super::outcome::{Ended, HOLLOW, Outcome, Reading};
use super::pattern::{FaultPattern, LineRegex};
use super::preset::Harness;
use super::usage::Usage;
use super::{cause, resume};
use crate::protocol::evidence::Reason;
use jiff::Zoned;
use std::time::Duration;

/// With exit 0, patterns apply only to output of at most this many bytes.
const SHORT_OUTPUT: u64 = 300;
/// After a timeout, patterns apply only to this many final lines.
const LAST_LINES: usize = 20;
/// The reset time may be this many lines away from the line that matched.
const NEARBY: usize = 5;

/// The result of classifying a tick.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Report {
    /// Fault class, reason and reset time.
    pub reading: Reading,
    /// The line that best explains a failure. It is untrusted: sanitise it before showing it.
    pub error_line: Option<String>,
    /// Tokens and cost, if the CLI reported them.
    pub usage: Option<Usage>,
}

impl Report {
    const GOOD: Self = Self::new(Reading::GOOD, None);

    const fn new(reading: Reading, error_line: Option<String>) -> Self {
        Self { reading, error_line, usage: None }
    }
}

/// Classifies the ticks of one persona.
#[derive(Clone, Copy, Debug)]
pub struct Classifier<'a> {
    adapter: Option<&'static Adapter>,
    runs_cli: bool,
    /// The command selects structured output, so plain text on stdout is not the model's answer.
    expects_json: bool,
    patterns: &'a [FaultPattern],
}

/// Classifies a tick of a command that has no adapter. `now` is its end, in the zone that times of day refer to.
pub fn classify(tick: Outcome<'_>, patterns: &[FaultPattern], now: &Zoned) -> Reading {
    Classifier { adapter: None, runs_cli: false, expects_json: false, patterns }.any_command(tick, now).reading
}

impl<'a> Classifier<'a> {
    /// Chooses the adapter by `harness`, else by the program name in `command`, else by `vendor`.
    pub fn new(harness: Option<Harness>, command: &[String], vendor: &str, patterns: &'a [FaultPattern]) -> Self {
        let cli = harness.or_else(|| Harness::of_command(command));
        let adapter = cli.or_else(|| Harness::of_vendor(vendor)).map(Harness::adapter);
        let expects_json = cli.is_some_and(|cli| cli.adapter().selects_json(command));
        Self { adapter, runs_cli: cli.is_some(), expects_json, patterns }
    }

    /// An empty capture for the next tick.
    pub fn capture(&self) -> Capture {
        Capture::new(self.adapter)
    }

    /// Whether the command is the CLI itself. A script may have more work to do after the CLI's result.
    pub(crate) fn runs_cli(&self) -> bool {
        self.runs_cli
    }

    /// Classifies a tick. `now` is its end, in the zone that times of day refer to.
    pub fn classify(&self, capture: &Capture, ended: Ended, duration: Duration, now: &Zoned) -> Report {
        let tick = capture.outcome(ended, duration);
        let succeeded = matches!(capture.last_event, Some(Event::Succeeded));
        let mut report = match (self.adapter, ended) {
            (_, Ended::NotStarted) => self.any_command(tick, now),
            (_, Ended::Exited(0) | Ended::TimedOut) if succeeded => Report::GOOD,
            _ if succeeded && self.runs_cli => Report::GOOD,
            (Some(adapter), _) if self.runs_cli || is_cli_output(adapter, capture) => {
                self.known_cli(adapter, capture.last_event.as_ref(), tick, now)
            }
            _ => self.any_command(tick, now),
        };
        if report.reading.reason == Reason::Quota {
            let reported = capture.quota_reset.and_then(|at| resume::plausible(i64::try_from(at).ok()?, now));
            report.reading.resume_at = reported.or(report.reading.resume_at);
        }
        Report { usage: capture.usage, ..report }
    }

    fn any_command(&self, tick: Outcome<'_>, now: &Zoned) -> Report {
        match_patterns(self.patterns.iter(), tick, &tick.stdout.lines(), now).unwrap_or_else(|| match tick.ended {
            Ended::Exited(0) if tick.printed() == 0 && tick.duration < HOLLOW => hollow(),
            Ended::Exited(0) => Report::GOOD,
            ended => Report::new(unexplained(ended), error_text::error_line(tick)),
        })
    }

    fn known_cli(&self, adapter: &Adapter, event: Option<&Event>, tick: Outcome<'_>, now: &Zoned) -> Report {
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
        let by_error = || cause::of(adapter, error.as_ref()?);
        let by_exit_code = || {
            let documented = adapter.exit_codes.iter().find(|(code, _)| tick.ended == Ended::Exited(*code));
            documented.map(|(_, reason)| *reason)
        };
        let reason = match (tick.ended, event) {
            (Ended::OutOfMemory { .. }, _) => None,
            (_, Some(Event::Failed(_))) => by_error().or_else(by_exit_code),
            (Ended::Signalled(_), _) => error.as_ref().and_then(cause::exhausted_resource),
            _ => by_exit_code().or_else(by_error),
        };
        if let Some(reason) = reason {
            let error = error.unwrap_or_default();
            let resume_at = error.text.lines().find_map(|line| resume::resume_at(line, now));
            return Report::new(Reading { resume_at, ..Reading::environment(reason) }, explanation(adapter, &error));
        }
        // Unmarked lines explain a crash. After exit 0 or a hang they are usually start-up notices.
        let error = error.filter(|error| !error.unmarked || !matches!(tick.ended, Ended::Exited(0) | Ended::TimedOut));
        let reading = match (tick.ended, event) {
            (Ended::Exited(0), _) if error.is_none() && lacks_json => return without_events(adapter, tick),
            (Ended::Exited(0), _) if error.is_none() => return clean_exit(adapter, event, tick),
            (Ended::TimedOut, Some(Event::Failed(_))) => Reading::broken(Reason::TickFailed),
            (ended, _) => unexplained(ended),
        };
        Report::new(reading, error.and_then(|error| error.line()))
    }

    /// Of an event stream, the operator's patterns see only the error and the raw failure event.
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
        match_patterns(self.patterns.iter().filter(|pattern| pattern.regex.is_configured()), tick, &stdout, now)
    }
}

/// Whether a script passed on the output of its vendor's CLI.
fn is_cli_output(adapter: &Adapter, capture: &Capture) -> bool {
    match capture.last_event {
        // The CLI did its part, so the failure is the script's.
        Some(Event::Succeeded) => false,
        Some(_) => true,
        None => {
            // Testing for the prefix first saves a healthy script's wrapper from compiling any pattern.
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
    let despite_answer = || stderr().filter(|error| adapter.error_output.is_match(&error.text));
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

/// The error of a CLI that was asked for JSON events and printed none. Both streams then hold only its own messages.
fn error_before_events(adapter: &Adapter, tick: Outcome<'_>) -> Option<CliError> {
    let errors = [final_error(adapter, None, tick), error_text::on_stderr(adapter, tick), error_text::on_stdout(tick)];
    errors.into_iter().flatten().min_by_key(|error| (error.unmarked, cause::of(adapter, error).is_none()))
}

/// Judges a CLI that was asked for JSON events and exited 0 with none and with no error.
fn without_events(adapter: &Adapter, tick: Outcome<'_>) -> Report {
    if error_text::has_json(tick.stdout) {
        // The CLI may work, so a restart is not justified. Its result is unknown, so the tick is not good either.
        let hint =
            format!("{} printed JSON with no known result; check that its version is supported", adapter.program);
        return Report::new(Reading::environment(Reason::Setup), Some(hint));
    }
    let Some(line) = tick.stdout.lines().into_iter().next() else { return hollow() };
    Report { error_line: Some(format!("exited with status 0 but printed text instead of JSON: {line}")), ..hollow() }
}

/// The line to show for an error that has an outside cause.
fn explanation(adapter: &Adapter, error: &CliError) -> Option<String> {
    let mut candidates = error.text.lines().filter(|_| error.unmarked).map(CliError::new);
    candidates.find(|line| cause::of(adapter, line).is_some()).as_ref().unwrap_or(error).line()
}

/// Judges a CLI that exited 0 with no error and no success result.
fn clean_exit(adapter: &Adapter, event: Option<&Event>, tick: Outcome<'_>) -> Report {
    let answered = match event {
        Some(event) => matches!(event, Event::Progress),
        None => !tick.stdout.lines().is_empty() || error_text::has_transcript(adapter, tick.stderr),
    };
    if answered {
        Report::GOOD
    } else if adapter.hides_api_errors {
        let hint = format!("{} printed no result; check its own log for a quota or login error", adapter.program);
        Report::new(Reading::environment(Reason::VendorSilent), Some(hint))
    } else {
        hollow()
    }
}

fn hollow() -> Report {
    Report::new(Reading::broken(Reason::TickHollow), Some("exited with status 0 but printed no result".to_owned()))
}

/// The reading of a failed tick whose output names no outside cause.
fn unexplained(ended: Ended) -> Reading {
    match ended {
        Ended::NotStarted => Reading::broken(Reason::TickNotStarted),
        Ended::TimedOut => Reading::broken(Reason::TickTimeout),
        Ended::OutOfMemory { left_taken: false } => Reading::environment(Reason::OutOfMemory),
        // A restart frees the memory that earlier ticks left in a private /tmp.
        Ended::OutOfMemory { left_taken: true } | Ended::Signalled(_) | Ended::Exited(_) => {
            Reading::broken(Reason::TickFailed)
        }
    }
}

/// Applies the first pattern that matches a line of the tick's stderr or of `stdout`.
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
    let is_match = if exited_zero { LineRegex::is_match_in_short_text } else { LineRegex::is_match };
    patterns.filter(|pattern| !exited_zero || is_refusal(pattern)).find_map(|pattern| {
        streams.iter().find_map(|lines| {
            let at = lines.iter().rposition(|line| is_match(&pattern.regex, line))?;
            let mut nearby = lines[at..].iter().take(NEARBY + 1).chain(lines[..at].iter().rev().take(NEARBY));
            let resume_at = nearby.find_map(|line| resume::resume_at(line, now));
            Some(Report::new(Reading { resume_at, ..Reading::environment(pattern.reason) }, Some(lines[at].clone())))
        })
    })
}
