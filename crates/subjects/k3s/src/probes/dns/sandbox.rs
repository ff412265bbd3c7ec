//! Finds the addresses that the agents' sandbox must allow for the DNS probe. This needs root.

use crate::collector::flannel::NET_CONF;
use crate::probes::endpoint::{Endpoint, GetRequest};
use crate::probes::tls::IdentityLoader;
use crate::settings::discovery::K3sSetup;
use crate::settings::discovery::cluster_dns::ClusterDns;
use crate::settings::{ApiCredential, K3sSettings};
use ipnet::IpNet;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use zeta_bft_host::files;

const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BODY_BYTES: usize = 64 * 1024;

/// The value of `IPAddressAllow=`: the pod network and the DNS address. systemd's filter sees CoreDNS's own address in
/// the packets that leave, and that may be any pod's.
pub async fn ip_allow_list(setup: &K3sSetup) -> Option<String> {
    let dns_address = ClusterDns::discover(Path::new("/"), &setup.data_dir, &setup.kubelet_arguments)?.address;
    let networks = match read_flannel_networks(&setup.data_dir) {
        Some(networks) => networks,
        None => ask_server_for_networks(setup).await?,
    };

    // k3s writes a prefix length of 0 for an unused IP family.
    let is_in_use = |network: &IpNet| network.addr().is_ipv4() == dns_address.is_ipv4() && network.prefix_len() > 0;
    Some(format!("{} {dns_address}", networks.into_iter().find(is_in_use)?))
}

/// Reads the pod networks from flannel's configuration.
fn read_flannel_networks(data_dir: &Path) -> Option<Vec<IpNet>> {
    let text = files::read_regular(&data_dir.join(NET_CONF), files::SMALL_FILE).ok()?;
    let conf: Value = serde_json::from_slice(&text).ok()?;

    let network = |key| conf[key].as_str()?.parse().ok();
    Some(["Network", "IPv6Network"].into_iter().filter_map(network).collect())
}

/// Asks a server for its `cluster-cidr`, as k3s does when it starts.
async fn ask_server_for_networks(setup: &K3sSetup) -> Option<Vec<IpNet>> {
    let file = |name: &str| setup.data_dir.join("agent").join(name);
    let credential =
        ApiCredential::Certificate { certificate: file("client-kubelet.crt"), key: file("client-kubelet.key") };
    let settings = K3sSettings { credential, ..K3sSettings::with_data(setup.role(), &setup.data_dir) };
    let identity = IdentityLoader::new(&settings).refresh().ok()?;

    let request = GetRequest { path: "/v1-k3s/config", max_body_bytes: MAX_BODY_BYTES, timeout: TIMEOUT };
    let response = Endpoint::new(setup.api, None, TIMEOUT).get(Some(&identity), request).await.ok()?;
    let config: Value = serde_json::from_slice(&response.body).ok()?;

    let network = |range: &Value| {
        let mask = data_encoding::BASE64.decode(range["Mask"].as_str()?.as_bytes()).ok()?;
        let length: u32 = mask.into_iter().map(u8::count_ones).sum();
        IpNet::new(range["IP"].as_str()?.parse().ok()?, length.try_into().ok()?).ok()
    };
    config["ClusterIPRanges"].as_array()?.iter().map(network).collect()
}
