//! Finds and kills the wrapper's descendants.
//!
//! The wrapper is a subreaper: any process that a tick leaves behind becomes its child when that process's parent
//! exits, whatever its session or process group. A tick's processes are therefore all gone when the wrapper has no
//! child left. The one exception is a command that runs concurrently with ticks but belongs to none ([`SparedChild`]).

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, waitpid,
};
use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::process::Child;
use zeta_bft_backend::children::list_children;

/// The time between SIGTERM and SIGKILL.
const TERM_GRACE: Duration = Duration::from_millis(1500);
/// How long to keep sending SIGKILL. Only another user's process, or a process stuck in the kernel, survives this long.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A guard that exempts a child process and its descendants from being killed at the end of each tick. Dropping the
/// guard kills them.
pub(crate) struct SparedChild(Pid);

impl SparedChild {
    /// Exempts `child` from the clean-up after each tick. `child` must lead its own process group.
    pub(crate) fn new(child: &Child) -> Option<Self> {
        let pid = Pid::from_raw(child.id()?.try_into().ok()?)?;
        spared_pids().push(pid);
        Some(Self(pid))
    }
}

impl Drop for SparedChild {
    fn drop(&mut self) {
        for pid in with_descendants(children_of(self.0).unwrap_or_default()) {
            let _ = kill_process(pid, Signal::KILL);
        }
        // Killing the process group misses orphans that have left it. The clean-up after the next tick kills those.
        let _ = kill_process_group(self.0, Signal::KILL);
        spared_pids().retain(|pid| *pid != self.0);
    }
}

fn spared_pids() -> MutexGuard<'static, Vec<Pid>> {
    static SPARED: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
    SPARED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// This process's children, except those that a [`SparedChild`] guard exempts from the clean-up after each tick.
fn tick_children() -> Vec<Pid> {
    children_of(getpid()).unwrap_or_default().into_iter().filter(|pid| !spared_pids().contains(pid)).collect()
}

/// All processes of the running tick.
pub(super) fn tick_processes() -> Vec<Pid> {
    with_descendants(tick_children())
}

/// Makes this process a subreaper. Fails if the kernel refuses, or cannot list children (`CONFIG_PROC_CHILDREN`).
pub(crate) fn become_subreaper() -> std::io::Result<()> {
    set_child_subreaper(Some(getpid()))?;
    children_of(getpid()).map(drop)
}

/// Kills and reaps all descendants except those of a [`SparedChild`]: SIGTERM first, then SIGKILL after [`TERM_GRACE`].
/// Returns the number of survivors.
///
/// `leader` is the tick's first process, unless it was already reaped. A thousand processes can take seconds to end,
/// and the heartbeats run on the same thread, so this yields after each process.
pub(crate) async fn kill_descendants(mut leader: Option<&mut Child>) -> usize {
    let began = zeta_bft_host::clock::now();
    let mut last_signal = None;
    loop {
        if let Some(child) = &mut leader
            && matches!(child.try_wait(), Ok(Some(_)))
        {
            leader = None;
        }
        reap_orphans(leader.as_deref()).await;

        let remaining = tick_processes();
        let elapsed = zeta_bft_host::clock::now().saturating_since(began);
        let gives_up = last_signal == Some(Signal::KILL) && elapsed > TERM_GRACE + KILL_TIMEOUT;
        if remaining.is_empty() || gives_up {
            return remaining.len();
        }

        let signal = match (last_signal, elapsed > TERM_GRACE) {
            (None, _) => Some(Signal::TERM),
            (Some(_), true) => Some(Signal::KILL),
            (Some(_), false) => None,
        };
        if let Some(signal) = signal {
            for pid in remaining {
                // Ignore errors: the process may have exited or belong to another user. The next round checks again.
                let _ = kill_process(pid, signal);
                tokio::task::yield_now().await;
            }
            last_signal = Some(signal);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reaps exited children, except `leader`, which tokio waits for.
pub(crate) async fn reap_orphans(leader: Option<&Child>) {
    let leader = leader.and_then(Child::id).and_then(|pid| i32::try_from(pid).ok());
    for pid in tick_children() {
        if Some(pid.as_raw_nonzero().get()) != leader {
            let _ = waitpid(Some(pid), WaitOptions::NOHANG);
            tokio::task::yield_now().await;
        }
    }
}

/// Adds the descendants of the given processes. A process that forks during the scan may be missed.
fn with_descendants(mut found: Vec<Pid>) -> Vec<Pid> {
    let mut seen: HashSet<Pid> = found.iter().copied().collect();
    let mut next = 0;
    while let Some(pid) = found.get(next).copied() {
        next += 1;
        for child in children_of(pid).unwrap_or_default() {
            if seen.insert(child) {
                found.push(child);
            }
        }
    }
    found
}

fn children_of(parent: Pid) -> std::io::Result<Vec<Pid>> {
    let children = list_children(parent.as_raw_nonzero().get().unsigned_abs())?;
    Ok(children.into_iter().filter_map(|pid| Pid::from_raw(pid.try_into().ok()?)).collect())
}
