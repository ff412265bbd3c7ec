//! The default log of `up` and its children: events, pages, warnings and errors, one short line each.

use super::ask::replace_controls;
use std::fmt::{self, Write as _};
use std::sync::OnceLock;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;
use zeta_bft_host::clock;
use zeta_bft_up::events;

/// Modules whose warnings the brief log hides. They warn at every start or failed tick, which `zeta-bft up` already
/// reports in its own event lines.
const ERRORS_ONLY: [&str; 4] = [
    "zeta_bft_agent::event_loop",
    "zeta_bft_agent::warden",
    "zeta_bft_wrapper::publish::progress",
    "zeta_bft_wrapper::publish::tick_log",
];

/// This process's name, as shown in warnings and errors. Set only if this log format is in use.
static PROCESS: OnceLock<String> = OnceLock::new();

/// Makes this process log in the brief format, under the name `process`. Call this before logging is initialised.
pub(super) fn select(process: &str) {
    PROCESS.get_or_init(|| process.to_owned());
}

pub(super) fn is_selected() -> bool {
    PROCESS.get().is_some()
}

pub(super) fn process_name() -> Option<&'static str> {
    PROCESS.get().map(String::as_str)
}

/// The brief log's filter: the events of `up`, and all warnings but those of the modules in [`ERRORS_ONLY`].
pub(super) fn filter() -> EnvFilter {
    let errors_only = ERRORS_ONLY.map(|module| format!("{module}=error")).join(",");
    EnvFilter::new(format!("warn,{errors_only},{}=info", events::LOG_TARGET))
}

pub(super) struct BriefFormat {
    pub process: &'static str,
}

impl<S, N> FormatEvent<S, N> for BriefFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut text = EventText::default();
        event.record(&mut text);
        let EventText { message, fields } = text;
        let process = self.process;
        let is_page = event.metadata().name() == zeta_bft_paging::link::LOG_EVENT;
        let line = if is_page {
            message
        } else {
            match *event.metadata().level() {
                Level::ERROR => format!("{process}: error: {message}{fields}"),
                Level::WARN => format!("{process}: warning: {message}{fields}"),
                _ => message + &fields,
            }
        };

        // Begin the line with the time of day in UTC.
        let seconds = clock::since_unix_epoch().as_secs();
        writeln!(
            writer,
            "{:02}:{:02}:{:02}Z {}",
            seconds / 3600 % 24,
            seconds / 60 % 60,
            seconds % 60,
            replace_controls(&line)
        )
    }
}

#[derive(Default)]
struct EventText {
    message: String,
    fields: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
