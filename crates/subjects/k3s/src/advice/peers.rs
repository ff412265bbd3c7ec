//! Warns about another server, which may be unable to page for itself.

use crate::probes::peers::{Cluster, INTERVAL, KnownPeers, Round};
use crate::probes::sample::{Probe, shown};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::warnings::{Checked, Warning};
use zeta_bft_settings::platform::platform;

/// Longer than a reboot or an upgrade takes.
const WAIT: Duration = Duration::from_mins(10);
/// The most that one round adds to a wait. In a longer gap, this server was itself down or cut off.
const MAX_GAP: Duration = INTERVAL.saturating_mul(2);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Trouble {
    Fails(Probe),
    Unverified(Probe),
    OtherCluster,
}

impl Trouble {
    fn of(answer: &Result<Cluster, Probe>, own: Option<&Cluster>) -> Option<Self> {
        match answer {
            Ok(other) => (other.uid != own?.uid).then_some(Self::OtherCluster),
            Err(probe) if probe.fails() => Some(Self::Fails(probe.clone())),
            // Without a credential, every server denies the request.
            Err(probe) if probe.answers() && own.is_none() => None,
            Err(probe) => Some(Self::Unverified(probe.clone())),
        }
    }

    /// A server that comes back in another cluster is news, and so has another key.
    fn key(address: SocketAddr, is_other_cluster: bool) -> String {
        if is_other_cluster { format!("{address} in another cluster") } else { address.to_string() }
    }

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
                    format!("Check its address in `others`. If it works, {}.", platform().allow_addresses(by_hand, "tcpAllow")),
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
            Self::Fails(probe) | Self::Unverified(probe) => Some(format!("the query {}", shown(probe))),
            Self::OtherCluster => None,
        };

        Warning {
            key: Self::key(address, *self == Self::OtherCluster),
            text: format!("the k3s server {address} {what}").into(),
            next_step,
            error,
            page: has_answered,
            ..Warning::default()
        }
    }
}

/// Follows the rounds in which this server is in its own cluster.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// For how long each trouble has lasted, by its key.
    lasted: BTreeMap<String, Duration>,
    asked_at: Option<Timestamp>,
    /// `None` before the first round.
    pub(crate) checked: Option<Checked>,
}

impl Peers {
    pub(crate) fn new(has_peers: bool) -> Self {
        Self { checked: (!has_peers).then(Checked::default), ..Self::default() }
    }

    pub(crate) fn note(&mut self, at: Timestamp, round: &Round, known: &KnownPeers) {
        if round.own.as_ref().is_err_and(|own| own.fails() || !own.answers()) {
            return;
        }

        let passed = at.saturating_since(self.asked_at.replace(at).unwrap_or(at)).min(MAX_GAP);
        let earlier = std::mem::take(&mut self.lasted);
        let checked = self.checked.insert(Checked::default());

        for (address, answer) in &round.others {
            let Some(trouble) = Trouble::of(answer, round.own.as_ref().ok()) else { continue };
            // Only a good answer ends a page about this server.
            checked.undecided.extend([Trouble::key(*address, false), Trouble::key(*address, true)]);

            let warning = trouble.warning(*address, known.answered.contains(address));
            let lasted = earlier.get(&warning.key).map_or(Duration::ZERO, |lasted| *lasted + passed);
            self.lasted.insert(warning.key.clone(), lasted);

            // The Service may have been recreated between two requests of one round.
            let wait = if trouble == Trouble::OtherCluster { INTERVAL } else { WAIT };
            checked.warnings.extend((lasted >= wait).then_some(warning));
        }
    }
}

#[cfg(test)]
mod tests;
