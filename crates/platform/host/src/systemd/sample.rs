//! A cheap look at a service that is no subject.

use super::observer::Live;
use super::{BackendError, bus, refused};
use zeta_bft_policy::types::InvocationId;

/// The state of a socket-activated service at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceSample {
    /// It is stopped, and nothing shows that a start would fail.
    Idle,
    Running(InvocationId),
    /// It has failed, cannot be loaded, or is between two runs.
    Down,
}

impl Live {
    pub async fn sample(&self, unit: &str) -> Result<ServiceSample, BackendError> {
        let manager = bus::manager(&self.connection).await.map_err(refused)?;
        let listed = manager.list_units_by_names(&[unit]).await.map_err(refused)?;
        let Some((_, _, load_state, active_state, _, _, path, job, ..)) = listed.into_iter().next() else {
            return Ok(ServiceSample::Down);
        };

        match active_state.as_str() {
            "active" => {
                let invocation = bus::invocation(&self.connection, path.to_string()).await;
                invocation.map(ServiceSample::Running).map_err(|lost| BackendError::Nonsense(lost.to_string()))
            }
            "inactive" if load_state == "loaded" && job == 0 => Ok(ServiceSample::Idle),
            _ => Ok(ServiceSample::Down),
        }
    }
}
