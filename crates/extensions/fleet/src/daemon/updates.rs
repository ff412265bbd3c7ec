//! Copies a newer node list or client certificate from etcd to the state directory. The saved copies are verified again
//! each time they are used.

use crate::etcd::store::Updates;
use crate::identity::{self, CLIENT_CERTIFICATE, SIGNED_LIST, expiry};
use crate::list::Applied;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use tracing::{info, warn};
use zeta_bft_host::files;

/// Saves the node list and the certificate from etcd, each only if the fleet's CA signed it and it is newer than the
/// local one.
pub(super) fn adopt(paths: &FleetPaths, settings: &FleetSettings, updates: &Updates) -> Result<(), String> {
    let Some(anchor) = identity::anchor(paths, settings) else { return Ok(()) };
    let save = |name: &str, bytes: &[u8]| {
        let file = paths.state().join(name);
        files::replace(&file, bytes, 0o600).map_err(|error| format!("cannot write {}: {error}", file.display()))
    };

    if let Some(value) = &updates.list {
        let kept = identity::signed_list(paths, settings).map(|list| list.serial);
        let known = identity::list_serial(paths, settings);
        match anchor.list(value).map(|list| list.serial) {
            None => warn!("ignoring the node list in etcd: the fleet's CA has not signed it"),
            Some(serial) if serial < known => {
                warn!(serial, known, "ignoring an older node list in etcd; run `zeta-bft fleet authorize`");
            }
            Some(serial) if kept == Some(serial) => {}
            Some(serial) => {
                save(SIGNED_LIST, value)?;
                info!(serial, "node list updated");
            }
        }
    }

    let current = files::read_regular(&identity::client_certificate(paths, settings), files::SMALL_FILE);
    if let Some((new, current)) = updates.certificate.as_ref().zip(current.ok())
        && anchor.renews(new, &current)
    {
        save(CLIENT_CERTIFICATE, new)?;
        info!("client certificate renewed");
    }
    Ok(())
}

pub(super) fn applied(paths: &FleetPaths, settings: &FleetSettings) -> Applied {
    let own =
        expiry::read(paths, settings).into_iter().filter(|expiry| !expiry.file.ends_with(identity::CA_CERTIFICATE));
    Applied {
        list_serial: identity::list_serial(paths, settings),
        certificates_end: own.filter_map(|expiry| expiry.ends.ok()).min(),
    }
}
