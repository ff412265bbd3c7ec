//! Asks system tools for facts: without a shell, in a fixed environment, and with a time limit.

pub mod journalctl;
pub mod systemctl;

use std::io;
use std::path::Path;
use std::process::{ExitStatus, Output, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::Command;

/// A fixed search path, so that the caller's environment cannot substitute a tool. The last two entries are for NixOS.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin:/run/wrappers/bin:/run/current-system/sw/bin";

/// Why a tool gave no answer. The message follows the tool's name.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("cannot be run: {0}")]
    NotRun(#[from] io::Error),
    #[error("did not finish within {} s", .0.as_secs())]
    TimedOut(Duration),
    /// `stderr` is not masked.
    #[error("failed ({status}): {stderr}")]
    Failed { status: ExitStatus, stderr: String },
}

impl ToolError {
    pub fn from_output(output: &Output) -> Self {
        Self::Failed { status: output.status, stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned() }
    }
}

/// The most that [`capture_lines`] reads, and how long it waits.
#[derive(Clone, Copy, Debug)]
pub struct OutputLimits {
    pub lines: usize,
    pub bytes: u64,
    pub time: Duration,
}

/// A command for a tool, given by name or absolute path. It prints in English and in UTC, and is killed on drop.
///
/// It inherits no variable. With a daemon's `NOTIFY_SOCKET`, systemd's tools would send notifications for that daemon.
pub fn command(program: impl AsRef<Path>) -> Command {
    let program = program.as_ref();
    let found = PATH.split(':').map(|directory| Path::new(directory).join(program)).find(|path| path.exists());

    let mut command = Command::new(found.as_deref().unwrap_or(program));
    command.env_clear().envs([("PATH", PATH), ("LC_ALL", "C"), ("TZ", "UTC"), ("SYSTEMD_PAGER", "")]);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs `command` with no input, and kills it after `limit`.
pub async fn capture(command: &mut Command, limit: Duration) -> Result<Output, ToolError> {
    let output = tokio::time::timeout(limit, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    Ok(output.map_err(|_| ToolError::TimedOut(limit))??)
}

/// Runs `command` and returns all that it prints. Its exit status counts only if it prints nothing.
pub async fn capture_text(command: &mut Command, limit: Duration) -> Result<String, ToolError> {
    let output = capture(command, limit).await?;

    let text = String::from_utf8_lossy(&output.stdout);
    if text.trim().is_empty() && !output.status.success() {
        return Err(ToolError::from_output(&output));
    }
    Ok(text.into_owned())
}

/// Runs `command` and returns the first whole lines that it prints. If it fails or times out, the lines read so far are
/// used.
pub async fn capture_lines(command: &mut Command, limits: OutputLimits) -> Result<Vec<String>, ToolError> {
    let mut lines = Vec::new();
    let ended = tokio::time::timeout(limits.time, read_lines(command, limits, &mut lines)).await;

    match ended.unwrap_or(Err(ToolError::TimedOut(limits.time))) {
        Err(error) if lines.is_empty() => Err(error),
        _ => Ok(lines),
    }
}

/// Runs `command` and appends whole lines of its output to `lines`, up to the limits on lines and bytes. Once a line
/// was read or the byte limit is reached, the command is killed and its exit status is ignored.
async fn read_lines(command: &mut Command, limits: OutputLimits, lines: &mut Vec<String>) -> Result<(), ToolError> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut stdout = BufReader::new(child.stdout.take().expect("stdout is piped").take(limits.bytes));
    while lines.len() < limits.lines {
        let mut line = Vec::new();
        stdout.read_until(b'\n', &mut line).await?;
        let Some(whole) = line.strip_suffix(b"\n") else { break };
        lines.push(String::from_utf8_lossy(whole).into_owned());
    }

    if !lines.is_empty() || stdout.get_ref().limit() == 0 {
        return Ok(child.kill().await?);
    }
    let output = child.wait_with_output().await?;
    if output.status.success() { Ok(()) } else { Err(ToolError::from_output(&output)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: OutputLimits = OutputLimits { lines: 3, bytes: 100, time: Duration::from_secs(60) };

    async fn sh(script: &str, limits: OutputLimits) -> Result<Vec<String>, ToolError> {
        capture_lines(command("sh").args(["-c", script]), limits).await
    }

    #[tokio::test]
    async fn a_tool_is_ended_at_each_limit_and_no_line_is_cut() {
        assert_eq!(sh("exec yes abc", LIMITS).await.unwrap(), ["abc"; 3]);
        assert_eq!(sh("exec yes abc", OutputLimits { bytes: 6, ..LIMITS }).await.unwrap(), ["abc"]);
        assert_eq!(sh("exec yes abc", OutputLimits { bytes: 2, ..LIMITS }).await.unwrap(), [""; 0]);

        let silent = sh("exec sleep 60", OutputLimits { time: Duration::from_millis(10), ..LIMITS }).await;
        assert!(matches!(silent, Err(ToolError::TimedOut(_))), "{silent:?}");
    }

    #[tokio::test]
    async fn a_failure_is_an_error_only_if_no_line_was_read() {
        assert_eq!(sh("echo a; exit 3", LIMITS).await.unwrap(), ["a"]);
        assert_eq!(sh("echo no >&2; exit 3", LIMITS).await.unwrap_err().to_string(), "failed (exit status: 3): no");
    }

    #[tokio::test]
    async fn a_tool_inherits_no_variable() {
        assert_eq!(sh("echo $HOME$CARGO_MANIFEST_DIR $LC_ALL $TZ", LIMITS).await.unwrap(), ["C UTC"]);
    }
}
