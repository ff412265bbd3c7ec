//! Lists the files that decide how k3s starts. It parses no YAML, so it also works when `config.yaml` is invalid.

use super::flags::{config_files, config_path};
use super::{FileSystemRoot, drop_ins, unit};
use std::path::{Path, PathBuf};

/// Templates for containerd's configuration, relative to k3s's data directory.
const CONTAINERD_TEMPLATES: [&str; 2] =
    ["agent/etc/containerd/config.toml.tmpl", "agent/etc/containerd/config-v3.toml.tmpl"];
pub(super) const REGISTRIES_FILE: &str = "/etc/rancher/k3s/registries.yaml";
/// The directories searched when `ExecStart=` names a program without a path.
const SEARCH_PATH: [&str; 2] = ["/usr/local/bin", "/usr/bin"];

/// The paths that can affect how k3s starts. Some of them may not exist.
pub(crate) struct StartInputs {
    /// The possible paths of the k3s binary, in search order.
    pub(crate) programs: Vec<PathBuf>,
    pub(crate) files: Vec<PathBuf>,
}

/// Lists the binary and configuration files of `unit`. Returns `None` if the unit's files cannot be read.
pub(crate) fn list_start_inputs(root: &Path, unit: &str, data_dir: &Path) -> Option<StartInputs> {
    let root = FileSystemRoot(root);
    let service = unit::ServiceDefinition::load(root, unit).ok()?;
    let arguments = service.k3s_command().unwrap_or_default().arguments;
    let config = match config_path(&arguments, &service.environment) {
        Ok(path) => config_files(root, &path).ok()?,
        Err(_) => Vec::new(),
    };

    let files = service.files.iter().chain(&config).map(String::as_str).chain([REGISTRIES_FILE]).map(PathBuf::from);
    Some(StartInputs {
        programs: service
            .program()
            .iter()
            .flat_map(|name| SEARCH_PATH.map(|path| Path::new(path).join(name)))
            .collect(),
        files: files
            .chain(CONTAINERD_TEMPLATES.map(|template| data_dir.join(template)))
            .chain(drop_ins::list_operator_files(root, data_dir))
            .collect(),
    })
}
