//! Reads the system journal with `journalctl`.

use super::{OutputLimits, ToolError};
use std::time::Duration;

/// The program's name, for a caller that uses [`super::command`] directly in order to parse the output as it arrives.
pub const PROGRAM: &str = "journalctl";
const MESSAGE_LIMITS: OutputLimits =
    OutputLimits { lines: usize::MAX, bytes: 256 * 1024, time: Duration::from_secs(30) };

/// Runs a query and returns its first lines. `arguments` are options and matches, as in journalctl(1).
pub async fn query(arguments: &[String], limits: OutputLimits) -> Result<Vec<String>, ToolError> {
    super::capture_lines(super::command(PROGRAM).arg("--quiet").args(arguments), limits).await
}

/// The text of the last `count` entries whose `field` has this `value`, oldest first. It is not masked.
pub async fn last_messages(field: &str, value: &str, count: usize) -> Result<String, ToolError> {
    let arguments = ["--output=cat".to_owned(), format!("--lines={count}"), format!("{field}={value}")];
    Ok(query(&arguments, MESSAGE_LIMITS).await?.join("\n"))
}
