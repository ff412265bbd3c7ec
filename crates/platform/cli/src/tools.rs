//! Runs system tools such as `systemctl`, with a time limit.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::process::Command;
use zeta_bft_untrusted as untrusted;

/// Time limit for a system tool. Without it, `systemctl` could wait for ever on the start job of a daemon that keeps
/// failing. A slow machine needs over a minute to start the whole committee.
const LIMIT: Duration = Duration::from_secs(180);

#[derive(Debug, thiserror::Error)]
#[error("`{command}` {problem}")]
pub struct CommandError {
    command: String,
    problem: String,
}

/// Runs `command` with no input, and kills it after `limit`.
pub async fn capture(command: &mut Command, limit: Duration) -> io::Result<Output> {
    let output = tokio::time::timeout(limit, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    output.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {} s", limit.as_secs())))?
}

/// Runs `program` and returns its standard output. On timeout the program is killed, but any systemd job that it queued
/// keeps running.
pub async fn ask(program: &str, args: &[&str]) -> Result<String, CommandError> {
    let problem = match capture(Command::new(program).args(args), LIMIT).await {
        Ok(done) if done.status.success() => return Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
        Ok(done) => format!("failed ({}): {}", done.status, untrusted::line(&String::from_utf8_lossy(&done.stderr))),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => format!("did not finish within {} s", LIMIT.as_secs()),
        Err(error) => format!("cannot be run: {error}"),
    };
    Err(CommandError { command: format!("{program} {}", args.join(" ")), problem })
}

/// Blocking version of [`ask`], for code outside a Tokio runtime.
pub fn output(program: &str, args: &[&str]) -> Result<String, CommandError> {
    let fail = |error| CommandError { command: program.to_owned(), problem: format!("cannot be run: {error}") };
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(fail)?.block_on(ask(program, args))
}
