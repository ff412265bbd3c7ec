//! Exec probes. The command runs as the agent's user and inside the agent's sandbox.

use super::outcome::{ProbeFailure, ProbeOutcome};
use std::time::Duration;
use zeta_bft_config::probe::ProbeTarget;
use zeta_bft_host::clock;
use zeta_bft_runbooks::command::{self, CommandExit, CommandRunError};
use zeta_bft_untrusted::MAX_LINE;
use zeta_bft_untrusted::quote::{self, AlwaysQuote};

const SANDBOX_HINT: &str = "If a program was denied: `zeta-bft apply --restart-all` allows the probe's own, and any other needs ExecPaths= in zeta-bft-agent@.service";

/// Runs the probe command. The probe passes on exit status 0. If `require_root_owned` is set, refuses a program that a
/// user other than root can replace.
pub(super) async fn run(argv: &[String], require_root_owned: bool, limit: Duration) -> ProbeOutcome {
    let began = clock::now();
    match command::run(argv, require_root_owned.then_some(argv), limit).await {
        Ok(exit) if exit.code == 0 => ProbeOutcome::Passed,
        // A slow failure counts as silence, because a command such as `pg_isready` has a time limit of its own.
        Ok(exit) if clock::now() > began + limit / 2 => {
            ProbeOutcome::Failed(ProbeFailure::Silent, describe_exit(argv, &exit))
        }
        Ok(exit) => ProbeOutcome::Failed(ProbeFailure::Unclear, describe_exit(argv, &exit)),
        Err(CommandRunError::TimedOut(_)) => ProbeOutcome::timed_out(limit),
        Err(CommandRunError::NotExecuted(why)) => ProbeOutcome::Unable(format!("{why}. {SANDBOX_HINT}")),
        Err(CommandRunError::Other(why)) => ProbeOutcome::Unable(why),
    }
}

/// The exit status and a quote of the output. They are shown after the probe's target, and must fit in that line.
fn describe_exit(argv: &[String], exit: &CommandExit) -> String {
    let status = format!("exit status {}", exit.code);
    let prefix_chars = format!("{}: {status}: ", ProbeTarget::Exec { argv: argv.to_vec() }).chars().count();

    match quote::error_excerpt(&exit.output, AlwaysQuote::FirstAndLastLine, MAX_LINE.saturating_sub(prefix_chars)) {
        Some(quote) => format!("{status}: {quote}"),
        None => status,
    }
}
