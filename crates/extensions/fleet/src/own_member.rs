//! Finds out why this node's own etcd member is down. The fleet process may not use D-Bus, so this checks the member's
//! port and unit file.

use crate::admin::bundle::{ETCD_ENV, ETCD_UNIT};
use crate::admin::membership::setting;
use crate::etcd::PROBE_LIMIT;
use crate::members::EtcdHealth;
use crate::paths::FleetPaths;
use crate::settings::Endpoint;
use std::path::Path;
use tokio::net::TcpStream;
use zeta_bft_host::files;
use zeta_bft_host::paths::Manager;
use zeta_bft_status::problems::fleet::MemberFault;

#[derive(Clone, Debug)]
pub struct Diagnosis {
    pub endpoint: String,
    pub fault: MemberFault,
}

/// `None` if this node has no member, or if its member is up or only lacks the others for a quorum.
pub async fn diagnose(paths: &FleetPaths, health: &EtcdHealth) -> Option<Diagnosis> {
    let environment = files::read_text(&paths.public().join(ETCD_ENV), files::SMALL_FILE).ok()?;
    let url = Endpoint::parse(setting(&environment, "ETCD_ADVERTISE_CLIENT_URLS")).ok()?;
    let member = health.down().find(|member| member.endpoint == url.to_string())?;

    let fault = match is_closed(&url).await {
        true if is_masked(paths) => MemberFault::Masked,
        true => MemberFault::NotRunning,
        false if health.up() > 0 => MemberFault::NotServing,
        false => return None,
    };
    Some(Diagnosis { endpoint: member.endpoint.clone(), fault })
}

async fn is_closed(url: &Endpoint) -> bool {
    let connected = tokio::time::timeout(PROBE_LIMIT, TcpStream::connect((url.host.as_str(), url.port))).await;
    matches!(connected, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// A mask in `/run` has no effect, because the unit file is in `/etc`.
fn is_masked(paths: &FleetPaths) -> bool {
    let unit = Path::new("/etc/systemd/system").join(ETCD_UNIT);
    Manager::of(&paths.0) == Manager::Systemd
        && unit.canonicalize().is_ok_and(|target| target == Path::new("/dev/null"))
}
