//! The warden: the only component that counts votes and authorises repairs.
//!
//! Votes are counted in this one trusted place, so f+1 votes out of 2f+1 vendors suffice to tolerate f faulty vendors.
//! The warden trusts systemd, its own journal and the kernel's peer credentials. It trusts the agents only if a quorum
//! of vendors agrees.
//!
//! The path to a repair, with the safety rules from docs/protocol.md that each stage enforces:
//!
//! 1. [`super::vote_keeper`] admits and counts votes (S1, S4).
//! 2. [`moves`] advances each subject's episode from the time, the unit's state and the agents' verdicts.
//! 3. [`challenge`] re-checks a HANG with the accused process, and a BROKEN fault with the voters.
//! 4. [`action`] writes the start receipt (INTENT) with its certificate and waits until it is on disk (S2, S4, S5, S6).
//! 5. The unit is read again and compared with the run that was voted on (S3). Only then is an [`ActionPermit`] made.
//! 6. The end receipt (OUTCOME) is on disk before it, or the nonce for the next vote, is published (S2, S9).
//!
//! This file handles unit changes and resume from suspend; [`orders`] handles operator commands. [`runbooks`] and
//! [`retries`] handle the faults that no ladder step fixes, and [`downtime`] follows each fault to its end.
//! [`incidents`] tells it from the next one.
//! [`restraints`] holds back repairs that would do harm, and [`facts`] publishes what the warden knows.
//!
//! When in doubt, the warden takes no action and publishes the reason, for which the alerter pages (S10).

mod accusations;
mod action;
mod admission;
mod api;
mod budgets;
mod challenge;
mod downtime;
mod exploration;
pub mod facts;
mod fault;
mod futility;
pub mod gate;
mod incidents;
mod k3s_steps;
mod moves;
mod orders;
mod page_cause;
mod permit;
mod publication;
mod quorum;
mod records;
mod refusal;
mod restraints;
mod retries;
mod rollback;
mod runbooks;
mod schedule;
#[cfg(test)]
mod tests;
mod view;

pub use super::episode::Attempt;
pub use api::{
    Answer, NotDone, PeerFacts, PeerUnit, PlacedHold, Recovered, ReplyTo, WardenConfig, WardenEffect, WardenEvent,
    WardenInput, WardenOptions,
};
pub use page_cause::PageCause;
pub use permit::ActionPermit;
pub use refusal::Refusal;

use super::codec::StatementCodec;
use super::episode::{State, Subject};
use super::evidence::{FaultClass, Reason, UnitState};
use super::ladder::Ledger;
use super::policy::{BudgetPolicy, DefaultLimits, Mode, Policy, SubjectKind};
use super::record::Record;
use super::roster::Roster;
use super::signing::SigningKey;
use super::statement::JournalHead;
use super::types::{
    BootId, Digest, Nonce, PersonaId, Rung, SetEpoch, SubjectName, Timestamp, VendorId, WardenInstance,
};
use super::view::HeldBy;
use admission::Agent;
use facts::health::Observed;
use orders::Hold;
use records::Deferred;
use schedule::MassAccusation;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The fault classes that can be voted on, strongest evidence first.
const VOTABLE: [FaultClass; 3] = [FaultClass::Crash, FaultClass::Hang, FaultClass::Broken];

/// The warden's state machine. It does no I/O: see [`Warden::step`].
pub struct Warden<C: StatementCodec> {
    key: Arc<SigningKey>,
    roster: Arc<Roster>,
    policy: Arc<Policy>,
    default_limits: Arc<DefaultLimits>,
    boot: BootId,
    codec: C,
    entropy: [u8; 32],
    nonces_issued: u64,
    instance: WardenInstance,
    sessions_opened: u32,
    episodes_opened: u32,
    /// The sequence number and hash of the last appended journal record, which may not be on disk yet.
    head: JournalHead,
    /// Journal position of this instance's BOOT record. Nothing is published until the record is on disk.
    boot_record: u64,
    booted: bool,
    damage: Option<String>,
    stopping: bool,
    started_at: Timestamp,
    accumulated_before: Duration,
    /// The uptime, summed over all boots, that was last written to the journal.
    accumulated_saved: Duration,
    now: Timestamp,
    wall_ms: u64,
    set_epoch: SetEpoch,
    certified: u64,
    places: u64,
    subjects: BTreeMap<SubjectName, Subject>,
    /// One entry for each subject.
    downtimes: BTreeMap<SubjectName, downtime::Downtime>,
    /// One entry for each subject.
    incidents: BTreeMap<SubjectName, incidents::Incidents>,
    /// One entry for each subject.
    circumstances: BTreeMap<SubjectName, restraints::Circumstances>,
    /// One entry for each subject.
    observed: BTreeMap<SubjectName, Observed>,
    /// Since when no subject can be judged.
    blind_since: Option<Timestamp>,
    retries: BTreeMap<SubjectName, retries::Retries>,
    node: Ledger,
    agents: BTreeMap<PersonaId, Agent>,
    nonces: BTreeMap<u32, Nonce>,
    holds: BTreeMap<Option<SubjectName>, Hold>,
    /// Deferred effects, each with the position of the journal record that must be on disk first.
    after_sync: VecDeque<(u64, Deferred)>,
    /// When the pending journal writes last made progress; `None` if no write is pending. Used to detect a hung disk.
    unsynced: Option<Timestamp>,
    known_receipts: VecDeque<(u64, Digest)>,
    /// The journal position from which `known_receipts` is complete. Older receipts may be missing from that list.
    known_from: u64,
    /// HANG and BROKEN reports are ignored until this time, the end of the grace period after a start or resume.
    soft_from: Timestamp,
    mass_accusation: Option<MassAccusation>,
    /// Pairs of vendors that reported each other as BROKEN, each with the time that this began.
    disputes: BTreeMap<(VendorId, VendorId), Timestamp>,
    /// Personas whose last fault was BROKEN. A successful tick returns such a persona to its first repair step.
    broken: BTreeSet<SubjectName>,
    /// Personas whose last rollback ran without an error, or was interrupted by a reboot.
    restored: BTreeSet<SubjectName>,
    /// Subjects whose last step gets no credit for a recovery: they have failed again or were restarted since.
    without_credit: BTreeSet<SubjectName>,
    /// Makes k3s repairs wait for a slot from the fleet layer, which limits restarts across nodes. `None` if `[fleet]`
    /// is not configured.
    gate: Option<gate::Gate>,
    runbooks: runbooks::Runbooks,
    /// A counter that grows whenever a heartbeat changes the displayed status. It affects no decision.
    heartbeat_news: u64,
    out: Vec<WardenEffect>,
}

impl<C: StatementCodec> Warden<C> {
    /// Starts a warden from a recovered journal. The returned effects append the BOOT record. Once that record is on
    /// disk, every subject's first episode is published.
    pub fn new(config: WardenConfig<C>, now: Timestamp, wall_ms: u64) -> (Self, Vec<WardenEffect>) {
        let WardenConfig { key, roster, policy, boot, codec, entropy, recovered, options } = config;
        let accumulated = recovered.ledgers.iter().map(|entry| entry.accumulated).max().unwrap_or_default();
        let grace = now + policy.timing.resume_grace;
        let mut warden = Self {
            key: Arc::new(key),
            boot,
            codec,
            entropy,
            nonces_issued: 0,
            instance: WardenInstance(recovered.instance.0.saturating_add(1)),
            sessions_opened: 0,
            episodes_opened: 0,
            head: recovered.head,
            boot_record: 0,
            booted: false,
            damage: recovered.damage.clone(),
            stopping: false,
            started_at: now,
            accumulated_before: accumulated,
            accumulated_saved: accumulated,
            now,
            wall_ms,
            set_epoch: SetEpoch(0),
            certified: 0,
            places: 0,
            subjects: BTreeMap::new(),
            downtimes: BTreeMap::new(),
            incidents: BTreeMap::new(),
            circumstances: policy.subjects.keys().map(|name| (name.clone(), Default::default())).collect(),
            observed: policy.subjects.keys().map(|name| (name.clone(), Observed::new(now, wall_ms))).collect(),
            blind_since: None,
            retries: BTreeMap::new(),
            default_limits: Arc::default(),
            node: Ledger::full(&node_budget(&policy), accumulated),
            agents: admission::agents(&roster, &recovered),
            nonces: BTreeMap::new(),
            holds: orders::recover_holds(&recovered, now, wall_ms),
            after_sync: VecDeque::new(),
            unsynced: None,
            known_receipts: VecDeque::new(),
            known_from: 0,
            soft_from: grace,
            mass_accusation: None,
            disputes: BTreeMap::new(),
            broken: BTreeSet::new(),
            restored: BTreeSet::new(),
            without_credit: BTreeSet::new(),
            gate: None,
            runbooks: runbooks::Runbooks::default(),
            heartbeat_news: 0,
            out: Vec::new(),
            roster,
            policy,
        };
        if let Some(entry) = recovered.ledgers.iter().find(|entry| entry.subject.is_none()) {
            warden.node = Ledger::from_entry(entry, &node_budget(&warden.policy));
        }
        for name in warden.policy.clone().subjects.keys() {
            let subject = warden.first_episode(name, &recovered.ledgers);
            warden.subjects.insert(name.clone(), subject);
        }
        for envelope in &recovered.receipts {
            warden.remember_receipt(envelope);
        }
        if recovered.receipts.len() >= Recovered::RECEIPTS {
            // If an agent holds a receipt that the warden does not know, the journal was rolled back. But the recovered
            // list is at its size limit, so older receipts may just have been left out. Apply that check only from the
            // oldest listed receipt on.
            warden.known_from = warden.known_receipts.front().map_or(0, |(seq, _)| *seq);
        }
        warden.recover_runbooks(&recovered);
        warden.recover_downtimes();
        warden.recover_incidents(&recovered);
        if warden.damage.is_none() {
            let record = Record::Boot { instance: warden.instance, boot, at: now };
            warden.boot_record = warden.append(record);
            for open in &recovered.open_intents {
                warden.reconcile_later(open);
            }
        }

        warden.use_default_limits(options.default_limits);
        warden.use_runbooks(options.runbooks, options.quote);
        if let Some(fleet) = options.fleet {
            warden.join_fleet(fleet.last_restart);
            warden.set_fleet_hold(fleet.hold);
        }

        let effects = warden.finish();
        (warden, effects)
    }

    /// Processes one input at `now` and returns the effects to carry out. `wall_ms` is Unix time, used only for the
    /// length of holds and for display; no safety rule reads it.
    pub fn step(&mut self, now: Timestamp, wall_ms: u64, input: WardenInput) -> Vec<WardenEffect> {
        if input.is_only_stored() {
            self.handle(now, input);
            return std::mem::take(&mut self.out);
        }

        self.now = self.now.max(now);
        self.wall_ms = wall_ms;
        self.handle(now, input);
        self.finish()
    }

    fn handle(&mut self, now: Timestamp, input: WardenInput) {
        match input {
            WardenInput::Synced(head) => self.synced(head),
            WardenInput::UnitChanged { subject, state } => self.unit_changed(&subject, state),
            WardenInput::UnitContextRead { subject, context } => self.set_context(&subject, context),
            WardenInput::NonceWanted { peer, reply } => self.issue_nonce(&peer, reply),
            WardenInput::SessionWanted { peer, request, reply } => self.open_session(&peer, &request, reply),
            WardenInput::Submitted(envelope) => self.handle_statement(&envelope),
            WardenInput::ProofSubmitted(proof) => self.handle_proof(proof),
            WardenInput::ReceiptShown(envelope) => self.check_for_rollback(&envelope),
            WardenInput::ChallengeLeft { pid, nonce } => self.challenge_sent(pid, nonce),
            WardenInput::ChallengeAnswered { pid, nonce } => self.challenge_answered(pid, nonce),
            WardenInput::ChallengeUnanswerable { nonce } => self.excuse_silence(nonce),
            WardenInput::CpuRead { nonce, reading } => self.cpu_read(nonce, reading),
            WardenInput::Reread { attempt, state } => self.reread(attempt, state),
            WardenInput::Acted { attempt, result, output } => self.handle_result(attempt, result, &output),
            WardenInput::ResultLost { attempt, why } => self.handle_lost_result(attempt, &why),
            WardenInput::ExecutorReturned => self.executor_returned(),
            WardenInput::BallotCast { pid, report, reply } => {
                let taken = self.take_runbook_report(now, pid, *report);
                self.accept_or_refuse(reply, taken.map_err(str::to_owned));
            }
            WardenInput::RunbookOrdered { order, dry_run, reply } => {
                let taken = self.order_runbook(order, dry_run);
                self.accept_or_refuse(reply, taken);
            }
            WardenInput::FleetReported { report, reply } => {
                let status = self.take_fleet_report(report);
                self.out.push(WardenEffect::Reply { to: reply, answer: Answer::Gate(status) });
            }
            WardenInput::FleetHoldSet { hold, reply } => {
                self.set_fleet_hold(hold);
                self.accept_or_refuse(reply, Ok(()));
            }
            WardenInput::SlotOverridden { uid, reason, reply } => {
                let taken = self.override_slot(uid, &reason);
                self.accept_or_refuse(reply, taken);
            }
            WardenInput::Ordered { uid, order, reason, reply } => self.handle_order(uid, order, reason, reply),
            WardenInput::Resumed => self.resumed(),
            WardenInput::SystemStopping(stopping) => self.stopping = stopping,
            WardenInput::Timer => {}
        }
    }

    fn accept_or_refuse(&mut self, to: ReplyTo, taken: Result<(), String>) {
        let answer = match taken {
            Ok(()) => Answer::Accepted { seq: self.head.seq },
            Err(text) => Answer::Refused { reason: "precondition", text },
        };
        self.out.push(WardenEffect::Reply { to, answer });
    }

    /// Applies all pending state changes, publishes them, and returns the effects.
    fn finish(&mut self) -> Vec<WardenEffect> {
        self.credit_active_time();
        self.reset_ladders_after_good_ticks();
        self.track_downtimes();
        self.track_incidents();
        self.track_runs();
        self.extend_approvals();
        self.detect_disputes();
        self.extend_wait_for_slot();

        let names: Vec<_> = self.subjects.keys().cloned().collect();
        // One subject's transition may unblock another subject, so repeat until no state changes. The loop ends,
        // because a subject cannot return to an earlier state without waiting. The limit of 32 only stops a bug from
        // hanging the warden.
        for _ in 0..32 {
            let mut moved = false;
            self.assign_queue_places();
            for name in &names {
                if let Some(next) = self.next_move(&self.subjects[name]) {
                    self.apply_move(name, next);
                    moved = true;
                }
            }
            if !moved {
                break;
            }
        }

        self.advance_runbooks();
        self.schedule_retries();
        self.update_gate();
        self.save_clock();

        self.track_accusations();
        self.track_health();
        self.publish();
        std::mem::take(&mut self.out)
    }

    fn synced(&mut self, head: JournalHead) {
        self.unsynced = (head.seq < self.head.seq).then_some(self.now);
        if !self.booted && self.damage.is_none() && head.seq >= self.boot_record {
            self.booted = true;
        }
        while let Some((seq, _)) = self.after_sync.front()
            && *seq <= head.seq
        {
            if let Some((_, deferred)) = self.after_sync.pop_front() {
                self.out.push(deferred.into());
            }
        }
        let waiting: Vec<_> = self.subjects.keys().cloned().collect();
        for name in waiting {
            self.continue_action(&name, head);
        }
        self.continue_runbook(head);
    }

    fn unit_changed(&mut self, name: &SubjectName, state: Option<UnitState>) {
        let Some(subject) = self.subjects.get_mut(name) else { return };
        subject.unit = state;
        let Some(unit) = state else { return };

        self.downtimes.entry(name.clone()).or_default().crash_loop.count(self.now, &unit, subject.policy.exit_zero);
        if unit.incarnation != subject.episode.incarnation && !subject.state.is_committed() {
            // Reports of a crash loop are about all its invocations, which may be shorter than a heartbeat.
            let mut loop_reports = std::mem::take(&mut subject.words);
            let is_looping = self.downtimes[name].crash_loop.is_looping(self.now);
            loop_reports.retain(|_, latest| {
                is_looping
                    && subject.policy.kind == SubjectKind::Unit
                    && latest.attestation.reason == Reason::AutoRestart
            });

            subject.follow(unit.incarnation, self.soft_from);
            subject.words = loop_reports;
            if matches!(subject.state, State::Settling { .. } | State::Unconfirmed { .. }) {
                self.without_credit.insert(name.clone());
            }
            subject.ledger.inactive();

            self.new_round(name);
            if self.subjects[name].state.is_open() {
                self.enter(name, State::Healthy, "new_incarnation");
            }
        }

        self.close_if_complete(name);
    }

    fn resumed(&mut self) {
        self.unsynced = self.unsynced.map(|_| self.now);
        self.soft_from = self.now + self.policy.timing.resume_grace;
        let names: Vec<_> = self.subjects.keys().cloned().collect();
        for name in names {
            let subject = self.subjects.get_mut(&name).expect("the name was just listed");
            subject.words.clear();
            // Count the subject's healthy time from zero again, so that time spent suspended does not refill the budget
            // or reset the ladder.
            subject.ledger.inactive();
            if subject.state.is_open() {
                self.new_round(&name);
                self.enter(&name, State::Healthy, "resumed");
            }
        }
    }

    fn accumulated(&self) -> Duration {
        self.accumulated_before + self.now.saturating_since(self.started_at)
    }

    fn enter(&mut self, name: &SubjectName, state: State, reason: &'static str) {
        let now = self.now;
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        let from = subject.state.name();
        let to = state.name();
        if state == State::Healthy {
            // An approval covers only one fault, so clear it when that fault ends.
            subject.approved = None;
            subject.kept = 0;
        }
        if let (State::AwaitingApproval { .. }, Some(asked)) = (&subject.state, &mut subject.asked) {
            asked.until = now;
        }
        subject.state = state;
        subject.reason = reason;
        if from != to {
            subject.since = now;
            let episode = subject.episode.id;
            let event = WardenEvent::StateChanged { subject: name.clone(), from, to, episode, reason };
            self.out.push(WardenEffect::Event(event));
        }
    }

    fn advance_ladder(&mut self, name: &SubjectName, reason: &'static str) {
        if self.is_retrying(name) {
            return self.end_retry(name, reason);
        }
        if self.policy.mode == Mode::Observe {
            self.new_round(name);
            self.enter(name, State::Suspect, reason);
            return;
        }
        let subject = &self.subjects[name];
        let next = subject.next_step();
        let policy = &subject.policy;
        let ledger = &subject.ledger;
        // For k3s the fault's cause selects the step, so earlier steps may have been skipped. After the last step, wrap
        // around if any step is still untried.
        let any_untried = (0..).zip(&policy.ladder).any(|(number, _)| !ledger.has_tried(Rung(number)));
        let wraps = policy.kind == SubjectKind::K3s && next >= policy.ladder.len() && any_untried;
        self.go_to_step(name, if wraps { 0 } else { next }, reason);
    }

    /// Starts a new round at repair step `rung`. If `rung` is past the last step, repairs of the subject are paused.
    fn go_to_step(&mut self, name: &SubjectName, rung: usize, reason: &'static str) {
        self.new_round(name);
        let is_exhausted = rung >= self.subjects[name].policy.ladder.len();
        if is_exhausted && self.policy.mode == Mode::Observe {
            return self.would_give_up(name);
        }
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        subject.ledger.rung = Rung(u32::try_from(rung).unwrap_or(u32::MAX));
        subject.episode.rung = subject.ledger.rung;
        subject.approved = None;
        subject.unjudged = None;
        subject.ledger.exhausted = is_exhausted;
        self.journal_ledger(name);
        if is_exhausted {
            self.report_refusal(name, Refusal::Ladder);
            self.enter(name, State::Held(HeldBy::Ladder), reason);
        } else {
            self.enter(name, State::Suspect, reason);
        }
    }

    /// Ends the episode, because the fault is gone after a repair. The reason says whether the repair has earned the
    /// credit.
    fn recover(&mut self, name: &SubjectName) {
        let subject = &self.subjects[name];
        let reason = match subject.state.class() {
            Some(FaultClass::Broken) if !self.quorum_reports_working(subject) => "blocked",
            _ if self.without_credit.contains(name) => "recovered_later",
            _ => "recovered",
        };
        // After a BROKEN fault, reset the ladder only if a quorum reports that the subject does its work again. A
        // running process is not enough. After a retry, it must also keep working: see `downtime`.
        if !self.is_retrying(name)
            && subject.state.class() == Some(FaultClass::Broken)
            && self.quorum_reports_working(subject)
        {
            self.restart_ladder(name);
        }
        self.new_episode(name);
        self.enter(name, State::Healthy, reason);
    }

    /// Ends the episode when the unit runs but no quorum can tell whether the repair helped.
    fn end_unconfirmed(&mut self, name: &SubjectName) {
        if let State::Unconfirmed { attempt, class, incarnation, .. } = self.subjects[name].state {
            self.write_unconfirmed(name, attempt, class, incarnation);
        }
        self.new_episode(name);
        self.enter(name, State::Healthy, "unconfirmed");
    }

    fn report_refusal(&mut self, name: &SubjectName, refusal: Refusal) {
        let reason = refusal.as_str();
        self.out.push(WardenEffect::Event(WardenEvent::Refused { subject: name.clone(), reason }));
    }
}

/// The budget of the whole node. Only the daily limit applies.
fn node_budget(policy: &Policy) -> BudgetPolicy {
    BudgetPolicy { capacity: u32::MAX, refill: super::ladder::DAY, per_day: policy.node_per_day }
}
