//! Copies a newer node list or client certificate from etcd to the state directory. The saved copies are verified again
//! each time they are used.

use crate::etcd::store::PublishedUpdates;
use crate::identity::{self, CLIENT_CERTIFICATE, SIGNED_LIST, expiry};
use crate::list::AppliedUpdates;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use tracing::{info, warn};
use zeta_bft_host::files;

/// Saves the node list and the certificate from etcd, each only if the fleet's CA signed it and it is newer than the
/// local one.
pub(super) fn save_if_newer(
    paths: &FleetPaths,
    settings: &FleetSettings,
    updates: &PublishedUpdates,
) -> Result<(), String> {
    let Some(anchor) = identity::read_trust_anchor(paths, settings) else { return Ok(()) };
    let save = |name: &str, bytes: &[u8]| {
        let file = paths.state_dir().join(name);
        files::replace(&file, bytes, 0o600).map_err(|error| format!("cannot write {}: {error}", file.display()))
    };

    if let Some(value) = &updates.list {
        let saved_serial = identity::read_signed_list(paths, settings).map(|list| list.serial);
        let known = identity::newest_list_serial(paths, settings);
        match anchor.verify_list(value).map(|list| list.serial) {
            None => warn!("ignoring the node list in etcd: the fleet's CA has not signed it"),
            Some(serial) if serial < known => {
                warn!(serial, known, "ignoring an older node list in etcd; run `zeta-bft fleet authorize`");
            }
            Some(serial) if saved_serial == Some(serial) => {}
            Some(serial) => {
                save(SIGNED_LIST, value)?;
                info!(serial, "node list updated");
            }
        }
    }

    let current = files::read_regular(&identity::client_certificate_path(paths, settings), files::SMALL_FILE);
    if let Some(new) = &updates.certificate
        && let Ok(current) = current
        && anchor.is_renewal(new, &current)
    {
        save(CLIENT_CERTIFICATE, new)?;
        info!("client certificate renewed");
    }
    Ok(())
}

/// Reads the serial of this node's node list, and the earliest expiry of its certificates other than the CA's.
pub(super) fn read_applied_updates(paths: &FleetPaths, settings: &FleetSettings) -> AppliedUpdates {
    let node_certificates = expiry::read_certificate_expiries(paths, settings)
        .into_iter()
        .filter(|expiry| !expiry.file.ends_with(identity::CA_CERTIFICATE));
    AppliedUpdates {
        list_serial: identity::newest_list_serial(paths, settings),
        certificates_end: node_certificates.filter_map(|expiry| expiry.expires_at.ok()).min(),
    }
}
