//! Runs systemd's tools, with limits on time and output.

use crate::document::Lines;
use crate::limit;
use std::io;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::Command;

/// A fixed search path, so that `explain` and the collector run the same programs. The last directory is NixOS's.
const PATH: &str = "/usr/bin:/bin:/run/current-system/sw/bin";
const MAX_OUTPUT: u64 = 8 * 1024 * 1024;

/// The first `max_lines` whole lines that `program` prints. If it fails or times out, the lines read so far are used.
pub(crate) async fn output(program: &str, arguments: &[String], max_lines: usize) -> Lines {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", PATH).env("TZ", "UTC").kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());

    let mut lines = Vec::new();
    let reading = async { read(command, max_lines, &mut lines).await.map_err(|error| error.to_string()) };
    match limit::within(reading).await {
        Err(why) if lines.is_empty() => Err(format!("{program}: {why}")),
        _ => Ok(lines),
    }
}

async fn read(mut command: Command, max_lines: usize, lines: &mut Vec<String>) -> io::Result<()> {
    let mut child = command.spawn()?;
    let mut stdout = BufReader::new(child.stdout.take().expect("stdout is piped").take(MAX_OUTPUT));
    while lines.len() < max_lines {
        let mut line = Vec::new();
        stdout.read_until(b'\n', &mut line).await?;
        let Some(whole) = line.strip_suffix(b"\n") else { break };
        lines.push(String::from_utf8_lossy(whole).into_owned());
    }

    if !lines.is_empty() {
        return child.kill().await;
    }
    let ended = child.wait_with_output().await?;
    if ended.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{}: {}", ended.status, String::from_utf8_lossy(&ended.stderr).trim())))
}
