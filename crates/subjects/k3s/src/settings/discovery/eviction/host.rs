//! Measures the node's memory and process ids from `/proc` and `/sys`. `root` is `/`, except in tests.

use super::usage::{Resource, Usage};
use std::path::Path;

fn read(path: impl AsRef<Path>) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

fn number(path: impl AsRef<Path>) -> Option<u64> {
    read(path)?.trim().parse().ok()
}

/// The last number on the line whose first word is `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.split([' ', ':']).next() == Some(name))?;
    line.rsplit(' ').find_map(|word| word.parse().ok())
}

/// The values of these fields of `/proc/meminfo`, in bytes.
fn meminfo<const N: usize>(root: &Path, names: [&str; N]) -> Option<[u64; N]> {
    let text = read(root.join("proc/meminfo"))?;
    let values: Option<Vec<_>> = names.iter().map(|name| field(&text, name)?.checked_mul(1024)).collect();
    values?.try_into().ok()
}

fn usage(place: &str, resource: Resource, used: u64, capacity: u64) -> Usage {
    let free = capacity.saturating_sub(used);
    Usage { place: place.to_owned(), resource, free, capacity, threshold: 0, setting: String::new() }
}

/// The memory that the kernel can still allocate. Adds ZFS's cache, which is freed on demand but not included in
/// `MemAvailable`.
pub(crate) fn kernel_memory(root: &Path) -> Option<Usage> {
    let [total, available] = meminfo(root, ["MemTotal", "MemAvailable"])?;
    let arc = read(root.join("proc/spl/kstat/zfs/arcstats"));
    let zfs_cache = arc.and_then(|arc| field(&arc, "size")?.checked_sub(field(&arc, "c_min")?)).unwrap_or(0);
    Some(usage("the node's memory", Resource::Memory, total.saturating_sub(available + zfs_cache), total))
}

/// Computes the kubelet's `memory.available`, which counts the root cgroup's anonymous and file pages as used, except
/// inactive file pages. The counters are read from `/proc/meminfo`, because that works under both cgroup v1 and v2.
pub(crate) fn kubelet_memory(root: &Path) -> Option<Usage> {
    let [total, inactive, pages @ ..] =
        meminfo(root, ["MemTotal", "Inactive(file)", "AnonPages", "Cached", "Buffers", "SwapCached"])?;
    let working_set = pages.iter().sum::<u64>().saturating_sub(inactive);
    Some(usage("memory, as the kubelet counts it,", Resource::Memory, working_set, total))
}

/// Measures the memory of the pods' cgroup, because the kubelet applies its memory threshold there too. The cgroup's
/// limit excludes memory reserved for the system.
pub(crate) fn pod_memory(root: &Path) -> Option<Usage> {
    const V2: [&str; 4] = ["sys/fs/cgroup", "memory.max", "memory.current", "inactive_file"];
    const V1: [&str; 4] =
        ["sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"];
    let measure = |[hierarchy, limit, used, inactive]: [&str; 4], group: &str| {
        let group = root.join(hierarchy).join(group);
        let inactive = field(&read(group.join("memory.stat"))?, inactive)?;
        let working_set = number(group.join(used))?.saturating_sub(inactive);
        Some(usage("the pods' memory", Resource::Memory, working_set, number(group.join(limit))?))
    };
    ["kubepods.slice", "kubepods"].into_iter().find_map(|group| measure(V2, group).or_else(|| measure(V1, group)))
}

/// Computes the kubelet's `pid.available`: the lower of `pid_max` and `threads-max`, minus the number of threads.
pub(crate) fn pids(root: &Path) -> Option<Usage> {
    let limits = ["pid_max", "threads-max"].map(|name| number(root.join("proc/sys/kernel").join(name)));
    // Read the thread count from the fourth field of `/proc/loadavg`, which has the form `RUNNING/TOTAL`.
    let threads = read(root.join("proc/loadavg"))?.split([' ', '/']).nth(4)?.parse().ok()?;
    Some(usage("the process table", Resource::Pids, threads, limits.into_iter().flatten().min()?))
}
