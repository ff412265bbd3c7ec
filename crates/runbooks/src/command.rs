//! Runs the command of a runbook's check or an exec probe, as this process's user and inside its sandbox.

use rustix::process::{Pid, Signal, kill_process_group};
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use zeta_bft_host::ownership::Node;
use zeta_bft_root::step::{Output, RungError, check_argv};

const PATH: &str = "/usr/local/bin:/usr/bin:/bin:/run/current-system/sw/bin";

/// A command that ran to its end.
#[derive(Debug)]
pub struct Exit {
    pub code: i32,
    /// The last bytes of stdout and stderr combined. Untrusted.
    pub output: String,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "exit status {}{}", self.code, last_line(&self.output))
    }
}

/// Why a command produced no result. The error message may quote the command's output.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no result within {0:?}")]
    TimedOut(Duration),
    /// A program could not be executed, perhaps because of the sandbox.
    #[error("{0}")]
    NotExecuted(String),
    #[error("{0}")]
    Other(String),
}

/// A started command. Dropping it kills the command's process group.
struct Running {
    child: Child,
    group: Option<Pid>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a command with a time limit. `trusted`, if given, holds the leading words of `argv` that only root may control.
/// The command is refused if another user can replace a file that they name.
pub async fn run(argv: &[String], trusted: Option<&[String]>, limit: Duration) -> Result<Exit, Error> {
    let (argv, trusted) = (argv.to_vec(), trusted.map(<[String]>::to_vec));
    // Start the command on a blocking thread, so that a slow file system cannot stall the event loop.
    let started = tokio::task::spawn_blocking(move || start(&argv, trusted.as_deref())).await;
    let (mut running, output) = started.map_err(other)??;
    let ended = tokio::time::timeout(limit, running.child.wait()).await;
    drop(running);
    let output = output.finish().await;
    let status = ended.map_err(|_| Error::TimedOut(limit))?.map_err(other)?;
    match status.code() {
        // A shell exits with 126 or 127 if it cannot find or execute a program.
        Some(code @ (126 | 127)) => Err(Error::NotExecuted(Exit { code, output }.to_string())),
        Some(code) => Ok(Exit { code, output }),
        None => Err(other(format!("killed by signal {}{}", status.signal().unwrap_or_default(), last_line(&output)))),
    }
}

fn other(error: impl ToString) -> Error {
    Error::Other(error.to_string())
}

/// Formats the last non-blank line of `output` as `: LINE`. Empty if there is no such line.
fn last_line(output: &str) -> String {
    output.lines().rfind(|line| !line.trim().is_empty()).map(|line| format!(": {line}")).unwrap_or_default()
}

fn start(argv: &[String], trusted: Option<&[String]>) -> Result<(Running, Output), Error> {
    std::fs::metadata(&argv[0]).map_err(other)?;
    // Refuse a program that a non-root user can replace. Every agent runs it, and it can read that agent's signing key.
    // A user who can replace it would thus control all votes.
    if let Some(trusted) = trusted {
        check_argv(&Node::this(), trusted)
            .map_err(|error| match error {
                RungError::NotRoots { step, why, fix, .. } => format!(
                    "refused: {} {why}. Fix: {fix}; or if it only holds data, read it from a root-owned script",
                    step.display()
                ),
                error => error.to_string(),
            })
            .map_err(Error::Other)?;
    }
    spawn(argv).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => Error::NotExecuted(error.to_string()),
        _ => other(error),
    })
}

fn spawn(argv: &[String]) -> io::Result<(Running, Output)> {
    let (reader, writer) = io::pipe()?;
    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).env_clear().env("PATH", PATH).process_group(0).kill_on_drop(true);
    let child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    let running = Running { child, group };
    Ok((running, Output::collect(reader)?))
}
