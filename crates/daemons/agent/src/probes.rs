//! Runs the configured health probe of a watched systemd unit and reports each result to the protocol core.
//!
//! * A unit is probed only while it runs and the operator has not disabled it or frozen it (`systemctl freeze`).
//! * A probe that times out while the agent itself was stalled or suspended says nothing about the service.
//!   Neither does one that times out while the service is starved of CPU or disk.
//! * When the warden challenges a vote, one more probe starts at once, with a time limit that fits the challenge.

mod exec;
mod moved;
mod network;
mod outcome;
pub(super) mod paused;
pub(super) mod skipped_jobs;
mod streak;
#[cfg(test)]
mod tests;
pub(super) mod warnings;

use super::first_success::FirstSuccessRecord;
use super::mailbox::{EventSender, LoopMessage};
use super::units::KnownUnits;
use outcome::{ProbeFailure, ProbeOutcome};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use streak::{FailureStreak, ProbeStatus};
use tokio::sync::mpsc;
use tracing::{info, warn};
use zeta_bft_backend::starvation::{ServiceProcesses, StarvationDetector};
use zeta_bft_backend::suspend::SuspendWatch;
use zeta_bft_config::probe::{Probe, ProbeTarget};
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{ExitZero, ServiceReading, UnitReading, classify_unit};
use zeta_bft_core::protocol::policy::ClassTiming;
use zeta_bft_core::protocol::policy::RepairRules;
use zeta_bft_core::protocol::types::{Digest, Incarnation, Nonce, PersonaId, SubjectName, Timestamp};
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_k3s::advice::changes::ChangeSummary;
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_net::v1::{Explanation, LookView};
use zeta_bft_published::own_text;
use zeta_bft_runbooks::diagnosis::SampleDiagnosis;
use zeta_bft_untrusted as untrusted;

/// The probe interval after a unit starts, until the probe first passes. A shorter configured interval takes
/// precedence.
const STARTUP_INTERVAL: Duration = Duration::from_secs(1);
/// A probe that ends this long after its time limit shows that the agent was stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);

/// For this long after a reload, a service may still answer as it did before.
const RELOAD_TIME: Duration = Duration::from_secs(5);

/// How long a probe result stays valid. The limit is twice the longest normal gap between two results.
pub(super) fn max_result_age(probe: &Probe) -> Duration {
    (probe.interval + probe.timeout + STALL_THRESHOLD) * 2
}

async fn run_once(target: &ProbeTarget, require_root_owned: bool, timeout: Duration) -> ProbeOutcome {
    match target {
        ProbeTarget::Http { address, host, path } => network::probe_http(*address, host, path, timeout).await,
        ProbeTarget::Tcp { address, send, expect } => network::probe_tcp(*address, send, expect, timeout).await,
        ProbeTarget::Exec { argv } => exec::run(argv, require_root_owned, timeout).await,
    }
}

/// Runs a probe once, as an agent under systemd does. The error says why it did not pass.
pub async fn try_probe(probe: &Probe) -> Result<(), String> {
    match run_once(&probe.target, true, probe.timeout).await {
        ProbeOutcome::Passed => Ok(()),
        ProbeOutcome::Failed(_, error) | ProbeOutcome::Unable(error) => Err(untrusted::safe_line(&error)),
    }
}

/// When a subject was last probed, and the results as `zeta-bft explain` shows them.
type TimedObservation = (Timestamp, Observation);

/// The latest result of every probe and k3s sample, for `explain` and the runbook voter. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ProbeResults {
    latest: Arc<Mutex<BTreeMap<SubjectName, TimedObservation>>>,
    diagnoses: Arc<Mutex<BTreeMap<SubjectName, SampleDiagnosis>>>,
}

impl ProbeResults {
    pub(super) fn lock_latest(&self) -> MutexGuard<'_, BTreeMap<SubjectName, TimedObservation>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lock_diagnoses(&self) -> MutexGuard<'_, BTreeMap<SubjectName, SampleDiagnosis>> {
        self.diagnoses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The latest result for `subject`, as `explain` shows it for the agent `me`. Empty if there is none.
    pub(super) fn to_explanation(&self, subject: &SubjectName, me: &PersonaId, has_own_text: bool) -> Explanation {
        let Some((at, mut observation)) = self.lock_latest().get(subject).cloned() else {
            return Explanation::default();
        };
        if !has_own_text && !observation.has_only_our_words && !observation.finding.seen.is_empty() {
            observation.finding.seen = own_text::hidden(subject.as_str());
        }
        observation.finding.persona = me.to_string();
        observation.finding.age_ms = u64::try_from(clock::now().saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        observation.encode()
    }

    /// What has changed in each k3s subject since it was last stable.
    pub(super) fn k3s_changes(&self) -> BTreeMap<String, ChangeSummary> {
        self.lock_latest()
            .iter()
            .filter_map(|(subject, (_, observation))| Some((subject.to_string(), observation.changes.clone()?)))
            .collect()
    }
}

/// Probes one subject.
pub(super) struct Prober {
    pub(super) subject: SubjectName,
    pub(super) unit: String,
    pub(super) probe: Probe,
    /// The time limits for votes and challenges on this subject.
    pub(super) timing: ClassTiming,
    /// Whether to refuse an exec probe's program if a user other than root can modify it. False under `zeta-bft up`
    /// (`--dir`), which needs no root.
    pub(super) requires_root_owned_program: bool,
    pub(super) rules: RepairRules,
    pub(super) results: ProbeResults,
    pub(super) first_pass: FirstSuccessRecord,
}

/// A run of the unit that can be probed.
#[derive(Clone, Copy, Debug)]
struct ProbedRun {
    id: Incarnation,
    active_since: Timestamp,
    /// Whether systemd is reloading the unit or is about to stop it.
    has_job: bool,
}

/// Identifies a streak: failures count together only while this key stays the same.
#[derive(Clone, Copy, PartialEq)]
struct StreakKey {
    run_id: Incarnation,
    has_job: bool,
}

impl ProbedRun {
    const fn streak_key(self) -> StreakKey {
        StreakKey { run_id: self.id, has_job: self.has_job }
    }
}

impl Prober {
    /// Probes until the event loop exits. A challenge triggers an immediate probe if the service is already considered
    /// broken.
    pub(super) async fn watch(self, sender: EventSender, mut units: KnownUnits, mut challenges: mpsc::Receiver<Nonce>) {
        let mut streak = FailureStreak::new(self.first_pass.is_saved().await, self.rules);
        let mut starvation = StarvationDetector::default();
        let mut suspend = SuspendWatch::begin();
        let mut next_probe_at = Timestamp::ZERO;
        let mut resumed_at = Timestamp::ZERO;
        let mut challenge = None;
        let mut last_failure = None;
        let mut counted_key = None;
        let mut passed_at = Timestamp::ZERO;

        loop {
            let run = self.current_run(&units);
            // A unit's state is unknown during each `daemon-reload`, which changes nothing about its run.
            let is_known = units.state(&self.subject).is_some();
            let key = run.map(ProbedRun::streak_key);
            if is_known && key != counted_key {
                counted_key = key;
                streak.reset_failures();
                self.results.lock_latest().remove(&self.subject);
                next_probe_at = Timestamp::ZERO;
            }

            let probing = async {
                let Some(run) = run else { return std::future::pending().await };
                tokio::time::sleep(next_probe_at.saturating_since(clock::now())).await;
                let limit = if challenge.is_some() {
                    self.probe.timeout.min(self.timing.challenge * 2 / 3)
                } else {
                    self.probe.timeout
                };
                (run, clock::now(), self.probe_once(limit).await)
            };
            let (run, began, outcome) = tokio::select! {
                biased;
                () = self.wait_for_run_change(&mut units, run) => {
                    challenge = None;
                    continue;
                }
                nonce = challenges.recv() => {
                    let Some(nonce) = nonce else { return };
                    // Answer the warden's challenge with an extra probe only if the regular probes have already found
                    // the service broken. The extra probe has a shorter timeout, so it could fail for a service that is
                    // merely slow.
                    if streak.has_confirmed_failure(&self.probe) {
                        next_probe_at = Timestamp::ZERO;
                        challenge = Some(nonce);
                    }
                    continue;
                }
                probed = probing => probed,
            };

            let reloaded_at = units.context(&self.subject).reloaded_at;
            if outcome == ProbeOutcome::Passed {
                passed_at = began;
            }
            let may_be_starting = passed_at < run.active_since && began < run.active_since + self.rules.slow_start;
            let outcome = self.correct_refusal_by_listeners(outcome, &units, may_be_starting).await;
            let is_unproven = reloaded_at.is_some_and(|at| passed_at < at + RELOAD_TIME);
            let outcome = if is_unproven { outcome.after_reload() } else { outcome };

            let outcome = self.correct_failure_by_process_state(outcome, &units, &mut starvation).await;
            let now = clock::now();
            if suspend.resumed() {
                resumed_at = now;
            }
            let start = run.active_since.max(resumed_at);
            let is_in_grace = began < start + self.probe.grace;
            let excuse = if is_in_grace {
                Some(ProbeStatus::Starting)
            } else if run.has_job {
                Some(ProbeStatus::JobPending)
            } else {
                None
            };

            match outcome {
                ProbeOutcome::Passed => self.first_pass.save(),
                // A restarted agent would not know of the reload.
                ProbeOutcome::Failed(ProbeFailure::AfterReload, _) => self.first_pass.forget(),
                _ => {}
            }
            streak.forget_silence_before(start);
            let status = streak.record(began, &outcome, excuse, &self.probe);

            if let ProbeOutcome::Failed(_, error) = &outcome {
                last_failure = Some((now, error.clone()));
            }
            self.publish_result(now, status, &outcome, last_failure.as_ref());
            next_probe_at = began + self.interval_after(status);

            let (verdict, class, reason) = status.verdict();
            let digest = Digest::sha256(format!("{status:?} {outcome:?}").as_bytes());
            let reading = ServiceReading { run: run.id, verdict, class, reason, digest };
            let input = AgentInput::ServiceRead { subject: self.subject.clone(), reading, challenge: challenge.take() };
            if sender.send_local(LoopMessage::Input(input)).await.is_err() {
                return;
            }
        }
    }

    /// Checks a refused connection against the sockets on which the service listens.
    async fn correct_refusal_by_listeners(
        &self,
        outcome: ProbeOutcome,
        units: &KnownUnits,
        may_be_starting: bool,
    ) -> ProbeOutcome {
        let (ProbeTarget::Http { address, .. } | ProbeTarget::Tcp { address, .. }) = &self.probe.target else {
            return outcome;
        };
        if !matches!(outcome, ProbeOutcome::Failed(ProbeFailure::Dead, _)) {
            return outcome;
        }

        let mut others = moved::other_addresses(vec![self.unit.clone()], *address).await;
        // A unit that only groups others has no sockets of its own.
        if others.is_empty() && units.context(&self.subject).has_no_process {
            others = moved::other_addresses(units.part_of_units(&self.subject), *address).await;
        }
        if others.is_empty() {
            return outcome;
        }

        let failure = if may_be_starting { ProbeFailure::NotOpenYet } else { ProbeFailure::Moved };
        ProbeOutcome::listens_elsewhere(failure, &others)
    }

    /// The unit's present run. `None` unless the unit is running, and so can be probed.
    fn current_run(&self, units: &KnownUnits) -> Option<ProbedRun> {
        let unit = units.state(&self.subject)?;
        // `ExitZero` only affects how an exit is classified. Any value will do, since this only asks whether the unit
        // is running.
        if classify_unit(&unit, ExitZero::Operator, clock::now()) != UnitReading::Running {
            return None;
        }
        Some(ProbedRun { id: unit.incarnation, active_since: unit.active_since?, has_job: unit.job_pending })
    }

    /// Waits until the unit starts, stops or restarts, or until a systemd job for it begins or ends.
    async fn wait_for_run_change(&self, units: &mut KnownUnits, previous: Option<ProbedRun>) {
        while self.current_run(units).map(ProbedRun::streak_key) == previous.map(ProbedRun::streak_key) {
            units.changed().await;
        }
    }

    /// The time until the next probe: the configured interval, or less while the service is starting or broken.
    fn interval_after(&self, status: ProbeStatus) -> Duration {
        self.probe.interval.min(match status {
            ProbeStatus::Starting => STARTUP_INTERVAL,
            // Probe a broken service more often, because this agent's vote expires unless a new result renews it.
            ProbeStatus::Broken | ProbeStatus::Unavailable | ProbeStatus::Unclear => self.timing.vote_ttl / 3,
            _ => Duration::MAX,
        })
    }

    /// Runs the probe. A failure that comes long after `limit` is blamed on this agent, and not on the service.
    async fn probe_once(&self, limit: Duration) -> ProbeOutcome {
        let began = clock::now();
        match run_once(&self.probe.target, self.requires_root_owned_program, limit).await {
            ProbeOutcome::Failed(..) if clock::now() > began + limit + STALL_THRESHOLD => {
                ProbeOutcome::Unable("the agent was stalled during the probe".into())
            }
            outcome => outcome,
        }
    }

    /// Checks a failure against the state of the service's processes. A service that passes costs no read of `/proc`.
    async fn correct_failure_by_process_state(
        &self,
        outcome: ProbeOutcome,
        units: &KnownUnits,
        starvation: &mut StarvationDetector,
    ) -> ProbeOutcome {
        if !matches!(outcome, ProbeOutcome::Failed(..)) {
            *starvation = StarvationDetector::default();
            return outcome;
        }

        let service = match units.main_pid(&self.subject) {
            Some(pid) => ServiceProcesses::Main(pid),
            None => ServiceProcesses::Units([vec![self.unit.clone()], units.part_of_units(&self.subject)].concat()),
        };
        outcome.corrected_by(starvation.observe(service).await)
    }

    /// Publishes a result for `explain`, and logs a change of status.
    fn publish_result(
        &self,
        now: Timestamp,
        status: ProbeStatus,
        outcome: &ProbeOutcome,
        last_failure: Option<&(Timestamp, String)>,
    ) {
        let subject = &self.subject;
        let target = &self.probe.target;
        let seen = match (outcome, last_failure) {
            (ProbeOutcome::Passed, None) => target.to_string(),
            (ProbeOutcome::Passed, Some((at, error))) => {
                format!(
                    "{target} last failed {} ago: {error}",
                    zeta_bft_settings::duration::human_duration(now.saturating_since(*at))
                )
            }
            (ProbeOutcome::Failed(_, error) | ProbeOutcome::Unable(error), _) => format!("{target}: {error}"),
        };
        let (_, fault_class, _) = status.verdict();
        let view = LookView {
            row: status.rule_name().to_owned(),
            fault_class: fault_class.map(Known),
            says: status.describe(&self.probe),
            seen: untrusted::safe_line(&seen),
            ..LookView::default()
        };

        // Only a command's output and a TCP reply are quoted.
        let has_only_our_words = match (target, outcome) {
            (ProbeTarget::Http { .. }, _) => true,
            (_, ProbeOutcome::Passed) => last_failure.is_none(),
            (
                ProbeTarget::Tcp { .. },
                ProbeOutcome::Failed(
                    ProbeFailure::Dead | ProbeFailure::Moved | ProbeFailure::NotOpenYet | ProbeFailure::AfterReload,
                    _,
                ),
            ) => true,
            _ => false,
        };
        let observation = Observation { finding: view.clone(), has_only_our_words, ..Observation::default() };
        let before = self.results.lock_latest().insert(subject.clone(), (now, observation));
        let has_status_changed = before.is_none_or(|(_, before)| before.finding.row != view.row);
        if has_status_changed {
            match status {
                ProbeStatus::Passing | ProbeStatus::Starting => info!(%subject, probe = view.seen, "{}", view.says),
                _ => warn!(%subject, probe = view.seen, "{}", view.says),
            }
        }
    }
}
