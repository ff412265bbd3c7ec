//! Stage 5: decides what a sample means, and what to do about it. It does no I/O, and reads no clock.
//!
//! [`Decider::decide`] is the whole path: [`classify`] gives the finding, [`restart_trial`] the plan, and [`verdict`] what
//! the agent signs for the two. [`datastore`] fits the advice to this node.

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

use crate::probes::sample::{Prospects, Sample};
use crate::settings::config::K3sConfig;
use crate::settings::rules::Table;
use blame::Blame;
use classify::outage::Outage;
use classify::steady::SteadyCause;
use classify::{Finding, Judge, Unit, readiness};
use datastore::Adviser;
use history::History;
use restart_trial::RestartTrial;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, ServiceReading, UnitState, Verdict};
use zeta_bft_core::protocol::forecast::{Forecast, TrialRestart};
use zeta_bft_core::protocol::types::Timestamp;

/// How long a requested restart may take. After that, it explains nothing that k3s does.
const RESTART_TIME: Duration = Duration::from_mins(5);

#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) sample: &'a Sample,
    pub(crate) unit: Unit<'a>,
    /// `None` unless the sample [shows a failure](Sample::shows_failure), or the probe of Services has begun to fail.
    pub(crate) prospects: Option<Prospects>,
    pub(crate) credential_fails: bool,
    /// The hosts of an external datastore.
    pub(crate) datastore_hosts: Option<&'a str>,
    /// Whether k3s's data is on another file system than it last worked with.
    pub(crate) has_untried_volume: bool,
}

pub(crate) struct Decision {
    /// The finding for this very sample.
    pub(crate) finding: Finding,
    /// The finding for the operator, with the cause of this outage. Between the exits of a crash loop, it is the last exit's.
    pub(crate) shown: Finding,
    pub(crate) forecast: Forecast,
    /// What the agent signs.
    pub(crate) reading: ServiceReading,
    /// Whether the current run itself has failed, so that a runbook may start.
    pub(crate) has_failed: bool,
}

/// Decides on the samples of one k3s, and holds all that a decision needs to know of earlier ones.
pub(crate) struct Decider {
    judge: Judge,
    history: History,
    outage: Outage,
    steady: SteadyCause,
    adviser: Adviser,
    blame: Blame,
    trial: RestartTrial,
    /// The restart that this agent has asked for. It stays the plan for [`RESTART_TIME`], or until k3s fails again.
    requested: Option<TrialRestart>,
}

impl Decider {
    pub(crate) fn new(config: &K3sConfig, restart: restart_trial::Policy) -> Self {
        Self {
            judge: Judge::new(config),
            history: History::default(),
            outage: Outage::default(),
            steady: SteadyCause::new(config.grace),
            adviser: Adviser::new(config),
            blame: Blame::default(),
            trial: RestartTrial::new(restart, config),
            requested: None,
        }
    }

    pub(crate) fn table(&self) -> &Table {
        self.judge.table()
    }

    /// The same sample may be decided again when the unit's state changes.
    pub(crate) fn decide(&mut self, now: Timestamp, input: Input<'_>) -> Decision {
        let Input { sample, unit, prospects, credential_fails, datastore_hosts, has_untried_volume } = input;
        let classify = |sample: &Sample| self.judge.finding(now, sample, unit, &self.history);
        let by_rules = classify(sample);
        let unverified = credential_fails.then(|| readiness::unknown(&by_rules, sample, unit.state)).flatten();
        let is_unverified = unverified.is_some();
        let finding = unverified.unwrap_or(by_rules);

        let plan = self.trial.plan(&finding, self.judge.table(), sample, unit.state, prospects);
        let due = plan.filter(|plan| is_due(*plan, &finding, sample));
        // The old run still fails while the restart's job is queued.
        let is_failing = (finding.page || finding.verdict == Verdict::Down) && !unit.state.job_pending;
        self.requested = due.or(self.requested.filter(|plan| !is_failing && may_be_running(*plan, now)));
        let failing_since = sample.service_outage.as_ref().and_then(|outage| outage.since);
        let forecast =
            Forecast { restart: self.requested.or(plan), failing_since_ns: failing_since.map(Timestamp::as_nanos) };

        let reworded = self.outage.reword(&finding, sample, self.judge.table(), classify);
        let mut shown = self.steady.apply(now, &reworded, sample.at < unit.since);
        let reading = match due {
            Some(_) => verdict::for_trial_restart(&finding, sample, unit.state),
            None => verdict::reading(&shown, sample, unit.state, unit.exit_zero, now),
        };
        if due.is_some() {
            shown.class = reading.class;
        } else if is_unverified {
            // The signed verdict is UP, but the log and `explain` must not say "healthy".
            shown.class = Some(FaultClass::Unknown);
        }

        self.adviser.complete(&mut shown, sample, unit.state);
        if let Some(hosts) = datastore_hosts {
            datastore::suspect_external(&mut shown, sample, hosts);
        }
        if has_untried_volume {
            datastore::suspect_volume(&mut shown);
        }
        peers::name_failing(&mut shown, sample);

        self.blame.note(unit.state);
        let has_failed = due.is_some() || self.blame.has_failed(&finding, unit.state);
        Decision { finding, shown, forecast, reading, has_failed }
    }

    /// Adds a new sample and its finding to the history.
    pub(crate) fn record(&mut self, finding: &Finding, sample: &Sample, unit: &UnitState) {
        classify::record(finding, &mut self.history, sample, unit);
    }

    /// Follows the unit's state, because a start by hand or by a repair breaks a crash loop.
    pub(crate) fn follow(&mut self, unit: &UnitState) {
        if self.history.follow(unit) {
            self.steady.forget();
            self.outage.forget_cause();
        }
    }

    /// Call this after a suspend, which ends any series of failed samples.
    pub(crate) fn forget_samples(&mut self) {
        self.history.forget_looks();
    }
}

/// The wait for a known fix can end before `failed_looks` samples have confirmed the finding, which then does not page yet.
fn is_due(plan: TrialRestart, finding: &Finding, sample: &Sample) -> bool {
    match plan {
        TrialRestart::At { at_ns, is_known_fix } => at_ns <= sample.at.as_nanos() && (finding.page || !is_known_fix),
        TrialRestart::Blocked(_) => false,
    }
}

fn may_be_running(requested: TrialRestart, now: Timestamp) -> bool {
    matches!(requested, TrialRestart::At { at_ns, .. } if now < Timestamp::from_nanos(at_ns) + RESTART_TIME)
}
