//! Lists the drop-in files of the kubelet and containerd. `deploy/k3s/runbooks/config-files.sh` has the same rules.

use super::Root;
use std::path::{Path, PathBuf};

/// The directories, relative to k3s's data directory.
pub(super) const KUBELET: &str = "agent/etc/kubelet.conf.d";
const CONTAINERD: [&str; 2] = ["agent/etc/containerd/config.toml.d", "agent/etc/containerd/config-v3.toml.d"];

pub(super) const K3S_DEFAULTS: &str = "00-k3s-defaults.conf";
/// k3s writes these into [`KUBELET`] at each start (its `pkg/daemons/agent`).
const GENERATED: [&str; 3] = [K3S_DEFAULTS, "10-cli-config.conf", "20-cli-config-dir"];

pub(super) fn of_operator(root: Root<'_>, data_dir: &Path) -> Vec<PathBuf> {
    let mut files = of_kubelet(root, &data_dir.join(KUBELET));
    files.retain(|file| !is_generated(file, data_dir));
    files.extend(CONTAINERD.iter().flat_map(|directory| list(root, &data_dir.join(directory), "toml", 0)));
    files
}

pub(crate) fn is_generated(file: &Path, data_dir: &Path) -> bool {
    GENERATED.iter().any(|name| file.starts_with(data_dir.join(KUBELET).join(name)))
}

pub(crate) fn is_drop_in(path: &str) -> bool {
    CONTAINERD.iter().chain([&KUBELET]).any(|directory| path.contains(directory))
}

/// The files that the kubelet reads in a directory and its subdirectories, in its order.
pub(super) fn of_kubelet(root: Root<'_>, directory: &Path) -> Vec<PathBuf> {
    list(root, directory, "conf", 3)
}

fn list(root: Root<'_>, directory: &Path, extension: &str, depth: u8) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root.join(directory)).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| directory.join(entry.file_name())).collect();
    paths.sort();

    let expand = |path: PathBuf| match path.extension() {
        _ if depth > 0 && root.join(&path).is_dir() => list(root, &path, extension, depth - 1),
        Some(found) if found == extension => vec![path],
        _ => Vec::new(),
    };
    paths.into_iter().flat_map(expand).collect()
}
