//! Measures the node's memory and process ids from `/proc` and `/sys`. `root` is `/`, except in tests.

use super::usage::{EvictionResource, ResourceUsage};
use procfs_core::{FromRead as _, LoadAverage, Meminfo};
use std::path::Path;

fn read_text(path: impl AsRef<Path>) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

fn read_number(path: impl AsRef<Path>) -> Option<u64> {
    read_text(path)?.trim().parse().ok()
}

/// The last number on the line whose first word is `name`.
fn parse_field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.split(' ').next() == Some(name))?;
    line.rsplit(' ').find_map(|word| word.parse().ok())
}

fn usage_without_threshold(place: &str, resource: EvictionResource, used: u64, capacity: u64) -> ResourceUsage {
    let free = capacity.saturating_sub(used);
    ResourceUsage {
        place: place.to_owned(),
        resource,
        free,
        capacity,
        threshold: 0,
        reclaim: 0,
        setting: String::new(),
    }
}

/// The memory that the kernel can still allocate. Adds ZFS's cache, which is freed on demand but not included in
/// `MemAvailable`.
pub(crate) fn measure_kernel_memory(root: &Path) -> Option<ResourceUsage> {
    let memory = Meminfo::from_file(root.join("proc/meminfo")).ok()?;
    let zfs_cache = read_freeable_zfs_cache(root).unwrap_or(0);
    Some(usage_without_threshold(
        "the node's memory",
        EvictionResource::Memory,
        memory.mem_total.saturating_sub(memory.mem_available? + zfs_cache),
        memory.mem_total,
    ))
}

/// The bytes by which ZFS's cache exceeds its minimum size.
fn read_freeable_zfs_cache(root: &Path) -> Option<u64> {
    let stats = read_text(root.join("proc/spl/kstat/zfs/arcstats"))?;
    parse_field(&stats, "size")?.checked_sub(parse_field(&stats, "c_min")?)
}

/// Computes the kubelet's `memory.available`, which counts the root cgroup's anonymous and file pages as used, except
/// inactive file pages. The counters are read from `/proc/meminfo`, because that works under both cgroup v1 and v2.
pub(crate) fn measure_kubelet_memory(root: &Path) -> Option<ResourceUsage> {
    let memory = Meminfo::from_file(root.join("proc/meminfo")).ok()?;
    let pages = memory.anon_pages? + memory.cached + memory.buffers + memory.swap_cached;
    let working_set = pages.saturating_sub(memory.inactive_file?);
    Some(usage_without_threshold(
        "memory, as the kubelet counts it,",
        EvictionResource::Memory,
        working_set,
        memory.mem_total,
    ))
}

/// Measures the memory of the pods' cgroup, because the kubelet applies its memory threshold there too. The cgroup's
/// limit excludes memory reserved for the system.
pub(crate) fn measure_pod_memory(root: &Path) -> Option<ResourceUsage> {
    const V2: [&str; 4] = ["sys/fs/cgroup", "memory.max", "memory.current", "inactive_file"];
    const V1: [&str; 4] =
        ["sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"];
    let measure = |[hierarchy, limit, used, inactive]: [&str; 4], group: &str| {
        let group = root.join(hierarchy).join(group);
        let inactive = parse_field(&read_text(group.join("memory.stat"))?, inactive)?;
        let working_set = read_number(group.join(used))?.saturating_sub(inactive);
        Some(usage_without_threshold(
            "the pods' memory",
            EvictionResource::Memory,
            working_set,
            read_number(group.join(limit))?,
        ))
    };
    ["kubepods.slice", "kubepods"].into_iter().find_map(|group| measure(V2, group).or_else(|| measure(V1, group)))
}

/// Computes the kubelet's `pid.available`: the lower of `pid_max` and `threads-max`, minus the number of threads.
pub(crate) fn measure_pids(root: &Path) -> Option<ResourceUsage> {
    let limits = ["pid_max", "threads-max"].map(|name| read_number(root.join("proc/sys/kernel").join(name)));
    let threads = LoadAverage::from_file(root.join("proc/loadavg")).ok()?.max.into();
    Some(usage_without_threshold(
        "the process table",
        EvictionResource::Pids,
        threads,
        limits.into_iter().flatten().min()?,
    ))
}
