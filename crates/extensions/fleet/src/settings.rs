//! The `[fleet]` settings: the etcd cluster through which nodes share their status and take turns to restart k3s.

use crate::slot::SlotGroup;
use crate::status::MAX_INTERVAL_MS;
use serde::Deserialize;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use toml::Spanned;
use zeta_bft_core::protocol::types::{ClusterId, NodeId, SubjectName};
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::merged::{ConfigError, MergedTable, count_in_range, duration_in_range};
use zeta_bft_settings::toml_source::{MaybeSpanned, SourceLocation};

pub const USER: &str = "zeta-bft-fleet";
pub const UNIT: &str = "zeta-bft-fleet.service";
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_PAGE_AFTER: Duration = Duration::from_secs(300);
/// A new node may take this many times `page_after` to join. By default that is half an hour, in which to copy the
/// bundle and install etcd.
const JOIN_GRACE_FACTOR: u32 = 6;
const METRICS_PORT: u16 = 9463;
const MAX_WORKER_SLOTS: u32 = 100;

/// The validated `[fleet]` settings.
#[derive(Clone, Debug)]
pub struct FleetSettings {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub endpoints: Vec<EtcdEndpoint>,
    /// This node's k3s subject, and whether it uses the servers' or the workers' repair slots.
    pub k3s: Option<(SubjectName, SlotGroup)>,
    pub worker_slots: u32,
    /// The number of guard posts; 0 without `[posts]`.
    pub post_count: u32,
    /// Time between two status updates.
    pub status_interval: Duration,
    /// How long a fleet problem may last before the operator is paged. This covers a repair that waits for a slot
    /// (permission to restart k3s), a slot that is not released, and an outage of etcd or one of its members.
    pub page_after: Duration,
    pub metrics_address: SocketAddr,
}

impl FleetSettings {
    /// How long a new node or etcd member may take to join before a page.
    pub(crate) fn join_grace(&self) -> Duration {
        self.page_after * JOIN_GRACE_FACTOR
    }

    /// How many repair slots the nodes of `group` share.
    pub(crate) fn slot_count(&self, group: SlotGroup) -> u32 {
        match group {
            SlotGroup::Server => 1,
            SlotGroup::Worker => self.worker_slots,
        }
    }
}

/// The client URL of an etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdEndpoint {
    pub uses_tls: bool,
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

impl EtcdEndpoint {
    /// Parses `https://HOST:PORT`. Plain `http` is allowed only on loopback.
    pub fn parse(url: &str) -> Result<Self, String> {
        let malformed = || format!("`{url}` is not an etcd endpoint; write it like \"https://node-1:2479\"");
        let (tls, rest) = match url.split_once("://") {
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) => (false, rest),
            _ => return Err(malformed()),
        };
        let (host, port) = rest.strip_suffix('/').unwrap_or(rest).rsplit_once(':').ok_or_else(malformed)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(malformed)?;

        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = bracketed.unwrap_or(host);
        // An IPv6 address must be in brackets, and nothing else may be.
        let has_wrong_brackets = bracketed.is_some() != host.contains(':');
        if has_wrong_brackets || rustls::pki_types::ServerName::try_from(host).is_err() {
            return Err(malformed());
        }

        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if !tls && !is_loopback {
            return Err(format!("`{url}`: plain http is allowed only on loopback; use https"));
        }
        Ok(Self { uses_tls: tls, host: host.to_owned(), port })
    }
}

impl fmt::Display for EtcdEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.uses_tls { "https" } else { "http" };
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "{scheme}://[{host}]:{port}") } else { write!(f, "{scheme}://{host}:{port}") }
    }
}

/// The `[fleet]` table as written in one configuration file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FleetFragment {
    endpoints: MaybeSpanned<Vec<Spanned<String>>>,
    worker_slots: MaybeSpanned<u32>,
    interval: MaybeSpanned<ConfigDuration>,
    page_after: MaybeSpanned<ConfigDuration>,
    metrics: MaybeSpanned<SocketAddr>,
}

/// The settings outside `[fleet]` that the fleet layer needs.
pub struct FleetNodeContext {
    pub cluster: ClusterId,
    pub name: NodeId,
    pub k3s: Vec<(SubjectName, SlotGroup)>,
    pub post_count: u32,
    pub has_persona_named_fleet: bool,
    pub warden_metrics: SocketAddr,
}

/// Validates `[fleet]`. `header` is the table's position, for error messages.
pub fn check(
    table: &MergedTable<&FleetFragment>,
    header: &SourceLocation,
    mut node: FleetNodeContext,
) -> Result<FleetSettings, ConfigError> {
    let Some(urls) = table.get(|fleet| &fleet.endpoints).filter(|urls| !urls.value.is_empty()) else {
        return header.refuse("[fleet] needs `endpoints`, such as [\"https://node-1:2479\"]");
    };
    let endpoint = |url: &Spanned<String>| {
        let place = SourceLocation { source: urls.location.source.clone(), span: url.span() };
        EtcdEndpoint::parse(url.get_ref()).map_err(|problem| place.error(problem))
    };

    if node.k3s.len() > 1 {
        return header.refuse(format!("[fleet] supports one k3s per node, but {} are configured", node.k3s.len()));
    }
    if node.has_persona_named_fleet {
        return header.refuse(format!("a persona named `fleet` would share the user {USER}; rename it"));
    }

    let second = Duration::from_secs(1);
    let longest = Duration::from_millis(MAX_INTERVAL_MS);
    // If the warden's metrics port is 0 (any free port), several nodes probably share this host. Use port 0 for the
    // fleet process too.
    let port = if node.warden_metrics.port() == 0 { 0 } else { METRICS_PORT };
    Ok(FleetSettings {
        cluster: node.cluster,
        node: node.name,
        worker_slots: count_in_range("worker_slots", table.get(|fleet| &fleet.worker_slots), 1, MAX_WORKER_SLOTS)?,
        endpoints: urls.value.iter().map(endpoint).collect::<Result<_, _>>()?,
        k3s: node.k3s.pop(),
        post_count: node.post_count,
        status_interval: duration_in_range(table.get(|fleet| &fleet.interval), DEFAULT_INTERVAL, second..=longest)?,
        page_after: duration_in_range(
            table.get(|fleet| &fleet.page_after),
            DEFAULT_PAGE_AFTER,
            5 * second..=86_400 * second,
        )?,
        metrics_address: table
            .get(|fleet| &fleet.metrics)
            .map_or(SocketAddr::from(([127, 0, 0, 1], port)), |at| *at.value),
    })
}
