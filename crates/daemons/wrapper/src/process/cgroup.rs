//! Reads the statistics of the wrapper's control group, which includes its ticks. Needs cgroup v2.

use procfs_core::{FromBufRead as _, ProcessCGroups};
use std::path::{Path, PathBuf};

/// The number of OOM kills in this control group so far. `None` if the kernel does not report it.
pub(crate) fn oom_kill_count() -> Option<u64> {
    oom_kill_count_in(&own_group_dir()?)
}

/// Whether unreclaimable memory exceeds half of the control group's limit. Between ticks, this indicates files left in
/// a tmpfs `/tmp`, which count against the limit until a restart removes them.
pub(crate) fn is_memory_half_used() -> bool {
    own_group_dir().and_then(|group| is_memory_half_used_in(&group)).unwrap_or(false)
}

/// How often a new process or thread has been refused in this control group, because of `TasksMax=`.
pub(crate) fn refused_task_count() -> Option<u64> {
    read_counter(&own_group_dir()?.join("pids.events"), "max")
}

fn own_group_dir() -> Option<PathBuf> {
    parse_group_dir(Path::new("/sys/fs/cgroup"), &std::fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// The directory below `root` of the cgroup v2 that `groups`, the text of `/proc/self/cgroup`, names.
fn parse_group_dir(root: &Path, groups: &str) -> Option<PathBuf> {
    let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).ok()?;
    let unified = groups.into_iter().find(|group| group.hierarchy == 0)?;
    Some(root.join(unified.pathname.strip_prefix('/')?))
}

fn oom_kill_count_in(group: &Path) -> Option<u64> {
    read_counter(&group.join("memory.events"), "oom_kill")
}

/// Whether unreclaimable memory exceeds half of `group`'s limit. `None` if it has no limit, or has other processes.
fn is_memory_half_used_in(group: &Path) -> Option<bool> {
    // If other processes share the control group, its memory use says nothing about this wrapper. That happens under
    // `zeta-bft up` in a container.
    let processes = std::fs::read_to_string(group.join("cgroup.procs")).ok()?;
    if processes.lines().ne([std::process::id().to_string().as_str()]) {
        return None;
    }

    // Without a cgroup limit, the file says "max" and parsing gives `None`. An OOM kill then means that the whole node
    // ran out of memory, so restarting this wrapper would not help.
    let limit_in = |group: &Path| std::fs::read_to_string(group.join("memory.max")).ok()?.trim().parse::<u64>().ok();
    // The persona's slice may have a lower limit than its unit.
    let limit = group.ancestors().take(2).filter_map(limit_in).min()?;

    // Read `memory.stat`, because `memory.current` includes the page cache, which the kernel reclaims by itself.
    let stat = group.join("memory.stat");
    let unreclaimable = read_counter(&stat, "anon")? + read_counter(&stat, "shmem")?;
    Some(unreclaimable > limit / 2)
}

/// Reads one value from a file of `name number` lines.
fn read_counter(file: &Path, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let groups = "4:memory:/elsewhere\n0::/system.slice/zeta-otto.service\n";
        let group = parse_group_dir(root.path(), groups).unwrap();
        std::fs::create_dir_all(&group).unwrap();
        (root, group)
    }

    #[test]
    fn oom_kills_are_read_from_the_wrappers_cgroup_v2() {
        let (root, group) = group();
        assert!(group.ends_with("system.slice/zeta-otto.service"));
        assert_eq!(oom_kill_count_in(&group), None);
        let events = "low 0\nhigh 0\nmax 81\noom 4\noom_kill 3\noom_group_kill 1\n";
        std::fs::write(group.join("memory.events"), events).unwrap();
        assert_eq!(oom_kill_count_in(&group), Some(3));
        assert_eq!(parse_group_dir(root.path(), "4:memory:/\n"), None, "cgroup v1");
    }

    #[test]
    fn tmpfs_files_count_as_used_memory_and_the_page_cache_does_not() {
        let (_root, group) = group();
        std::fs::write(group.join("cgroup.procs"), format!("{}\n", std::process::id())).unwrap();
        let taken = |limit: &str, anon: u64, shmem: u64| {
            std::fs::write(group.join("memory.max"), format!("{limit}\n")).unwrap();
            let stat = format!("anon {anon}\nfile 4000\nkernel 90\nshmem {shmem}\nshmem_thp 0\nanon_thp 0\n");
            std::fs::write(group.join("memory.stat"), stat).unwrap();
            is_memory_half_used_in(&group)
        };
        assert_eq!(taken("4096", 20, 3900), Some(true));
        assert_eq!(taken("4096", 20, 90), Some(false));
        assert_eq!(taken("max", 20, 3900), None, "no limit");
        std::fs::write(group.join("cgroup.procs"), format!("{}\n1\n", std::process::id())).unwrap();
        assert_eq!(taken("4096", 20, 3900), None, "another process shares the group");
    }
}
