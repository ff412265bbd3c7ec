//! Reads the addresses of a worker's servers from the state file of its load balancer (k3s `pkg/agent/loadbalancer`).

use crate::settings::K3sSettings;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;
use zeta_bft_host::files;

/// The state files of a worker's load balancer, relative to k3s's data directory. The first exists only if k3s serves
/// the Kubernetes API and its own supervisor API on different ports.
const STATE_FILES: [&str; 2] =
    ["agent/etc/k3s-api-server-agent-load-balancer.json", "agent/etc/k3s-agent-load-balancer.json"];
const MAX_SERVERS: usize = 8;

#[derive(Deserialize)]
struct LoadBalancerState {
    #[serde(rename = "ServerURL")]
    url: Option<String>,
    #[serde(rename = "ServerAddresses")]
    addresses: Option<Vec<String>>,
}

/// The server addresses known to the k3s worker with this data directory. Host names are left out, because zeta-bft's
/// agents use no DNS.
pub fn read_server_addresses(data_dir: &Path) -> Vec<SocketAddr> {
    read_server_addresses_with(data_dir, |path| files::read_regular(path, files::SMALL_FILE).ok())
}

/// Reads the server addresses from the load balancer's first valid state file, through `read_file`. They are sorted,
/// and at most `MAX_SERVERS`.
pub fn read_server_addresses_with(
    data_dir: &Path,
    mut read_file: impl FnMut(&Path) -> Option<Vec<u8>>,
) -> Vec<SocketAddr> {
    let read = |file: &&str| serde_json::from_slice(&read_file(&data_dir.join(file))?).ok();
    let Some(LoadBalancerState { url, addresses }) = STATE_FILES.iter().find_map(read) else { return Vec::new() };

    let mut servers: Vec<SocketAddr> = addresses.iter().flatten().filter_map(|address| address.parse().ok()).collect();
    servers.extend(url.and_then(|url| K3sSettings::parse_address(&url).ok()));
    servers.sort();
    servers.dedup();
    servers.truncate(MAX_SERVERS);
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ip_addresses_are_kept_each_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("agent/etc")).unwrap();
        let read = |text: &str| {
            std::fs::write(dir.path().join(STATE_FILES[1]), text).unwrap();
            read_server_addresses(dir.path()).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let listed = r#"{"ServerURL":"https://192.0.2.1:6443","ServerAddresses":["lb.example:6443","[2001:db8::2]:6443","192.0.2.1:6443"],"Listener":null}"#;
        assert_eq!(read(listed), ["192.0.2.1:6443", "[2001:db8::2]:6443"]);
        assert_eq!(read(r#"{"ServerURL":"https://lb.example:6443","ServerAddresses":null}"#), [""; 0]);
        assert_eq!(read("{"), [""; 0]);
    }
}
