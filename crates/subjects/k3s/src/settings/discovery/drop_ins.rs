//! Lists the drop-in files of the kubelet and containerd. `deploy/k3s/runbooks/config-files.sh` has the same rules.

use super::FileSystemRoot;
use std::path::{Path, PathBuf};

/// The directories, relative to k3s's data directory.
pub(super) const KUBELET_DIR: &str = "agent/etc/kubelet.conf.d";
const CONTAINERD_DIRS: [&str; 2] = ["agent/etc/containerd/config.toml.d", "agent/etc/containerd/config-v3.toml.d"];

pub(super) const K3S_DEFAULTS_FILE: &str = "00-k3s-defaults.conf";
/// k3s writes these into [`KUBELET_DIR`] at each start (its `pkg/daemons/agent`).
const GENERATED_NAMES: [&str; 3] = [K3S_DEFAULTS_FILE, "10-cli-config.conf", "20-cli-config-dir"];

/// The drop-in files of the kubelet and containerd, without those that k3s generates.
pub(super) fn list_operator_files(root: FileSystemRoot<'_>, data_dir: &Path) -> Vec<PathBuf> {
    let mut files = list_kubelet_files(root, &data_dir.join(KUBELET_DIR));
    files.retain(|file| !is_generated_by_k3s(file, data_dir));
    files.extend(
        CONTAINERD_DIRS.iter().flat_map(|directory| list_by_extension(root, &data_dir.join(directory), "toml", 0)),
    );
    files
}

pub(crate) fn is_generated_by_k3s(file: &Path, data_dir: &Path) -> bool {
    GENERATED_NAMES.iter().any(|name| file.starts_with(data_dir.join(KUBELET_DIR).join(name)))
}

pub(crate) fn is_drop_in(path: &str) -> bool {
    CONTAINERD_DIRS.iter().chain([&KUBELET_DIR]).any(|directory| path.contains(directory))
}

/// The files that the kubelet reads in a directory and its subdirectories, in its order.
pub(super) fn list_kubelet_files(root: FileSystemRoot<'_>, directory: &Path) -> Vec<PathBuf> {
    list_by_extension(root, directory, "conf", 3)
}

/// The files with this `extension` in `directory` and up to `depth` levels below it, sorted by path.
fn list_by_extension(root: FileSystemRoot<'_>, directory: &Path, extension: &str, depth: u8) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root.join(directory)).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| directory.join(entry.file_name())).collect();
    paths.sort();

    let mut files = Vec::new();
    for path in paths {
        if depth > 0 && root.join(&path).is_dir() {
            files.extend(list_by_extension(root, &path, extension, depth - 1));
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files
}
