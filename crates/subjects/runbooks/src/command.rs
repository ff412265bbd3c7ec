//! Runs the command of a runbook's check or an exec probe, as this process's user and inside its sandbox.

use std::fmt;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Component, Path};
use std::time::Duration;
use tokio::process::{Child, Command};
use zeta_bft_host::output_tail::OutputTail;
use zeta_bft_host::ownership::FileSystemView;
use zeta_bft_host::process_group::{self, KillOnDrop};
use zeta_bft_host::systemd::bus;
use zeta_bft_host::trusted_command::{self, UntrustedFile};

const PATH: &str = "/usr/local/bin:/usr/bin:/bin:/run/current-system/sw/bin";

/// A command that ran to its end.
#[derive(Debug)]
pub struct CommandExit {
    pub code: i32,
    /// The last bytes of stdout and stderr combined. Untrusted.
    pub output: String,
}

impl fmt::Display for CommandExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "exit status {}{}", self.code, last_line_suffix(&self.output))
    }
}

/// Why a command produced no result. The error message may quote the command's output.
#[derive(Debug, thiserror::Error)]
pub enum CommandRunError {
    #[error("no result within {0:?}")]
    TimedOut(Duration),
    /// A program could not be executed, perhaps because of the sandbox.
    #[error("{0}")]
    NotExecuted(String),
    #[error("{0}")]
    Other(String),
}

/// Runs a command with a time limit. `root_only_words`, if given, are the leading words of `argv` that only root may
/// control. The command is refused if another user can replace a file that they name.
pub async fn run(
    argv: &[String],
    root_only_words: Option<&[String]>,
    limit: Duration,
) -> Result<CommandExit, CommandRunError> {
    run_with_unit_path(None, argv, root_only_words, limit).await
}

/// Runs a command with a time limit, and lets it find the Nix packages in the `PATH` of `unit`. The command is refused
/// if a user other than root can replace a file that `root_only_words` names.
pub async fn run_with_unit_path(
    unit: Option<&str>,
    argv: &[String],
    root_only_words: Option<&[String]>,
    limit: Duration,
) -> Result<CommandExit, CommandRunError> {
    let unit_path = match unit {
        Some(unit) => bus::read_search_path(unit).await.map_err(other_error)?,
        None => None,
    };
    let path = search_path(&[unit_path, std::env::var("PATH").ok()]);

    let argv = argv.to_vec();
    let root_only_words = root_only_words.map(<[String]>::to_vec);
    // Start the command on a blocking thread, so that a slow file system cannot stall the event loop.
    let started = tokio::task::spawn_blocking(move || check_and_spawn(&argv, root_only_words.as_deref(), &path)).await;
    let (group, mut child, output) = started.map_err(other_error)??;

    let ended = tokio::time::timeout(limit, child.wait()).await;
    // Kill whatever is left of the command's process group.
    drop((group, child));
    let output = output.finish().await;

    let status = ended.map_err(|_| CommandRunError::TimedOut(limit))?.map_err(other_error)?;
    match status.code() {
        // A shell exits with 126 or 127 if it cannot find or execute a program.
        Some(code @ (126 | 127)) => Err(CommandRunError::NotExecuted(CommandExit { code, output }.to_string())),
        Some(code) => Ok(CommandExit { code, output }),
        None => Err(other_error(format!(
            "killed by signal {}{}",
            status.signal().unwrap_or_default(),
            last_line_suffix(&output)
        ))),
    }
}

/// Builds a command's `PATH`: [`PATH`], then those directories of `other_paths` that are in the read-only Nix store.
/// The rest may belong to a persona, whose programs must not run as root or with an agent's key.
fn search_path(other_paths: &[Option<String>]) -> String {
    let is_in_store = |directory: &&str| {
        directory.starts_with("/nix/store/")
            && Path::new(directory).components().all(|part| part != Component::ParentDir)
    };
    let packages = other_paths.iter().flatten().flat_map(|path| path.split(':')).filter(is_in_store);
    [PATH].into_iter().chain(packages).collect::<Vec<_>>().join(":")
}

fn other_error(error: impl ToString) -> CommandRunError {
    CommandRunError::Other(error.to_string())
}

/// Formats the last non-blank line of `output` as `: LINE`. Empty if there is no such line.
fn last_line_suffix(output: &str) -> String {
    let output = zeta_bft_untrusted::mask::mask_continuations(output);
    match output.lines().rfind(|line| !line.trim().is_empty()) {
        Some(line) => format!(": {line}"),
        None => String::new(),
    }
}

/// Checks that only root controls the files named in `root_only_words`, and starts the command in its own process
/// group.
fn check_and_spawn(
    argv: &[String],
    root_only_words: Option<&[String]>,
    search_path: &str,
) -> Result<(KillOnDrop, Child, OutputTail), CommandRunError> {
    std::fs::metadata(&argv[0]).map_err(other_error)?;
    // Refuse a program that a non-root user can replace. Every agent runs it, and it can read that agent's signing key.
    // A user who can replace it would thus control all votes.
    if let Some(root_only_words) = root_only_words {
        let (program, arguments) =
            root_only_words.split_first().ok_or_else(|| CommandRunError::Other("the command is empty".into()))?;
        trusted_command::check_only_root_can_change(&FileSystemView::this(), program, arguments).map_err(
            |UntrustedFile { offending_path: step, why, fix, .. }| {
                CommandRunError::Other(format!(
                    "refused: {} {why}. Fix: {fix}; or if it only holds data, read it from a root-owned script",
                    step.display()
                ))
            },
        )?;
    }

    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).env_clear().env("PATH", search_path);
    command.envs(std::env::var_os("TMPDIR").map(|directory| ("TMPDIR", directory)));
    let (child, output) = process_group::spawn(command).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => CommandRunError::NotExecuted(error.to_string()),
        _ => other_error(error),
    })?;
    Ok((KillOnDrop::new(&child), child, output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_the_output_is_masked_if_it_continues_a_secret() {
        let exit = CommandExit { code: 1, output: "cannot parse:\npassword: |\n  swordfish\n".to_owned() };
        assert_eq!(exit.to_string(), "exit status 1:   [masked]");
    }

    #[test]
    fn a_check_finds_a_personas_nix_packages_but_nothing_that_the_persona_can_write() {
        let persona = "/nix/store/a-claude/bin:/var/lib/zeta/otto/.local/bin::.:/nix/store/../../tmp".to_owned();
        assert_eq!(search_path(&[Some(persona), None]), format!("{PATH}:/nix/store/a-claude/bin"));
    }
}
