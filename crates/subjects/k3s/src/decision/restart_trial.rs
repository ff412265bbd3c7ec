//! Asks for a restart of a running k3s that has long failed for a reason that no rule can repair.
//!
//! * The finding keeps its rule and text, and becomes BROKEN with the reason `cannot_see`. The warden restarts k3s at
//!   most once for that, within its budget, and keeps the page open.
//! * systemd or a probe must show the failure. A log line alone never causes a restart.
//! * Any doubt prevents the restart: an edit that k3s would load, a veto, or a restart of another server.

#[cfg(test)]
mod tests;

use super::classify::Finding;
use crate::collector::report::Restartable;
use crate::log::ErrorLine;
use crate::probes::sample::{Probe, Sample};
use crate::settings::config::K3sConfig;
use crate::settings::rules::words::Port;
use crate::settings::rules::{Act, Table};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, FaultClass, Reason, UnitState, Verdict};
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};

/// Servers without a fleet take turns of this many seconds. Each may restart only in the first half of its own.
const TURN_SECONDS: u64 = 120;

/// The parts of the node's configuration, outside the k3s subject, that the restart depends on.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// How long k3s must have failed.
    pub wait: Duration,
    /// Whether the warden takes a fleet slot before it restarts k3s.
    pub has_fleet: bool,
}

#[derive(Debug)]
pub(crate) struct RestartTrial {
    policy: Policy,
    grace: Duration,
    others: Vec<SocketAddr>,
    run: Option<Incarnation>,
    failing_since: Option<Timestamp>,
    /// Since when nothing has spoken against a restart. k3s gets its grace period to recover once an obstacle is gone.
    unopposed_since: Option<Timestamp>,
}

impl RestartTrial {
    pub(crate) fn new(policy: Policy, config: &K3sConfig) -> Self {
        let others = config.others.clone();
        Self { policy, grace: config.grace, others, run: None, failing_since: None, unopposed_since: None }
    }

    /// Makes `finding` ask for a restart if one is due. `restartable` returns `None` if k3s might not start again.
    pub(crate) fn apply(
        &mut self,
        finding: &mut Finding,
        table: &Table,
        sample: &Sample,
        unit: &UnitState,
        restartable: impl FnOnce() -> Option<Restartable>,
    ) {
        if sample.run != Some(unit.incarnation) {
            return;
        }
        if std::mem::replace(&mut self.run, sample.run) != sample.run {
            self.failing_since = None;
            self.unopposed_since = None;
        }

        let is_failing = finding.verdict != Verdict::Up && shows_failure(sample, unit);
        let is_allowed = is_failing && rules_allow(finding, table);
        let restartable =
            is_allowed.then(restartable).flatten().filter(|facts| sample_allows(sample, unit, facts.is_server));
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or(sample.at));
        self.unopposed_since = restartable.map(|_| self.unopposed_since.unwrap_or(sample.at));

        // The age starts again when k3s becomes ready, and after a suspend.
        let lasted = |since: Option<Timestamp>| Some(sample.at.saturating_since(since?).min(sample.age?));
        let is_due =
            lasted(self.failing_since) >= Some(self.policy.wait) && lasted(self.unopposed_since) >= Some(self.grace);

        if is_due && restartable.is_some_and(|facts| !facts.has_peers || self.policy.has_fleet || self.has_turn(sample))
        {
            finding.class = Some(FaultClass::Broken);
            finding.verdict = Verdict::Down;
            finding.act = Act::Restart;
            finding.reason = Reason::CannotSee;
        }
    }

    /// Whether all other servers are ready, and none of them may restart now. A fault that they share, such as a bad
    /// CNI rollout, makes the restart due on all at once.
    fn has_turn(&self, sample: &Sample) -> bool {
        let are_others_ready = sample.others == (u32::try_from(self.others.len()).unwrap_or(0), 0);
        let own = self.others.iter().map(SocketAddr::ip).find_map(source_address);

        are_others_ready
            && sample.clock_synchronised != Some(false)
            && own.is_some_and(|own| is_turn_of(own, &self.others, sample.unix))
    }
}

/// Whether systemd or a probe shows that a running k3s, or its Node, does not work.
fn shows_failure(sample: &Sample, unit: &UnitState) -> bool {
    match unit.activity {
        Activity::Activating => true,
        Activity::Active => {
            let is_runtime_failing = sample
                .runtime
                .as_ref()
                .is_some_and(|runtime| runtime.state.passes() == Some(false) || runtime.missing_pause_image.is_some());
            is_runtime_failing
                || sample.node_ready == Some(false)
                || sample.service_outage.as_ref().is_some_and(|outage| outage.is_confirmed)
                || Port::probes(sample).any(|(_, probe)| probe.fails())
        }
        _ => false,
    }
}

/// An operator's own rule has the response that the operator chose.
fn rules_allow(finding: &Finding, table: &Table) -> bool {
    let is_unexplained = finding.class == Some(FaultClass::Unknown) && finding.withheld.is_none();
    is_unexplained && !finding.is_vetoed && table.is_built_in(&finding.row) && !table.rules_out_restart(&finding.row)
}

fn sample_allows(sample: &Sample, unit: &UnitState, is_server: bool) -> bool {
    // These have restart rules of their own, which the operator may have turned off.
    let has_runtime_stopped =
        sample.runtime.as_ref().is_some_and(|runtime| runtime.was_ready && runtime.state.passes() == Some(false));
    let has_own_rule = has_runtime_stopped || sample.lost_link.is_some() || sample.cut_off.is_some();

    // A restart would make a slow start begin again. A server may also be waiting for its datastore.
    let is_starting = unit.activity == Activity::Activating || sample.kubelet == Probe::Refused;
    let repeats_error = sample.run_log().is_some_and(|log| log.errors.iter().any(ErrorLine::is_repeating));
    let is_stuck = repeats_error && (!is_server || sample.readyz.is_ok());

    let is_in_doubt = Port::probes(sample).any(|(_, probe)| matches!(probe, Probe::Stranger | Probe::Unable(_)));
    // A worker that reaches no server could not start its kubelet again.
    let lacks_server = sample.failed_query().is_some() && !is_server;
    let has_other_job = unit.job_pending && unit.activity == Activity::Active;

    (is_stuck || !is_starting) && !(has_own_rule || is_in_doubt || lacks_server || has_other_job)
}

/// The address from which this host reaches `destination`. No packet is sent.
fn source_address(destination: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;

    socket.connect((destination, 1)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The servers take their turns in the order of their addresses.
fn is_turn_of(own: IpAddr, others: &[SocketAddr], unix: u64) -> bool {
    let servers: BTreeSet<_> = others.iter().map(SocketAddr::ip).chain([own]).collect();
    let rank = servers.range(..own).count() as u64;

    unix / TURN_SECONDS % servers.len() as u64 == rank && unix % TURN_SECONDS < TURN_SECONDS / 2
}

/// Whether the built-in rule `name` says that a restart does harm or cannot help.
pub fn is_ruled_out_by(name: &str) -> bool {
    Table::built_in().rules_out_restart(name)
}
