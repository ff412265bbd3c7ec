//! Makes a daemon started by `up` exit when `up` does.
//!
//! `up` passes `--parent PID`. The child waits on a pidfd for that process and then shuts down as after SIGTERM.
//! `PR_SET_PDEATHSIG` would have to be set between fork and exec, which needs unsafe code.

use rustix::process::{Pid, PidfdFlags, getpgid, getppid, pidfd_open, setpgid, setsid};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Takes this process, and all that it starts, away from the terminal of `up`, its parent: under systemd there is none either. What
/// asks there, as `git`, `ssh` and `sudo` do, would be stopped by the kernel, since `up` has the foreground; so it fails at once.
///
/// # Errors
/// When the kernel refuses, as when the parent is gone.
pub fn leave_terminal() -> std::io::Result<()> {
    // `up` made this process the leader of a group, and who leads one cannot begin a session.
    setpgid(None, Some(getpgid(getppid())?))?;
    setsid()?;
    Ok(())
}

/// Waits until the given parent of this process is gone. Returns at once when it is gone already, or is not our parent
/// (any more); never returns with `None`.
///
/// # Errors
/// When the kernel lends no pidfd: the caller should refuse to start.
// `with_interest` is deprecated for the sake of types whose descriptor may close under it; an `OwnedFd` keeps its own open.
#[expect(deprecated)]
pub async fn watch_parent(pid: Option<u32>) -> std::io::Result<()> {
    let Some(pid) = pid else { return std::future::pending().await };
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return Ok(()) };
    let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => AsyncFd::with_interest(pidfd, Interest::READABLE)?,
        Err(rustix::io::Errno::SRCH) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    // Asked after the pidfd was taken: if it still is our parent now, the pidfd is surely its own.
    if getppid() != Some(pid) {
        return Ok(());
    }
    pidfd.readable().await.map(drop)
}
