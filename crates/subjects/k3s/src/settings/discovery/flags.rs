//! Merges k3s's settings as k3s does (`pkg/configfilearg/parser.go`): the command line wins over `config.yaml` and its
//! drop-ins, which win over the environment. Only the flags in `SWITCHES` and `OPTIONS` are kept.

use super::{DiscoveryError, Root};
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
const SHORT: [(&str, &str); 5] = [("c", "config"), ("d", "data-dir"), ("i", "node-ip"), ("l", "log"), ("s", "server")];
const VARIABLES: [(&str, &str); 6] = [
    ("K3S_APISERVER_PORT", "apiserver-port"),
    ("K3S_DATA_DIR", "data-dir"),
    ("K3S_DATASTORE_ENDPOINT", "datastore-endpoint"),
    ("K3S_LB_SERVER_PORT", "lb-server-port"),
    ("K3S_NODE_NAME", "node-name"),
    ("K3S_URL", "server"),
];

/// The values of each flag, lowest priority first.
#[derive(Default)]
pub(super) struct Flags(BTreeMap<&'static str, Vec<String>>);

impl Flags {
    pub(super) fn load(
        root: Root<'_>,
        arguments: &[String],
        environment: &BTreeMap<String, String>,
    ) -> Result<Self, DiscoveryError> {
        let command_line = Self::of_arguments(arguments);
        let mut flags = Self::of_files(root, &config_path(arguments, environment)?)?;
        for (name, values) in command_line.0 {
            flags.0.entry(name).or_default().extend(values);
        }
        for (variable, name) in VARIABLES {
            flags.0.entry(name).or_insert_with(|| environment.get(variable).cloned().into_iter().collect());
        }
        Ok(flags)
    }

    fn of_arguments(arguments: &[String]) -> Self {
        let mut flags = Self::default();
        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else { continue };
            let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
            let Some(name) = known(name) else { continue };
            let value = value.or_else(|| if SWITCHES.contains(&name) { Some("true") } else { words.next() });
            flags.0.entry(name).or_default().extend(value.map(str::to_owned));
        }
        flags
    }

    /// Merges the file `config` and its drop-ins. A later file replaces a key's values, or appends to them if the key
    /// ends in `+`.
    fn of_files(root: Root<'_>, config: &str) -> Result<Self, DiscoveryError> {
        let mut flags = Self::default();
        for path in config_files(root, config)? {
            for (key, value) in root.yaml(&path)? {
                let Some(name) = known(key.trim_end_matches('+')) else { continue };
                let kept = flags.0.entry(name).or_default();
                if !key.ends_with('+') {
                    kept.clear();
                }
                kept.extend(value.into_scalars());
            }
        }
        Ok(flags)
    }

    pub(super) fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn last(&self, name: &str) -> Option<&str> {
        self.all(name).last().map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Whether a flag is true, in any spelling that Go or YAML 1.1 accepts.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.last(name)
            .is_some_and(|value| matches!(&*value.to_ascii_lowercase(), "true" | "t" | "1" | "yes" | "y" | "on"))
    }

    /// The port in a flag. `None` if it is unset or 0, which selects the default.
    pub(super) fn port(&self, name: &'static str) -> Result<Option<u16>, DiscoveryError> {
        let port = self.last(name).map(str::parse).transpose().map_err(|_| DiscoveryError::Value(name))?;
        Ok(port.filter(|port| *port != 0))
    }
}

pub(super) fn config_path(
    arguments: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<String, DiscoveryError> {
    let command_line = Flags::of_arguments(arguments);
    let from_environment = environment.get("K3S_CONFIG_FILE").map(String::as_str).filter(|path| !path.is_empty());
    let config = from_environment.or_else(|| command_line.last("config")).unwrap_or(DEFAULT_CONFIG);
    // k3s also accepts a URL here, which the collector cannot fetch. Accept only an absolute path.
    if config.starts_with('/') { Ok(config.to_owned()) } else { Err(DiscoveryError::Value("config")) }
}

/// The file `config` and its drop-ins, in the order in which k3s reads them.
pub(super) fn config_files(root: Root<'_>, config: &str) -> Result<Vec<String>, DiscoveryError> {
    let directory = format!("{config}.d");
    let is_yaml = |name: &String| [".yaml", ".yml"].iter().any(|end| name.to_ascii_lowercase().ends_with(end));
    let drop_ins = root.list(&directory)?.into_iter().filter(is_yaml).map(|name| format!("{directory}/{name}"));
    Ok([config.to_owned()].into_iter().chain(drop_ins).collect())
}

fn known(name: &str) -> Option<&'static str> {
    let name = SHORT.iter().find(|(short, _)| *short == name).map_or(name, |(_, long)| long);
    SWITCHES.into_iter().chain(OPTIONS).find(|known| *known == name)
}
