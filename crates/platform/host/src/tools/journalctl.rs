//! Reads the system journal with `journalctl`.

use super::{Limits, ToolError};
use std::time::Duration;

/// For a caller that parses the output as it arrives, and so starts from [`super::command`].
pub const PROGRAM: &str = "journalctl";
const MESSAGE_LIMITS: Limits = Limits { lines: usize::MAX, bytes: 256 * 1024, time: Duration::from_secs(30) };

/// The first lines of a query. `arguments` are options and matches, as in journalctl(1).
pub async fn query(arguments: &[String], limits: Limits) -> Result<Vec<String>, ToolError> {
    super::lines(super::command(PROGRAM).arg("--quiet").args(arguments), limits).await
}

/// The text of the last `count` entries whose `field` has this `value`, oldest first. It is not masked.
pub async fn last_messages(field: &str, value: &str, count: usize) -> Result<String, ToolError> {
    let arguments = ["--output=cat".to_owned(), format!("--lines={count}"), format!("{field}={value}")];
    Ok(query(&arguments, MESSAGE_LIMITS).await?.join("\n"))
}
