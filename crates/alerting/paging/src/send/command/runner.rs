//! The process that runs one attempt of the page command, and then kills whatever that has left.
//!
//! It reads a [`CommandAttempt`] from its standard input, and writes the result to its standard output. The attempt is
//! cut short if its input is closed, as when the pager dies.

use crate::notice::{DeliveryError, RetryAdvice};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Resource, Rlimit, getpid, set_child_subreaper, setrlimit};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, BufReader};
use tokio::net::unix::pipe;
use zeta_bft_backend::children::kill_descendants;
use zeta_bft_host::output_tail::OutputTail;
use zeta_bft_host::socket::{self, LineError};

pub(super) const ARGUMENTS: [&str; 2] = ["pager", "--run-command"];
/// The most tasks of the pager's user, beyond which a command cannot start more. It is below the unit's `TasksMax=`.
const MAX_TASKS: u64 = 256;
const OOM_SCORE: &str = "/proc/self/oom_score_adj";

#[derive(Serialize, Deserialize)]
pub(super) struct CommandAttempt {
    pub(super) argv: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
    pub(super) token: Vec<u8>,
    pub(super) limit: Duration,
    /// Set under systemd, where the pager has a user to itself.
    pub(super) limits_tasks: bool,
}

/// Serves one attempt.
pub async fn serve() -> Result<(), LineError> {
    let mut input = BufReader::new(pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?);
    let Some(attempt) = socket::read_line::<CommandAttempt, _>(&mut input).await? else { return Ok(()) };
    set_child_subreaper(Some(getpid())).map_err(io::Error::from)?;

    let result = tokio::select! {
        result = run(&attempt) => result,
        _ = input.read_u8() => Err("the pager has stopped".into()),
    };
    kill_descendants().await?;
    Ok(writeln!(io::stdout(), "{}", serde_json::to_string(&result)?)?)
}

async fn run(attempt: &CommandAttempt) -> Result<(), DeliveryError> {
    let (program, args) = attempt.argv.split_first().ok_or("the page command is empty")?;
    let mut command = Command::new(program);
    command.args(args).envs(attempt.environment.iter().cloned()).stdin(Stdio::null());

    let (mut child, output, _token_file) =
        spawn(command, attempt).map_err(|error| format!("cannot run the page command {program}: {error}"))?;
    match tokio::time::timeout(attempt.limit, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(DeliveryError {
            reason: format!("the page command failed: {status}"),
            retry: retry_advice(&output.finish().await),
        }),
        Ok(Err(error)) => Err(format!("cannot wait for the page command: {error}").into()),
        Err(_) => {
            let limit = humantime::format_duration(attempt.limit);
            Err(format!("the page command timed out after {limit} and was killed").into())
        }
    }
}

/// Starts `command` so that it cannot take the pager's memory or tasks. Its token is in the file that is returned,
/// which needs no room on any file system.
fn spawn(mut command: Command, attempt: &CommandAttempt) -> io::Result<(tokio::process::Child, OutputTail, File)> {
    let mut token_file = File::from(memfd_create("page-command-token", MemfdFlags::CLOEXEC)?);
    token_file.write_all(&attempt.token)?;
    command.env("ZETA_BFT_PAGE_TOKEN_FILE", format!("/proc/{}/fd/{}", std::process::id(), token_file.as_raw_fd()));

    let (reader, writer) = io::pipe()?;
    command.stdout(writer);
    let output = OutputTail::collect(reader)?;
    if attempt.limits_tasks {
        setrlimit(Resource::Nproc, Rlimit { current: Some(MAX_TASKS), maximum: Some(MAX_TASKS) })?;
    }

    // The command inherits the highest score, so the kernel ends it first when the unit's memory runs out.
    let own_score = std::fs::read(OOM_SCORE)?;
    std::fs::write(OOM_SCORE, "1000")?;
    let child = tokio::process::Command::from(command).spawn();
    std::fs::write(OOM_SCORE, own_score)?;
    Ok((child?, output, token_file))
}

/// How to retry a command that failed. It can ask for a pause by ending its output with `retry-after SECONDS`.
fn retry_advice(output: &str) -> RetryAdvice {
    let seconds = output.lines().next_back().and_then(|line| line.strip_prefix("retry-after ")?.parse().ok());
    seconds.map_or(RetryAdvice::Soon, |seconds| RetryAdvice::after(Duration::from_secs(seconds)))
}
