//! Turns an agent's own observations of a subject into one attestation: a verdict with its reason.
//!
//! The first matching rule wins:
//! 1. The unit's state cannot be read: UNKNOWN.
//! 2. systemd's state ([`classify_with_stop_intent`]): a crash is DOWN CRASH; an operator stop or a transition is
//!    UNKNOWN.
//! 3. Liveness, if the agent itself is healthy: silence is DOWN HANG; a reply from the wrong process, or none yet, is
//!    UNKNOWN. So is the silence of an agent that has never been heard, while this agent has no warden either.
//! 4. A wrapper's ticks: ENVIRONMENT is reported without a vote; [`Timing::broken_ticks`] failures in a row are DOWN
//!    BROKEN. A CLI that cannot be started is ENVIRONMENT if the persona has never worked: it is not installed yet.
//! 5. Otherwise UP. Waiting between ticks and a long tick are both healthy.
//!
//! After a vote or repair for BROKEN, one failed tick is enough for DOWN BROKEN. After such a repair, the verdict is
//! UNKNOWN until the next tick ends.
//!
//! [`super::service`] decides the verdict on k3s, unless the operator stopped k3s. [`super::probe`] decides the verdict
//! on a running unit that has a probe. Liveness (pings, heartbeats) and progress (ticks) are tracked independently.

use super::super::crash_loop::CrashLoopDetector;
use super::super::evidence::{
    Attestation, EvidenceStrength, ExitZero, FaultClass, Reason, ServiceReading, TickState, UnitReading, UnitState,
    Verdict, classify_with_stop_intent,
};
use super::super::failure_detector::{HangDetector, Liveness, SelfHealth};
use super::super::markers::CliReport as _;
use super::super::policy::{SubjectKind, SubjectPolicy, Timing};
use super::super::types::{BootId, Digest, Incarnation, InvocationId, Nonce, PersonaId, SubjectName, Timestamp};
use super::probe::LatestProbe;
use super::service::{Assessment, LatestSample};
use std::time::Duration;

/// A wrapper's tick state and the time it was read.
#[derive(Clone, Debug, Hash)]
pub(super) struct TickReading {
    pub(super) ticks: TickState,
    pub(super) at: Timestamp,
}

/// Marks a persona whose failing ticks have led to a vote or a repair. If `has_seen_every_tick` is true, one more
/// failed tick is enough for a DOWN verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BrokenMark {
    pub(super) incarnation: Incarnation,
    /// When the repair ended. Ticks from before this time do not show whether the repair worked.
    pub(super) repaired_at: Option<Timestamp>,
    /// Whether this agent has seen every tick since the persona was marked as broken. False if the agent restarted and
    /// restored the mark from a saved receipt, because the persona may have recovered meanwhile.
    pub(super) has_seen_every_tick: bool,
}

impl BrokenMark {
    /// Whether a tick that began at `began_at`, in the run `incarnation`, began before the repair of that run ended.
    fn tick_predates_repair(&self, incarnation: Incarnation, began_at: Timestamp) -> bool {
        self.incarnation == incarnation && self.repaired_at.is_some_and(|repaired_at| began_at <= repaired_at)
    }
}

/// One subject, as this agent sees it.
#[derive(Clone, Debug, Hash)]
pub(super) struct Observation {
    subject: SubjectName,
    exit_zero: ExitZero,
    boot: BootId,
    unit_state: Option<UnitState>,
    /// Detects hangs. `None` for subjects without pings or heartbeats, and for this agent itself.
    hang_detector: Option<HangDetector>,
    /// The last reply did not come from the unit's main process.
    is_reply_from_wrong_process: bool,
    /// The subject is an agent that was caught equivocating, so its heartbeats are not trusted.
    pub(super) is_distrusted: bool,
    /// This agent has no link to the warden. Another agent that has started since has no session to sign heartbeats.
    pub(super) lacks_warden: bool,
    has_ticks: bool,
    /// Whether the persona is known never to have had a good tick.
    pub(super) has_never_worked: bool,
    tick_reading: Option<TickReading>,
    /// The latest health sample, if this subject is k3s. k3s is judged by samples instead of pings and ticks.
    k3s_sample: Option<LatestSample>,
    /// The latest probe result. Set only for an ordinary systemd service that has a probe configured.
    pub(super) probe: Option<LatestProbe>,
    /// The run of a service without a probe whose main process a signal has stopped.
    paused_run: Option<Incarnation>,
    /// Detects that systemd keeps restarting the unit. Set only for k3s and ordinary services; `None` for wrappers and
    /// agents.
    crash_loop: Option<CrashLoopDetector>,
    /// The nonce of the last challenge that this agent followed with a fresh observation. A challenge is the warden's
    /// request to check a fault again.
    answered_challenge: Option<Nonce>,
    pub(super) broken_mark: Option<BrokenMark>,
    /// Digest of the facts behind the verdict: the unit's state, the ticks, and the latest sample or probe. Recomputed
    /// only when they change.
    facts_digest: Digest,
    attestation: Attestation,
}

impl Observation {
    /// Starts with an UNKNOWN verdict. Hangs are detected by pings for a wrapper, and by heartbeats for another agent.
    pub(super) fn new(
        subject: &SubjectName,
        policy: &SubjectPolicy,
        own_persona: &PersonaId,
        boot: BootId,
        timing: &Timing,
    ) -> Self {
        let patience = timing.hang.patience;
        let detector = match &policy.kind {
            SubjectKind::Wrapper(_) => Some(HangDetector::for_pings(timing.ping, patience)),
            SubjectKind::Agent(persona) if persona != own_persona => {
                Some(HangDetector::for_heartbeats(timing.heartbeat, patience))
            }
            SubjectKind::Agent(_) | SubjectKind::K3s | SubjectKind::Unit => None,
        };
        Self {
            subject: subject.clone(),
            exit_zero: policy.exit_zero,
            boot,
            unit_state: None,
            hang_detector: detector,
            is_reply_from_wrong_process: false,
            is_distrusted: false,
            lacks_warden: false,
            has_ticks: matches!(policy.kind, SubjectKind::Wrapper(_)),
            has_never_worked: false,
            tick_reading: None,
            k3s_sample: (policy.kind == SubjectKind::K3s).then(LatestSample::default),
            probe: None,
            paused_run: None,
            crash_loop: policy.kind.persona().is_none().then(CrashLoopDetector::default),
            answered_challenge: None,
            broken_mark: None,
            facts_digest: Digest::default(),
            attestation: Attestation {
                subject: subject.clone(),
                incarnation: Incarnation { boot, invocation: InvocationId::default() },
                verdict: Verdict::Unknown,
                class: Some(FaultClass::Unknown),
                evidence: EvidenceStrength::Soft,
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
        self.tick_reading.as_ref().map(|reading| &reading.ticks)
    }

    /// The nonce of the warden's last challenge for which this agent took a fresh observation.
    pub(super) fn answered_challenge(&self) -> Option<Nonce> {
        self.answered_challenge
    }

    /// Whether a tick was running at the last reading. A repair for BROKEN must not interrupt a running tick.
    pub(super) fn is_ticking(&self) -> bool {
        self.tick_reading.as_ref().is_some_and(|reading| reading.ticks.running_since.is_some())
    }

    /// Records the unit's state, which is `None` if it cannot be read, and detects the start of a new run.
    pub(super) fn record_unit_state(&mut self, now: Timestamp, state: Option<UnitState>, timing: &Timing) {
        if let Some(state) = state {
            if let Some(crash_loop) = &mut self.crash_loop {
                crash_loop.record_unit_state(now, &state, self.exit_zero);
            }

            let is_known_run =
                self.attestation.incarnation == state.incarnation && self.attestation.observed_at > Timestamp::ZERO;
            let was_running = self.unit_state.is_some_and(|unit| unit.is_running());
            if !is_known_run || (state.is_running() && !was_running) {
                self.begin_run(now, &state, timing);
            }
        }
        self.unit_state = state;
        self.update_facts_digest();
    }

    /// Discards what was observed of the unit's previous run, and gives the new run its start-up grace period.
    fn begin_run(&mut self, now: Timestamp, state: &UnitState, timing: &Timing) {
        self.is_reply_from_wrong_process = false;
        self.tick_reading = None;
        if let Some(service) = &mut self.k3s_sample {
            service.clear();
        }
        self.answered_challenge = None;
        if let Some(detector) = &mut self.hang_detector {
            detector.restart(now, state.active_since.unwrap_or(now) + timing.start_grace);
        }
    }

    pub(super) fn record_ping_sent(&mut self, now: Timestamp) {
        if let Some(detector) = &mut self.hang_detector {
            detector.asked(now);
        }
    }

    /// Records a ping reply if it came from the unit's main process. Returns false for a reply from any other process.
    pub(super) fn record_ping_reply(&mut self, now: Timestamp, pid: u32, round_trip: Duration) -> bool {
        let is_main_process = self.check_sender_is_main_process(now, pid);
        if is_main_process && let Some(detector) = &mut self.hang_detector {
            detector.heard(now, Some(round_trip));
        }
        is_main_process
    }

    /// Returns whether `pid`, the sender of a reply, is the unit's main process, and records it if it is known not to
    /// be.
    fn check_sender_is_main_process(&mut self, now: Timestamp, pid: u32) -> bool {
        let main_pid = self.unit_state.and_then(|unit| unit.main_pid);
        let is_main_process = main_pid == Some(pid);
        self.is_reply_from_wrong_process = !is_main_process && main_pid.is_some();
        if self.is_reply_from_wrong_process {
            // Restart the hang timeout, because a reply from another process says nothing about the main process.
            // Either the reply is left over from before a restart, or another process holds the socket and pings cannot
            // reach the main process.
            self.start_grace_period(now, Duration::ZERO);
        }
        is_main_process
    }

    /// Records a heartbeat received directly from the observed agent.
    pub(super) fn record_heartbeat(&mut self, now: Timestamp) {
        if let Some(detector) = &mut self.hang_detector {
            detector.heard(now, None);
        }
    }

    /// Whether the subject's current run has answered a ping or sent a heartbeat.
    pub(super) fn has_responded(&self) -> bool {
        self.hang_detector.as_ref().is_some_and(|detector| detector.has_responded())
    }

    /// Counts the pulse (unsigned liveness timestamp) that the subject wrote at `at` as a sign of life.
    pub(super) fn record_pulse(&mut self, at: Timestamp) {
        if let Some(detector) = &mut self.hang_detector {
            detector.record_pulse(at);
        }
    }

    /// Records a wrapper's report of its ticks. If `pid` is not the unit's main process, ignores the report and returns
    /// false. For hang detection, the report does not count as a ping reply.
    pub(super) fn record_ticks(
        &mut self,
        now: Timestamp,
        pid: u32,
        ticks: TickState,
        challenge: Option<Nonce>,
    ) -> bool {
        let is_main_process = self.check_sender_is_main_process(now, pid);
        if is_main_process && self.has_ticks {
            let before = self.ticks();
            let changed = before != Some(&ticks);
            let tick_ended = before.is_none_or(|before| before.last != ticks.last);
            // Forget the earlier BROKEN fault once a tick succeeds or fails with ENVIRONMENT. This mirrors the wrapper,
            // which then resets its count of consecutive BROKEN ticks.
            if tick_ended && ticks.last.as_ref().is_some_and(|last| last.fault != Some(FaultClass::Broken)) {
                self.broken_mark = None;
            }

            self.has_never_worked &= ticks.last_good_at.is_none();
            self.tick_reading = Some(TickReading { ticks, at: now });
            self.answered_challenge = challenge.or(self.answered_challenge);
            if changed {
                self.update_facts_digest();
            }
        }
        is_main_process
    }

    /// Records a health check of the service. A result from an invocation of the unit other than the current one does
    /// not count.
    pub(super) fn record_service_reading(&mut self, now: Timestamp, reading: ServiceReading, challenge: Option<Nonce>) {
        if let Some(probe) = &mut self.probe {
            probe.record(now, reading);
            self.answered_challenge = challenge.or(self.answered_challenge);
            return self.update_facts_digest();
        }

        let Some(service) = &mut self.k3s_sample else {
            self.paused_run = (reading.verdict != Verdict::Up).then_some(reading.run);
            return;
        };
        if self.unit_state.is_none_or(|unit| unit.incarnation != reading.run) {
            return;
        }
        self.answered_challenge = challenge.or(self.answered_challenge);
        let before = service.reading_digest();
        service.record(now, reading);
        if service.reading_digest() != before {
            self.update_facts_digest();
        }
    }

    /// Forgets the responses that the subject has missed so far, because the node was suspended or this agent stalled.
    pub(super) fn start_grace_period(&mut self, now: Timestamp, grace: Duration) {
        if let Some(detector) = &mut self.hang_detector {
            detector.excuse(now, now + grace);
        }
    }

    /// Subtracts this agent's own `delay` from the time that the subject has been silent.
    pub(super) fn discount_own_delay(&mut self, now: Timestamp, delay: Duration) {
        if let Some(detector) = &mut self.hang_detector {
            detector.forgive(now, delay);
        }
    }

    /// When the subject will count as hung unless it responds. `None` if it already does, is not running, or has no
    /// response pending.
    pub(super) fn hang_deadline(&self, health: &SelfHealth) -> Option<Timestamp> {
        let is_hung = self.attestation.class == Some(FaultClass::Hang);
        if is_hung || self.may_lack_session() || !self.unit_state.is_some_and(|unit| unit.is_running()) {
            return None;
        }
        self.hang_detector.as_ref().and_then(|detector| detector.deadline(health))
    }

    /// Recomputes the digest of the facts behind the verdict, which the next attestation carries.
    fn update_facts_digest(&mut self) {
        let ticks = self.ticks();
        let service_digest = self.k3s_sample.as_ref().and_then(LatestSample::reading_digest);
        let probe_digest = self.probe.as_ref().and_then(LatestProbe::reading_digest);
        let sample_digest = service_digest.or(probe_digest);
        self.facts_digest = Digest::sha256(format!("{:?} {ticks:?} {sample_digest:?}", self.unit_state).as_bytes());
    }

    /// Recomputes this agent's verdict on the subject, stored in `attestation`. Returns whether it changed, ignoring
    /// its timestamp and digest.
    pub(super) fn update_verdict(&mut self, now: Timestamp, health: &SelfHealth, timing: &Timing) -> bool {
        let mut next = self.compute_attestation(now, health, timing);
        let no_fault = matches!(next.class, None | Some(FaultClass::Unknown)) && !next.reason.calls_human();
        // A crash loop shows only in the reason, and only if there is no fault to report.
        if no_fault && self.crash_loop.as_ref().is_some_and(|crash_loop| crash_loop.is_looping(now)) {
            next.reason = Reason::AutoRestart;
        }

        let previous = &self.attestation;
        let changed = (previous.incarnation, previous.verdict, previous.class, previous.reason, previous.resume_at)
            != (next.incarnation, next.verdict, next.class, next.reason, next.resume_at);
        self.attestation = next;
        changed
    }

    /// The unit's current incarnation, or the last known one if the unit's state cannot be read.
    fn incarnation(&self) -> Incarnation {
        self.unit_state.map_or(self.attestation.incarnation, |unit| unit.incarnation)
    }

    /// Builds an attestation about this subject that is dated `now` and has soft evidence.
    fn soft_attestation(
        &self,
        now: Timestamp,
        verdict: Verdict,
        class: Option<FaultClass>,
        reason: Reason,
    ) -> Attestation {
        Attestation {
            subject: self.subject.clone(),
            incarnation: self.incarnation(),
            verdict,
            class,
            evidence: EvidenceStrength::Soft,
            reason,
            observation: self.facts_digest,
            observed_at: now,
            resume_at: None,
        }
    }

    /// Decides the verdict from the first of these that settles it: the k3s sample, systemd's state, the probe, the
    /// hang detector, and the ticks. The top of this module has the rules.
    fn compute_attestation(&self, now: Timestamp, health: &SelfHealth, timing: &Timing) -> Attestation {
        let attest = |verdict, class, reason| self.soft_attestation(now, verdict, class, reason);
        let unknown = |reason| attest(Verdict::Unknown, Some(FaultClass::Unknown), reason);

        let Some(unit) = self.unit_state.filter(|unit| unit.incarnation.boot == self.boot) else {
            return unknown(Reason::CannotSee);
        };
        let hard = |attestation| Attestation { evidence: EvidenceStrength::Hard, ..attestation };
        let reading = classify_with_stop_intent(&unit, self.exit_zero, now);
        if let Some(service) = &self.k3s_sample
            && !matches!(reading, UnitReading::Operator(_))
        {
            let Assessment { verdict, class, evidence, reason, observed_at } =
                service.assess(now, &unit, reading, health, timing);
            // The sample's digest is signed as it is, so that the warden can see which agents found the same cause.
            let observation = service.reading_digest().unwrap_or(self.facts_digest);
            return Attestation { evidence, observed_at, observation, ..attest(verdict, class, reason) };
        }

        match reading {
            UnitReading::Operator(reason) => return hard(attest(Verdict::Unknown, Some(FaultClass::Operator), reason)),
            UnitReading::Crashed(reason) => return hard(attest(Verdict::Down, Some(FaultClass::Crash), reason)),
            UnitReading::Unknown(reason) => return hard(unknown(reason)),
            UnitReading::Running => {}
        }
        if let Some(probe) = &self.probe {
            let Assessment { verdict, class, evidence, reason, observed_at } =
                probe.assess(now, self.incarnation(), health);
            return Attestation { evidence, observed_at, ..attest(verdict, class, reason) };
        }

        if self.paused_run == Some(unit.incarnation) {
            return unknown(Reason::ProbeFailed);
        }

        let up = || attest(Verdict::Up, None, Reason::Running);
        let Some(detector) = &self.hang_detector else {
            return hard(up());
        };
        if health.is_unwell() {
            return unknown(Reason::SelfUnwell);
        }
        if self.is_distrusted {
            return unknown(Reason::CannotSee);
        }
        match detector.liveness(now, health) {
            Liveness::Silent if self.may_lack_session() => return unknown(Reason::CannotSee),
            Liveness::Silent => return attest(Verdict::Down, Some(FaultClass::Hang), Reason::PingSilent),
            _ if self.is_reply_from_wrong_process => return unknown(Reason::WrongPeer),
            Liveness::Unheard => return unknown(Reason::Grace),
            Liveness::Answering => {}
        }

        let heard_at = detector.heard_at().unwrap_or(now);
        let up = Attestation { observed_at: heard_at, ..up() };
        if !self.has_ticks {
            return up;
        }
        self.judge_ticks(now, up, timing)
    }

    /// Whether the subject is an agent whose silence may only mean that no warden has given it a session.
    fn may_lack_session(&self) -> bool {
        self.lacks_warden && !self.has_ticks && !self.has_responded()
    }

    /// Decides the verdict on a wrapper that answers pings, from its ticks. `up` is the verdict if they show no fault.
    fn judge_ticks(&self, now: Timestamp, up: Attestation, timing: &Timing) -> Attestation {
        let attest = |verdict, class, reason| self.soft_attestation(now, verdict, class, reason);
        let unknown = |reason| attest(Verdict::Unknown, Some(FaultClass::Unknown), reason);

        let last = self.tick_reading.as_ref().and_then(|reading| Some((reading, reading.ticks.last.as_ref()?)));
        let Some((reading, last)) = last else {
            if self.broken_mark.is_some() {
                return unknown(Reason::Grace);
            }
            let in_first_tick = self.ticks().is_none_or(|ticks| ticks.begun == 1 && ticks.running_since.is_some());
            let reason = if in_first_tick { Reason::Starting } else { Reason::Running };
            return Attestation { reason, ..up };
        };

        let predates_repair =
            self.broken_mark.is_some_and(|mark| mark.tick_predates_repair(self.incarnation(), last.began_at));
        // DOWN normally takes `broken_ticks` failed ticks in a row. After a vote or repair for BROKEN, one is enough.
        // This lasts until a tick ends with a result other than BROKEN.
        let enough_failures = self.broken_mark.is_some_and(|mark| mark.has_seen_every_tick)
            || reading.ticks.broken_in_a_row >= timing.broken_ticks.max(1);
        match last.fault {
            Some(FaultClass::Environment) => {
                let mut blocked = Attestation {
                    resume_at: last.resume_at,
                    observed_at: reading.at,
                    ..attest(Verdict::Down, Some(FaultClass::Environment), last.reason)
                };
                blocked.set_awaits_first_login(self.has_never_worked);
                blocked
            }
            Some(FaultClass::Broken) if self.has_never_worked && last.reason == Reason::TickNotStarted => Attestation {
                observed_at: reading.at,
                ..attest(Verdict::Down, Some(FaultClass::Environment), last.reason)
            },
            Some(FaultClass::Broken) if predates_repair => unknown(Reason::Grace),
            Some(FaultClass::Broken) if enough_failures => {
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
