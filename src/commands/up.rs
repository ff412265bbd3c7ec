//! `zeta-bft up`

use super::{brief_log, daemon};
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::fallback;
use zeta_bft_host::paths::{Paths, with_config_fallback};
use zeta_bft_root::policy::keep_saving;
use zeta_bft_up::directory::{self, UpOptions};
use zeta_bft_up::{self as up, UpError, Verbosity};

/// Run a whole committee in the foreground, without root or systemd.
///
/// Prints a line that starts with `ready:`, then one line per event on standard error. Ctrl-C stops everything.
///
/// State is kept in --dir, by default $XDG_STATE_HOME/zeta-bft or ~/.local/state/zeta-bft, where commands in other
/// terminals find it.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Disable repair budgets and cool-downs, for experiments.
    #[arg(long)]
    drill: bool,
    /// Run the installed claude, gemini and codex with your credentials, instead of a demo command.
    #[arg(long, conflicts_with = "config")]
    vendor_clis: bool,
    /// The initial configuration. If the directory already has one, FILE overrides it for this run only.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print the full logs and the output of ticks instead of one line per event. Setting RUST_LOG does the same.
    #[arg(short, long)]
    verbose: bool,
}

/// Prepares and locks the state directory, and runs a whole committee in the foreground until it is interrupted.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let has_log_filter = std::env::var_os("RUST_LOG").is_some_and(|filter| !filter.is_empty());
    let verbosity = if args.verbose || has_log_filter {
        Verbosity::Full
    } else {
        brief_log::select("up");
        Verbosity::Events
    };
    daemon::start_log();

    let dir = paths.dir().ok_or_else(|| {
        Failure::new("no state directory: neither XDG_STATE_HOME nor HOME is set").hint("choose one with --dir")
    })?;
    // Use an absolute path, since children may have another working directory.
    let dir = std::path::absolute(dir)?;
    let paths = Paths::below(&dir);
    let options = UpOptions { drill: args.drill, vendor_clis: args.vendor_clis, config: args.config };

    super::ask::block_on(async {
        let mut directory = directory::lock_and_prepare(&paths, &options).await.map_err(with_hint)?;
        directory.paths = with_config_fallback(paths.clone());
        // Daemons fall back to a saved copy of the last valid configuration. Refresh it before they start, because it
        // may hold the settings of an earlier `up --drill`. Ignore an error here: `keep_saving` below retries and
        // reports it.
        let _ = fallback::save_last_valid_copy(&paths);

        tokio::select! {
            ended = up::run(directory, &dir, verbosity, |line| say!("{line}")) => ended.map_err(with_hint),
            never = keep_saving(paths, |_| false, fallback::save_when_settled) => match never {},
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

fn with_hint(error: UpError) -> Failure {
    let hint = match &error {
        UpError::InUse { .. } => "stop the other `up`, or choose another --dir",
        UpError::StillServed { .. } => "stop that process, or choose another --dir",
        UpError::PathTooLong { .. } => "choose a shorter --dir",
        UpError::DiedAtOnce { .. } => "check the configuration with `zeta-bft check-config`",
        _ => return Failure::new(error),
    };
    Failure::new(error).hint(hint)
}
