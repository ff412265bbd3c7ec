//! The status page's keys in `[metrics]`, and its address.

use super::ConfigError;
use crate::{Inputs, Settings};
use rustls::pki_types::ServerName;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use zeta_bft_host::files;

/// Whether agents serve the status page, and for which host names.
#[derive(Clone, Debug)]
pub struct StatusPageSettings {
    pub enabled: bool,
    /// Host names allowed in addition to loopback, normalised by [`canonical_host`].
    pub hosts: BTreeSet<String>,
}

impl Default for StatusPageSettings {
    fn default() -> Self {
        Self { enabled: true, hosts: BTreeSet::new() }
    }
}

/// Normalises a host: lower case, no final dot, no brackets. `None` unless it is a DNS name or an IP address.
pub fn canonical_host(host: &str) -> Option<String> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Some(ip.to_string());
    }

    ServerName::try_from(host).ok()?;
    Some(host.trim_end_matches('.').to_ascii_lowercase())
}

/// The status page's URL, on the first agent that is listening. `None` if none is, or the page is turned off.
pub fn url(settings: &Settings) -> Option<String> {
    if !settings.status_page.enabled {
        return None;
    }

    let announced = |persona| {
        let file = settings.paths.metrics_address(&format!("agent-{persona}"));
        files::read_text(&file, files::SMALL_FILE).ok()?.trim().parse::<SocketAddr>().ok()
    };
    let address = settings.personas.keys().find_map(announced)?;
    Some(format!("http://{}/", zeta_bft_net::http::local_client_address(address)))
}

pub(super) fn from_inputs(inputs: &Inputs) -> Result<StatusPageSettings, ConfigError> {
    let enabled = inputs.get(|file| &file.metrics.status_page).is_none_or(|at| *at.value);
    let mut settings = StatusPageSettings { enabled, hosts: BTreeSet::new() };
    let Some(list) = inputs.last_list(|file| file.metrics.status_hosts.as_ref()) else { return Ok(settings) };
    for host in list.items.iter().map(|host| list.locate(host)) {
        let canonical = canonical_host(host.value).ok_or_else(|| {
            host.location.error("write a host name or IP address without scheme, port or wildcard, like \"node-1.lan\"")
        })?;
        settings.hosts.insert(canonical);
    }
    Ok(settings)
}
