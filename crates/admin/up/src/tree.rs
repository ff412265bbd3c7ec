//! Reads the process tree from `/proc`, and finds the unit invocation that an orphan came from.

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use zeta_bft_backend::children::list_children;
use zeta_bft_core::protocol::types::InvocationId;

/// The environment variable that `up`, like systemd, sets for every unit and command. Child processes inherit it.
pub(crate) const INVOCATION_ENV: &str = "INVOCATION_ID";

/// The children of `parent`, excluding zombies.
///
/// # Errors
/// If the kernel lacks `CONFIG_PROC_CHILDREN`. Wrappers need that option too.
pub(crate) fn live_children(parent: u32) -> std::io::Result<Vec<u32>> {
    live_children_except(parent, |_| false)
}

/// The children of `parent`, excluding zombies and the pids for which `is_known` is true.
pub(super) fn live_children_except(parent: u32, is_known: impl Fn(&u32) -> bool) -> std::io::Result<Vec<u32>> {
    let is_alive = |pid: &u32| read_stat(*pid).is_some_and(|stat| !matches!(stat.state, 'Z' | 'X'));
    let unknown = || Ok::<_, std::io::Error>(list_children(parent)?.into_iter().filter(|pid| !is_known(pid)));
    let (mut alive, exited): (Vec<_>, Vec<_>) = unknown()?.partition(is_alive);
    // List the children again, because `parent` inherits the orphans of a child that has just exited. Those orphans may
    // have exited too and left orphans of their own. Return them anyway, so that the caller scans again.
    if !exited.is_empty() {
        let adopted: Vec<_> = unknown()?.filter(|pid| !alive.contains(pid) && !exited.contains(pid)).collect();
        alive.extend(adopted);
    }
    Ok(alive)
}

/// Whether `pid` is `ancestor` or one of its descendants. Follows at most 64 parents.
pub(crate) fn descends_from(pid: u32, ancestor: u32) -> bool {
    // The process tree can change during the walk, so limit the number of steps.
    let mut current = pid;
    for _ in 0..64 {
        if current == ancestor {
            return true;
        }
        match read_stat(current) {
            Some(stat) if stat.ppid > 1 => current = stat.ppid.cast_unsigned(),
            _ => return false,
        }
    }
    false
}

pub(crate) fn is_process_group_leader(pid: u32) -> bool {
    read_stat(pid).is_some_and(|stat| stat.pgrp.cast_unsigned() == pid)
}

/// Where a process came from, according to its environment. A process can forge this.
pub(crate) enum ProcessOrigin {
    Invocation(InvocationId),
    Unknown,
    /// The process is in the middle of an `exec` or an exit, when its environment reads as empty or cut short.
    NotYetReadable,
}

/// Finds the invocation that the process `pid` came from, by reading its environment.
pub(crate) fn read_origin(pid: u32) -> ProcessOrigin {
    let Ok(environ) = std::fs::read(format!("/proc/{pid}/environ")) else { return ProcessOrigin::Unknown };

    match parse_invocation(&environ) {
        Some(invocation) => ProcessOrigin::Invocation(invocation),
        // The variable is really absent only if the whole environment was read.
        None if environment_size(pid) == u64::try_from(environ.len()).ok() => ProcessOrigin::Unknown,
        None => ProcessOrigin::NotYetReadable,
    }
}

/// The invocation ID in `environ`, the NUL-separated contents of `/proc/PID/environ`.
fn parse_invocation(environ: &[u8]) -> Option<InvocationId> {
    let value = environ
        .split(|byte| *byte == 0)
        .find_map(|line| line.strip_prefix(INVOCATION_ENV.as_bytes())?.strip_prefix(b"="))?;
    InvocationId::from_slice(&data_encoding::HEXLOWER.decode(value).ok()?)
}

/// The size of the process's environment in bytes. `None` during an `exec`, which sets `startcode` only after it has
/// set up the environment.
fn environment_size(pid: u32) -> Option<u64> {
    let stat = read_stat(pid).filter(|stat| stat.startcode != 0)?;
    stat.env_end?.checked_sub(stat.env_start?)
}

pub(super) fn read_stat(pid: u32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_descends_from_its_parent_but_not_from_an_unrelated_process() {
        let me = std::process::id();
        let parent = std::os::unix::process::parent_id();
        assert!(descends_from(me, me) && descends_from(me, parent));
        assert!(!descends_from(parent, me));
    }
}
