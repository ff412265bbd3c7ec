//! Reads one unit once, without watching it or the units that it depends on.

use super::facts::UnitMemory;
use super::observer::{SystemdConnection, read_clocks};
use super::{BackendError, bus, failed_call_error};
use crate::clock;
use zeta_bft_policy::evidence::UnitState;
use zeta_bft_policy::types::InvocationId;

/// Reads the state that a unit's own properties show, or returns `None` if they cannot be read. They do not show who
/// stopped the unit, so no repair may rest on this.
pub async fn sample_unit(unit: &str) -> Option<UnitState> {
    let connection = bus::connect_for_reads().await.ok()?;
    let properties = bus::read_properties(connection, bus::unit_object_path(unit)).await.ok()?;
    properties.unit_state(UnitMemory::default(), clock::boot_id().ok()?, read_clocks())
}

/// The state of a socket-activated service at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceSample {
    /// It is stopped, and nothing shows that a start would fail.
    Idle,
    Running(InvocationId),
    /// It has failed, cannot be loaded, or is between two runs.
    Down,
}

impl SystemdConnection {
    /// Asks systemd whether a socket-activated service is running, idle or down. It is idle if it is inactive, loaded
    /// and has no job.
    pub async fn sample_service(&self, unit: &str) -> Result<ServiceSample, BackendError> {
        let manager = bus::manager_proxy(&self.connection).await.map_err(failed_call_error)?;
        let listed = manager.list_units_by_names(&[unit]).await.map_err(failed_call_error)?;
        let Some((_, _, load_state, active_state, _, _, path, job_id, ..)) = listed.into_iter().next() else {
            return Ok(ServiceSample::Down);
        };

        match active_state.as_str() {
            "active" => {
                let invocation = bus::read_invocation_id(&self.connection, path.to_string()).await;
                invocation.map(ServiceSample::Running).map_err(|error| BackendError::Nonsense(error.to_string()))
            }
            "inactive" if load_state == "loaded" && job_id == 0 => Ok(ServiceSample::Idle),
            _ => Ok(ServiceSample::Down),
        }
    }
}
