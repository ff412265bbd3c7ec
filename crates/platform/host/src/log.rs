//! Selects the log's destination and format: native journal entries, JSON lines or text. Logging never blocks.

mod entry;
mod output;

pub use output::{StderrWriter, flush};

use entry::LogEntry;
use std::io::Write as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogStyle {
    /// Native journald entries if standard error is connected to journald, otherwise text.
    #[default]
    Auto,
    Text,
    Json,
}

static FORMAT: OnceLock<LogStyle> = OnceLock::new();
/// Whether this process writes its log as JSON. If so, a fatal error must be written as JSON too.
static WRITES_JSON: AtomicBool = AtomicBool::new(false);

/// Selects the format for this process. Call it before the log is started.
pub fn select_format(format: LogStyle) {
    FORMAT.get_or_init(|| format);
}

/// The flag that gives a child process the same log format. `None` if no flag is needed: `auto` needs one only to
/// override an inherited `ZETA_BFT_LOG_FORMAT`.
pub fn format_flag() -> Option<&'static str> {
    match selected_format() {
        LogStyle::Auto => std::env::var_os("ZETA_BFT_LOG_FORMAT").map(|_| "--log-format=auto"),
        LogStyle::Text => Some("--log-format=text"),
        LogStyle::Json => Some("--log-format=json"),
    }
}

fn selected_format() -> LogStyle {
    FORMAT.get().copied().unwrap_or_default()
}

/// Whether this process logs journal entries or JSON instead of plain text. See [`start_structured`].
pub fn is_structured() -> bool {
    selected_format() == LogStyle::Json || (selected_format() == LogStyle::Auto && stderr_is_journal())
}

/// Whether standard error is connected to journald. It is not enough that `JOURNAL_STREAM` is set, because it may be
/// inherited from a parent. Its device and inode must match those of standard error (`systemd.exec(5)`).
fn stderr_is_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    let Ok(stderr) = rustix::fs::fstat(std::io::stderr()) else { return false };
    stream == format!("{}:{}", stderr.st_dev, stderr.st_ino)
}

/// Starts structured logging, unless logging has already started. JSON goes to `writer`. `process` is added to every
/// event.
pub fn start_structured<W>(filter: impl Layer<Registry> + Send + Sync, process: Option<&'static str>, writer: W)
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let json = selected_format() == LogStyle::Json;
    WRITES_JSON.store(json, Ordering::Relaxed);
    let layer = StructuredLayer { json, on_journal: stderr_is_journal(), process, writer };
    let _ = tracing_subscriber::registry().with(filter).with(layer).try_init();
}

struct StructuredLayer<W> {
    json: bool,
    on_journal: bool,
    process: Option<&'static str>,
    writer: W,
}

impl<S: Subscriber, W: for<'a> MakeWriter<'a> + 'static> Layer<S> for StructuredLayer<W> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let entry = LogEntry::from_event(event, self.process);
        if self.on_journal {
            let message = if self.json { entry.to_json() } else { entry.to_text() };
            output::send_to_journal(entry.to_datagram(&message), entry.prefix_with_priority(&message));
        } else {
            // Ignore a write error: there is nowhere to report that the log cannot be written.
            let _ = self.writer.make_writer().write_all((entry.to_json() + "\n").as_bytes());
        }
    }
}

/// Logs a command's fatal error if the log goes to journald or is JSON. For a plain-text log it writes nothing and
/// returns `false`, so the caller must print the error.
pub fn report_fatal(text: &str) -> bool {
    let entry = LogEntry::error(text);
    let json = WRITES_JSON.load(Ordering::Relaxed);
    let needs_priority = stderr_is_journal() && selected_format() != LogStyle::Text;

    // Write to standard error, not to journald's socket: journald cannot attribute a datagram to a unit after the
    // sender has exited.
    let lines = match (json, needs_priority) {
        (true, true) => entry.prefix_with_priority(&entry.to_json()),
        (true, false) => entry.to_json() + "\n",
        (false, true) => entry.prefix_with_priority(text),
        (false, false) => return false,
    };
    let _ = StderrWriter.write_all(lines.as_bytes());
    flush();
    true
}
