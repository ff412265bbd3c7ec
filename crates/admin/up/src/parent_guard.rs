//! The parent-death guard: kills a `run` step when `up` exits.
//!
//! Daemons watch `up` themselves ([`super::parent`]), but an operator's command does not. So `up` runs the command
//! through `zeta-bft leash --parent PID -- COMMAND`, which forwards the exit status and kills the process tree if `up`
//! exits. Otherwise the command could run past its timeout, and overlap with a repair by the next `up`.

use super::parent::watch_parent;
use rustix::process::{WaitOptions, WaitStatus};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::pin::pin;
use std::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use zeta_bft_backend::children::kill_descendants;

/// The name of the hidden subcommand that runs this guard.
pub(crate) const SUBCOMMAND: &str = "leash";

/// How a command that ran under the guard has ended.
#[derive(Clone, Copy, Debug)]
pub enum GuardOutcome {
    Ended(WaitStatus),
    /// The parent exited, so the command and its descendants were killed.
    Cut {
        /// The number of processes that survived the kill.
        left: usize,
    },
}

/// Wraps `command` so that it is killed when this process exits. `program` is the zeta-bft binary, which supervises it.
/// The arguments and environment are copied, but the caller must set standard output and error on the result.
pub(crate) fn guarded_command(program: &Path, command: &Command) -> Command {
    let mut guarded = Command::new(program);
    guarded.args([SUBCOMMAND, "--parent", &std::process::id().to_string(), "--"]);
    guarded.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => guarded.env(name, value),
            None => guarded.env_remove(name),
        };
    }
    guarded
}

/// Runs a command until it exits. If the process `parent` exits first, kills the command and its descendants. Needs a
/// tokio runtime, and must be the only code in this process that starts children.
pub async fn run(parent: u32, program: &OsStr, args: &[OsString]) -> io::Result<GuardOutcome> {
    // Become a subreaper, so that the command's orphans become our children and can be found and killed, even if they
    // are in another session.
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    let mut child_exits = signal(SignalKind::child())?;
    let mut parent_exit = pin!(watch_parent(Some(parent)));

    // Do not start the command if the parent has already exited.
    tokio::select! {
        biased;
        watched = &mut parent_exit => return watched.map(|()| GuardOutcome::Cut { left: 0 }),
        () = std::future::ready(()) => {}
    }

    let command_pid = Command::new(program).args(args).spawn()?.id();
    loop {
        if let Some(status) = reap_children(command_pid) {
            return Ok(GuardOutcome::Ended(status));
        }
        tokio::select! {
            _ = child_exits.recv() => {}
            watched = &mut parent_exit => {
                let left = kill_descendants().await?;
                return watched.map(|()| GuardOutcome::Cut { left });
            }
        }
    }
}

/// Reaps every exited child. Returns the status of `command_pid` if it is among them.
fn reap_children(command_pid: u32) -> Option<WaitStatus> {
    let mut leader_status = None;
    while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
        if pid.as_raw_pid().unsigned_abs() == command_pid {
            leader_status = Some(status);
        }
    }
    leader_status
}
