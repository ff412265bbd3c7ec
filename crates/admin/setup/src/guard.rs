//! Finds a k3s on this node and plans the files that make it a subject, for `zeta-bft guard k3s` and the hint in
//! `init`.

use crate::systemctl::UnitStatus;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_k3s::settings::config::DEFAULT_GRACE;
use zeta_bft_k3s::settings::discovery::{DiscoveryError, K3sSetup, discover, read_server_addresses};
use zeta_bft_k3s::{K3sSettings, read_listener_uids};
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

/// The units that k3s's install script and NixOS create. NixOS runs workers as `k3s.service` too.
pub(crate) const UNITS: [&str; 2] = ["k3s.service", "k3s-agent.service"];

/// A k3s that was found on this node: its systemd unit, and how it is configured.
#[derive(Debug)]
pub struct K3sInstallation {
    pub unit: String,
    pub setup: K3sSetup,
}

/// Finds k3s in `unit`, or else in the usual units, preferring a running one. `None` if no such unit exists.
pub fn find_k3s(unit: Option<&str>) -> Option<Result<K3sInstallation, DiscoveryError>> {
    let mut units = match unit {
        Some(unit) => vec![unit],
        None => UNITS.to_vec(),
    };
    // Running units come first. systemd keeps this link only while a unit runs.
    units.sort_by_key(|unit| std::fs::read_link(format!("/run/systemd/units/invocation:{unit}")).is_err());

    let discover_in = |unit: &str| {
        let mut setup = discover(Path::new("/"), unit)?;
        // Resolve the data directory's real path, because the repair steps do not follow symbolic links.
        setup.data_dir = std::fs::canonicalize(&setup.data_dir).unwrap_or(setup.data_dir);
        Ok(K3sInstallation { unit: unit.to_owned(), setup })
    };
    units.into_iter().map(discover_in).find(|found| !matches!(found, Err(DiscoveryError::NoUnit(_))))
}

/// The hint that `init` prints if k3s is installed but not yet a subject.
pub fn unguarded_k3s_hint(settings: &Settings) -> Option<String> {
    if !settings.k3s.is_empty() || ServiceManager::for_paths(&settings.paths) == ServiceManager::Up {
        return None;
    }
    let found = find_k3s(None)?;
    if current_platform().is_nixos() {
        return Some(format!("Found k3s. To guard it, {}.", current_platform().guard_k3s_advice()));
    }

    Some(match found {
        Ok(K3sInstallation { unit, .. }) => format!("Found k3s ({unit}). To guard it, run: zeta-bft guard k3s"),
        Err(error) => {
            format!(
                "Found k3s, but {error}. To guard it, add [subjects.k3s] to node.toml as {} describes.",
                manual::page_path("k3s.md")
            )
        }
    })
}

/// The directory that holds the agents' copy of k3s's CA and their client certificate.
pub fn credential_directory(paths: &Paths) -> PathBuf {
    paths.config().join("k3s")
}

/// The line of a k3s subject that selects the client certificate in `directory`.
pub fn credential_line(directory: &Path) -> String {
    let [certificate, key] = ["client.crt", "client.key"].map(|name| path_as_toml(&directory.join(name)));
    format!("credential = {{ certificate = {certificate}, key = {key} }}")
}

fn path_as_toml(path: &Path) -> toml::Value {
    path.to_string_lossy().into_owned().into()
}

impl K3sInstallation {
    /// k3s's own CA file, which only root can read.
    pub fn ca_file(&self) -> PathBuf {
        K3sSettings::with_data(self.setup.role(), &self.setup.data_dir).ca
    }

    /// Whether this k3s runs no kube-proxy although its own files do not say so. A worker inherits
    /// `--disable-kube-proxy` from its server, so its ports are checked. `None` for a worker that may still be joining.
    pub fn lacks_kube_proxy(&self) -> Option<bool> {
        let listens = |address: Option<_>| {
            let Some(address) = address else { return false };
            read_listener_uids(Path::new("/proc/self/net"), address).is_ok_and(|sockets| !sockets.is_empty())
        };
        if self.setup.server || self.setup.kube_proxy.is_none() || listens(self.setup.kube_proxy) {
            return Some(false);
        }

        let unit = UnitStatus::read(&self.unit).ok()?;
        let is_fully_started = listens(self.setup.kubelet) && has_worker_joined(&unit, clock::since_unix_epoch());
        if is_fully_started { Some(true) } else { None }
    }

    /// The text of the `conf.d` file that makes this k3s a subject. Ports and the node name are omitted, because the
    /// collector discovers them at each k3s start.
    pub fn subject_toml(&self, credential_directory: &Path, has_certificate: bool, lacks_kube_proxy: bool) -> String {
        let role = if self.setup.server { "server" } else { "agent" };
        let mut text = format!(
            "# Written by `zeta-bft guard k3s`. You may edit it; {} lists the options.\n\
             [subjects.k3s]\nkind = \"k3s\"\nrole = \"{role}\"\nunit = {}\nca = {}\n",
            manual::page_path("k3s.md"),
            toml::Value::from(&*self.unit),
            path_as_toml(&credential_directory.join("ca.crt")),
        );
        text.push_str("exit0 = \"fault\" # k3s exits with 0 when containerd or another component dies\n");
        if has_certificate {
            let _ = writeln!(text, "{}", credential_line(credential_directory));
        }
        if self.setup.data_dir != Path::new(K3sSettings::DATA) {
            let _ = writeln!(text, "data_dir = {}", path_as_toml(&self.setup.data_dir));
        }
        if lacks_kube_proxy {
            text.push_str("kube_proxy = false\n");
        }
        text
    }

    /// The drop-ins that zeta-bft's own units need for this k3s, each as its path and its text.
    pub fn drop_ins(&self) -> Vec<(PathBuf, String)> {
        self.data_drop_ins().into_iter().chain(self.servers_drop_in()).collect()
    }

    /// A drop-in that lets the agents on a worker node connect to the k3s servers. They need that to tell whether only
    /// k3s has lost its connection or the network is down.
    fn servers_drop_in(&self) -> Option<(PathBuf, String)> {
        let addresses: Vec<_> =
            read_server_addresses(&self.setup.data_dir).iter().map(|server| server.ip().to_string()).collect();
        if self.setup.server || addresses.is_empty() {
            return None;
        }

        let text = format!("[Service]\nIPAddressAllow={}\n", addresses.join(" "));
        Some(("/etc/systemd/system/zeta-bft-agent@.service.d/k3s-servers.conf".into(), text))
    }

    /// The systemd drop-ins needed for a non-default k3s data directory. They let the units of k3s's first two repair
    /// steps write to that directory, and hide its secrets from the collector.
    fn data_drop_ins(&self) -> Vec<(PathBuf, String)> {
        if self.setup.data_dir == Path::new(K3sSettings::DATA) {
            return Vec::new();
        }
        let data = self.setup.data_dir.to_string_lossy().replace('%', "%%");
        let writable = format!("ReadWritePaths=\"{data}\"");
        let hidden = format!("InaccessiblePaths=\"-{data}/server/token\" \"-{data}/server/cred\"");
        let drop_in = |(unit, setting): (&str, &String)| {
            (
                format!("/etc/systemd/system/zeta-bft-{unit}.service.d/k3s.conf").into(),
                format!("[Service]\n{setting}\n"),
            )
        };
        [("rung@k3s-0", &writable), ("rung@k3s-1", &writable), ("lookout", &hidden)].map(drop_in).into()
    }
}

/// Whether a worker has been active for long enough to have started kube-proxy, which starts after its kubelet.
fn has_worker_joined(unit: &UnitStatus, now: Duration) -> bool {
    unit.active_for(now) >= Some(DEFAULT_GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_config::{default_up_toml, parse};
    use zeta_bft_core::protocol::evidence::ExitZero;

    #[test]
    fn the_generated_configuration_is_valid_and_matches_the_k3s_setup() {
        for (command, drop_ins) in
            [("server", 0), ("agent --data-dir '/srv/my k3s'", 3), ("server --disable-apiserver", 0)]
        {
            let dir = tempfile::tempdir().unwrap();
            let units = dir.path().join("etc/systemd/system");
            std::fs::create_dir_all(&units).unwrap();
            std::fs::write(units.join("k3s.service"), format!("[Service]\nExecStart=/bin/k3s {command}\n")).unwrap();
            let found =
                K3sInstallation { unit: "k3s.service".into(), setup: discover(dir.path(), "k3s.service").unwrap() };
            let text = default_up_toml(false) + &found.subject_toml(Path::new("/etc/zeta-bft/k3s"), true, true);
            let settings = parse(&text, "node.toml", &Paths::below(dir.path())).unwrap();
            let (name, config) = settings.k3s.first_key_value().unwrap();
            assert_eq!(settings.policy.subjects[name].unit, "k3s.service");
            assert_eq!(settings.policy.subjects[name].exit_zero, ExitZero::Fault);
            assert_eq!((found.setup.describe_mismatches(config), config.kube_proxy), (vec![], false));
            assert_eq!(found.drop_ins().len(), drop_ins);
        }
    }

    #[test]
    fn a_worker_has_joined_once_it_has_been_active_for_the_grace_period() {
        for (state, seconds, expected) in [("activating", 900, false), ("active", 119, false), ("active", 120, true)] {
            let unit =
                UnitStatus::parse(&format!("ActiveState={state}\nActiveEnterTimestamp=Thu 1970-01-01 00:01:00 UTC"));
            assert_eq!(
                has_worker_joined(&unit, Duration::from_secs(60 + seconds)),
                expected,
                "{state} for {seconds} s"
            );
        }
    }

    #[test]
    fn the_agents_of_a_worker_may_reach_its_servers() {
        let dir = tempfile::tempdir().unwrap();
        let unit = format!("[Service]\nExecStart=/bin/k3s agent --data-dir {}\n", dir.path().display());
        let servers = r#"{"ServerAddresses":["192.0.2.1:6443","[2001:db8::2]:6443"]}"#;
        for (path, text) in
            [("etc/systemd/system/k3s.service", &*unit), ("agent/etc/k3s-agent-load-balancer.json", servers)]
        {
            std::fs::create_dir_all(dir.path().join(path).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(path), text).unwrap();
        }
        let found = K3sInstallation { unit: "k3s.service".into(), setup: discover(dir.path(), "k3s.service").unwrap() };
        assert_eq!(found.drop_ins().last().unwrap().1, "[Service]\nIPAddressAllow=192.0.2.1 2001:db8::2\n");
    }
}
