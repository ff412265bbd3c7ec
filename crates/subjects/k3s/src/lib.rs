//! Watches k3s, in six stages. Each stage uses only those before it.
//!
//! Suppose that the CNI configuration of k3s's flannel is deleted:
//!
//! 1. [`settings`] has found k3s's ports and data directory, and has read the rules.
//! 2. [`log`] picks the kubelet's "cni plugin not initialized" from k3s's log.
//! 3. [`collector`] runs as root. It publishes that line in its report, and that the file is gone.
//! 4. [`probes`] runs in each agent, without privileges. It finds the Node not Ready, and adds the report to its
//!    [`Sample`].
//! 5. [`decision`] matches the rule `cni-not-ready`, and plans a restart in a minute. When the restart is due, the
//!    agent's verdict requests it.
//! 6. [`advice`] adds what has changed since k3s last worked, and any warnings.
//!
//! [`sampler`] is the agent's loop over the last three. [`diagnose`] runs the decision on a saved log, and [`inspect`]
//! makes single requests for the evidence document.

pub mod advice;
pub mod collector;
pub mod decision;
pub mod diagnose;
pub mod inspect;
pub mod log;
pub mod probes;
pub mod sampler;
pub mod settings;

pub use collector::certificates::{Certificate, certificate_expiries};
pub use collector::files::{FileFacts, K3sFileChecker, Mount, is_key_or_certificate};
pub use probes::K3sObserver;
pub use probes::listener::read_listener_uids;
pub use probes::request::{probe_over, ready_condition};
pub use probes::sample::{Probe, ProbeError, Sample};
pub use settings::{ApiCredential, K3sSettings, NodeRole, SettingsError};
