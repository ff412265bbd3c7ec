//! Stage 5: decides what a sample means, and what to do about it. It does no I/O, and reads no clock.
//!
//! [`Decider::decide`] runs every step. [`classify`] gives the finding, [`restart_trial`] plans a restart, and
//! [`verdict`] turns the two into what the agent signs. [`datastore`] fits the advice to this node.

mod blame;
pub(crate) mod causes;
pub mod classify;
pub mod conditions;
pub(crate) mod datastore;
mod detected;
pub mod history;
mod peers;
pub mod restart_trial;
pub mod verdict;

use crate::probes::sample::{RestartProspects, Sample};
use crate::settings::config::K3sConfig;
use crate::settings::rules::RuleTable;
use blame::BlameTracker;
use classify::outage::OutageCause;
use classify::steady::CrashLoopCause;
use classify::{Finding, ObservedUnit, SampleClassifier, readiness};
use datastore::DamageAdviser;
use history::SampleHistory;
use restart_trial::TrialRestartPlanner;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, ServiceReading, UnitState, Verdict};
use zeta_bft_core::protocol::forecast::{Forecast, TrialRestart};
use zeta_bft_core::protocol::types::Timestamp;

/// How long a requested restart may take. After that, it explains nothing that k3s does.
const RESTART_TIME: Duration = Duration::from_mins(5);

#[derive(Clone, Copy)]
pub(crate) struct DecisionInput<'a> {
    pub(crate) sample: &'a Sample,
    pub(crate) unit: ObservedUnit<'a>,
    /// `None` unless the sample [shows a failure](Sample::shows_failure), or the probe of Services has begun to fail.
    pub(crate) prospects: Option<RestartProspects>,
    pub(crate) credential_fails: bool,
    /// The hosts of an external datastore.
    pub(crate) datastore_hosts: Option<&'a str>,
    /// Whether k3s's data is on a different file system from the one on which k3s last worked.
    pub(crate) has_untried_volume: bool,
}

pub(crate) struct Decision {
    /// The finding for this very sample.
    pub(crate) finding: Finding,
    /// The finding for the operator, with the cause of this outage. Between two exits of a crash loop, it describes the
    /// earlier exit.
    pub(crate) shown: Finding,
    pub(crate) forecast: Forecast,
    /// What the agent signs.
    pub(crate) reading: ServiceReading,
    /// Whether the current run itself has failed, so that a runbook may start.
    pub(crate) has_failed: bool,
}

/// Decides on the samples of one k3s, and holds all that a decision needs to know of earlier ones.
pub(crate) struct Decider {
    judge: SampleClassifier,
    history: SampleHistory,
    outage: OutageCause,
    steady: CrashLoopCause,
    adviser: DamageAdviser,
    blame: BlameTracker,
    trial: TrialRestartPlanner,
    /// The restart that this agent has asked for. It stays the plan for [`RESTART_TIME`], or until k3s fails again.
    requested: Option<TrialRestart>,
}

impl Decider {
    pub(crate) fn new(config: &K3sConfig, restart: restart_trial::TrialRestartPolicy) -> Self {
        Self {
            judge: SampleClassifier::new(config),
            history: SampleHistory::default(),
            outage: OutageCause::default(),
            steady: CrashLoopCause::new(config.grace),
            adviser: DamageAdviser::new(config),
            blame: BlameTracker::default(),
            trial: TrialRestartPlanner::new(restart, config),
            requested: None,
        }
    }

    pub(crate) fn table(&self) -> &RuleTable {
        self.judge.table()
    }

    /// Classifies a sample, plans a trial restart, and words the result for the operator. The same sample may be
    /// decided again when the unit's state changes.
    pub(crate) fn decide(&mut self, now: Timestamp, input: DecisionInput<'_>) -> Decision {
        let DecisionInput { sample, unit, prospects, credential_fails, datastore_hosts, has_untried_volume } = input;
        let classify = |sample: &Sample| self.judge.classify(now, sample, unit, &self.history);
        let by_rules = classify(sample);
        let unverified =
            if credential_fails { readiness::unverified_finding(&by_rules, sample, unit.state) } else { None };
        let is_unverified = unverified.is_some();
        let finding = unverified.unwrap_or(by_rules);

        let plan = self.trial.plan(&finding, self.judge.table(), sample, unit.state, prospects);
        let due = plan.filter(|plan| is_restart_due(*plan, &finding, sample));
        // The old run still fails while the restart's job is queued.
        let is_failing = (finding.page || finding.verdict == Verdict::Down) && !unit.state.job_pending;
        let under_way = self.requested.filter(|plan| !is_failing && restart_may_be_running(*plan, now));
        self.requested = due.or(under_way);

        let failing_since = sample.service_outage.as_ref().and_then(|outage| outage.since);
        let forecast =
            Forecast { restart: self.requested.or(plan), failing_since_ns: failing_since.map(Timestamp::as_nanos) };

        let reworded = self.outage.reword(&finding, sample, self.judge.table(), classify);
        let mut shown = self.steady.finding_to_show(now, &reworded, sample.at < unit.since);
        let reading = match due {
            Some(_) => verdict::trial_restart_reading(&finding, sample, unit.state),
            None => verdict::reading_to_sign(&shown, sample, unit.state, unit.exit_zero, now),
        };
        if due.is_some() {
            shown.class = reading.class;
        } else if is_unverified {
            // The signed verdict is UP, but the log and `explain` must not say "healthy".
            shown.class = Some(FaultClass::Unknown);
        }

        self.adviser.add_advice(&mut shown, sample, unit.state);
        if let Some(hosts) = datastore_hosts {
            datastore::suspect_external_datastore(&mut shown, sample, hosts);
        }
        if has_untried_volume {
            datastore::warn_of_wrong_volume(&mut shown);
        }
        peers::name_failing_servers(&mut shown, sample);

        self.blame.track_restart(unit.state);
        let has_failed = due.is_some() || self.blame.has_current_run_failed(&finding, unit.state);
        Decision { finding, shown, forecast, reading, has_failed }
    }

    /// Adds a new sample and its finding to the history.
    pub(crate) fn record_sample(&mut self, finding: &Finding, sample: &Sample, unit: &UnitState) {
        classify::record_finding(finding, &mut self.history, sample, unit);
    }

    /// Follows the unit's state, because a start by hand or by a repair breaks a crash loop.
    pub(crate) fn follow_unit(&mut self, unit: &UnitState) {
        if self.history.follow_unit(unit) {
            self.steady.forget();
            self.outage.forget_cause();
        }
    }

    /// Restarts the count of consecutive failed samples. Call this after the host was suspended.
    pub(crate) fn forget_samples(&mut self) {
        self.history.forget_looks();
    }
}

/// Whether the time of the planned restart has come. A restart that is a known fix also waits until the finding pages,
/// because its delay can end before `failed_looks` samples have confirmed the finding.
fn is_restart_due(plan: TrialRestart, finding: &Finding, sample: &Sample) -> bool {
    match plan {
        TrialRestart::At { at_ns, is_known_fix } => at_ns <= sample.at.as_nanos() && (finding.page || !is_known_fix),
        TrialRestart::Blocked(_) => false,
    }
}

fn restart_may_be_running(requested: TrialRestart, now: Timestamp) -> bool {
    matches!(requested, TrialRestart::At { at_ns, .. } if now < Timestamp::from_nanos(at_ns) + RESTART_TIME)
}
