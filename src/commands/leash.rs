//! `zeta-bft leash`: a hidden command that runs another command, and kills it if `zeta-bft up` exits.

use rustix::process::{Signal, getpid, kill_process};
use std::ffi::OsString;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_up::parent_guard::{self, GuardOutcome};

/// systemd's exit status for a command that could not be started.
const EXIT_EXEC: u8 = 203;

/// Run a command for `zeta-bft up`, and kill it and its descendants if `up` exits.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The parent process to watch.
    #[arg(long, value_name = "PID")]
    parent: u32,
    /// The command.
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// Runs the command, and exits as it did. If the parent exits first, kills the command and its descendants.
pub fn run(args: &Args) -> Result<ExitCode, Failure> {
    let Some((program, arguments)) = args.command.split_first() else {
        return Err(Failure::new("the command is empty"));
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match runtime.block_on(parent_guard::run(args.parent, program, arguments)) {
        Ok(GuardOutcome::Ended(status)) => {
            // If a signal killed the command, send the same signal to this process, so that `up` sees how the command
            // ended.
            if let Some(signal) = status.terminating_signal().and_then(Signal::from_named_raw) {
                let _ = kill_process(getpid(), signal);
            }

            let code = match (status.exit_status(), status.terminating_signal()) {
                (Some(code), _) => code,
                (None, Some(signal)) => 128 + signal,
                (None, None) => return Ok(ExitCode::from(u8::MAX)),
            };
            Ok(ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)))
        }
        Ok(GuardOutcome::Cut { left: 0 }) => Err(Failure::new("`zeta-bft up` exited, so its command was killed")),
        Ok(GuardOutcome::Cut { left }) => {
            Err(Failure::new(format!("`zeta-bft up` exited; cannot kill {left} processes of its command")))
        }
        Err(error) => {
            complain!("cannot run `{}`: {error}", program.display());
            Ok(ExitCode::from(EXIT_EXEC))
        }
    }
}
