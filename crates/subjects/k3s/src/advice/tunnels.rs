//! Warns that a worker's tunnel to a running server fails, which no probe shows.
//!
//! A server that is down leaves the `kubernetes` Service's endpoints, and k3s then stops its tunnel. That takes a
//! working API, so only the time during which the API answers counts. Asking the server itself would not tell a block
//! from an outage.

use crate::log::tunnels::{FailingTunnel, QUIET_PERIOD};
use crate::probes::sample::Sample;
use crate::settings::NodeRole;
use crate::settings::config::K3sConfig;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_published::debounce::Debounce;
use zeta_bft_published::warnings::{CheckedWarnings, Warning};

const WARN_AFTER: Duration = Duration::from_mins(5);
/// Ignoring this rule also turns the warning off.
const RULE: &str = "tunnel-broken";

pub(crate) struct TunnelMonitor {
    is_enabled: bool,
    /// For how long each tunnel has failed while the API answered.
    failures: Debounce<SocketAddr>,
}

impl TunnelMonitor {
    pub(crate) fn new(config: &K3sConfig) -> Self {
        let is_on = config.role == NodeRole::Agent && config.ignored.iter().all(|name| name != RULE);
        Self { is_enabled: is_on, failures: Debounce::default() }
    }

    /// Records the next sample, and warns about each tunnel that has failed for long enough. Returns `None` if the log
    /// cannot tell, as when k3s has just started and its first attempts may still be under way.
    pub(crate) fn check(&mut self, sample: &Sample) -> Option<CheckedWarnings> {
        let mut checked = CheckedWarnings::default();
        if !self.is_enabled {
            return Some(checked);
        }

        let is_api_answering = sample.api_query.as_ref().is_some_and(|query| query.answers() && !query.fails());
        if !is_api_answering {
            self.failures.pause();
        }
        let failing = &sample.run_log()?.tunnels;
        self.failures.sample(sample.at, failing.iter().map(|tunnel| tunnel.server));
        if !is_api_answering {
            self.failures.pause();
        }

        for tunnel in failing {
            if tunnel.lasted >= WARN_AFTER && self.failures.has_lasted(&tunnel.server, WARN_AFTER) {
                checked.warnings.push(tunnel_warning(tunnel));
            } else {
                checked.undecided.push(tunnel.server.to_string());
            }
        }

        if sample.age? >= QUIET_PERIOD { Some(checked) } else { None }
    }
}

fn tunnel_warning(FailingTunnel { server, error, .. }: &FailingTunnel) -> Warning {
    Warning {
        key: server.to_string(),
        text: format!("the tunnel to the k3s server {server} has failed for over 5 min, so `kubectl logs` and `exec` through it cannot reach this node's pods").into(),
        next_step: format!(
            "The cluster still lists that server. Let this node reach {server} over TCP, without a proxy. If that is the \
             wrong address, correct the server's `advertise-address` or `node-external-ip`."
        ),
        error: Some(error.clone()),
        page: true,
        ..Warning::default()
    }
}

#[cfg(test)]
mod tests;
