//! The parent-death guard: kills a `run` step or page command when `up` exits.
//!
//! Daemons watch `up` themselves ([`super::parent`]), but an operator's command does not. So `up` runs the command
//! through `zeta-bft leash --parent PID -- COMMAND`, which forwards the exit status and kills the process tree if `up`
//! exits. Otherwise the command could run past its timeout, and overlap with a repair by the next `up`.

use super::parent::watch_parent;
use super::tree;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The name of the hidden subcommand that runs this guard.
pub(crate) const SUBCOMMAND: &str = "leash";
/// Time limit for killing the command's processes after `up` exits. Only a process stuck in the kernel outlasts it.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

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

/// Kills all children, repeating as their own children are reparented to us. Returns how many survived.
async fn kill_descendants() -> io::Result<usize> {
    let began = zeta_bft_host::clock::now();
    loop {
        // No child has pid 0: this only reaps.
        reap_children(0);
        let children = tree::live_children(std::process::id())?;
        if children.is_empty() || zeta_bft_host::clock::now().saturating_since(began) > KILL_TIMEOUT {
            return Ok(children.len());
        }
        for child in children.into_iter().filter_map(|pid| Pid::from_raw(i32::try_from(pid).ok()?)) {
            // Killing by pid is safe: the child is not reaped yet, so its pid cannot have been reused.
            let _ = rustix::process::kill_process(child, Signal::KILL);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
