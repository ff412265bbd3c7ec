//! Logging, the runtime and shutdown handling, shared by the daemon commands.

use super::brief_log;
use super::terminal::Terminal;
use std::future::Future;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::escape;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{log, runtime, service_manager};
use zeta_bft_net::keys::{self, KeyFileError};
use zeta_bft_up::parent::watch_parent;

/// The value of `--log-format`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum LogFormat {
    /// Journal entries with priorities and fields if standard error is the journal, otherwise text.
    #[value(alias = "")]
    Auto,
    /// One line of text per event, with time and level.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    pub(super) fn select(self) {
        log::select_format(match self {
            Self::Auto => log::LogStyle::Auto,
            Self::Text => log::LogStyle::Text,
            Self::Json => log::LogStyle::Json,
        });
    }
}

/// Starts logging to standard error. `RUST_LOG` sets the filter (default `info`), except in the short format that
/// `zeta-bft up` uses.
pub fn start_log() {
    start_log_to(|| log::StderrWriter, Terminal::stderr().has_colour());
}

/// Starts logging in the selected format, unless logging has already started. Text and JSON output go to `writer`,
/// which must not block.
pub(super) fn start_log_to(writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static, use_colour: bool) {
    let process = brief_log::process_name();
    let filter = if process.is_some() { brief_log::filter() } else { log_filter_from_env() };
    if log::is_structured() {
        return log::start_structured(filter, process, writer);
    }
    // Set `log_internal_errors(false)`, because otherwise a failed write to the log would end the process.
    let text = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).log_internal_errors(false);
    let _ = match process {
        Some(process) => text.event_format(brief_log::BriefFormat { process }).try_init(),
        None => text.with_ansi(use_colour).fmt_fields(EscapedFields).try_init(),
    };
}

/// Formats an event's message and fields for the text log, which may go to a terminal.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::for_terminal(&text, Terminal::PIPE))
    }
}

/// The filter in `RUST_LOG`, or `info` if that is unset, empty or invalid.
fn log_filter_from_env() -> EnvFilter {
    let given = std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|given| !given.is_empty());
    given.and_then(|given| EnvFilter::try_new(given).ok()).unwrap_or_else(|| EnvFilter::new("info"))
}

/// Loads the configuration and the roster, and checks that the committee can run on them.
pub(crate) fn load_committee(paths: &Paths) -> Result<(Settings, Arc<Roster>), Failure> {
    let settings = config::load(paths).map_err(super::config_failure)?;
    let roster = config::roster::load(&paths.roster(), &Proto)?;
    config::roster::absent_voters(&roster, &settings).map_err(super::config_failure)?;
    Ok((settings, roster))
}

/// Loads a daemon's key. An error names `file`, which the operator can restore, instead of systemd's copy of it.
pub(super) fn load_key(paths: &Paths, file: PathBuf) -> Result<SigningKey, KeyFileError> {
    keys::load(&keys::daemon_key_path(paths, file.clone())).map_err(|error| match error {
        KeyFileError::Malformed { path, why } if path != file => {
            KeyFileError::Malformed { path: file, why: format!("it is missing, empty or damaged ({why})") }
        }
        other => other,
    })
}

/// Runs a daemon on a single-threaded runtime. The daemon gets a shutdown future, which completes on SIGTERM or SIGINT,
/// or when `parent` (the `up` process) exits.
pub fn block_on<D, F>(parent: Option<u32>, daemon: D) -> Result<(), Failure>
where
    D: FnOnce(std::pin::Pin<Box<dyn Future<Output = ()> + Send>>) -> F,
    F: Future<Output = Result<(), Failure>>,
{
    runtime::block_on(async {
        let signalled = runtime::stop_signal()?;
        let shutdown = async move {
            tokio::select! {
                () = signalled => {}
                gone = watch_parent(parent) => match gone {
                    Ok(()) => tracing::info!("parent process exited; stopping"),
                    Err(error) => tracing::error!(%error, "cannot watch the parent process; stopping"),
                },
            }
        };
        daemon(Box::pin(shutdown)).await
    })?
}

/// Delays a daemon's exit after a failed start under systemd: logs the failure, then pauses. A fast restart loop would
/// otherwise keep the boot from finishing. Any other result is returned unchanged.
pub fn patiently(ended: Result<ExitCode, Failure>) -> Result<ExitCode, Failure> {
    let failure = match ended {
        Err(failure) if service_manager::is_awaiting_readiness() => failure,
        ended => return ended,
    };
    Ok(runtime::wait_before_retry(failure.report())?)
}
