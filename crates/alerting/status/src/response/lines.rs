//! Renders a response as labelled lines, for `explain`, briefs and the fields of a page.

use super::{Evidence, Response};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_published::stuck::Timeout;
use zeta_bft_published::wrapper_notes::Notes;
use zeta_bft_settings::duration::span;
use zeta_bft_untrusted as untrusted;

closed_set!(
    /// The heading of a line. The lines come in this order.
    Label {
        Since = "Since",
        Error = "Error",
        LastLine = "Last line",
        Log = "Log",
        Exit = "Exit",
        Port = "Port",
        Changed = "Changed",
        WayBack = "Way back",
        Ticks = "Ticks",
        Output = "Output",
        Timeout = "Timeout",
        Cli = "CLI",
        Settings = "Settings",
        Stalled = "Stalled",
        Idle = "Idle",
        Check = "Check",
        Hint = "Hint",
        Tried = "Tried",
        Action = "Action",
        NextStep = "Next step",
    }
);

impl Label {
    /// The heading of a quote from a run's log.
    pub const fn for_quote(is_last_line: bool) -> Self {
        if is_last_line { Self::LastLine } else { Self::Error }
    }
}

/// The line `Error`: the subject's own words in quotes, or why they are missing.
pub fn error_text(line: Option<&str>, is_unread: bool) -> Option<String> {
    let unread = || is_unread.then(|| "could not be read in time; the host may be busy, so try again".to_owned());
    line.map(|line| format!("\"{line}\"")).or_else(unread)
}

fn timeout_text(Timeout { silence, open_call }: &Timeout) -> String {
    let call = open_call.as_ref().map(|call| format!(", in the tool call {}", untrusted::quoted(call)));
    format!("the last tick had printed nothing for {}{}", span(*silence), call.unwrap_or_default())
}

impl Response {
    /// Every line that the response has.
    pub fn lines(&self, now_ms: u64) -> impl Iterator<Item = (Label, String)> {
        Label::ALL.iter().filter_map(move |&label| Some((label, self.line(label, now_ms)?)))
    }

    pub fn line(&self, label: Label, now_ms: u64) -> Option<String> {
        let evidence = &self.evidence;
        let Notes { cli, settings, stall, idle, quiet_interval, failed_check, same_answers, .. } = &evidence.notes;

        match label {
            Label::Changed => evidence.change.as_ref().map(|change| change.what.clone()),
            Label::WayBack => evidence.change.as_ref().map(|change| change.way_back.clone()),
            Label::Since => self.span.map(|span| span.text(now_ms)),
            Label::Error | Label::LastLine if label != Label::for_quote(evidence.is_last_line) => None,
            Label::Error | Label::LastLine => error_text(evidence.error_line.as_deref(), evidence.is_error_unread),
            Label::Log => evidence.log.clone(),
            Label::Exit => evidence.exit_code.map(|code| format!("status {code}")).or_else(|| evidence.kill()),
            Label::Port => evidence.port_holder.clone(),
            Label::Ticks => evidence.ticks(),
            Label::Output => evidence.notes.no_output?.text(now_ms),
            Label::Timeout => evidence.notes.timeout.as_ref().map(timeout_text),
            Label::Cli => cli.as_ref().map(ToString::to_string),
            Label::Settings => settings.first().map(ToString::to_string),
            Label::Stalled => stall.map(|stall| match &evidence.notes.stall_cause {
                Some(cause) => format!("{stall}; {}", cause.text_with_call()),
                None => stall.to_string(),
            }),
            Label::Idle => idle.map(|idle| idle.to_string()).or(quiet_interval.map(|interval| {
                format!("while nothing changes, the model runs every {} (`quiet_interval`)", span(interval))
            })),
            Label::Check => failed_check.clone(),
            Label::Hint => same_answers.map(|count| {
                format!(
                    "its last {count} ticks gave the same answer and called no tool. To detect a stall, set `progress`"
                )
            }),
            Label::Tried => self.tried.clone(),
            Label::Action => self.attention.map(|attention| attention.text().to_owned()),
            Label::NextStep => self.next_step.text(),
        }
    }
}

impl Evidence {
    pub(crate) fn kill(&self) -> Option<String> {
        self.signal.map(|signal| format!("killed by signal {signal}"))
    }

    /// Describes the last tick and the running one.
    pub fn ticks(&self) -> Option<String> {
        let ticks = self.ticks.as_ref()?;
        let age = |ms| span(Duration::from_millis(ms));
        let failed = self.has_last_tick_failed().then(|| "the last one failed".to_owned());
        let running = ticks.running_age_ms.map(|ms| format!("one has been running for {}", age(ms)));

        let good = match ticks.last_good_age_ms {
            Some(ms) => format!("last success {} ago", age(ms)),
            None if failed.is_none() && running.is_none() => return None,
            None => "no success since the wrapper started".to_owned(),
        };
        Some([failed, Some(good), running].into_iter().flatten().collect::<Vec<_>>().join("; "))
    }
}
