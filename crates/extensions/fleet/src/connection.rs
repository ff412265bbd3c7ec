//! This node's connection to the fleet, for the commands and the status page.

use crate::enrolment::Enrolment;
use crate::etcd::{EtcdError, store::FleetStore};
use crate::{identity, paths::FleetPaths, settings::FleetSettings};
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_settings::manual;

/// How long `status` and the status page wait for each etcd member.
const QUICK_PROBE_LIMIT: Duration = Duration::from_secs(1);

pub struct FleetConnection {
    pub(crate) settings: FleetSettings,
    pub(crate) own_status_key: Option<PublicKey>,
    pub(crate) enrolment: Enrolment,
    pub(crate) store: FleetStore,
    pub(crate) probe_limit: Duration,
}

impl FleetConnection {
    pub fn open(paths: &FleetPaths, settings: FleetSettings) -> Result<Self, Failure> {
        let key = identity::load_key(paths).map_err(|error| Failure::new(error).hint("on a node, run it as root"))?;
        let own_key = key.map(|key| key.public());
        let enrolment = identity::enrolment_with_self(paths, &settings, own_key)?;
        let store = identity::open_store(paths, &settings);
        Ok(Self { store, settings, own_status_key: own_key, enrolment, probe_limit: QUICK_PROBE_LIMIT })
    }

    /// Reloads the node list and the certificates.
    pub(crate) fn refresh(&mut self, paths: &FleetPaths) -> Result<(), Failure> {
        self.enrolment = identity::enrolment_with_self(paths, &self.settings, self.own_status_key)?;
        self.store = identity::open_store(paths, &self.settings);
        Ok(())
    }
}

/// Converts an etcd error into a command's failure, with a hint that fits the cause.
pub(crate) fn etcd_failure(error: EtcdError) -> Failure {
    let hint = match &error {
        error if error.is_out_of_space() => {
            &format!("etcd's database is full; see \"etcd's alarms\" in {}", manual::page_path("fleet.md"))
        }
        EtcdError::Credential { .. } => "`zeta-bft fleet join` installs the certificates; on a node, run this as root",
        EtcdError::Unavailable(_) => "check `systemctl status zeta-bft-etcd` on the members; a majority must be up",
        EtcdError::Refused { .. } => "run `zeta-bft fleet authorize` if this node was added later",
    };
    Failure::new(format!("cannot use the fleet's etcd: {error}")).hint(hint)
}
