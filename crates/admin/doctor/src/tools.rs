//! Runs system tools (`systemctl`, `timedatectl`, `sudo`, `pkaction`). An error becomes the reason for a skipped check.

use std::io::ErrorKind;
use std::time::Duration;
use zeta_bft_host::ownership::FileReadError;
use zeta_bft_host::tools::systemctl::{self, ShownProperties};
use zeta_bft_host::tools::{self, ToolError};

/// The time after which a tool is killed.
const TOOL_TIME_LIMIT: Duration = Duration::from_secs(10);

/// Runs a tool and returns its standard output, even if it exits with an error.
///
/// # Errors
/// [`FileReadError::Absent`] if the tool is not installed; [`FileReadError::Other`] if it times out, or fails without
/// any output.
pub(crate) async fn read_output(argv: &[&str]) -> Result<String, FileReadError> {
    let Some((program, arguments)) = argv.split_first() else { return Err(FileReadError::Absent) };
    tools::capture_text(tools::command(program).args(arguments), TOOL_TIME_LIMIT)
        .await
        .map_err(|error| convert_tool_error(program, arguments, error))
}

pub(crate) async fn systemctl_show(units: &[&str], properties: &str) -> Result<ShownProperties, FileReadError> {
    systemctl::show(units, properties, TOOL_TIME_LIMIT)
        .await
        .map_err(|error| convert_tool_error("systemctl", &["show"], error))
}

/// Converts a tool's failure into the reason for a skipped check. A tool that is not installed counts as absent.
fn convert_tool_error(program: &str, arguments: &[&str], error: ToolError) -> FileReadError {
    match error {
        ToolError::NotRun(error) if error.kind() == ErrorKind::NotFound => FileReadError::Absent,
        ToolError::NotRun(error) => FileReadError::Other(format!("{program}: {error}")),
        ToolError::TimedOut(limit) => FileReadError::Other(format!("{program}: timed out after {} s", limit.as_secs())),
        ToolError::Failed { stderr, .. } => {
            let stderr = zeta_bft_untrusted::safe_line(stderr.lines().next().unwrap_or_default());
            FileReadError::Other(format!("`{program} {}` failed: {stderr}", arguments.join(" ")))
        }
    }
}

/// The value of the line `KEY=VALUE` in a tool's output.
pub(crate) fn find_value<'a>(output: &'a str, key: &str) -> Option<&'a str> {
    output.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_tool_or_one_that_fails_without_output_is_an_error() {
        assert_eq!(read_output(&["no-such-program-as-this"]).await, Err(FileReadError::Absent));
        assert!(
            matches!(read_output(&["sh", "-c", "echo no >&2; exit 3"]).await, Err(FileReadError::Other(why)) if why.ends_with("failed: no"))
        );
        assert_eq!(read_output(&["sh", "-c", "echo a=b; exit 3"]).await, Ok("a=b\n".to_owned()));
    }

    #[test]
    fn a_key_value_lookup_ignores_keys_that_only_share_a_prefix() {
        assert_eq!(find_value("NTPx=1\nNTP=yes\n", "NTP"), Some("yes"));
        assert_eq!(find_value("", "NTP"), None);
    }
}
