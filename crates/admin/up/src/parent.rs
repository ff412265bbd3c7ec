//! Makes a daemon started by `up` exit when `up` does.
//!
//! `up` passes `--parent PID`. The child waits on a pidfd for that process and then shuts down as after SIGTERM.
//! `PR_SET_PDEATHSIG` is not used, because it would have to be set between fork and exec, which needs unsafe code.

use crate::tree;
use rustix::process::{Pid, PidfdFlags, getppid, pidfd_open, setpgid, setsid};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Detaches this process and its children from the terminal of `up`, as under systemd. A prompt from `git`, `ssh` or
/// `sudo` then fails at once, instead of suspending the program as a background job.
///
/// # Errors
/// If a system call fails, for example because the parent has exited.
pub fn leave_terminal() -> std::io::Result<()> {
    // Join the parent's process group first, because `setsid` fails for a group leader, and `up` started this process
    // as one.
    let group =
        parent_process_group().ok_or_else(|| std::io::Error::other("the process group of `up` is not visible"))?;
    setpgid(None, Some(group))?;
    setsid()?;
    Ok(())
}

/// Reads the parent's process group from `/proc`. Returns `None` if the group's leader is outside this PID namespace.
/// The kernel then reports the group 0, for which rustix's `getpgid` has undefined behaviour.
fn parent_process_group() -> Option<Pid> {
    let parent = tree::read_stat(std::os::unix::process::parent_id())?;
    Pid::from_raw(parent.pgrp)
}

/// Waits until the parent process `pid` exits. Returns at once if `pid` is no longer the parent. Waits forever if `pid`
/// is `None`.
///
/// # Errors
/// If no pidfd can be opened. The caller should then refuse to start.
// `with_interest` is deprecated because some types can close the descriptor while it is registered. `OwnedFd` cannot.
#[expect(deprecated)]
pub async fn watch_parent(pid: Option<u32>) -> std::io::Result<()> {
    let Some(pid) = pid else { return std::future::pending().await };
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return Ok(()) };
    let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => AsyncFd::with_interest(pidfd, Interest::READABLE)?,
        Err(rustix::io::Errno::SRCH) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    // Check that `pid` is still our parent only after opening the pidfd. That proves that the pidfd refers to the
    // parent, not to a new process that reused its pid.
    if getppid() != Some(pid) {
        return Ok(());
    }
    pidfd.readable().await.map(drop)
}
