//! Warns about another server, which may be unable to page for itself.

use crate::probes::peers::{ClusterIdentity, KnownPeers, PeerRound, ROUND_INTERVAL};
use crate::probes::sample::{Probe, describe_probe};
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::debounce::Debounce;
use zeta_bft_published::warnings::{CheckedWarnings, Warning};
use zeta_bft_settings::platform::current_platform;

/// How long another server must fail before a warning. This is longer than a reboot or an upgrade takes.
const WARN_AFTER: Duration = Duration::from_mins(10);
/// The most that one round adds to a wait. In a longer gap, this server was itself down or cut off.
const MAX_GAP: Duration = ROUND_INTERVAL.saturating_mul(2);

/// What is wrong with another k3s server.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PeerTrouble {
    Fails(Probe),
    Unverified(Probe),
    OtherCluster,
}

impl PeerTrouble {
    /// What is wrong with a server that gave `answer`, if anything. `own_cluster` is this server's cluster, if it is
    /// known.
    fn from_answer(answer: &Result<ClusterIdentity, Probe>, own_cluster: Option<&ClusterIdentity>) -> Option<Self> {
        match answer {
            Ok(other) if own_cluster.is_some_and(|own_cluster| own_cluster.uid != other.uid) => {
                Some(Self::OtherCluster)
            }
            Ok(_) => None,
            Err(probe) if probe.fails() => Some(Self::Fails(probe.clone())),
            // Without a credential, every server denies the request.
            Err(probe) if probe.answers() && own_cluster.is_none() => None,
            Err(probe) => Some(Self::Unverified(probe.clone())),
        }
    }

    /// The key of the warning about `address`. A server that comes back in another cluster gets a new key, so that it
    /// pages again.
    fn warning_key(address: SocketAddr, is_other_cluster: bool) -> String {
        if is_other_cluster { format!("{address} in another cluster") } else { address.to_string() }
    }

    /// The warning about the server at `address`. It pages only if that server has ever answered.
    fn warning(&self, address: SocketAddr, has_answered: bool) -> Warning {
        let (what, next_step) = match self {
            Self::Fails(_) if has_answered => (
                "has failed for over 10 min, as seen from this server",
                "Check that machine, its k3s and the network to it. Until it is back, restart no other server: etcd needs a \
                 majority. If it is gone for good, remove it from the cluster and from `others`."
                    .to_owned(),
            ),
            Self::Fails(_) => {
                let by_hand = "run `zeta-bft guard k3s` again, which opens the agents' sandbox".to_owned();
                (
                    "has never answered the agents, so it is not watched",
                    format!("Check its address in `others`. If it works, {}.", current_platform().allow_addresses_advice(by_hand, "tcpAllow")),
                )
            }
            Self::Unverified(_) => (
                "cannot be verified as a member of this cluster",
                "Compare `kubectl get nodes` there and here. It may have another CA or an expired certificate, or another \
                 machine may have its address."
                    .to_owned(),
            ),
            Self::OtherCluster => (
                "is in another cluster: its kubernetes Service has another UID",
                "Keep clients away from that server, and run `zeta-bft explain k3s` there. Change nothing on this one.".to_owned(),
            ),
        };
        let error = match self {
            Self::Fails(probe) | Self::Unverified(probe) => Some(format!("the query {}", describe_probe(probe))),
            Self::OtherCluster => None,
        };

        Warning {
            key: Self::warning_key(address, *self == Self::OtherCluster),
            text: format!("the k3s server {address} {what}").into(),
            next_step,
            error,
            page: has_answered,
            ..Warning::default()
        }
    }
}

/// Tracks for how long each other server has been in trouble, over the rounds in which this one is in its own cluster.
#[derive(Debug)]
pub(crate) struct PeerMonitor {
    /// For how long each trouble has lasted, by its key.
    troubles: Debounce<String>,
    /// The warnings of the last round. `None` before the first round.
    pub(crate) latest_warnings: Option<CheckedWarnings>,
}

impl Default for PeerMonitor {
    fn default() -> Self {
        Self::new(true)
    }
}

impl PeerMonitor {
    pub(crate) fn new(has_peers: bool) -> Self {
        Self {
            latest_warnings: (!has_peers).then(CheckedWarnings::default),
            troubles: Debounce::with_max_step(MAX_GAP),
        }
    }

    /// Whether the server at `address` has answered before and is in trouble now, so that it has or will get a page.
    pub(crate) fn will_page_for(&self, address: SocketAddr, known_peers: &KnownPeers) -> bool {
        let key = PeerTrouble::warning_key(address, false);
        known_peers.answered.contains(&address)
            && self.latest_warnings.as_ref().is_some_and(|checked| checked.undecided.contains(&key))
    }

    /// Adds one round of queries to the time for which each other server has been in trouble, and rebuilds the warnings
    /// about those whose trouble has lasted long enough. Ignores a round in which this server itself failed.
    pub(crate) fn note_round(&mut self, at: Timestamp, round: &PeerRound, known_peers: &KnownPeers) {
        if round.own_cluster.as_ref().is_err_and(|own| own.fails() || !own.answers()) {
            return;
        }

        let find_trouble = |(address, answer): &(SocketAddr, _)| {
            let trouble = PeerTrouble::from_answer(answer, round.own_cluster.as_ref().ok())?;
            Some((*address, trouble.warning(*address, known_peers.answered.contains(address)), trouble))
        };
        let troubles: Vec<_> = round.others.iter().filter_map(find_trouble).collect();
        self.troubles.sample(at, troubles.iter().map(|(_, warning, _)| warning.key.clone()));

        let checked = self.latest_warnings.insert(CheckedWarnings::default());
        for (address, warning, trouble) in troubles {
            // Only a good answer ends a page about this server.
            checked
                .undecided
                .extend([PeerTrouble::warning_key(address, false), PeerTrouble::warning_key(address, true)]);

            // The Service may have been recreated between two requests of one round.
            let warn_after = if trouble == PeerTrouble::OtherCluster { ROUND_INTERVAL } else { WARN_AFTER };
            if self.troubles.has_lasted(&warning.key, warn_after) {
                checked.warnings.push(warning);
            }
        }
    }
}

#[cfg(test)]
mod tests;
