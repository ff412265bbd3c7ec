//! Finds out why this node's own etcd member is down. The fleet process may not use D-Bus, so this checks the member's
//! port and unit file.

use crate::admin::bundle::{ETCD_ENV, ETCD_UNIT};
use crate::admin::membership::env_value;
use crate::etcd::PROBE_LIMIT;
use crate::members::EtcdHealth;
use crate::paths::FleetPaths;
use crate::settings::EtcdEndpoint;
use std::path::Path;
use tokio::net::TcpStream;
use zeta_bft_host::files;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_status::problems::fleet::MemberFault;

/// Why this node's own etcd member is down.
#[derive(Clone, Debug)]
pub struct MemberDiagnosis {
    pub endpoint: String,
    pub fault: MemberFault,
}

/// Finds out why this node's etcd member is down.
///
/// Returns `None` if this node has no member, if the member is up, or if it only lacks the others for a quorum.
pub async fn diagnose(paths: &FleetPaths, health: &EtcdHealth) -> Option<MemberDiagnosis> {
    let environment = files::read_text(&paths.public_config_dir().join(ETCD_ENV), files::SMALL_FILE).ok()?;
    let url = EtcdEndpoint::parse(env_value(&environment, "ETCD_ADVERTISE_CLIENT_URLS")).ok()?;
    let member = health.down_members().find(|member| member.endpoint == url.to_string())?;

    let fault = if refuses_connections(&url).await {
        if is_unit_masked(paths) { MemberFault::Masked } else { MemberFault::NotRunning }
    } else if health.up_count() > 0 {
        MemberFault::NotServing
    } else {
        return None;
    };
    Some(MemberDiagnosis { endpoint: member.endpoint.clone(), fault })
}

async fn refuses_connections(url: &EtcdEndpoint) -> bool {
    let connected = tokio::time::timeout(PROBE_LIMIT, TcpStream::connect((url.host.as_str(), url.port))).await;
    matches!(connected, Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Whether etcd's systemd unit is masked. Only `/etc` is checked: the unit file is there, so a mask in `/run` has no
/// effect.
fn is_unit_masked(paths: &FleetPaths) -> bool {
    let unit = Path::new("/etc/systemd/system").join(ETCD_UNIT);
    ServiceManager::for_paths(&paths.0) == ServiceManager::Systemd
        && unit.canonicalize().is_ok_and(|target| target == Path::new("/dev/null"))
}
