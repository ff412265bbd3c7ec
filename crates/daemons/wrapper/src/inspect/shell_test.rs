//! Tests the persona's shell as its CLI starts it. A shell that exits in a start-up file looks like a failing command.

use crate::process::CommandRunner;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_harness::settings_files::SHELL_FILES;
use zeta_bft_harness::{Harness, ProcessEnd, ToolUse};
use zeta_bft_host::files;
use zeta_bft_judge::shorten_line;
use zeta_bft_rollback::home::cli_home;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const SUCCESS_MARKER: &str = "zeta-bft-shell-works";
const MAX_ERROR_CHARS: usize = 110;

#[derive(Debug, Default)]
pub(crate) struct ShellTest {
    /// The stamp of the start-up files with which the last test passed.
    passed_stamp: Option<u64>,
}

impl ShellTest {
    /// Tests the shell after a tick in which a command failed or its start-up files changed, unless a command has shown
    /// that it works. Returns how the test failed.
    pub(crate) async fn run_if_needed(
        &mut self,
        cli: Option<Harness>,
        tools: ToolUse,
        runner: &CommandRunner<'_>,
    ) -> Option<String> {
        if tools.shell_has_printed_output {
            return None;
        }
        let stamp = tokio::task::spawn_blocking(stamp_startup_files).await.ok()?;
        if tools.shell.failed == 0 && self.passed_stamp == Some(stamp) {
            return None;
        }

        let shell = shell_program(cli);
        let argv = [shell.clone(), shell_flags(cli).to_owned(), format!("echo {SUCCESS_MARKER}")];
        let run = runner.run_check(&argv, TEST_TIMEOUT).await?;
        let has_passed = run.capture.stdout().lines().iter().any(|line| line.ends_with(SUCCESS_MARKER));
        self.passed_stamp = has_passed.then_some(stamp);

        // A time-out or a kill may be the host's load.
        let ProcessEnd::Exited(status) = run.ended else { return None };
        if has_passed {
            return None;
        }

        let error =
            run.error_line().map(|line| format!(": {}", shorten_line(&line, MAX_ERROR_CHARS))).unwrap_or_default();
        Some(format!("`{shell} {}` exits with {status} before it runs a command{error}", shell_flags(cli)))
    }
}

/// A hash of the metadata of the shell's start-up files, which changes when one is edited.
fn stamp_startup_files() -> u64 {
    let home = cli_home();
    let paths = SHELL_FILES.iter().map(|name| home.join(name)).chain(std::env::var_os("BASH_ENV").map(PathBuf::from));
    files::metadata_hash(paths)
}

fn uses_login_shell(cli: Option<Harness>) -> bool {
    cli.is_none_or(|cli| cli.adapter().uses_login_shell)
}

/// The shell to test: `$SHELL` if the CLI uses a login shell and that is bash or zsh, or else bash, or else sh.
fn shell_program(cli: Option<Harness>) -> String {
    if let Ok(path) = std::env::var("SHELL")
        && uses_login_shell(cli)
        && (path.ends_with("/bash") || path.ends_with("/zsh"))
    {
        return path;
    }

    let fallback = if which::which("bash").is_ok() { "bash" } else { "sh" };
    fallback.to_owned()
}

fn shell_flags(cli: Option<Harness>) -> &'static str {
    if uses_login_shell(cli) { "-lc" } else { "-c" }
}
