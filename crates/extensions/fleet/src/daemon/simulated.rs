//! Runs the fleet process's real etcd loop against a simulated warden that is always healthy. Used by `benches/fleet`.

use super::REPORT_INTERVAL;
use super::link::WardenPoll;
use super::member::EtcdLoop;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::warden::gate::FleetGateStatus;
use zeta_bft_host::clock;
use zeta_bft_net::v1::QuorumView;

pub struct SimulatedDaemon(EtcdLoop);

impl SimulatedDaemon {
    pub fn new(paths: FleetPaths, settings: FleetSettings, mode: Mode, key: SigningKey) -> Self {
        Self(EtcdLoop::new(paths, settings, mode, key))
    }

    pub async fn run(mut self) {
        let view = QuorumView { status: "healthy".into(), mode: "act".into(), ..QuorumView::default() };
        loop {
            let gate = Ok(FleetGateStatus { at: clock::now(), is_healthy: true, ..FleetGateStatus::default() });
            let hold_serial = self.0.fleet_hold().map_or(0, |hold| hold.serial);
            self.0.run_round(&WardenPoll { gate, hold_serial, view: Ok(view.clone()) }).await;
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }
}
