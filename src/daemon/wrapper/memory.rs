//! Reads the memory statistics of the wrapper's control group, which includes its ticks. Needs cgroup v2.

use procfs_core::{FromBufRead as _, ProcessCGroups};
use std::path::{Path, PathBuf};

/// Processes of our control group that the OOM killer has ended so far. `None` where the kernel does not say.
pub fn killed() -> Option<u64> {
    killed_in(&own_group()?)
}

/// Whether more than half of what our control group may take is taken for good. Between two ticks that is what they left in a `/tmp`
/// in memory, which is charged to it until a restart takes that `/tmp` away.
pub fn is_taken() -> bool {
    own_group().and_then(|group| is_taken_in(&group)).unwrap_or(false)
}

fn own_group() -> Option<PathBuf> {
    group_in(Path::new("/sys/fs/cgroup"), &std::fs::read_to_string("/proc/self/cgroup").ok()?)
}

fn group_in(root: &Path, groups: &str) -> Option<PathBuf> {
    let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).ok()?;
    let unified = groups.into_iter().find(|group| group.hierarchy == 0)?;
    Some(root.join(unified.pathname.strip_prefix('/')?))
}

fn killed_in(group: &Path) -> Option<u64> {
    number(&group.join("memory.events"), "oom_kill")
}

fn is_taken_in(group: &Path) -> Option<bool> {
    // Where others run in it, as under `up` in a container, it may be theirs.
    let processes = std::fs::read_to_string(group.join("cgroup.procs")).ok()?;
    if processes.lines().ne([std::process::id().to_string().as_str()]) {
        return None;
    }
    // Without a limit ("max") the whole node had no memory left, and most of that is others': no restart of this one gives it back.
    let limit: u64 = std::fs::read_to_string(group.join("memory.max")).ok()?.trim().parse().ok()?;
    // Not `memory.current`: the kernel takes the cache of files on a disk back by itself.
    let stat = group.join("memory.stat");
    Some(number(&stat, "anon")? + number(&stat, "shmem")? > limit / 2)
}

/// Of a file with a name and a number on each line, the number of this name.
fn number(file: &Path, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let groups = "4:memory:/elsewhere\n0::/system.slice/zeta-otto.service\n";
        let group = group_in(root.path(), groups).unwrap();
        std::fs::create_dir_all(&group).unwrap();
        (root, group)
    }

    #[test]
    fn the_kills_of_the_own_control_group_are_counted_where_the_kernel_tells_them() {
        let (root, group) = group();
        assert!(group.ends_with("system.slice/zeta-otto.service"));
        assert_eq!(killed_in(&group), None);
        let events = "low 0\nhigh 0\nmax 81\noom 4\noom_kill 3\noom_group_kill 1\n";
        std::fs::write(group.join("memory.events"), events).unwrap();
        assert_eq!(killed_in(&group), Some(3));
        assert_eq!(group_in(root.path(), "4:memory:/\n"), None, "cgroup v1");
    }

    #[test]
    fn memory_that_files_in_memory_take_is_taken_and_the_cache_of_a_disk_is_not() {
        let (_root, group) = group();
        std::fs::write(group.join("cgroup.procs"), format!("{}\n", std::process::id())).unwrap();
        let taken = |limit: &str, anon: u64, shmem: u64| {
            std::fs::write(group.join("memory.max"), format!("{limit}\n")).unwrap();
            let stat = format!("anon {anon}\nfile 4000\nkernel 90\nshmem {shmem}\nshmem_thp 0\nanon_thp 0\n");
            std::fs::write(group.join("memory.stat"), stat).unwrap();
            is_taken_in(&group)
        };
        assert_eq!(taken("4096", 20, 3900), Some(true));
        assert_eq!(taken("4096", 20, 90), Some(false));
        assert_eq!(taken("max", 20, 3900), None, "the node's own");
        std::fs::write(group.join("cgroup.procs"), format!("{}\n1\n", std::process::id())).unwrap();
        assert_eq!(taken("4096", 20, 3900), None, "perhaps another's");
    }
}
