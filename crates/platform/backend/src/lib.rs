//! The interface to the service manager: reads unit states, watches them, and acts on a unit.
//!
//! There are two implementations: `systemd` over D-Bus, and `process` for the children of `zeta-bft up`.

pub mod alarm;
pub mod children;
pub mod cpu;
pub mod process;
pub mod starvation;
pub mod suspend;
pub mod systemd;
pub mod watchdog;

pub use zeta_bft_host::systemd::{ActReport, BackendError, BackendEvent, ServiceSample, is_outcome_unknown};

use std::future::Future;
use zeta_bft_core::protocol::evidence::{UnitContext, UnitState};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::{ActionPermit, PeerUnit};

pub trait Backend: Send + Sync + 'static {
    /// Reports every configured unit's state, then every change, until the receiver is dropped.
    ///
    /// The watch reconnects automatically. While disconnected, it reports every unit's state as `None`.
    fn watch(&self) -> tokio::sync::mpsc::Receiver<BackendEvent>;

    /// The context of a unit. It is at least as new as the unit's last event, and each change of it causes an event.
    fn context(&self, _subject: &SubjectName) -> UnitContext {
        UnitContext::default()
    }

    /// Reads one unit's current state.
    fn read(&self, subject: &SubjectName) -> impl Future<Output = Result<UnitState, BackendError>> + Send;

    /// Looks up the unit that a process belongs to. Returns `None` if the process is in no configured unit.
    fn unit_of(&self, pid: u32) -> impl Future<Output = Result<Option<PeerUnit>, BackendError>> + Send;

    /// The state of the executor's unit. `None` if there is no such unit, or the service manager does not answer.
    fn sample_executor(&self) -> impl Future<Output = Option<ServiceSample>> + Send {
        async { None }
    }

    /// Performs the permitted action, unless the unit has restarted since the agents voted. A hung process is killed
    /// first.
    ///
    /// Returns once the new process has started, which may be before it is healthy. After an error for which
    /// [`is_outcome_unknown`] is true, the action may have succeeded.
    fn act(&self, permit: ActionPermit) -> impl Future<Output = Result<ActReport, BackendError>> + Send;
}
