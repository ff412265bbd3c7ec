//! The module paths of release 0.1.0. Code in this crate uses the modules' own paths.
//!
//! An item that was renamed within its module keeps its old name there, marked `// released path`.

pub use crate::sys::{clock, files, rate};

#[cfg(feature = "node")]
pub use crate::{
    admin::{doctor, setup, up},
    backend::page,
    commands::error,
    daemon::{agent, warden, wrapper},
    net::{grpc, http, inspect, metrics},
    privileged::{collector as lookout, executor as hand, rung},
    sys::{keys, ownership, service_manager, suspend},
};

/// What agents observe: k3s, and the output of ticks.
#[cfg(feature = "node")]
pub mod observe {
    pub use crate::k3s;

    /// Tick classification without a CLI adapter.
    pub mod ticks {
        pub use crate::harness::{
            Ended, HOLLOW, Outcome, Probe, Reading, Tail, classify, plain, probed, resume_at, wants_probe,
        };
    }
}
