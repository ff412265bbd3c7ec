//! Runs the configured health probe of a watched systemd unit and reports each result to the protocol core.
//!
//! * A unit is probed only while it runs and the operator has not disabled it or frozen it (`systemctl freeze`).
//! * A probe that times out while the agent itself was stalled or suspended says nothing about the service.
//!   Neither does one that times out while the service is starved of CPU or disk.
//! * When the warden challenges a vote, one more probe starts at once, with a time limit that fits the challenge.

mod exec;
mod network;
mod outcome;
mod streak;
#[cfg(test)]
mod tests;
pub(super) mod warnings;

pub(super) use streak::Patience;

use super::first_success::FirstSuccess;
use super::mailbox::{EventSender, Message};
use super::units::KnownUnits;
use outcome::Outcome;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use streak::{Status, Streak};
use tokio::sync::mpsc;
use tracing::{info, warn};
use zeta_bft_backend::starvation::{Service, Starvation};
use zeta_bft_backend::suspend::SuspendWatch;
use zeta_bft_config::probe::{Probe, Target};
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{ExitZero, ServiceReading, UnitReading, classify_unit};
use zeta_bft_core::protocol::policy::ClassTiming;
use zeta_bft_core::protocol::types::{Digest, Incarnation, Nonce, PersonaId, SubjectName, Timestamp};
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_k3s::advice::changes::Changes;
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_net::v1::LookView;
use zeta_bft_runbooks::diagnosis::Diagnosis;
use zeta_bft_untrusted as untrusted;

/// The probe interval after a unit starts, until the probe first passes. A shorter configured interval takes
/// precedence.
const STARTUP_INTERVAL: Duration = Duration::from_secs(1);
/// A probe that ends this long after its time limit shows that the agent was stalled.
const STALL: Duration = Duration::from_millis(500);

/// How long a probe result stays valid. The limit is twice the longest normal gap between two results.
pub(super) fn max_age(probe: &Probe) -> Duration {
    (probe.interval + probe.timeout + STALL) * 2
}

async fn run_once(target: &Target, root_owned: bool, limit: Duration) -> Outcome {
    match target {
        Target::Http { address, host, path } => network::http(*address, host, path, limit).await,
        Target::Tcp { address, send, expect } => network::tcp(*address, send, expect, limit).await,
        Target::Exec { argv } => exec::run(argv, root_owned, limit).await,
    }
}

/// Runs a probe once, as an agent under systemd does. The error says why it did not pass.
pub async fn try_probe(probe: &Probe) -> Result<(), String> {
    match run_once(&probe.target, true, probe.timeout).await {
        Outcome::Passed => Ok(()),
        Outcome::Failed(_, error) | Outcome::Unable(error) => Err(untrusted::line(&error)),
    }
}

/// When a subject was last probed, and the results as `zeta-bft explain` shows them.
type Latest = (Timestamp, Observation);

/// The latest result of every probe and k3s sample, for `explain` and the runbook voter. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ProbeResults {
    latest: Arc<Mutex<BTreeMap<SubjectName, Latest>>>,
    diagnoses: Arc<Mutex<BTreeMap<SubjectName, Diagnosis>>>,
}

impl ProbeResults {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<SubjectName, Latest>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn diagnoses(&self) -> MutexGuard<'_, BTreeMap<SubjectName, Diagnosis>> {
        self.diagnoses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn views(&self, subject: &SubjectName, me: &PersonaId) -> Vec<LookView> {
        let Some((at, mut observation)) = self.lock().get(subject).cloned() else { return Vec::new() };
        observation.finding.persona = me.to_string();
        observation.finding.age_ms = u64::try_from(clock::now().saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        observation.encode()
    }

    /// What has changed in each k3s subject since it was last stable.
    pub(super) fn changes(&self) -> BTreeMap<String, Changes> {
        self.lock()
            .iter()
            .filter_map(|(subject, (_, seen))| Some((subject.to_string(), seen.changes.clone()?)))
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
    pub(super) root_owned: bool,
    pub(super) patience: Patience,
    pub(super) results: ProbeResults,
    pub(super) first_pass: FirstSuccess,
}

/// A run of the unit that can be probed.
#[derive(Clone, Copy, Debug)]
struct Run {
    id: Incarnation,
    active_since: Timestamp,
    /// Whether systemd is reloading the unit or is about to stop it.
    has_job: bool,
}

impl Run {
    /// Failures count together only while this stays the same.
    const fn key(self) -> (Incarnation, bool) {
        (self.id, self.has_job)
    }
}

impl Prober {
    /// Probes until the event loop exits. A challenge triggers an immediate probe if the service is already considered
    /// broken.
    pub(super) async fn watch(self, sender: EventSender, mut units: KnownUnits, mut challenges: mpsc::Receiver<Nonce>) {
        let mut streak = Streak::new(self.first_pass.is_saved().await, self.patience);
        let mut starvation = Starvation::default();
        let mut suspend = SuspendWatch::begin();
        let mut due = Timestamp::ZERO;
        let mut resumed_at = Timestamp::ZERO;
        let mut challenge = None;
        let mut last_failure = None;
        let mut counted = None;

        loop {
            let run = self.run(&units);
            // A unit's state is unknown during each `daemon-reload`, which changes nothing about its run.
            let is_known = units.state(&self.subject).is_some();
            if is_known && std::mem::replace(&mut counted, run.map(Run::key)) != counted {
                streak.interrupt();
                self.results.lock().remove(&self.subject);
                due = Timestamp::ZERO;
            }

            let probing = async {
                let Some(run) = run else { return std::future::pending().await };
                tokio::time::sleep(due.saturating_since(clock::now())).await;
                let limit =
                    challenge.map_or(self.probe.timeout, |_| self.probe.timeout.min(self.timing.challenge * 2 / 3));
                (run, clock::now(), self.check(limit).await)
            };
            let (run, began, outcome) = tokio::select! {
                biased;
                () = self.run_changed(&mut units, run) => {
                    challenge = None;
                    continue;
                }
                nonce = challenges.recv() => {
                    let Some(nonce) = nonce else { return };
                    // Answer the warden's challenge with an extra probe only if the regular probes have already found
                    // the service broken. The extra probe has a shorter timeout, so it could fail for a service that is
                    // merely slow.
                    if streak.has_reached_threshold(&self.probe) {
                        due = Timestamp::ZERO;
                        challenge = Some(nonce);
                    }
                    continue;
                }
                probed = probing => probed,
            };

            let outcome = self.weigh(outcome, &units, &mut starvation).await;
            let now = clock::now();
            if suspend.resumed() {
                resumed_at = now;
            }
            let start = run.active_since.max(resumed_at);
            let is_in_grace = began < start + self.probe.grace;
            let excuse = is_in_grace.then_some(Status::Starting).or(run.has_job.then_some(Status::JobPending));
            if outcome == Outcome::Passed && !streak.has_passed() {
                self.first_pass.save();
            }
            streak.runs_since(start);
            let status = streak.record(began, &outcome, excuse, &self.probe);

            if let Outcome::Failed(_, error) = &outcome {
                last_failure = Some((now, error.clone()));
            }
            self.show(now, status, &outcome, last_failure.as_ref());
            due = began + self.interval(status);

            let (verdict, class, reason) = status.verdict();
            let digest = Digest::of(format!("{status:?} {outcome:?}").as_bytes());
            let reading = ServiceReading { run: run.id, verdict, class, reason, digest };
            let input = AgentInput::ServiceRead { subject: self.subject.clone(), reading, challenge: challenge.take() };
            if sender.send(Message::Input(input)).await.is_err() {
                return;
            }
        }
    }

    fn run(&self, units: &KnownUnits) -> Option<Run> {
        let unit = units.state(&self.subject)?;
        // `ExitZero` only affects how an exit is classified. Any value will do, since this only asks whether the unit
        // is running.
        let runs = classify_unit(&unit, ExitZero::Operator, clock::now()) == UnitReading::Running;
        runs.then_some(Run { id: unit.incarnation, active_since: unit.active_since?, has_job: unit.job_pending })
    }

    async fn run_changed(&self, units: &mut KnownUnits, from: Option<Run>) {
        while self.run(units).map(Run::key) == from.map(Run::key) {
            units.changed().await;
        }
    }

    fn interval(&self, status: Status) -> Duration {
        self.probe.interval.min(match status {
            Status::Starting => STARTUP_INTERVAL,
            // Probe a broken service more often, because this agent's vote expires unless a new result renews it.
            Status::Broken | Status::Unavailable | Status::Unclear => self.timing.vote_ttl / 3,
            _ => Duration::MAX,
        })
    }

    async fn check(&self, limit: Duration) -> Outcome {
        let began = clock::now();
        match run_once(&self.probe.target, self.root_owned, limit).await {
            Outcome::Failed(..) if clock::now() > began + limit + STALL => {
                Outcome::Unable("the agent was stalled during the probe".into())
            }
            outcome => outcome,
        }
    }

    /// Checks a failure against the state of the service's processes. A service that passes costs no read of `/proc`.
    async fn weigh(&self, outcome: Outcome, units: &KnownUnits, starvation: &mut Starvation) -> Outcome {
        if !matches!(outcome, Outcome::Failed(..)) {
            *starvation = Starvation::default();
            return outcome;
        }

        let service = match units.main_pid(&self.subject) {
            Some(pid) => Service::Main(pid),
            None => Service::Units([vec![self.unit.clone()], units.parts(&self.subject)].concat()),
        };
        outcome.given(starvation.observe(service).await)
    }

    /// Publishes a result for `explain`, and logs a change of status.
    fn show(&self, now: Timestamp, status: Status, outcome: &Outcome, last_failure: Option<&(Timestamp, String)>) {
        let subject = &self.subject;
        let target = &self.probe.target;
        let seen = match (outcome, last_failure) {
            (Outcome::Passed, None) => target.to_string(),
            (Outcome::Passed, Some((at, error))) => {
                format!(
                    "{target} last failed {} ago: {error}",
                    zeta_bft_settings::duration::span(now.saturating_since(*at))
                )
            }
            (Outcome::Failed(_, error) | Outcome::Unable(error), _) => format!("{target}: {error}"),
        };
        let view = LookView {
            row: status.name().to_owned(),
            fault_class: status.verdict().1.map(Known),
            says: status.describe(&self.probe),
            seen: untrusted::line(&seen),
            ..LookView::default()
        };

        let observation = Observation { finding: view.clone(), ..Observation::default() };
        let before = self.results.lock().insert(subject.clone(), (now, observation));
        if before.is_none_or(|(_, before)| before.finding.row != view.row) {
            match status {
                Status::Passing | Status::Starting => info!(%subject, probe = view.seen, "{}", view.says),
                _ => warn!(%subject, probe = view.seen, "{}", view.says),
            }
        }
    }
}
