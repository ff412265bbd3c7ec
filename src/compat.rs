//! The public Rust API. It re-exports, item by item, every path that a published release has exposed. The daemons and
//! commands never use this module.
//!
//! Where the internal API has changed since a release, a thin adapter here keeps the published API working.

pub mod agent;
pub mod backend;
pub(crate) mod cli;
pub mod config;
pub mod doctor;
pub mod grpc;
pub mod hand;
pub mod harness;
pub mod inspect;
pub mod k3s;
pub mod lookout;
pub mod metrics;
pub mod rung;
pub mod setup;
pub mod up;
pub mod warden;
pub mod wrapper;

pub use crate::commands::error;

released! {
    keys = zeta_bft_net::keys::{KeyFileError, generate, load, daemon_key_path as place, save};
    ownership = zeta_bft_host::ownership::{FileInfo as Look, FileKind as Kind, FileSystemView as Node, FileReadError as Unread, Weakness, NonRootWriter as Writer, weaknesses};
    page = zeta_bft_backend::page::{Page};
    suspend = zeta_bft_backend::suspend::{SuspendWatch};
}

pub mod http;

pub mod observe {
    pub use crate::compat::k3s;
    pub mod ticks {
        pub use zeta_bft_harness::{
            FinishedRun as Outcome, HOLLOW, ProcessEnd as Ended, StreamTail as Tail, TickClassification as Reading,
            VersionProbeResult as Probe, apply_probe_result as probed, classify, parse_resume_time as resume_at,
            strip_controls as plain, wants_probe,
        };
    }
}

mod simulated_node;
pub use simulated_node::SimulatedNode;

pub mod service_manager {
    pub use zeta_bft_backend::watchdog::Watchdog;
    pub use zeta_bft_host::service_manager::{feed_watchdog, is_awaiting_readiness as awaits_us, notify};
}
