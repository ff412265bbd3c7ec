//! Decides whether a hook's script is damaged. Restoring the script keeps the hook in force; removing the hook would not.

use super::diagnosis::Diagnosis;
use super::hooks::HookScript;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use zeta_bft_harness::script_interpreter;
use zeta_bft_status::settings_note::Damage;

/// The exit status of these shells after a syntax error.
const SYNTAX_ERROR: i32 = 2;
const SHELLS: [&str; 3] = ["bash", "dash", "sh"];

impl HookScript {
    /// Finds damage that needs no failed tick as proof. `good` is the script's copy.
    pub fn diagnose(&self, good: &[u8]) -> Option<Diagnosis> {
        self.file.path().symlink_metadata().is_err().then(|| replacement(Damage::Script, good))
    }

    /// Prepares to try the copy. A changed script that can run may be a stricter guard.
    pub fn suspect(&self, good: &[u8], content: &[u8]) -> Diagnosis {
        if self.has_syntax_error(content) {
            replacement(Damage::Script, good)
        } else {
            Diagnosis { may_loosen: true, ..replacement(Damage::Changed, good) }
        }
    }

    /// Only shell scripts are checked. Other interpreters end with status 1, which blocks no tool.
    pub fn has_syntax_error(&self, content: &[u8]) -> bool {
        let text = String::from_utf8_lossy(content);
        let interpreter = self.interpreter.as_deref().or_else(|| script_interpreter(&text));
        interpreter.is_some_and(|shell| is_rejected_by(shell, content))
    }
}

fn replacement(damage: Damage, good: &[u8]) -> Diagnosis {
    Diagnosis { lacks_restriction: true, ..Diagnosis::new(damage, Some(good.to_vec())) }
}

/// Whether `shell` finds a syntax error in `text`. It only parses the text, and runs none of it.
pub(super) fn is_rejected_by(shell: &str, text: &[u8]) -> bool {
    let Some(name) = SHELLS.into_iter().find(|name| Path::new(shell).ends_with(name)) else { return false };
    // A script can turn this syntax on as it runs.
    let options: &[&str] = if name == "bash" { &["-O", "extglob", "-n"] } else { &["-n"] };

    let mut command = Command::new(shell);
    command.args(options).env_remove("BASH_ENV").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let Ok(mut child) = command.spawn() else { return false };

    // The shell stops reading at the first error.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(text));
    child.wait().is_ok_and(|status| status.code() == Some(SYNTAX_ERROR))
}
