//! Asks system tools (`systemctl`, `timedatectl`, `sudo`, `pkaction`), and words their errors for a skipped check.

use std::io::ErrorKind;
use std::time::Duration;
use zeta_bft_host::ownership::Unread;
use zeta_bft_host::tools::systemctl::{self, Properties};
use zeta_bft_host::tools::{self, ToolError};

/// The time after which a tool is killed.
const LIMIT: Duration = Duration::from_secs(10);

/// Runs a tool and returns its standard output, even if it exits with an error.
///
/// # Errors
/// [`Unread::Absent`] if the tool is not installed; [`Unread::Other`] if it times out, or fails without any output.
pub async fn ask(argv: &[&str]) -> Result<String, Unread> {
    let Some((program, arguments)) = argv.split_first() else { return Err(Unread::Absent) };
    tools::text(tools::command(program).args(arguments), LIMIT).await.map_err(|error| unread(program, arguments, error))
}

pub(crate) async fn show(units: &[&str], properties: &str) -> Result<Properties, Unread> {
    systemctl::show(units, properties, LIMIT).await.map_err(|error| unread("systemctl", &["show"], error))
}

fn unread(program: &str, arguments: &[&str], error: ToolError) -> Unread {
    match error {
        ToolError::NotRun(error) if error.kind() == ErrorKind::NotFound => Unread::Absent,
        ToolError::NotRun(error) => Unread::Other(format!("{program}: {error}")),
        ToolError::TimedOut(limit) => Unread::Other(format!("{program}: timed out after {} s", limit.as_secs())),
        ToolError::Failed { stderr, .. } => {
            let stderr = zeta_bft_untrusted::line(stderr.lines().next().unwrap_or_default());
            Unread::Other(format!("`{program} {}` failed: {stderr}", arguments.join(" ")))
        }
    }
}

/// The value of the line `KEY=VALUE` in a tool's output.
pub fn value<'a>(said: &'a str, key: &str) -> Option<&'a str> {
    said.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_tool_or_one_that_fails_without_output_is_an_error() {
        assert_eq!(ask(&["no-such-program-as-this"]).await, Err(Unread::Absent));
        assert!(
            matches!(ask(&["sh", "-c", "echo no >&2; exit 3"]).await, Err(Unread::Other(why)) if why.ends_with("failed: no"))
        );
        assert_eq!(ask(&["sh", "-c", "echo a=b; exit 3"]).await, Ok("a=b\n".to_owned()));
    }

    #[test]
    fn a_key_value_lookup_ignores_keys_that_only_share_a_prefix() {
        assert_eq!(value("NTPx=1\nNTP=yes\n", "NTP"), Some("yes"));
        assert_eq!(value("", "NTP"), None);
    }
}
