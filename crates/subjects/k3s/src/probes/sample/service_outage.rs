//! An outage of Services, as a sample shows it and an agent stores it.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use zeta_bft_core::protocol::types::Timestamp;

/// Evidence that the `kubernetes` Service has stopped answering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceOutage {
    pub(crate) address: SocketAddr,
    /// How the probe fails, such as `times out`.
    pub(crate) failure: String,
    pub(crate) has_cilium: bool,
    /// Whether kube-proxy may still repair it. k3s is then not shown to work, but there is no page or restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_brief: bool,
    /// Whether every endpoint answered in the latest round too.
    #[serde(skip)]
    pub(crate) is_confirmed: bool,
    /// When this agent saw the first probe fail.
    #[serde(skip)]
    pub(crate) since: Option<Timestamp>,
}

impl std::fmt::Display for ServiceOutage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the kubernetes Service at {} {}", self.address, self.failure)?;
        f.write_str(if self.is_confirmed { ", but its endpoints answer directly" } else { "" })?;
        f.write_str(if self.has_cilium { "; Cilium runs on this node" } else { "" })
    }
}
