//! Finds the kubelet's eviction thresholds, and measures the resources that they apply to.
//!
//! From lowest to highest priority:
//! 1. k3s's defaults: 5 % of the kubelet's and of containerd's file system, and no threshold for memory or process ids.
//! 2. The kubelet's configuration files, merged per eviction signal, such as `nodefs.available`. Since 1.32, k3s keeps
//!    them all in `kubelet.conf.d`, where it also copies `--config` and `--config-dir`. Before that, it passed its
//!    defaults as a flag, which overrode the files' hard thresholds.
//! 3. `--kubelet-arg eviction-hard=…` and `eviction-soft=…`, each of which replaces all thresholds of its kind.
//!
//! The minimum reclaim, which k3s sets to 10 % of each file system, is found in the same way.

pub(crate) mod host;
pub mod usage;

use super::yaml::YamlValue;
use super::{DiscoveryError, FileSystemRoot, drop_ins};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use usage::{EvictionResource, ResourceUsage};

const KEPT_ARGUMENTS: [&str; 8] = [
    "cluster-dns",
    "cluster-domain",
    "config",
    "config-dir",
    "eviction-hard",
    "eviction-minimum-reclaim",
    "eviction-soft",
    "root-dir",
];

/// The `kubelet-arg` values that affect eviction or the pods' DNS, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KubeletArguments(Vec<(String, String)>);

impl KubeletArguments {
    pub(super) fn parse(arguments: &[String]) -> Self {
        let pairs = arguments.iter().filter_map(|pair| pair.trim_start_matches('-').split_once('='));
        let kept = pairs.filter(|(key, _)| KEPT_ARGUMENTS.contains(key));
        Self(kept.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    /// The configuration files that the arguments name.
    pub(crate) fn config_files(&self, root: &Path) -> Vec<PathBuf> {
        let mut files = Vec::new();
        if let Some(config) = self.values("config").last() {
            files.push(PathBuf::from(config));
        }
        if let Some(directory) = self.values("config-dir").last() {
            files.extend(drop_ins::list_kubelet_files(FileSystemRoot(root), Path::new(directory)));
        }
        files
    }

    /// Every value of the argument `name`, in order.
    pub(super) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct EvictionThreshold {
    /// For a disk resource, a directory on the file system that the threshold applies to.
    directory: PathBuf,
    resource: EvictionResource,
    amount: ThresholdAmount,
    reclaim: Option<ThresholdAmount>,
    setting: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ThresholdAmount {
    Percent(f64),
    Absolute(f64),
}

impl ThresholdAmount {
    /// Parses a percentage or a Kubernetes quantity.
    fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
        if let Some(percent) = text.strip_suffix('%') {
            return number(percent).filter(|percent| *percent <= 100.0).map(Self::Percent);
        }

        let units = [(["Ki", "Mi", "Gi", "Ti", "Pi"], 1024_f64), (["k", "M", "G", "T", "P"], 1000_f64)];
        for (suffixes, base) in units {
            for (power, suffix) in (1..).zip(suffixes) {
                if let Some(count) = text.strip_suffix(suffix).and_then(number) {
                    return Some(Self::Absolute(count * base.powi(power)));
                }
            }
        }
        number(text).map(Self::Absolute)
    }

    /// The amount in the resource's own unit, for a resource with this `capacity`.
    fn for_capacity(self, capacity: u64) -> u64 {
        match self {
            Self::Percent(percent) => (capacity as f64 * percent / 100.0) as u64,
            Self::Absolute(amount) => amount as u64,
        }
    }
}

/// Adds the eviction thresholds from one section of a kubelet configuration file. A null value removes a threshold.
fn merge_thresholds(thresholds: &mut BTreeMap<String, String>, section: YamlValue) {
    let YamlValue::Mapping(entries) = section else { return };
    for (signal, value) in entries {
        match value {
            YamlValue::Scalar(value) => thresholds.insert(signal, value),
            _ => thresholds.remove(&signal),
        };
    }
}

/// Reads the kubelet's eviction thresholds for the k3s that uses `data_dir`. `root` is `/`, except in tests. The
/// kubelet's files override k3s's defaults, and its flags replace both.
pub(crate) fn read_thresholds(
    root: &Path,
    data_dir: &Path,
    arguments: &KubeletArguments,
) -> Result<Vec<EvictionThreshold>, DiscoveryError> {
    let root = FileSystemRoot(root);
    let drop_in_directory = data_dir.join(drop_ins::KUBELET_DIR);
    let has_k3s_drop_ins = root.join(drop_in_directory.join(drop_ins::K3S_DEFAULTS_FILE)).exists();
    let files = if has_k3s_drop_ins {
        drop_ins::list_kubelet_files(root, &drop_in_directory)
    } else {
        arguments.config_files(root.0)
    };

    let defaults =
        |amount: &str| ["imagefs.available", "nodefs.available"].map(|signal| (signal.to_owned(), amount.to_owned()));
    let mut hard = BTreeMap::from(defaults("5%"));
    let mut reclaim = BTreeMap::from(defaults("10%"));
    let mut soft = BTreeMap::new();
    for path in files {
        for (key, section) in root.read_yaml(&path)? {
            match key.as_str() {
                "evictionSoft" => merge_thresholds(&mut soft, section),
                "evictionHard" if has_k3s_drop_ins => merge_thresholds(&mut hard, section),
                "evictionMinimumReclaim" if has_k3s_drop_ins => merge_thresholds(&mut reclaim, section),
                _ => {}
            }
        }
    }

    for (flag, thresholds) in
        [("eviction-hard", &mut hard), ("eviction-soft", &mut soft), ("eviction-minimum-reclaim", &mut reclaim)]
    {
        if arguments.values(flag).next().is_some() {
            let pairs =
                arguments.values(flag).flat_map(|list| list.split(',')).filter_map(|pair| pair.split_once(['<', '=']));
            *thresholds = pairs.map(|(signal, value)| (signal.trim().to_owned(), value.trim().to_owned())).collect();
        }
    }

    let mut parsed = Vec::new();
    for (signal, value) in hard.into_iter().chain(soft) {
        let directory = match signal.split_once('.') {
            Some(("nodefs", _)) => arguments.values("root-dir").last().unwrap_or("/var/lib/kubelet").into(),
            Some(("imagefs", _)) => data_dir.join("agent/containerd"),
            Some(("memory" | "pid", "available")) => PathBuf::new(),
            _ => continue,
        };
        let resource = match signal.split_once('.') {
            Some(("memory", _)) => EvictionResource::Memory,
            Some(("pid", _)) => EvictionResource::Pids,
            Some((_, "available")) => EvictionResource::Bytes,
            Some((_, "inodesFree")) => EvictionResource::Inodes,
            _ => continue,
        };

        // Skip 0% and 100%, because the kubelet treats both as a disabled threshold.
        if value != "0%" && value != "100%" {
            let amount = ThresholdAmount::parse(&value).ok_or(DiscoveryError::Value("eviction threshold"))?;
            parsed.push(EvictionThreshold {
                directory: root.join(directory),
                resource,
                amount,
                reclaim: reclaim.get(&signal).and_then(|amount| ThresholdAmount::parse(amount)),
                setting: format!("{signal}<{value}"),
            });
        }
    }
    Ok(parsed)
}

/// Measures free space and inodes against the kubelet's eviction thresholds. If several thresholds cover the same file
/// system and resource, the highest is used. A missing directory is skipped, because no kubelet uses it.
pub(crate) fn measure_disks(thresholds: &[EvictionThreshold]) -> Result<Vec<ResourceUsage>, String> {
    let mut highest = BTreeMap::<_, ResourceUsage>::new();
    for threshold in thresholds.iter().filter(|threshold| threshold.resource.is_disk()) {
        match threshold.measure() {
            Ok(usage) if usage.capacity > 0 => {
                let key = (usage.place.clone(), usage.resource);
                if highest.get(&key).is_none_or(|other| other.threshold <= usage.threshold) {
                    highest.insert(key, usage);
                }
            }
            // Skip a capacity of 0, which means that the file system does not count inodes.
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{}: {error}", threshold.directory.display())),
        }
    }
    Ok(highest.into_values().collect())
}

/// Measures the host's free memory and process IDs, and pairs each with the kubelet's highest eviction threshold for
/// it. Process IDs and the memory that the kernel can still allocate are measured even if no threshold is set.
pub(crate) fn measure_host(root: &Path, thresholds: &[EvictionThreshold]) -> Vec<ResourceUsage> {
    let with_threshold = |usage: ResourceUsage| {
        let for_resource = thresholds.iter().filter(|threshold| threshold.resource == usage.resource);
        let highest = for_resource
            .map(|threshold| (threshold.amount.for_capacity(usage.capacity), threshold.setting.clone()))
            .max();
        let (threshold, setting) = highest.unwrap_or_default();
        ResourceUsage { threshold, setting, ..usage }
    };

    let mut usages = vec![host::measure_pids(root)];
    if thresholds.iter().any(|threshold| threshold.resource == EvictionResource::Memory) {
        usages.extend([host::measure_kubelet_memory(root), host::measure_pod_memory(root)]);
    }
    usages.into_iter().flatten().map(with_threshold).chain(host::measure_kernel_memory(root)).collect()
}

impl EvictionThreshold {
    /// Measures the free bytes or inodes of the file system that holds this threshold's directory.
    fn measure(&self) -> io::Result<ResourceUsage> {
        let mount_point = zeta_bft_host::disks::mount_point(&self.directory)?;
        let space = zeta_bft_host::disks::DiskSpace::measure(&self.directory)?;

        // Like the kubelet, do not count blocks that are reserved for root as free.
        let amount = if self.resource == EvictionResource::Inodes { space.inodes } else { space.bytes };
        let capacity = amount.size();
        Ok(ResourceUsage {
            place: mount_point.to_string_lossy().into_owned(),
            resource: self.resource,
            free: amount.free,
            capacity,
            threshold: self.amount.for_capacity(capacity),
            reclaim: self.reclaim.map_or(0, |reclaim| reclaim.for_capacity(capacity)),
            setting: self.setting.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: (&str, &str) = (
        "data/agent/etc/kubelet.conf.d/00-k3s-defaults.conf",
        "evictionHard:\n  imagefs.available: 5%\n  nodefs.available: 5%\n",
    );

    fn found(
        root: &Path,
        arguments: &[&str],
        files: &[(&str, &str)],
    ) -> Result<Vec<EvictionThreshold>, DiscoveryError> {
        for (path, text) in files {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), text).unwrap();
        }
        let arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        read_thresholds(root, Path::new("/data"), &KubeletArguments::parse(&arguments))
    }

    fn settings(arguments: &[&str], files: &[(&str, &str)]) -> String {
        let found = found(tempfile::tempdir().unwrap().path(), arguments, files).unwrap();
        found.into_iter().map(|threshold| threshold.setting).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn files_merge_with_the_defaults_and_a_flag_replaces_both() {
        assert_eq!(settings(&[], &[]), "imagefs.available<5% nodefs.available<5%");
        let own =
            "evictionHard: {nodefs.available: 10Gi, memory.available: 1Gi}\nevictionSoft: {nodefs.inodesFree: '9%'}";
        let files = [DEFAULTS, ("data/agent/etc/kubelet.conf.d/20-cli-config-dir/own.conf", own)];
        assert_eq!(
            settings(&[], &files),
            "imagefs.available<5% memory.available<1Gi nodefs.available<10Gi nodefs.inodesFree<9%"
        );
        let flag = "--eviction-hard=imagefs.available<0%, nodefs.available<2.5%";
        assert_eq!(settings(&[flag], &files), "nodefs.available<2.5% nodefs.inodesFree<9%");
        assert_eq!(settings(&["eviction-hard="], &[DEFAULTS]), "");
        let older = settings(&["config=/etc/kubelet.yaml"], &[("etc/kubelet.yaml", own)]);
        assert_eq!(older, "imagefs.available<5% nodefs.available<5% nodefs.inodesFree<9%");
    }

    #[test]
    fn memory_and_pids_are_measured_as_the_kubelet_does_once_it_has_thresholds() {
        // Simulate a node whose page cache is mostly active. The kubelet counts active cache as used, but the kernel
        // counts it as available.
        let meminfo = "MemTotal: 8000 kB\nMemAvailable: 4000 kB\nBuffers: 100 kB\nCached: 3900 kB\nSwapCached: 0 kB\n\
                       Inactive(file): 500 kB\nAnonPages: 3000 kB\nMemFree: 0 kB\nActive: 0 kB\nInactive: 0 kB\n\
                       SwapTotal: 0 kB\nSwapFree: 0 kB\nDirty: 0 kB\nWriteback: 0 kB\nMapped: 0 kB\nSlab: 0 kB\n\
                       Committed_AS: 0 kB\nVmallocTotal: 0 kB\nVmallocUsed: 0 kB\nVmallocChunk: 0 kB\n";
        let files = [
            ("proc/meminfo", meminfo),
            ("proc/spl/kstat/zfs/arcstats", "c_min    4    1024\nsize    4    11264\n"),
            ("proc/loadavg", "1.95 0.96 0.38 3/150 5823\n"),
            ("proc/sys/kernel/pid_max", "4194304\n"),
            ("proc/sys/kernel/threads-max", "1000\n"),
            ("sys/fs/cgroup/kubepods.slice/memory.max", "6000\n"),
            ("sys/fs/cgroup/kubepods.slice/memory.current", "5900\n"),
            ("sys/fs/cgroup/kubepods.slice/memory.stat", "file 900\ninactive_file 400\n"),
        ];
        let dir = tempfile::tempdir().unwrap();
        let measured = |arguments: &[&str]| -> Vec<_> {
            let usages = measure_host(dir.path(), &found(dir.path(), arguments, &files).unwrap());
            usages.into_iter().map(|usage| (usage.free, usage.threshold)).collect()
        };
        assert_eq!(measured(&[]), [(850, 0), (4010 << 10, 0)]);
        let set = ["eviction-hard=memory.available<1Ki,pid.available<10%", "eviction-soft=memory.available<10%"];
        assert_eq!(measured(&set), [(850, 100), (1500 << 10, 800 << 10), (500, 1024), (4010 << 10, 0)]);
    }

    #[test]
    fn quantities_are_read_as_kubernetes_reads_them() {
        let amounts =
            ["7.5%", "1.5Gi", "500M", "1e3", "12"].map(|text| ThresholdAmount::parse(text).unwrap().for_capacity(1000));
        assert_eq!(amounts, [75, 3 << 29, 500_000_000, 1000, 12]);
        assert_eq!(["", "%", "101%", "-1", "1GB", "inf"].map(ThresholdAmount::parse), [None; 6]);
        assert!(found(tempfile::tempdir().unwrap().path(), &["eviction-hard=nodefs.available<much"], &[]).is_err());
    }

    #[test]
    fn a_shared_file_system_is_measured_once_against_its_highest_threshold() {
        let dir = tempfile::tempdir().unwrap();
        let arguments = ["root-dir=/kubelet", "eviction-soft=nodefs.available<20%"];
        assert_eq!(measure_disks(&found(dir.path(), &arguments, &[]).unwrap()).unwrap(), []);
        let files = [("kubelet/x", ""), ("data/agent/containerd/x", "")];
        let [usage] = &measure_disks(&found(dir.path(), &arguments, &files).unwrap()).unwrap()[..] else {
            panic!("not one")
        };
        assert_eq!(usage.setting, "nodefs.available<20%");
        assert!(usage.threshold.abs_diff(usage.capacity / 5) <= 1, "{usage:?}");
        assert!(usage.reclaim.abs_diff(usage.capacity / 10) <= 1, "{usage:?}");
        let own = [&arguments[..], &["eviction-minimum-reclaim=nodefs.available=1Gi"]].concat();
        assert_eq!(measure_disks(&found(dir.path(), &own, &files).unwrap()).unwrap()[0].reclaim, 1 << 30);
        assert!(dir.path().canonicalize().unwrap().starts_with(&usage.place), "{usage:?}");
    }
}
