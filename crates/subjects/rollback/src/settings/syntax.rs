//! Checks the syntax of shell commands.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// The exit status of these shells after a syntax error.
const SYNTAX_ERROR: i32 = 2;
const SHELLS: [&str; 3] = ["bash", "dash", "sh"];

/// Whether `shell` finds a syntax error in `text`. It only parses the text, and runs none of it.
pub(super) fn is_rejected_by(shell: &str, text: &[u8]) -> bool {
    let Some(name) = SHELLS.into_iter().find(|name| Path::new(shell).ends_with(name)) else { return false };
    // Allow `extglob` patterns, because a script can turn them on as it runs.
    let options: &[&str] = if name == "bash" { &["-O", "extglob", "-n"] } else { &["-n"] };

    let mut command = Command::new(shell);
    command.args(options).env_remove("BASH_ENV").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let Ok(mut child) = command.spawn() else { return false };

    if let Some(mut stdin) = child.stdin.take() {
        // Ignore a failed write, because the shell stops reading at the first error.
        let _ = stdin.write_all(text);
    }
    child.wait().is_ok_and(|status| status.code() == Some(SYNTAX_ERROR))
}
