//! Carries out repair steps: runs a command with a time limit, or moves or copies files aside ([`aside`]).
//!
//! `up` calls these functions directly. Under systemd, `zeta-bft-root rung INSTANCE` calls [`carry_out`] as root in its
//! own unit. The instance name only selects a step; the action comes from root's configuration.

use crate::policy::{RootPolicy, Subject};
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use zeta_bft_host::ownership::FileSystemView;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::process_group::{self, KillOnDrop};
use zeta_bft_host::trusted_command::{self, UntrustedFile};
use zeta_bft_policy::action::{Action, RungPolicy};
use zeta_bft_policy::never::{self, AllowedDirectories, AsideMode, ForbiddenStep};
use zeta_bft_policy::steps::{self, PersonaStep};

mod aside;
pub mod persona;
pub mod runbook;
pub use aside::{AsideTarget, MoveOrCopy, copy_file, move_file};

/// The most bytes of a command's output that an error quotes. A receipt keeps only the error's first 4 KiB, and must
/// not lose the output's last line.
const MAX_QUOTED_BYTES: usize = 3072;

/// Why a repair step failed.
#[derive(Debug, thiserror::Error)]
pub enum RungError {
    #[error("the configuration has no step for the unit instance `{0}`")]
    Unknown(String),
    /// The step is on the list of forbidden actions.
    #[error("refusing to run the step of the unit instance `{rung}`: {why}")]
    Refused { rung: String, why: ForbiddenStep },
    #[error("the command is empty")]
    NoCommand,
    /// A command could not be started or waited for.
    #[error("cannot run `{program}`: {source}")]
    NotRun { program: String, source: io::Error },
    /// A user other than root could replace the program.
    #[error("refusing to run `{}` as root: {} {} (fix: {})", .0.program.display(), .0.offending_path.display(), .0.why, .0.fix)]
    NotRoots(UntrustedFile),
    #[error("`{program}` failed with {how}: {}", output_tail(output))]
    Failed {
        program: String,
        /// Exit status or signal.
        how: String,
        output: String,
    },
    /// A command exceeded its time limit, and its process group was killed.
    #[error("`{program}` timed out and was killed after {limit:?}: {}", output_tail(output))]
    OverTime { program: String, limit: Duration, output: String },
    #[error("{path} is outside the allowed directories ({allowed})")]
    Outside { path: PathBuf, allowed: String },
    /// The path resolves to a location that no step may change.
    #[error("{} resolves to {real}: {why}", path.display())]
    Never {
        /// The path as written in the configuration.
        path: PathBuf,
        /// The resolved path.
        real: String,
        why: ForbiddenStep,
    },
    /// A copy would fill the file system.
    #[error(
        "not enough space to copy {path}: it holds {bytes} bytes and {free} are free. Free up at least twice its size"
    )]
    NoRoom {
        path: PathBuf,
        /// The total size of the files to copy.
        bytes: u64,
        /// Free bytes on the destination's file system.
        free: u64,
    },
    #[error("cannot move or copy {path}: {source}")]
    Aside { path: PathBuf, source: io::Error },
}

/// Describes an exit status, such as `exit status 1` or `signal 9`.
pub fn describe_exit(code: Option<i32>, signal: Option<i32>) -> String {
    match (code, signal) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "an unknown status".into(),
    }
}

/// Finds the repair step with this instance name, among the steps that run in a systemd unit of their own.
pub(super) fn find_step_by_instance<'a>(
    policy: &'a RootPolicy,
    instance: &str,
) -> Option<(&'a Subject, &'a RungPolicy)> {
    policy.subjects.iter().find_map(|subject| {
        let number =
            (0..subject.ladder.len()).find(|number| steps::instance_name(&subject.name, *number) == instance)?;
        let step = &subject.ladder[number];
        steps::runs_in_own_unit(&step.action).then_some((subject, step))
    })
}

/// Runs the repair step identified by `instance`, the part of its systemd unit name after `@`. Returns the command's
/// output, or a list of the files moved or copied.
///
/// `program` is the `zeta-bft` executable, which a rollback runs as the persona.
pub async fn carry_out(
    policy: &RootPolicy,
    paths: &Paths,
    program: &Path,
    instance: &str,
) -> Result<String, RungError> {
    let (subject, rung) =
        find_step_by_instance(policy, instance).ok_or_else(|| RungError::Unknown(instance.to_owned()))?;
    let allowed = AllowedDirectories { state: paths.state(), k3s: &subject.k3s_data };
    // Repeat the check for forbidden commands and paths, because the operator may never have run `check-config`.
    never::check_step(rung, allowed).map_err(|why| RungError::Refused { rung: instance.to_owned(), why })?;

    if let Some(step) = PersonaStep::from_action(&rung.action) {
        let mut command = persona::build_command(step, subject.name.as_str(), program, paths.dir());
        if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
            let name = rung.action.command().map_or_else(|| rung.action.name().to_owned(), |argv| argv.join(" "));
            persona::switch_user(&mut command, subject)
                .await
                .map_err(|source| RungError::NotRun { program: name, source })?;
        }
        return run_with_limit(command, rung.action.extra_time_limit()).await;
    }

    match &rung.action {
        Action::Run { argv, limit } => {
            // Check that only root can change the program. Skip this with `--dir`, where the configuration belongs to
            // the calling user and there is no privilege to protect.
            if ServiceManager::for_paths(paths) == ServiceManager::Systemd && rustix::process::geteuid().is_root() {
                check_root_may_run(&FileSystemView::this(), argv)?;
            }
            run_with_limit(plain_command(argv)?, *limit).await
        }
        Action::MoveAside { path } => aside::put_aside(allowed, path, AsideMode::Move),
        Action::CopyAside { path } => aside::put_aside(allowed, path, AsideMode::Copy),
        Action::Restart
        | Action::ResetFailed
        | Action::Stop
        | Action::Page
        | Action::Rollback { .. }
        | Action::RunAsPersona { .. } => Err(RungError::Unknown(instance.to_owned())),
    }
}

/// Builds the command of a `run` step that has no `user` setting.
pub fn plain_command(argv: &[String]) -> Result<Command, RungError> {
    let (program, args) = argv.split_first().ok_or(RungError::NoCommand)?;
    let mut command = Command::new(program);
    command.args(args);
    Ok(command)
}

/// Runs a command with a time limit. Processes that it leaves behind are killed when the step's unit stops.
async fn run_with_limit(command: Command, limit: Duration) -> Result<String, RungError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let not_run = |source| RungError::NotRun { program: program.clone(), source };
    let (mut child, output) = process_group::spawn(command.into()).map_err(not_run)?;

    let ended = tokio::time::timeout(limit, child.wait()).await;
    if ended.is_err() {
        drop(KillOnDrop::new(&child));
        // Also kill the command directly, because it may have left its process group.
        let _ = child.kill().await;
    }

    let output = output.finish().await;
    match ended {
        Ok(Ok(status)) if status.success() => Ok(output),
        Ok(Ok(status)) => {
            Err(RungError::Failed { program, how: describe_exit(status.code(), status.signal()), output })
        }
        Ok(Err(source)) => Err(RungError::NotRun { program, source }),
        Err(_) => Err(RungError::OverTime { program, limit, output }),
    }
}

/// Checks that root may run `argv`: no other user can modify the program, or a file that it names.
pub fn check_root_may_run(file_system: &FileSystemView, argv: &[String]) -> Result<(), RungError> {
    let (program, arguments) = argv.split_first().ok_or(RungError::NoCommand)?;
    trusted_command::check_only_root_can_change(file_system, program, arguments).map_err(RungError::NotRoots)
}

/// The end of a command's output, at most [`MAX_QUOTED_BYTES`] bytes long.
fn output_tail(output: &str) -> &str {
    match output.len().saturating_sub(MAX_QUOTED_BYTES) {
        0 => output,
        surplus => zeta_bft_host::text::drop_partial_start(&output[output.ceil_char_boundary(surplus)..]),
    }
}
