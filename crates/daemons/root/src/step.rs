//! Carries out repair steps: runs a command with a time limit, or moves or copies files aside ([`aside`]).
//!
//! `up` calls these functions directly. Under systemd, `zeta-bft-root rung INSTANCE` calls [`carry_out`] as root in its own unit.
//! The instance name only selects a step; the action comes from root's configuration.

use crate::policy::{RootPolicy, Subject};
use std::collections::VecDeque;
use std::io::{self, PipeReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use zeta_bft_host::ownership::{Kind, Node, Writer, weaknesses};
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_policy::action::{Action, RungPolicy};
use zeta_bft_policy::never::{self, Aside, Grounds, Never};
use zeta_bft_policy::steps::{self, PersonaStep};

mod aside;
pub mod persona;
pub mod runbook;
pub use aside::{Place, Put, copy_file, move_file};

/// Bytes kept from the end of a command's output.
pub const OUTPUT_MAX: usize = 4096;
/// How long to wait for remaining output after the command has exited.
const OUTPUT_WAIT: Duration = Duration::from_millis(200);

/// Why a repair step failed.
#[derive(Debug, thiserror::Error)]
pub enum RungError {
    #[error("the configuration has no rung `{0}`")]
    Unknown(String),
    /// The step is on the list of forbidden actions.
    #[error("refusing to run rung `{rung}`: {why}")]
    Refused { rung: String, why: Never },
    #[error("the command is empty")]
    NoCommand,
    /// A command could not be started or waited for.
    #[error("cannot run `{program}`: {source}")]
    NotRun { program: String, source: io::Error },
    /// A user other than root could replace the program.
    #[error("refusing to run `{}` as root: {} {why} (fix: {fix})", program.display(), step.display())]
    NotRoots {
        program: PathBuf,
        /// The offending directory, link or file on the program's path.
        step: PathBuf,
        why: String,
        /// A command or edit that makes the path writable by root only.
        fix: String,
    },
    #[error("`{program}` failed with {how}: {output}")]
    Failed {
        program: String,
        /// Exit status or signal.
        how: String,
        output: String,
    },
    /// A command exceeded its time limit, and its process group was killed.
    #[error("`{program}` timed out and was killed after {limit:?}: {output}")]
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
        why: Never,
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
pub fn how(code: Option<i32>, signal: Option<i32>) -> String {
    match (code, signal) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "an unknown status".into(),
    }
}

/// Finds the repair step with this instance name, among the steps that run in a systemd unit of their own.
pub(super) fn find<'a>(policy: &'a RootPolicy, instance: &str) -> Option<(&'a Subject, &'a RungPolicy)> {
    policy.subjects.iter().find_map(|subject| {
        let (_, step) = subject
            .ladder
            .iter()
            .enumerate()
            .find(|(number, _)| steps::instance(&subject.name, *number) == instance)?;
        steps::has_unit(&step.0.action).then_some((subject, &step.0))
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
    let (subject, rung) = find(policy, instance).ok_or_else(|| RungError::Unknown(instance.to_owned()))?;
    let grounds = Grounds { state: paths.state(), k3s: &subject.k3s_data };
    // Repeat the check for forbidden commands and paths, because the operator may never have run `check-config`.
    never::check(rung, grounds).map_err(|why| RungError::Refused { rung: instance.to_owned(), why })?;

    if let Some(step) = PersonaStep::of(&rung.action) {
        let mut command = persona::command(step, subject.name.as_str(), program, paths.dir());
        if Manager::of(paths) == Manager::Systemd {
            let name = rung.action.command().map_or_else(|| rung.action.name().to_owned(), |argv| argv.join(" "));
            persona::switch_user(&mut command, subject)
                .await
                .map_err(|source| RungError::NotRun { program: name, source })?;
        }
        return run(command, rung.action.longest()).await;
    }

    match &rung.action {
        Action::Run { argv, limit } => {
            // Check that only root can change the program. Skip this with `--dir`, where the configuration belongs to
            // the calling user and there is no privilege to protect.
            if Manager::of(paths) == Manager::Systemd && rustix::process::geteuid().is_root() {
                check_argv(&Node::this(), argv)?;
            }
            run(plain_command(argv)?, *limit).await
        }
        Action::MoveAside { path } => aside::put_aside(grounds, path, Aside::Move),
        Action::CopyAside { path } => aside::put_aside(grounds, path, Aside::Copy),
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
async fn run(command: Command, limit: Duration) -> Result<String, RungError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let not_run = |source| RungError::NotRun { program: program.clone(), source };
    let (reader, writer) = io::pipe().map_err(not_run)?;
    let second = writer.try_clone().map_err(not_run)?;

    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(writer).stderr(second).process_group(0).kill_on_drop(true);
    let mut child = command.spawn().map_err(not_run)?;
    // Close this process's copies of the pipe's write end, or the reader would never see end of file.
    drop(command);

    let output = Output::collect(reader).map_err(not_run)?;
    let ended = tokio::time::timeout(limit, child.wait()).await;
    if ended.is_err()
        && let Some(group) = child.id().and_then(|id| rustix::process::Pid::from_raw(i32::try_from(id).ok()?))
    {
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        // Also kill the command directly, because it may have left its process group.
        let _ = child.kill().await;
    }

    let output = output.finish().await;
    match ended {
        Ok(Ok(status)) if status.success() => Ok(output),
        Ok(Ok(status)) => Err(RungError::Failed { program, how: how(status.code(), status.signal()), output }),
        Ok(Err(source)) => Err(RungError::NotRun { program, source }),
        Err(_) => Err(RungError::OverTime { program, limit, output }),
    }
}

/// Checks that only root can modify the program. Does the same for each argument that is the absolute path of a file,
/// such as a script or a package.
pub fn check_argv(node: &Node, argv: &[String]) -> Result<(), RungError> {
    let (program, arguments) = argv.split_first().ok_or(RungError::NoCommand)?;
    check_program(node, program.as_ref())?;
    let paths = arguments.iter().map(Path::new).filter(|path| path.is_absolute());
    paths
        .filter(|path| node.look(path).is_ok_and(|look| look.kind == Kind::File))
        .try_for_each(|path| check_program(node, path))
}

/// Checks that only root can change or replace `program`.
fn check_program(node: &Node, program: &Path) -> Result<(), RungError> {
    let refused = |step: &Path, why, fix| {
        let program = program.to_owned();
        let step = step.to_owned();
        Err(RungError::NotRoots { program, step, why, fix })
    };
    let steps = match node.steps(program) {
        Ok(steps) => steps,
        Err(error) => return refused(program, error.to_string(), "install it, or change the step's argv".into()),
    };
    if let Some(weak) = weaknesses(&steps).first() {
        let why = match weak.writer {
            Writer::User(uid) => format!("belongs to uid {uid}"),
            Writer::Group(gid) => format!("is writable by group {gid}"),
            Writer::Everybody => "is world-writable".into(),
        };
        return refused(&weak.path, why, weak.fix());
    }
    match steps.last() {
        Some(end) if end.kind == Kind::File => Ok(()),
        _ => refused(program, "is not a regular file".into(), "change the step's argv".into()),
    }
}

/// Collects the last [`OUTPUT_MAX`] bytes of a command's output.
#[derive(Debug)]
pub struct Output {
    tail: Arc<Mutex<VecDeque<u8>>>,
    reader: tokio::task::JoinHandle<()>,
}

impl Output {
    /// Starts reading the pipe in a background task.
    pub fn collect(from: PipeReader) -> io::Result<Self> {
        let mut pipe = pipe::Receiver::from_owned_fd(from.into())?;
        let tail = Arc::new(Mutex::new(VecDeque::with_capacity(OUTPUT_MAX)));
        let into = Arc::clone(&tail);
        let reader = tokio::spawn(async move {
            let mut chunk = [0; 4096];
            while let Ok(read @ 1..) = pipe.read(&mut chunk).await {
                let mut tail = into.lock().unwrap_or_else(PoisonError::into_inner);
                tail.extend(&chunk[..read]);
                let surplus = tail.len().saturating_sub(OUTPUT_MAX);
                tail.drain(..surplus);
            }
        });
        Ok(Self { tail, reader })
    }

    /// Waits briefly for remaining output, then returns what was collected.
    pub async fn finish(mut self) -> String {
        if tokio::time::timeout(OUTPUT_WAIT, &mut self.reader).await.is_err() {
            self.reader.abort();
        }
        let mut tail = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        let is_cut = tail.len() == OUTPUT_MAX;
        let output = String::from_utf8_lossy(tail.make_contiguous());
        if is_cut { zeta_bft_host::text::after_cut(&output) } else { &output }.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_host::ownership::fixture::Tree;

    #[test]
    fn root_refuses_a_program_that_another_user_can_replace() {
        let tree = || Tree::new().file("/usr/bin/tar", "x").link("/bin", "usr/bin").mode("/usr/bin/tar", 0o755);
        let check = |tree: &Tree| check_program(&tree.node(), Path::new("/bin/tar"));
        check(&tree()).unwrap();
        let step = |tree: Tree| match check(&tree).unwrap_err() {
            RungError::NotRoots { step, fix, .. } => {
                (step.display().to_string(), fix.rsplit('`').nth(1).unwrap_or_default().to_owned())
            }
            other => panic!("{other}"),
        };
        assert_eq!(step(tree().mode("/usr", 0o775).owner("/usr", 0, 50)), ("/usr".into(), "chmod g-w /usr".into()));
        assert_eq!(step(tree().mode("/usr/bin/tar", 0o757)).0, "/usr/bin/tar");
        assert_eq!(step(tree().owner("/usr/bin", 1001, 0)), ("/usr/bin".into(), "chown -h root /usr/bin".into()));
        assert_eq!(step(tree().mode("/", 0o1777).owner("/bin", 1001, 0)).0, "/bin", "the link's owner can replace it");
        assert_eq!(step(tree().gone("/usr/bin/tar")).0, "/bin/tar");
        // A group-writable directory with the sticky bit, like /nix/store, is accepted: others cannot replace its
        // entries.
        check(&tree().mode("/usr", 0o1775)).unwrap();
    }
}
