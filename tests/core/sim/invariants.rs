//! Checks the safety rules after every step. The checker trusts no state machine: it verifies receipts itself and keeps
//! its own accounts.
//!
//! The rules, from docs/protocol.md: S1 authorisation, S2 at most once, S3 compare and act, S4 freshness, S5 serial
//! repair, S6 bounded harm, S7 containment, S8 accuracy, S9 receipts, S10 fail closed, L2 a deadline for every state,
//! L4 no healthy subject is touched.

mod budget;
mod harm;
mod pages;
mod votes;

use self::budget::{Budget, Charge};
use self::harm::PendingChallenge;
use self::pages::EarlyPages;
use crate::actors::Signer;
use crate::schedule::{Liars, Plan};
use crate::systemd::Systemd;
use crate::wrapper::Wrapper;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use testkit::protocol::pager::Sent;
use testkit::protocol::signatures::Scheme;
use zeta_bft_alerter::PageTrigger;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::{Activity, Enablement, Remedy, UnitState};
use zeta_bft_core::protocol::policy::{Action, Consent, Mode, Policy, SubjectKind};
use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::VerifyingKey;
use zeta_bft_core::protocol::statement::{Heartbeat, Receipt, ReceiptKind, StateName, Verified, VoteChoice};
use zeta_bft_core::protocol::types::{EpisodeId, Incarnation, Nonce, PersonaId, PublicKey, SubjectName, Timestamp};
use zeta_bft_core::protocol::view::{HeldBy, WardenView};
use zeta_bft_core::protocol::warden::{ActionPermit, Attempt, RecoveredJournal};
use zeta_bft_core::protocol::why;

const SECOND: u64 = 1_000_000_000;

/// The simulated world's real state.
pub struct Truth<'a> {
    pub world: u64,
    pub now: Timestamp,
    pub systemd: &'a Systemd,
    /// For each kind of repair, the start and end of the last period in which k3s needed that repair.
    pub ailed: &'a BTreeMap<Remedy, (u64, u64)>,
}

struct Slot {
    since: u64,
    before: Incarnation,
    attempt: Attempt,
}

/// The state seen by the warden's final check before an action.
struct FinalCheck {
    unit: Option<UnitState>,
    wrapper: Option<Wrapper>,
}

/// The state of the safety checker for one seed.
pub struct Checker {
    roster: Arc<Roster>,
    policy: Arc<Policy>,
    liars: Liars,
    warden: VerifyingKey,
    codec: Scheme,
    intents: BTreeMap<Attempt, (Receipt, u64)>,
    executed: BTreeSet<Attempt>,
    slots: BTreeMap<SubjectName, Slot>,
    budget: Budget,
    /// The subjects whose next action the warden has announced as a retry.
    pub retrying: BTreeSet<SubjectName>,
    holds: BTreeSet<Option<SubjectName>>,
    /// The episodes that the operator approved, each with the unit invocation that was approved.
    approvals: BTreeMap<EpisodeId, Incarnation>,
    /// Each unit's last state that was delivered to the current warden process, with the time of delivery.
    told: BTreeMap<SubjectName, (Option<UnitState>, Timestamp)>,
    challenges: BTreeMap<Nonce, PendingChallenge>,
    /// The unit invocations that the warden correctly judged unresponsive.
    silent: BTreeSet<Incarnation>,
    /// Whether the warden was told that the system is shutting down.
    pub stopping: bool,
    looks: BTreeMap<Attempt, FinalCheck>,
    /// The keys seen on votes and heartbeats.
    voters: BTreeMap<PublicKey, VerifyingKey>,
    /// The sequence number and choice of the newest delivered vote, per key and subject.
    latest: BTreeMap<(PublicKey, SubjectName), (u64, VoteChoice)>,
    /// For each signing key, the newest heartbeat that reached the warden.
    heartbeats: BTreeMap<PublicKey, Verified<Heartbeat>>,
    early_pages: EarlyPages,
    pub acts: u32,
    /// The subject and kind of each action, in order.
    pub done: Vec<(SubjectName, &'static str)>,
    pub would_act: u32,
    /// Actions aborted by the last check of the unit just before they would run, counted by reason.
    pub aborts: BTreeMap<String, u64>,
    /// Personas that the warden's journal quarantines.
    quarantined: BTreeSet<PersonaId>,
    /// Personas that any agent or the warden has caught equivocating.
    pub proven: BTreeSet<PersonaId>,
    /// The keys that the warden has caught equivocating.
    burnt: BTreeSet<PublicKey>,
    /// Personas that have equivocated, whether caught or not.
    pub equivocators: BTreeSet<PersonaId>,
    /// If set, any action on this subject counts as a violation. This provokes a failure on purpose, to test the code
    /// that shrinks a failing run to a minimal one.
    pub untouchable: Option<SubjectName>,
    /// If false, only the rules that the kernel enforces are checked.
    pub judges_proposers: bool,
    pub violation: Option<String>,
}

impl Checker {
    pub fn new(roster: Arc<Roster>, policy: Arc<Policy>, plan: &Plan, codec: Scheme) -> Self {
        let warden = VerifyingKey::new(roster.statement().warden).expect("the roster was checked");
        let budget = Budget::new(&policy, plan.default_limits);
        Self {
            roster,
            policy,
            liars: plan.liars,
            retrying: BTreeSet::new(),
            warden,
            codec,
            intents: BTreeMap::new(),
            executed: BTreeSet::new(),
            slots: BTreeMap::new(),
            budget,
            holds: BTreeSet::new(),
            approvals: BTreeMap::new(),
            told: BTreeMap::new(),
            challenges: BTreeMap::new(),
            silent: BTreeSet::new(),
            stopping: false,
            looks: BTreeMap::new(),
            voters: BTreeMap::new(),
            latest: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            early_pages: EarlyPages::default(),
            acts: 0,
            done: Vec::new(),
            would_act: 0,
            aborts: BTreeMap::new(),
            quarantined: BTreeSet::new(),
            proven: BTreeSet::new(),
            burnt: BTreeSet::new(),
            equivocators: BTreeSet::new(),
            untouchable: None,
            judges_proposers: true,
            violation: None,
        }
    }

    /// Records a violation of `rule`, unless an earlier violation is already recorded.
    pub fn broken(&mut self, rule: &str, what: impl std::fmt::Display) {
        if self.violation.is_none() {
            self.violation = Some(format!("{rule}: {what}"));
        }
    }

    /// Counts repair actions, except those on faulty agents. A faulty agent can provoke its own repair by ignoring a
    /// challenge.
    pub fn acts_on_others(&self) -> usize {
        let is_a_liars = |subject: &SubjectName| {
            let personas = self.roster.members().map(|member| &member.persona);
            personas.filter(|persona| self.is_liar(persona)).any(|persona| SubjectName::agent(persona) == *subject)
        };
        self.done.iter().filter(|(subject, _)| !is_a_liars(subject)).count()
    }

    /// Whether a hold of the operator's covers the subject.
    pub fn is_held(&self, subject: &SubjectName) -> bool {
        self.holds.contains(&None) || self.holds.contains(&Some(subject.clone()))
    }

    pub fn is_liar(&self, persona: &PersonaId) -> bool {
        self.liars.include(persona, self.roster.f())
    }

    /// Whether the warden has quarantined this faulty agent, or has proof that the agent's current key signed
    /// conflicting statements.
    pub fn is_proven(&self, liar: &Signer) -> bool {
        self.quarantined.contains(&liar.persona) || self.burnt.contains(&liar.session_key.public())
    }

    /// Personas that the warden's journal currently quarantines.
    pub fn quarantined(&self) -> impl Iterator<Item = &PersonaId> {
        self.quarantined.iter()
    }

    pub fn appended(&mut self, record: &Record, truth: &Truth<'_>) {
        match record {
            Record::Receipt(envelope) => {
                let Ok(receipt) = envelope.open::<Receipt>(&self.warden, &self.codec) else {
                    return self.broken("S9", "a receipt that the warden's own key does not open");
                };
                let receipt = (*receipt).clone();
                let attempt = Attempt { episode: receipt.episode, rung: receipt.rung, round: receipt.round };
                match receipt.kind {
                    ReceiptKind::Intent => self.intent(attempt, receipt, truth),
                    ReceiptKind::Outcome | ReceiptKind::Abort => {
                        self.slots.retain(|_, slot| slot.attempt != attempt);
                        if receipt.kind == ReceiptKind::Abort {
                            *self.aborts.entry(receipt.detail).or_default() += 1;
                        }
                    }
                    ReceiptKind::WouldAct => {
                        self.would_act += 1;
                        if self.policy.mode == Mode::Act {
                            self.broken("S9", "WOULD_ACT while acting is allowed");
                        }
                        if let Err(why) = self.certificate(&receipt, truth) {
                            self.broken("S1", why);
                        }
                    }
                }
            }
            Record::Quarantine { persona, proof } => {
                self.quarantined.insert(persona.clone());
                self.burnt.insert(proof.first.key);
                self.accused(persona);
            }
            Record::Operator { order, forgiveness, .. } => match order {
                OperatorOrder::Release { subject } => {
                    self.budget.release(subject.as_ref(), truth.world);
                }
                OperatorOrder::Readmit { persona } => {
                    self.quarantined.remove(persona);
                    // The readmission names an old session key that stays banned. Record that key, because it may
                    // differ from the one recorded at the agent's last quarantine.
                    self.burnt.extend(forgiveness.and_then(|forgiven| forgiven.burnt));
                }
                OperatorOrder::Approve { .. } | OperatorOrder::Hold { .. } => {}
            },
            Record::Ledger(entry) => self.budget.follow_ladder(entry),
            Record::Boot { .. } | Record::Roster(_) | Record::Head(_) => {}
        }
    }

    /// Records that an agent or the warden accused a persona of equivocation. Accusing a correct persona violates rule
    /// S8.
    pub fn accused(&mut self, persona: &PersonaId) {
        self.proven.insert(persona.clone());
        if !self.is_liar(persona) {
            self.broken("S8", format_args!("{persona} is correct, and was proven to equivocate"));
        }
    }

    fn intent(&mut self, attempt: Attempt, receipt: Receipt, truth: &Truth<'_>) {
        if self.policy.mode == Mode::Observe {
            self.broken("observe", format_args!("INTENT for {} in observe mode", receipt.subject));
        }
        if let Some((earlier, _)) = self.intents.get(&attempt) {
            let again = format!("a second INTENT for {attempt:?} on {}, first at {:?}", receipt.subject, earlier.at);
            self.broken("S2", again);
        }
        if let Err(why) = self.certificate(&receipt, truth) {
            self.broken("S1/S4", why);
        }
        if self.is_held(&receipt.subject) {
            self.broken("hold", format_args!("INTENT for {}, which is held", receipt.subject));
        }
        self.free_slots(truth);
        let others = self.slots.keys().filter(|subject| **subject != receipt.subject).count();
        if others + 1 > self.roster.f() {
            let busy: Vec<_> = self.slots.keys().map(SubjectName::to_string).collect();
            self.broken("S5", format_args!("INTENT for {} while under repair: {busy:?}", receipt.subject));
        }
        let slot = Slot { since: truth.world, before: receipt.before, attempt };
        self.slots.insert(receipt.subject.clone(), slot);
        self.intents.insert(attempt, (receipt, truth.world));
    }

    fn free_slots(&mut self, truth: &Truth<'_>) {
        let limit = u64::try_from(self.policy.timing.act_timeout.as_nanos()).unwrap_or(u64::MAX);
        self.slots.retain(|subject, slot| {
            let state = &truth.systemd.unit(subject).state;
            let runs = state.incarnation != slot.before && state.activity == Activity::Active;
            !runs && truth.world < slot.since + limit
        });
    }

    /// Records that an action has finished, whether or not the warden knows yet.
    pub fn returned(&mut self, attempt: Attempt) {
        self.slots.retain(|_, slot| slot.attempt != attempt);
    }

    /// Records a warden crash, and forgets the repairs and quarantines whose journal records had not reached the disk.
    pub fn warden_died(&mut self, on_disk: impl Fn(Attempt) -> bool, journal: &RecoveredJournal) {
        self.quarantined = journal.quarantined.iter().map(|(persona, _)| persona.clone()).collect();
        let forgiven = journal.readmitted.iter().filter_map(|(_, forgiven)| forgiven.burnt);
        self.burnt = journal.quarantined.iter().map(|(_, proof)| proof.first.key).chain(forgiven).collect();
        self.stopping = false;
        self.told.clear();
        self.retrying.clear();
        self.slots.retain(|_, slot| on_disk(slot.attempt));
        self.intents.retain(|attempt, _| on_disk(*attempt));
    }

    /// Records a reboot, which ends every action in progress.
    pub fn rebooted(&mut self) {
        self.slots.clear();
        self.looks.clear();
    }

    /// Records the unit state that the warden read in its final check before an action.
    pub fn reread(&mut self, attempt: Attempt, unit: Option<UnitState>, wrapper: Option<Wrapper>) {
        self.looks.insert(attempt, FinalCheck { unit, wrapper });
    }

    /// Records that a unit state was delivered to the warden.
    pub fn told(&mut self, subject: &SubjectName, state: Option<UnitState>, now: Timestamp) {
        self.told.insert(subject.clone(), (state, now));
        if let Some(unit) = &state {
            self.early_pages.unit_changed(subject, unit);
        }
    }

    /// Records that the node resumed from suspend. The time asleep does not count against the warden's deadlines.
    pub fn resumed(&mut self, now: Timestamp) {
        self.told.values_mut().for_each(|(_, since)| *since = now);
    }

    /// Checks an action by the warden against the safety rules. `durable` says whether the journal record that
    /// announces the action (its INTENT) is on disk.
    pub fn act(&mut self, permit: &ActionPermit, durable: bool, damaged: bool, truth: &Truth<'_>) {
        self.acts += 1;
        let attempt = permit.attempt();
        let subject = permit.subject().clone();
        self.done.push((subject.clone(), permit.action().kind().as_str()));

        if self.policy.mode == Mode::Observe {
            self.broken("observe", format_args!("acts on {subject} in observe mode"));
        }
        if self.untouchable.as_ref() == Some(&subject) {
            self.broken("planted", format_args!("acts on {subject}"));
        }
        if damaged {
            self.broken("S10", format_args!("acts on {subject} with a damaged journal"));
        }
        if self.stopping {
            self.broken("stopping", format_args!("acts on {subject} while the system goes down"));
        }

        let policy = self.policy.clone();
        let policy = policy.subject(&subject);
        let rung = policy.and_then(|policy| policy.ladder.get(attempt.rung.0 as usize));
        let meant = rung.zip(policy).map(|(rung, policy)| (&rung.action, policy.unit.as_str()));
        if meant != Some((permit.action(), permit.unit())) {
            let done = (permit.action(), permit.unit());
            self.broken("S7", format_args!("does {done:?} to {subject}, the policy says {meant:?}"));
        }
        let wants_consent = rung.is_none_or(|rung| rung.consent == Consent::QuorumAndOperator);
        if wants_consent && self.approvals.get(&attempt.episode) != Some(&permit.incarnation()) {
            self.broken("consent", format_args!("acts on {subject} without the operator's approval"));
        }

        if !self.executed.insert(attempt) {
            self.broken("S2", format_args!("{attempt:?} on {subject} is executed twice"));
        }
        let Some((intent, intended)) = self.intents.get(&attempt).cloned() else {
            return self.broken("S1", format_args!("acts on {subject} without an INTENT"));
        };
        if !durable {
            self.broken("S2", format_args!("acts on {subject} before its INTENT is on the disk"));
        }
        if intent.subject != subject || intent.before != permit.incarnation() || intent.class != permit.class() {
            self.broken("S3", format_args!("the permit for {subject} is not what the INTENT says"));
        }

        match self.looks.get(&attempt).map(|look| look.unit) {
            None => self.broken("S3", format_args!("acts on {subject} without a last look")),
            Some(None) => self.broken("S3", format_args!("acts on {subject}, which cannot be seen")),
            Some(Some(state)) => {
                if state.incarnation != permit.incarnation() {
                    self.broken("S3", format_args!("acts on {subject}, another run of it was seen"));
                }
                if state.stop_requested || state.enablement != Enablement::Enabled {
                    self.broken("operator", format_args!("acts on {subject} against the operator's wish"));
                }
                if state.job_pending {
                    self.broken("S3", format_args!("acts on {subject} while a job is queued for it"));
                }
            }
        }
        if self.is_held(&subject) {
            self.broken("hold", format_args!("acts on {subject}, which is held"));
        }

        let is_k3s = policy.is_some_and(|policy| policy.kind == SubjectKind::K3s);
        let is_datastore_copy = is_k3s && matches!(permit.action(), Action::CopyAside { .. });

        let charge = Charge {
            is_free: is_datastore_copy,
            at: intended,
            is_retry: self.retrying.contains(&subject),
            warden: permit.attempt().episode.instance(),
        };
        if charge.is_retry && (wants_consent || !permit.action().kind().is_restart()) {
            self.broken("S6", format_args!("a retry of {subject} is not a restart that needs no approval"));
        }
        if !matches!(permit.action(), Action::Page)
            && let Err(why) = self.budget.spend(&self.policy, &subject, charge, truth)
        {
            self.broken("S6", why);
        }

        if let Err(why) = self.harmed(permit, truth) {
            self.broken("L4", why);
        }
    }

    /// Refills the repair budgets for the time that units were active. Call this whenever a unit changes.
    pub fn observe_activity(&mut self, truth: &Truth<'_>) {
        self.budget.refill(&self.policy, truth);
    }

    /// Records that systemd refused the last action on `subject`.
    pub fn refused(&mut self, subject: &SubjectName) {
        self.budget.give_back(&self.policy, subject);
    }

    /// Records that the warden acknowledged an operator's command.
    pub fn ordered(&mut self, order: &OperatorOrder) {
        match order {
            OperatorOrder::Hold { subject, .. } => {
                self.holds.insert(subject.clone());
            }
            OperatorOrder::Release { subject } => {
                self.holds.remove(subject);
            }
            OperatorOrder::Approve { .. } | OperatorOrder::Readmit { .. } => {}
        }
    }

    /// Records that the operator approved an episode's next step for this unit invocation.
    pub fn approved(&mut self, episode: EpisodeId, run: Incarnation) {
        self.approvals.insert(episode, run);
    }

    /// Records that the operator requested a release. From now on the checker does not enforce the hold.
    pub fn release_asked(&mut self, subject: &Option<SubjectName>) {
        self.holds.remove(subject);
    }

    /// Records the start or end of a retry.
    pub fn state_changed(&mut self, subject: &SubjectName, to: StateName, reason: why::StateReason) {
        if reason == why::StateReason::Retry {
            self.retrying.insert(subject.clone());
        } else if matches!(to, StateName::Healthy | StateName::Held) {
            self.retrying.remove(subject);
        }
    }

    /// Checks a page against what really happened. It may be about the journal only if that is `damaged`, and about
    /// another fault only if correct agents or systemd have shown one. [`testkit::protocol::pager`] checks the other rules.
    pub fn paged(&mut self, sent: &Sent, damaged: bool, world: u64) {
        if sent.cause == Cause::Journal && !damaged {
            self.broken("S10", format_args!("the journal is not damaged: {:?}", sent.page));
        }

        let interval = u64::try_from(self.policy.timing.page_interval.as_nanos()).unwrap_or(u64::MAX);
        let do_all_lie = matches!(self.liars, Liars::Everybody);
        if let Some(subject) =
            sent.subject.as_ref().filter(|_| sent.is_other_fault && sent.page.trigger == PageTrigger::Changed)
            && !self.early_pages.allow(&subject.name, world, interval, do_all_lie)
        {
            self.broken("page", format_args!("the fault has not changed, or has too often: {:?}", sent.page));
        }
    }

    /// Checks liveness rule L2 after the warden's timer has fired: no subject has stayed in a state past its deadline,
    /// and every temporary state has a deadline.
    pub fn deadlines(&mut self, view: &WardenView, truth: &Truth<'_>) {
        let now = truth.now;
        for subject in &view.subjects {
            // These states need no deadline. `Suspect` and `Frozen` (repairs paused because the host may be at fault)
            // last as long as agents keep reporting the fault. A check at the end of the simulation makes sure that no
            // subject is stuck in those two.
            let rests = matches!(
                subject.state,
                StateName::Healthy | StateName::Operator | StateName::Held | StateName::Suspect | StateName::Frozen
            );
            if rests {
                continue;
            }
            let Some(deadline) = subject.deadline else {
                let what = format!("{} is {} ({}) without a deadline", subject.subject, subject.state, subject.reason);
                self.broken("L2", what);
                continue;
            };

            let (due, grace) = match (subject.state, self.told.get(&subject.subject)) {
                // A restarted warden must resolve an unfinished repair once the unit has no pending job, or once the
                // unit's start times out. Allow extra time for a stall of the warden's process and two slow disk
                // writes.
                (StateName::Reconciling, Some((Some(unit), since))) => {
                    let due = if unit.job_pending { deadline.max(*since) } else { *since };
                    (due, Duration::from_secs(5))
                }
                (StateName::Reconciling, _) => continue,
                // Skip this subject: the warden cannot judge the repair until it can read the unit's state again.
                (StateName::Unconfirmed, Some((None, _))) => continue,
                (StateName::Unconfirmed, Some((Some(_), since))) => (deadline.max(*since), Duration::ZERO),
                // Allow extra time. After an action has finished, the subject stays in the state Acting until the
                // journal record of the result is synced.
                (StateName::Acting, _) => (deadline, Duration::from_secs(4)),
                _ => (deadline, Duration::ZERO),
            };

            if due + grace <= now {
                let name = &subject.subject;
                let state = subject.state;
                let reason = subject.reason;
                let late = now.saturating_since(due);
                self.broken("L2", format_args!("{name} is {state} ({reason}), {late:?} past its deadline"));
            }
        }

        if view.journal_damage.is_some() {
            for subject in &view.subjects {
                if subject.held_by != Some(HeldBy::Journal) {
                    let what = format!("{} is {} with a damaged journal", subject.subject, subject.state);
                    self.broken("S10", what);
                }
            }
        }
    }
}
