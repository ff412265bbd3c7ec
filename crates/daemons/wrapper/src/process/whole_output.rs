//! Reads a command's whole stdout. The runner of ticks keeps only the end, which is too short for `claude --help`.

use super::tree::SparedChild;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use zeta_bft_host::files;

/// Runs `argv` in `dir` and returns its stdout. Returns `None` if it does not start, or takes longer than `limit`.
pub(crate) async fn read_stdout(argv: &[String], dir: Option<&Path>, limit: Duration) -> Option<String> {
    let (program, arguments) = argv.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
    command.env_remove("NOTIFY_SOCKET");
    if let Some(dir) = dir {
        command.current_dir(dir);
    }

    let mut child = command.spawn().ok()?;
    // This kills the command's processes when it is dropped.
    let _spared = SparedChild::new(&child);
    let mut bytes = Vec::new();
    let mut stdout = child.stdout.take()?.take(files::SMALL_FILE);

    tokio::time::timeout(limit, stdout.read_to_end(&mut bytes)).await.ok()?.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
