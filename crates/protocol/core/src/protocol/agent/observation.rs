//! Turns an agent's own observations of a subject into one attestation: a verdict with its reason.
//!
//! The first matching rule wins:
//! 1. The unit's state cannot be read: UNKNOWN.
//! 2. systemd's state ([`read_unit`]): a crash is DOWN CRASH; an operator stop or a transition is UNKNOWN.
//! 3. Liveness, if the agent itself is healthy: silence is DOWN HANG; a reply from the wrong process, or none yet, is
//!    UNKNOWN.
//! 4. A wrapper's ticks: ENVIRONMENT is reported without a vote; [`Timing::broken_ticks`] failures in a row are DOWN
//!    BROKEN. A CLI that cannot be started is ENVIRONMENT if the persona has never worked: it is not installed yet.
//! 5. Otherwise UP. Waiting between ticks and a long tick are both healthy.
//!
//! After a vote or repair for BROKEN, one failed tick is enough for DOWN BROKEN. After such a repair, the verdict is
//! UNKNOWN until the next tick ends.
//!
//! [`super::service`] decides the verdict on k3s, unless the operator stopped k3s. [`super::probe`] decides the verdict
//! on a running unit that has a probe. Liveness (pings, heartbeats) and progress (ticks) are tracked independently.

use super::super::crash_loop::CrashLoop;
use super::super::evidence::{
    Attestation, Evidence, ExitZero, FaultClass, Reason, ServiceReading, TickState, UnitReading, UnitState, Verdict,
    read_unit,
};
use super::super::failure_detector::{HangDetector, Liveness, SelfHealth};
use super::super::markers::CliReport as _;
use super::super::policy::{SubjectKind, SubjectPolicy, Timing};
use super::super::types::{BootId, Digest, Incarnation, InvocationId, Nonce, PersonaId, SubjectName, Timestamp};
use super::probe::Probed;
use super::service::{Assessment, Service};
use std::time::Duration;

/// A wrapper's tick state and the time it was read.
#[derive(Clone, Debug, Hash)]
pub(super) struct Reading {
    pub(super) ticks: TickState,
    pub(super) at: Timestamp,
}

/// Marks a persona whose failing ticks have led to a vote or a repair. If `watched` is true, one more failed tick is
/// enough for a DOWN verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct KnownBroken {
    pub(super) incarnation: Incarnation,
    /// When the repair ended. Ticks from before this time do not show whether the repair worked.
    pub(super) repaired_at: Option<Timestamp>,
    /// Whether this agent has seen every tick since the persona was marked as broken. False if the agent restarted and
    /// restored the mark from a saved receipt, because the persona may have recovered meanwhile.
    pub(super) watched: bool,
}

/// One subject, as this agent sees it.
#[derive(Clone, Debug, Hash)]
pub(super) struct Observation {
    subject: SubjectName,
    exit_zero: ExitZero,
    boot: BootId,
    unit: Option<UnitState>,
    /// Detects hangs. `None` for subjects without pings or heartbeats, and for this agent itself.
    detector: Option<HangDetector>,
    /// The last reply did not come from the unit's main process.
    wrong_peer: bool,
    /// The subject is an agent that was caught equivocating, so its heartbeats are not trusted.
    pub(super) distrusted: bool,
    has_ticks: bool,
    /// False unless the persona is known to be new.
    pub(super) has_never_worked: bool,
    reading: Option<Reading>,
    /// The latest health sample, if this subject is k3s. k3s is judged by samples instead of pings and ticks.
    service: Option<Service>,
    /// The latest probe result. Set only for an ordinary systemd service that has a probe configured.
    pub(super) probe: Option<Probed>,
    /// Detects that systemd keeps restarting the unit. Set only for k3s and ordinary services; `None` for wrappers and
    /// agents.
    crash_loop: Option<CrashLoop>,
    /// The nonce of the last challenge that this agent followed with a fresh observation. A challenge is the warden's
    /// request to check a fault again.
    challenge_met: Option<Nonce>,
    pub(super) broken: Option<KnownBroken>,
    /// Digest of the facts behind the verdict: the unit's state, the ticks, and the latest sample or probe. Recomputed
    /// only when they change.
    raw: Digest,
    attestation: Attestation,
}

impl Observation {
    pub(super) fn new(
        subject: &SubjectName,
        policy: &SubjectPolicy,
        me: &PersonaId,
        boot: BootId,
        timing: &Timing,
    ) -> Self {
        let patience = timing.hang.patience;
        let detector = match &policy.kind {
            SubjectKind::Wrapper(_) => Some(HangDetector::of_pings(timing.ping, patience)),
            SubjectKind::Agent(persona) if persona != me => {
                Some(HangDetector::of_heartbeats(timing.heartbeat, patience))
            }
            SubjectKind::Agent(_) | SubjectKind::K3s | SubjectKind::Unit => None,
        };
        Self {
            subject: subject.clone(),
            exit_zero: policy.exit_zero,
            boot,
            unit: None,
            detector,
            wrong_peer: false,
            distrusted: false,
            has_ticks: matches!(policy.kind, SubjectKind::Wrapper(_)),
            has_never_worked: false,
            reading: None,
            service: (policy.kind == SubjectKind::K3s).then(Service::default),
            probe: None,
            crash_loop: policy.kind.persona().is_none().then(CrashLoop::default),
            challenge_met: None,
            broken: None,
            raw: Digest::default(),
            attestation: Attestation {
                subject: subject.clone(),
                incarnation: Incarnation { boot, invocation: InvocationId::default() },
                verdict: Verdict::Unknown,
                class: Some(FaultClass::Unknown),
                evidence: Evidence::Soft,
                reason: Reason::CannotSee,
                observation: Digest::default(),
                observed_at: Timestamp::ZERO,
                resume_at: None,
            },
        }
    }

    pub(super) fn attestation(&self) -> &Attestation {
        &self.attestation
    }

    pub(super) fn ticks(&self) -> Option<&TickState> {
        self.reading.as_ref().map(|reading| &reading.ticks)
    }

    pub(super) fn challenge_met(&self) -> Option<Nonce> {
        self.challenge_met
    }

    /// Whether a tick was running at the last reading. A repair for BROKEN must not interrupt a running tick.
    pub(super) fn is_ticking(&self) -> bool {
        self.reading.as_ref().is_some_and(|reading| reading.ticks.running_since.is_some())
    }

    pub(super) fn unit_changed(&mut self, now: Timestamp, state: Option<UnitState>, timing: &Timing) {
        if let Some(state) = state {
            if let Some(crash_loop) = &mut self.crash_loop {
                crash_loop.count(now, &state, self.exit_zero);
            }
            let known =
                self.attestation.incarnation == state.incarnation && self.attestation.observed_at > Timestamp::ZERO;
            let begins = state.is_running() && !self.unit.is_some_and(|unit| unit.is_running());
            if !known || begins {
                self.begin_run(now, &state, timing);
            }
        }
        self.unit = state;
        self.rehash();
    }

    fn begin_run(&mut self, now: Timestamp, state: &UnitState, timing: &Timing) {
        self.wrong_peer = false;
        self.reading = None;
        if let Some(service) = &mut self.service {
            service.begin_run();
        }
        self.challenge_met = None;
        if let Some(detector) = &mut self.detector {
            detector.restart(now, state.active_since.unwrap_or(now) + timing.start_grace);
        }
    }

    pub(super) fn ping_sent(&mut self, now: Timestamp) {
        if let Some(detector) = &mut self.detector {
            detector.asked(now);
        }
    }

    /// Records a ping reply if it came from the unit's main process. Returns false for a reply from any other process.
    pub(super) fn ping_answered(&mut self, now: Timestamp, pid: u32, round_trip: Duration) -> bool {
        let genuine = self.is_main(now, pid);
        if let (Some(detector), true) = (&mut self.detector, genuine) {
            detector.heard(now, Some(round_trip));
        }
        genuine
    }

    fn is_main(&mut self, now: Timestamp, pid: u32) -> bool {
        let genuine = self.unit.is_some_and(|unit| unit.main_pid == Some(pid));
        self.wrong_peer = !genuine && self.unit.is_some_and(|unit| unit.main_pid.is_some());
        if self.wrong_peer {
            // Restart the hang timeout, because a reply from another process says nothing about the main process.
            // Either the reply is left over from before a restart, or another process holds the socket and pings cannot
            // reach the main process.
            self.excuse(now, Duration::ZERO);
        }
        genuine
    }

    /// Records a heartbeat received directly from the observed agent.
    pub(super) fn heartbeat(&mut self, now: Timestamp) {
        if let Some(detector) = &mut self.detector {
            detector.heard(now, None);
        }
    }

    pub(super) fn has_responded(&self) -> bool {
        self.detector.as_ref().is_some_and(|detector| detector.has_responded())
    }

    pub(super) fn pulse(&mut self, at: Timestamp) {
        if let Some(detector) = &mut self.detector {
            detector.pulse(at);
        }
    }

    /// Records a wrapper's report of its ticks. If `pid` is not the unit's main process, ignores the report and returns
    /// false. For hang detection, the report does not count as a ping reply.
    pub(super) fn ticks_read(&mut self, now: Timestamp, pid: u32, ticks: TickState, challenge: Option<Nonce>) -> bool {
        let genuine = self.is_main(now, pid);
        if genuine && self.has_ticks {
            let before = self.reading.as_ref().map(|reading| &reading.ticks);
            let changed = before != Some(&ticks);
            let ended = before.is_none_or(|before| before.last != ticks.last);
            // Forget the earlier BROKEN fault once a tick succeeds or fails with ENVIRONMENT. This mirrors the wrapper,
            // which then resets its count of consecutive BROKEN ticks.
            if ended && ticks.last.as_ref().is_some_and(|last| last.fault != Some(FaultClass::Broken)) {
                self.broken = None;
            }
            self.has_never_worked &= ticks.last_good_at.is_none();
            self.reading = Some(Reading { ticks, at: now });
            self.challenge_met = challenge.or(self.challenge_met);
            if changed {
                self.rehash();
            }
        }
        genuine
    }

    /// Records a health check of the service. A result from an invocation of the unit other than the current one does
    /// not count.
    pub(super) fn service_read(&mut self, now: Timestamp, reading: ServiceReading, challenge: Option<Nonce>) {
        if let Some(probe) = &mut self.probe {
            probe.record(now, reading);
            self.challenge_met = challenge.or(self.challenge_met);
            return self.rehash();
        }
        let Some(service) = &mut self.service else { return };
        if self.unit.is_none_or(|unit| unit.incarnation != reading.run) {
            return;
        }
        self.challenge_met = challenge.or(self.challenge_met);
        let before = service.digest();
        service.record(now, reading);
        if service.digest() != before {
            self.rehash();
        }
    }

    /// Forgets the responses that the subject has missed so far, because the node was suspended or this agent stalled.
    pub(super) fn excuse(&mut self, now: Timestamp, grace: Duration) {
        if let Some(detector) = &mut self.detector {
            detector.excuse(now, now + grace);
        }
    }

    /// Subtracts this agent's own `delay` from the time that the subject has been silent.
    pub(super) fn forgive(&mut self, now: Timestamp, delay: Duration) {
        if let Some(detector) = &mut self.detector {
            detector.forgive(now, delay);
        }
    }

    /// When the subject will count as hung unless it responds. `None` if it already does, is not running, or has no
    /// response pending.
    pub(super) fn deadline(&self, health: &SelfHealth) -> Option<Timestamp> {
        let silent = self.attestation.class == Some(FaultClass::Hang);
        if silent || !self.unit.is_some_and(|unit| unit.is_running()) {
            return None;
        }
        self.detector.as_ref().and_then(|detector| detector.deadline(health))
    }

    fn rehash(&mut self) {
        let ticks = self.reading.as_ref().map(|reading| &reading.ticks);
        let sample_digest = self.service.as_ref().and_then(Service::digest).or_else(|| self.probe.as_ref()?.digest());
        self.raw = Digest::of(format!("{:?} {ticks:?} {sample_digest:?}", self.unit).as_bytes());
    }

    /// Recomputes this agent's verdict on the subject, stored in `attestation`. Returns whether it changed, ignoring
    /// its timestamp and digest.
    pub(super) fn update_verdict(&mut self, now: Timestamp, health: &SelfHealth, timing: &Timing) -> bool {
        let mut next = self.compute_attestation(now, health, timing);
        let no_fault = matches!(next.class, None | Some(FaultClass::Unknown)) && !next.reason.calls_human();
        if no_fault && self.crash_loop.as_ref().is_some_and(|crash_loop| crash_loop.is_looping(now)) {
            next.reason = Reason::AutoRestart;
        }
        let was = &self.attestation;
        let changed = (was.incarnation, was.verdict, was.class, was.reason, was.resume_at)
            != (next.incarnation, next.verdict, next.class, next.reason, next.resume_at);
        self.attestation = next;
        changed
    }

    fn compute_attestation(&self, now: Timestamp, health: &SelfHealth, timing: &Timing) -> Attestation {
        let incarnation = self.unit.map_or(self.attestation.incarnation, |unit| unit.incarnation);
        let attest = |verdict, class: Option<FaultClass>, reason| Attestation {
            subject: self.subject.clone(),
            incarnation,
            verdict,
            class,
            evidence: Evidence::Soft,
            reason,
            observation: self.raw,
            observed_at: now,
            resume_at: None,
        };
        let unknown = |reason| attest(Verdict::Unknown, Some(FaultClass::Unknown), reason);

        let Some(unit) = self.unit.filter(|unit| unit.incarnation.boot == self.boot) else {
            return unknown(Reason::CannotSee);
        };
        let hard = |attestation| Attestation { evidence: Evidence::Hard, ..attestation };
        let reading = read_unit(&unit, self.exit_zero, now);
        if let Some(service) = self.service.as_ref().filter(|_| !matches!(reading, UnitReading::Operator(_))) {
            let Assessment { verdict, class, evidence, reason, observed_at } =
                service.assess(now, &unit, reading, health, timing);
            // The sample's digest is signed as it is, so that the warden can see which agents found the same cause.
            let observation = service.digest().unwrap_or(self.raw);
            return Attestation { evidence, observed_at, observation, ..attest(verdict, class, reason) };
        }

        match reading {
            UnitReading::Operator(reason) => return hard(attest(Verdict::Unknown, Some(FaultClass::Operator), reason)),
            UnitReading::Crashed(reason) => return hard(attest(Verdict::Down, Some(FaultClass::Crash), reason)),
            UnitReading::Unknown(reason) => return hard(unknown(reason)),
            UnitReading::Running => {}
        }
        if let Some(probe) = &self.probe {
            let Assessment { verdict, class, evidence, reason, observed_at } = probe.assess(now, incarnation, health);
            return Attestation { evidence, observed_at, ..attest(verdict, class, reason) };
        }

        let up = || attest(Verdict::Up, None, Reason::Running);
        let Some(detector) = &self.detector else {
            return hard(up());
        };
        if health.is_unwell() {
            return unknown(Reason::SelfUnwell);
        }
        if self.distrusted {
            return unknown(Reason::CannotSee);
        }
        match detector.liveness(now, health) {
            Liveness::Silent => return attest(Verdict::Down, Some(FaultClass::Hang), Reason::PingSilent),
            _ if self.wrong_peer => return unknown(Reason::WrongPeer),
            Liveness::Unheard => return unknown(Reason::Grace),
            Liveness::Answering => {}
        }

        let heard_at = detector.heard_at().unwrap_or(now);
        let up = Attestation { observed_at: heard_at, ..up() };
        if !self.has_ticks {
            return up;
        }

        // DOWN normally takes `broken_ticks` failed ticks in a row. After a vote or repair for BROKEN, one is enough.
        // This lasts until a tick ends with a result other than BROKEN.
        let broken = self.broken;
        let last = self.reading.as_ref().and_then(|reading| Some((reading, reading.ticks.last.as_ref()?)));
        let Some((reading, last)) = last else {
            let ticks = self.reading.as_ref().map(|reading| &reading.ticks);
            let in_first_tick = ticks.is_none_or(|ticks| ticks.begun == 1 && ticks.running_since.is_some());
            let reason = if in_first_tick { Reason::Starting } else { Reason::Running };
            return if broken.is_some() { unknown(Reason::Grace) } else { Attestation { reason, ..up } };
        };

        let before_the_repair = broken.is_some_and(|known| {
            known.incarnation == incarnation && known.repaired_at.is_some_and(|at| last.began_at <= at)
        });
        match last.fault {
            Some(FaultClass::Environment) => {
                let mut blocked = Attestation {
                    resume_at: last.resume_at,
                    observed_at: reading.at,
                    ..attest(Verdict::Down, Some(FaultClass::Environment), last.reason)
                };
                blocked.set_first_login(self.has_never_worked);
                blocked
            }
            Some(FaultClass::Broken) if self.has_never_worked && last.reason == Reason::TickNotStarted => Attestation {
                observed_at: reading.at,
                ..attest(Verdict::Down, Some(FaultClass::Environment), last.reason)
            },
            Some(FaultClass::Broken) if before_the_repair => unknown(Reason::Grace),
            Some(FaultClass::Broken)
                if broken.is_some_and(|known| known.watched)
                    || reading.ticks.broken_in_a_row >= timing.broken_ticks.max(1) =>
            {
                let mut down = Attestation {
                    observed_at: reading.at,
                    ..attest(Verdict::Down, Some(FaultClass::Broken), last.reason)
                };
                down.set_cli(last.cli());
                down
            }
            None => Attestation { reason: Reason::TickOk, ..up },
            // No tick has succeeded yet, but too few have failed for a DOWN verdict. Stay UP, and show the failure in
            // the verdict's reason.
            Some(_) if reading.ticks.last_good_at.is_none() => {
                let reason = if last.reason == Reason::TickNotStarted { last.reason } else { Reason::TickFailed };
                Attestation { reason, ..up }
            }
            Some(_) => up,
        }
    }
}
