//! Evidence that this server is no longer in the cluster of its `others`.

use std::fmt;
use std::net::SocketAddr;
use zeta_bft_host::dates::rfc3339_s;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterSplit {
    /// The server `other` is in an older cluster. Times are in Unix milliseconds.
    Younger { founded_ms: u64, other: SocketAddr, other_founded_ms: u64 },
    /// This server no longer shows the UID that it shared with another, and none confirms the change.
    Changed,
    /// The agents have a permission on that other server which they lack here, as in a new cluster that has not applied
    /// their manifest.
    Denied(SocketAddr),
}

impl ClusterSplit {
    pub(crate) const fn is_in_younger_cluster(&self) -> bool {
        matches!(self, Self::Younger { .. })
    }
}

impl fmt::Display for ClusterSplit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Younger { founded_ms, other, other_founded_ms } => write!(
                f,
                "the kubernetes Service's UID differs: it dates from {} here, and from {} on {other}",
                rfc3339_s(founded_ms / 1000),
                rfc3339_s(other_founded_ms / 1000)
            ),
            Self::Changed => {
                f.write_str("this server no longer shows the kubernetes Service that it shared with `others`")
            }
            Self::Denied(other) => write!(f, "the agents may read the kubernetes Service on {other}, but not here"),
        }
    }
}
