//! Lists the children of a process from `/proc/PID/task/*/children`, for which `procfs-core` has no parser.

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
