//! Merges k3s's settings as k3s does (`pkg/configfilearg/parser.go`): the command line wins over `config.yaml` and its
//! drop-ins, which win over the environment. Only the flags in `SWITCHES` and `OPTIONS` are kept.

use super::{DiscoveryError, FileSystemRoot};
use std::collections::BTreeMap;

const DEFAULT_CONFIG: &str = "/etc/rancher/k3s/config.yaml";
const SWITCHES: [&str; 7] =
    ["disable-agent", "disable-apiserver", "disable-etcd", "disable-kube-proxy", "docker", "etcd-s3", "with-node-id"];
const OPTIONS: [&str; 17] = [
    "apiserver-port",
    "bind-address",
    "config",
    "container-runtime-endpoint",
    "data-dir",
    "datastore-endpoint",
    "etcd-snapshot-dir",
    "flannel-iface",
    "https-listen-port",
    "kube-proxy-arg",
    "kubelet-arg",
    "lb-server-port",
    "log",
    "node-ip",
    "node-name",
    "private-registry",
    "server",
];
const SHORT_NAMES: [(&str, &str); 5] =
    [("c", "config"), ("d", "data-dir"), ("i", "node-ip"), ("l", "log"), ("s", "server")];
const ENVIRONMENT_VARIABLES: [(&str, &str); 6] = [
    ("K3S_APISERVER_PORT", "apiserver-port"),
    ("K3S_DATA_DIR", "data-dir"),
    ("K3S_DATASTORE_ENDPOINT", "datastore-endpoint"),
    ("K3S_LB_SERVER_PORT", "lb-server-port"),
    ("K3S_NODE_NAME", "node-name"),
    ("K3S_URL", "server"),
];

/// The values of each flag, lowest priority first.
#[derive(Default)]
pub(super) struct K3sFlags(BTreeMap<&'static str, Vec<String>>);

impl K3sFlags {
    /// Merges the command line, the configuration files and the environment.
    pub(super) fn load(
        root: FileSystemRoot<'_>,
        arguments: &[String],
        environment: &BTreeMap<String, String>,
    ) -> Result<Self, DiscoveryError> {
        let command_line = Self::from_arguments(arguments);
        let mut flags = Self::read_files(root, &config_path(arguments, environment)?)?;
        for (name, values) in command_line.0 {
            flags.0.entry(name).or_default().extend(values);
        }
        for (variable, name) in ENVIRONMENT_VARIABLES {
            flags.0.entry(name).or_insert_with(|| environment.get(variable).cloned().into_iter().collect());
        }
        Ok(flags)
    }

    /// Parses a command line, and keeps only the flags that this module knows. A switch without a value is true.
    fn from_arguments(arguments: &[String]) -> Self {
        let mut flags = Self::default();
        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else { continue };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (flag, None),
            };
            let Some(name) = known_flag_name(name) else { continue };

            let value = match value {
                Some(value) => Some(value),
                None if SWITCHES.contains(&name) => Some("true"),
                None => words.next(),
            };
            flags.0.entry(name).or_default().extend(value.map(str::to_owned));
        }
        flags
    }

    /// Merges the file `config_path` and its drop-ins. A later file replaces a key's values, or appends to them if the
    /// key ends in `+`.
    fn read_files(root: FileSystemRoot<'_>, config_path: &str) -> Result<Self, DiscoveryError> {
        let mut flags = Self::default();
        for path in config_files(root, config_path)? {
            for (key, value) in root.read_yaml(&path)? {
                let Some(name) = known_flag_name(key.trim_end_matches('+')) else { continue };
                let kept = flags.0.entry(name).or_default();
                if !key.ends_with('+') {
                    kept.clear();
                }
                kept.extend(value.into_scalars());
            }
        }
        Ok(flags)
    }

    pub(super) fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// The value that takes effect. `None` if the flag is unset or that value is empty.
    pub(super) fn last_value(&self, name: &str) -> Option<&str> {
        self.values(name).last().map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Whether a flag is true, in any spelling that Go or YAML 1.1 accepts.
    pub(super) fn is_enabled(&self, name: &str) -> bool {
        self.last_value(name)
            .is_some_and(|value| matches!(&*value.to_ascii_lowercase(), "true" | "t" | "1" | "yes" | "y" | "on"))
    }

    /// The port in a flag. `None` if it is unset or 0, which selects the default.
    pub(super) fn port(&self, name: &'static str) -> Result<Option<u16>, DiscoveryError> {
        let Some(text) = self.last_value(name) else { return Ok(None) };
        let port: u16 = text.parse().map_err(|_| DiscoveryError::Value(name))?;
        Ok((port != 0).then_some(port))
    }
}

/// The path of k3s's `config.yaml`: from `K3S_CONFIG_FILE`, or else from `--config`, or else the default.
pub(super) fn config_path(
    arguments: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<String, DiscoveryError> {
    let command_line = K3sFlags::from_arguments(arguments);
    let config = match environment.get("K3S_CONFIG_FILE") {
        Some(path) if !path.is_empty() => path.as_str(),
        _ => command_line.last_value("config").unwrap_or(DEFAULT_CONFIG),
    };

    // k3s also accepts a URL here, which the collector cannot fetch. Accept only an absolute path.
    if config.starts_with('/') { Ok(config.to_owned()) } else { Err(DiscoveryError::Value("config")) }
}

/// The file `config_path` and its drop-ins, in the order in which k3s reads them.
pub(super) fn config_files(root: FileSystemRoot<'_>, config_path: &str) -> Result<Vec<String>, DiscoveryError> {
    let directory = format!("{config_path}.d");
    let is_yaml = |name: &String| [".yaml", ".yml"].iter().any(|end| name.to_ascii_lowercase().ends_with(end));
    let drop_ins = root.list_files(&directory)?.into_iter().filter(is_yaml).map(|name| format!("{directory}/{name}"));
    Ok([config_path.to_owned()].into_iter().chain(drop_ins).collect())
}

/// The long name of a flag, if it is one of those that are kept.
fn known_flag_name(name: &str) -> Option<&'static str> {
    let name = SHORT_NAMES.iter().find(|(short, _)| *short == name).map_or(name, |(_, long)| long);
    SWITCHES.into_iter().chain(OPTIONS).find(|known| *known == name)
}
