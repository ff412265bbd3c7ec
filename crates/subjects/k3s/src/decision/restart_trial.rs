//! Plans one restart of a running k3s that fails for a reason that no rule repairs.
//!
//! * systemd or a probe must show the failure. A log line neither causes the restart nor brings it forward.
//! * The restart is a *known fix* if k3s writes at its start what has been lost: kube-proxy's rules, the CNI
//!   configuration of its own flannel, or a setting of the host. It then waits a minute, or as long as the host's fault
//!   says. Any other fault may pass by itself, so the wait is longer.
//! * If what was lost comes back meanwhile, the longer wait applies. For [`RECOVERY_TIME`], the plan still counts as a
//!   known fix, so that the page waits while the kubelet notices.
//! * Any doubt prevents the restart: an edit that k3s would load, a veto, or a restart of another server.
//! * k3s gets its grace period after a start, and again once such an obstacle is gone.

#[cfg(test)]
mod tests;

use super::classify::{Finding, Withheld};
use super::turn::ServerTurns;
use crate::collector::report::RestartFacts;
use crate::log::ErrorLine;
use crate::probes::sample::{Probe, RestartProspects, Sample};
use crate::probes::service::SELF_REPAIR_TIME;
use crate::settings::config::K3sConfig;
use crate::settings::rules::RuleTable;
use crate::settings::rules::words::EndpointWord;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, FaultClass, UnitState, Verdict};
use zeta_bft_core::protocol::forecast::{RestartObjection, TrialRestart};
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};

/// containerd and the kubelet together take up to 15 s to find a restored CNI configuration, and to say so.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// The parts of the node's configuration, outside the k3s subject, that the restart depends on.
#[derive(Clone, Copy, Debug)]
pub struct TrialRestartPolicy {
    /// How long k3s must have failed for an unknown reason.
    pub unknown_fault_wait: Duration,
    /// Whether the warden takes a fleet slot before it restarts k3s.
    pub has_fleet: bool,
}

#[derive(Debug)]
pub(super) struct TrialRestartPlanner {
    policy: TrialRestartPolicy,
    grace: Duration,
    turns: ServerTurns,
    run: Option<Incarnation>,
    failing_since: Option<Timestamp>,
    /// Since when this agent has seen nothing that speaks against a restart.
    unopposed_since: Option<Timestamp>,
    /// When this failure last had a known fix.
    explained_at: Option<Timestamp>,
}

impl TrialRestartPlanner {
    pub(super) fn new(policy: TrialRestartPolicy, config: &K3sConfig) -> Self {
        Self {
            policy,
            grace: config.grace,
            turns: ServerTurns::new(config, policy.has_fleet),
            run: None,
            failing_since: None,
            unopposed_since: None,
            explained_at: None,
        }
    }

    /// Plans the restart: returns when it is due, or what blocks it. Returns `None` if k3s works, or if a rule has
    /// another response. Call this for every sample, because it tracks how long k3s has failed.
    pub(super) fn plan(
        &mut self,
        finding: &Finding,
        table: &RuleTable,
        sample: &Sample,
        unit: &UnitState,
        prospects: Option<RestartProspects>,
    ) -> Option<TrialRestart> {
        if sample.run != Some(unit.incarnation) {
            return None;
        }
        if self.run != sample.run {
            self.run = sample.run;
            self.failing_since = None;
            self.unopposed_since = None;
            self.explained_at = None;
        }

        // An obstacle counts even before the failure is confirmed.
        let has_obstacle = prospects.is_some_and(|prospects| prospects.restartable.is_err());
        let is_failing = finding.verdict != Verdict::Up && sample.shows_failure(unit);
        let prospects = if is_failing { prospects } else { None };

        let is_known_fix = prospects.is_some_and(|prospects| is_known_fix(sample, unit, prospects));
        let awaits_service_probe = prospects.is_none() && sample.service_outage.is_some();
        let is_allowed = finding.verdict == Verdict::Up
            || rules_allow_restart(finding, table, sample, is_known_fix || awaits_service_probe);
        let restartable = prospects.map(|prospects| check_restart_is_safe(sample, unit, prospects.restartable?));

        // Track for how long k3s has failed, and for how long nothing has spoken against a restart.
        let is_unopposed = is_allowed && !has_obstacle && !matches!(restartable, Some(Err(_)));
        if !awaits_service_probe || sample.lasting_service_outage().is_none() {
            self.failing_since = if prospects.is_some() { self.failing_since.or(Some(sample.at)) } else { None };
        }
        self.unopposed_since = if is_unopposed { self.unopposed_since.or(Some(sample.at)) } else { None };
        if is_known_fix {
            self.explained_at = Some(sample.at);
        }

        if !is_allowed {
            return None;
        }

        let delay = match restartable? {
            Ok(facts) if facts.has_peers => {
                self.turns.extend_to_turn(sample, self.remaining_delay(sample, is_known_fix)?)
            }
            Ok(_) => Ok(self.remaining_delay(sample, is_known_fix)?),
            Err(objection) => Err(objection),
        };

        let is_of_this_failure = |at: Timestamp| self.failing_since.is_some_and(|since| since <= at);
        let is_recovering =
            self.explained_at.is_some_and(|at| is_of_this_failure(at) && sample.at < at + RECOVERY_TIME);
        let is_known_fix = is_known_fix || is_recovering;
        Some(match delay {
            Ok(delay) => TrialRestart::At { at_ns: (sample.at + delay).as_nanos(), is_known_fix },
            Err(objection) => TrialRestart::Blocked(objection),
        })
    }

    /// The time from `sample` until the restart is due. Two waits must be over: the fault's own, which is shorter for a
    /// known fix, and the time that k3s gets to recover after the last obstacle is gone.
    fn remaining_delay(&self, sample: &Sample, is_known_fix: bool) -> Option<Duration> {
        // The age starts again when k3s becomes ready, and after a suspend.
        let time_left = |wait: Duration, since: Option<Timestamp>| {
            let waited = sample.at.saturating_since(since?).min(sample.age?);
            Some(wait.saturating_sub(waited))
        };

        let restorable_faults = sample.host_faults.iter().filter(|fault| fault.is_restored_by_start);
        let host_fault_wait = restorable_faults.map(|fault| fault.wait.saturating_sub(fault.lasted)).min();

        let fault_wait = if !is_known_fix {
            time_left(self.policy.unknown_fault_wait.max(self.grace), self.failing_since)?
        } else if let Some(host_fault_wait) = host_fault_wait {
            host_fault_wait
        } else {
            // The probe of Services has waited already. A missing file gets as long, in case it is being replaced.
            let since = sample.confirmed_service_outage().and_then(|outage| outage.since).or(self.failing_since);
            time_left(SELF_REPAIR_TIME.min(self.grace), since)?
        };

        // k3s normally gets its grace period once the last obstacle is gone. A host fault that cuts a worker off is
        // briefly an obstacle itself, but k3s does not recover from it by waiting, so only that fault's wait applies.
        let recovery_time = sample.fault_that_cuts_off().map_or(self.grace, |fault| fault.wait);
        Some(fault_wait.max(time_left(recovery_time, self.unopposed_since)?))
    }
}

/// Whether the failure is explained by something that k3s writes again when it starts.
fn is_known_fix(sample: &Sample, unit: &UnitState, prospects: RestartProspects) -> bool {
    if unit.activity != Activity::Active || sample.has_failing_component() {
        return false;
    }

    if sample.node_ready == Some(false) && sample.fault_that_cuts_off().is_none() {
        return prospects.restores_cni_file;
    }

    let restores_services = sample
        .confirmed_service_outage()
        .is_some_and(|outage| outage.is_kube_proxy_responsible(sample) && !outage.has_cilium);
    restores_services || sample.host_faults.iter().any(|fault| fault.is_restored_by_start)
}

/// Whether the rules leave this fault to the trial restart. It must be of the class UNKNOWN, with no veto and no
/// restart rule of its own. A fault that an operator's rule matches keeps the response that the operator chose.
fn rules_allow_restart(finding: &Finding, table: &RuleTable, sample: &Sample, may_be_known_fix: bool) -> bool {
    // These have restart rules of their own, which the operator may have turned off.
    let has_runtime_stopped =
        sample.runtime.as_ref().is_some_and(|runtime| runtime.was_ready && runtime.state.passes() == Some(false));
    let is_only_cut_off = sample.cut_off.is_some() && sample.fault_that_cuts_off().is_none();
    let has_own_rule = has_runtime_stopped || sample.lost_link.is_some() || is_only_cut_off;

    // The delay of a known fix may run during the start-up grace period, so that the two waits do not add up.
    let is_withheld = match finding.withheld {
        Some(Withheld::Grace { .. }) => !may_be_known_fix,
        Some(_) => true,
        None => false,
    };

    let is_ruled_out = finding.is_vetoed || !table.is_built_in(&finding.row) || table.rules_out_restart(&finding.row);
    finding.class == Some(FaultClass::Unknown) && !(is_withheld || is_ruled_out || has_own_rule)
}

/// Passes `facts` on, unless the sample shows that a new start could make things worse.
fn check_restart_is_safe(
    sample: &Sample,
    unit: &UnitState,
    facts: RestartFacts,
) -> Result<RestartFacts, RestartObjection> {
    // A restart would make a slow start begin again. A server may also be waiting for its datastore.
    let is_starting = unit.activity == Activity::Activating || sample.kubelet == Probe::Refused;
    let repeats_error = sample.run_log().is_some_and(|log| log.errors.iter().any(ErrorLine::is_repeating));
    let is_stuck = repeats_error && (!facts.is_server || sample.readyz.is_ok());

    if sample.address_conflict.is_some() {
        Err(RestartObjection::EtcdAddress)
    } else if is_starting && !is_stuck {
        Err(RestartObjection::SlowStart)
    } else if EndpointWord::all_results(sample).any(|(_, probe)| matches!(probe, Probe::Stranger | Probe::Unable(_))) {
        Err(RestartObjection::Unseen)
    } else if sample.failed_api_query().is_some() && !facts.is_server {
        Err(RestartObjection::NoServer)
    } else if unit.job_pending && unit.activity == Activity::Active {
        Err(RestartObjection::JobPending)
    } else {
        Ok(facts)
    }
}
