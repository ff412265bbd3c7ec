//! Lists and kills a process's children.

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use std::time::Duration;
use zeta_bft_host::clock;

/// The children of all threads of `parent`, including zombies. Fails on a kernel without `CONFIG_PROC_CHILDREN`.
pub fn list_children(parent: u32) -> std::io::Result<Vec<u32>> {
    let mut lists = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))?;
    for thread in std::fs::read_dir(format!("/proc/{parent}/task"))? {
        let thread = thread?.path();
        if !thread.ends_with(parent.to_string()) {
            // Ignore a read error, because the thread may have exited since the listing.
            lists += &std::fs::read_to_string(thread.join("children")).unwrap_or_default();
        }
    }
    Ok(lists.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect())
}

/// Kills and reaps all children of this process, which must be a subreaper, and repeats that as it inherits theirs.
/// Returns how many are left after five seconds. Only a process that is stuck in the kernel outlasts that.
pub async fn kill_descendants() -> std::io::Result<usize> {
    let deadline = clock::now() + Duration::from_secs(5);
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let children = list_children(std::process::id())?;
        if children.is_empty() || clock::now() > deadline {
            return Ok(children.len());
        }

        for child in children.into_iter().filter_map(|pid| Pid::from_raw(i32::try_from(pid).ok()?)) {
            // Killing by pid is safe: the child is not reaped yet, so its pid cannot have been reused.
            let _ = kill_process(child, Signal::KILL);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
