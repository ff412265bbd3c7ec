//! Probes and classifies k3s. Each agent takes its own samples ([`Sample`]), without privileges.
//!
//! Facts that only root can read (files and the log) come from the collector's report ([`collected`]).
//!
//! * A probe passes or fails by its HTTP status; the body only says which checks failed. A 401 shows that the server
//!   responds, but not whether it is healthy.
//! * A response counts only if the pinned CA verifies the server. Any other listener is [`Probe::Stranger`], which is
//!   unknown and never a fault.
//! * Anything that could not be checked is `None` or [`Probe::Off`], and is not a fault either.

mod blame;
mod causes;
pub mod certificates;
pub mod changes;
pub mod check;
pub mod classify;
mod clock_sync;
pub mod collected;
pub mod collector;
pub mod compat;
pub mod config;
pub mod containerd;
pub mod credential;
pub mod datastore;
mod detected;
pub mod diagnose;
pub mod discovery;
mod endpoint;
mod etcd_files;
pub mod fatal;
mod files;
mod flannel;
pub mod history;
pub mod inspect;
mod listener;
pub mod log;
mod network;
pub mod node;
pub mod observation;
mod observer;
pub mod options;
mod panic;
mod pattern;
pub mod pods;
pub mod pressure;
mod probe;
pub mod reading;
mod renamed;
pub mod restart_trial;
mod sample;
pub mod sampler;
pub mod schedule;
pub mod service;
mod service_outage;
mod settings;
mod stamp;
pub mod table;
mod tls;
mod unreadable;
pub mod when;
pub mod words;
mod worker;

pub use certificates::ends_of;

pub use files::{FileFacts, Files, is_key_or_certificate};
pub use listener::holders;
pub use observer::{Observer, UnitRun};
pub use probe::{probe_over, ready_condition};
pub use sample::{Certificate, Mount, Probe, ProbeError, Sample};
pub use settings::{Credential, K3sSettings, Role, SettingsError};

#[cfg(test)]
mod tests;
