//! Runs system tools (`systemctl`, `timedatectl`, `sudo`, `pkaction`) without a shell, in the C locale, with a timeout.

use std::time::Duration;
use zeta_bft_host::ownership::Unread;
use zeta_bft_setup::systemctl::capture;

/// The time after which a tool is killed.
const LIMIT: Duration = Duration::from_secs(10);
/// A fixed search path, so that the caller's environment cannot substitute a tool. The last two entries are for NixOS.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin:/run/wrappers/bin:/run/current-system/sw/bin";

/// Runs a tool and returns its standard output, even if it exits with an error.
///
/// # Errors
/// [`Unread::Absent`] if the tool is not installed; [`Unread::Other`] if it times out, or fails without any output.
pub async fn ask(argv: &[&str]) -> Result<String, Unread> {
    let Some((program, arguments)) = argv.split_first() else { return Err(Unread::Absent) };
    let found =
        PATH.split(':').map(|folder| format!("{folder}/{program}")).find(|path| std::path::Path::new(path).exists());
    let mut command = tokio::process::Command::new(found.ok_or(Unread::Absent)?);
    command.args(arguments).env_clear().env("PATH", PATH).env("LC_ALL", "C").env("SYSTEMD_PAGER", "");
    let output = capture(&mut command, LIMIT).await.map_err(|error| Unread::Other(format!("{program}: {error}")))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if said.trim().is_empty() && !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let stderr = zeta_bft_untrusted::line(stderr.lines().next().unwrap_or_default());
        return Err(Unread::Other(format!("`{program} {}` failed: {stderr}", arguments.join(" "))));
    }
    Ok(said)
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
