//! The health check of an ordinary service, as configured in `[subjects.NAME.probe]`.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// A validated probe. Its serialised form is part of the policy digest, and of the record of its first pass. A new
/// field would void those records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub target: ProbeTarget,
    /// The time from the start of one probe to the start of the next. It can be shorter while the subject starts or
    /// fails.
    pub interval: Duration,
    pub timeout: Duration,
    /// Consecutive failures that make the service broken.
    pub failures: u32,
    /// Failures do not count until the unit has been active this long.
    pub grace: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeTarget {
    /// `host` is the value of the `Host` header, and `path` includes the query.
    Http { address: SocketAddr, host: String, path: String },
    /// Connects, writes the text in `send` and checks the reply against `expect`. If `expect` is empty, the probe
    /// passes without waiting for a reply.
    Tcp { address: SocketAddr, send: String, expect: String },
    /// Runs a command. `argv[0]` is an absolute path.
    Exec { argv: Vec<String> },
}

/// The address to which a probe connects.
pub const fn target_address(target: &ProbeTarget) -> Option<SocketAddr> {
    match target {
        ProbeTarget::Http { address, .. } | ProbeTarget::Tcp { address, .. } => Some(*address),
        ProbeTarget::Exec { .. } => None,
    }
}

/// Omits URL queries and command arguments, because they can hold secrets.
impl fmt::Display for ProbeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http { host, path, .. } => write!(f, "GET http://{host}{}", path.split('?').next().unwrap_or(path)),
            Self::Tcp { address, .. } => write!(f, "TCP {address}"),
            Self::Exec { argv } => write!(f, "exec {}", argv[0]),
        }
    }
}
