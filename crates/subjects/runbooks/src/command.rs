//! Runs the command of a runbook's check or an exec probe, as this process's user and inside its sandbox.

use std::fmt;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Component, Path};
use std::time::Duration;
use tokio::process::{Child, Command};
use zeta_bft_host::output_tail::Output;
use zeta_bft_host::ownership::Node;
use zeta_bft_host::process_group::{self, KillOnDrop};
use zeta_bft_host::systemd::bus;
use zeta_bft_host::trusted_command::{self, Untrusted};

const PATH: &str = "/usr/local/bin:/usr/bin:/bin:/run/current-system/sw/bin";

/// A command that ran to its end.
#[derive(Debug)]
pub struct Exit {
    pub code: i32,
    /// The last bytes of stdout and stderr combined. Untrusted.
    pub output: String,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "exit status {}{}", self.code, last_line(&self.output))
    }
}

/// Why a command produced no result. The error message may quote the command's output.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no result within {0:?}")]
    TimedOut(Duration),
    /// A program could not be executed, perhaps because of the sandbox.
    #[error("{0}")]
    NotExecuted(String),
    #[error("{0}")]
    Other(String),
}

/// Runs a command with a time limit. `trusted`, if given, holds the leading words of `argv` that only root may control.
/// The command is refused if another user can replace a file that they name.
pub async fn run(argv: &[String], trusted: Option<&[String]>, limit: Duration) -> Result<Exit, Error> {
    run_for(None, argv, trusted, limit).await
}

/// As [`run`], and the command also finds the Nix packages in the `PATH` of `unit`.
pub async fn run_for(
    unit: Option<&str>,
    argv: &[String],
    trusted: Option<&[String]>,
    limit: Duration,
) -> Result<Exit, Error> {
    let of_unit = match unit {
        Some(unit) => bus::search_path(unit).await.map_err(other)?,
        None => None,
    };
    let path = search_path(&[of_unit, std::env::var("PATH").ok()]);

    let argv = argv.to_vec();
    let trusted = trusted.map(<[String]>::to_vec);
    // Start the command on a blocking thread, so that a slow file system cannot stall the event loop.
    let started = tokio::task::spawn_blocking(move || start(&argv, trusted.as_deref(), &path)).await;
    let (group, mut child, output) = started.map_err(other)??;
    let ended = tokio::time::timeout(limit, child.wait()).await;
    drop((group, child));
    let output = output.finish().await;
    let status = ended.map_err(|_| Error::TimedOut(limit))?.map_err(other)?;
    match status.code() {
        // A shell exits with 126 or 127 if it cannot find or execute a program.
        Some(code @ (126 | 127)) => Err(Error::NotExecuted(Exit { code, output }.to_string())),
        Some(code) => Ok(Exit { code, output }),
        None => Err(other(format!("killed by signal {}{}", status.signal().unwrap_or_default(), last_line(&output)))),
    }
}

/// [`PATH`], then those directories of `others` that are in the read-only Nix store. The rest may belong to a persona,
/// whose programs must not run as root or with an agent's key.
fn search_path(others: &[Option<String>]) -> String {
    let is_in_store = |directory: &&str| {
        directory.starts_with("/nix/store/")
            && Path::new(directory).components().all(|part| part != Component::ParentDir)
    };
    let packages = others.iter().flatten().flat_map(|path| path.split(':')).filter(is_in_store);
    [PATH].into_iter().chain(packages).collect::<Vec<_>>().join(":")
}

fn other(error: impl ToString) -> Error {
    Error::Other(error.to_string())
}

/// Formats the last non-blank line of `output` as `: LINE`. Empty if there is no such line.
fn last_line(output: &str) -> String {
    let output = zeta_bft_untrusted::mask::mask_continuations(output);
    output.lines().rfind(|line| !line.trim().is_empty()).map(|line| format!(": {line}")).unwrap_or_default()
}

fn start(argv: &[String], trusted: Option<&[String]>, path: &str) -> Result<(KillOnDrop, Child, Output), Error> {
    std::fs::metadata(&argv[0]).map_err(other)?;
    // Refuse a program that a non-root user can replace. Every agent runs it, and it can read that agent's signing key.
    // A user who can replace it would thus control all votes.
    if let Some(trusted) = trusted {
        let (program, arguments) = trusted.split_first().ok_or_else(|| Error::Other("the command is empty".into()))?;
        trusted_command::check(&Node::this(), program, arguments).map_err(|Untrusted { step, why, fix, .. }| {
            Error::Other(format!(
                "refused: {} {why}. Fix: {fix}; or if it only holds data, read it from a root-owned script",
                step.display()
            ))
        })?;
    }

    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).env_clear().env("PATH", path);
    command.envs(std::env::var_os("TMPDIR").map(|directory| ("TMPDIR", directory)));
    let (child, output) = process_group::spawn(command).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => Error::NotExecuted(error.to_string()),
        _ => other(error),
    })?;
    Ok((KillOnDrop::new(&child), child, output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_the_output_is_masked_if_it_continues_a_secret() {
        let exit = Exit { code: 1, output: "cannot parse:\npassword: |\n  swordfish\n".to_owned() };
        assert_eq!(exit.to_string(), "exit status 1:   [masked]");
    }

    #[test]
    fn a_check_finds_a_personas_nix_packages_but_nothing_that_the_persona_can_write() {
        let persona = "/nix/store/a-claude/bin:/var/lib/zeta/otto/.local/bin::.:/nix/store/../../tmp".to_owned();
        assert_eq!(search_path(&[Some(persona), None]), format!("{PATH}:/nix/store/a-claude/bin"));
    }
}
