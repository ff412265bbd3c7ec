//! Runs the system tools that change a node, such as `systemctl start`, in the operator's environment.

use std::time::Duration;
use tokio::process::Command;
use zeta_bft_host::tools::systemctl::{self, ShownProperties};
use zeta_bft_host::tools::{ToolError, capture};
use zeta_bft_untrusted as untrusted;

/// Time limit for a system tool. Without it, `systemctl` could wait for ever on the start job of a daemon that keeps
/// failing. A slow machine needs over a minute to start the whole committee.
const TIME_LIMIT: Duration = Duration::from_secs(180);

#[derive(Debug, thiserror::Error)]
#[error("`{command}` {problem}")]
pub struct CommandError {
    command: String,
    problem: String,
}

impl CommandError {
    fn new(command: String, mut error: ToolError) -> Self {
        if let ToolError::Failed { stderr, .. } = &mut error {
            *stderr = untrusted::safe_line(stderr);
        }
        Self { command, problem: error.to_string() }
    }
}

/// Runs `program` and returns its standard output. On timeout the program is killed, but any systemd job that it queued
/// keeps running.
pub async fn run_tool(program: &str, args: &[&str]) -> Result<String, CommandError> {
    let error = match capture(Command::new(program).args(args), TIME_LIMIT).await {
        Ok(output) if output.status.success() => return Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(output) => ToolError::from_output(&output),
        Err(error) => error,
    };
    Err(CommandError::new(format!("{program} {}", args.join(" ")), error))
}

/// Reads a unit's properties with `systemctl show`. The unit may be changing, so this waits as long as [`run_tool`].
pub async fn read_unit_properties(unit: &str, properties: &str) -> Result<ShownProperties, CommandError> {
    let shown = systemctl::show(&[unit], properties, TIME_LIMIT).await;
    shown.map_err(|error| CommandError::new(format!("systemctl show {unit}"), error))
}

/// Blocking version of [`run_tool`].
pub fn run_tool_blocking(program: &str, args: &[&str]) -> Result<String, CommandError> {
    block_on(program, run_tool(program, args))
}

/// Runs `call` to completion, for code outside a Tokio runtime. `program` names the tool if no runtime can be started.
pub fn block_on<T>(program: &str, call: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CommandError::new(program.to_owned(), error.into()))?.block_on(call)
}
