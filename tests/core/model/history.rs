//! The safety checker. It checks the rules of docs/protocol.md against its own records and the model's real state,
//! without trusting the warden or the agents.
//!
//! | rule | is broken when |
//! |---|---|
//! | S1 | a certificate has fewer than q distinct eligible vendors, a vote not cast for its round, or no correct voter who saw the fault |
//! | S2 | an attempt is carried out twice, or before its start receipt (INTENT) is on the disk |
//! | S3 | a repair is permitted for a unit invocation that is not current, or without rereading the unit |
//! | S4 | a counted vote is too old, from the future, from before an action on a persona, or superseded by its voter |
//! | S5 | more than f subjects are under repair, which lasts from the INTENT until the subject runs or `act_timeout` passes |
//! | S6 | a subject is repaired more often than its budget allows, or before its cool-down ends |
//! | S7 | the action differs from the policy for that step, or lacks a required approval |
//! | S8 | a correct agent is proven guilty |
//! | S9 | a receipt is invalid, does not chain, or is published before it is synced; a rollback goes undetected |
//! | S10 | an action runs with a damaged journal, or on a unit that is unreadable or held |

use crate::scope::{CODEC, S, Scope};
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::certificate::{CertificateError, ReceiptError, check_receipt};
use zeta_bft_core::protocol::evidence::{EvidenceStrength, FaultClass, UnitState};
use zeta_bft_core::protocol::policy::{Consent, SubjectKind};
use zeta_bft_core::protocol::signing::Domain;
use zeta_bft_core::protocol::statement::{
    Codec, Envelope, EpisodeStatement, Heartbeat, Receipt, ReceiptKind, Vote, VoteChoice,
};
use zeta_bft_core::protocol::types::{
    Incarnation, Nonce, PersonaId, Rung, SessionIncarnation, SetEpoch, SubjectName, Timestamp, VendorId,
};
use zeta_bft_core::protocol::warden::{ActionPermit, Attempt};

pub const RULES: [&str; 10] = ["S1", "S2", "S3", "S4", "S5", "S6", "S7", "S8", "S9", "S10"];

/// A voter's latest vote and reports on a subject, from the statements that reached the warden.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Latest {
    session: SessionIncarnation,
    /// Sequence number of the voter's latest vote or withdrawal.
    seq: u64,
    /// The current vote; `None` after a WITHDRAW.
    vote: Option<Cast>,
    /// For each fault class, the sequence number of the latest heartbeat that did not report that fault.
    denied: BTreeMap<FaultClass, u64>,
}

/// Identifies what a vote was cast for: the round's nonce, the number of persona repairs so far (the set epoch), and
/// the fault class.
type Cast = (Nonce, SetEpoch, FaultClass);

impl Latest {
    /// The vote that still counts: the latest one, unless a later heartbeat no longer reports the fault.
    fn standing(&self) -> Option<Cast> {
        self.vote.filter(|(.., class)| self.denied.get(class).is_none_or(|denied| *denied < self.seq))
    }
}

/// A journal record that announces a repair (an INTENT): its subject, unit invocation, record number and time.
#[derive(Clone, Debug, Hash)]
struct Intent {
    subject: SubjectName,
    run: Incarnation,
    seq: u64,
    at: Timestamp,
}

/// What has happened on one node, as recorded by the model checker to check the safety rules.
#[derive(Clone, Debug, Default, Hash)]
pub struct History {
    /// The faults that each unit invocation really had.
    harmed: BTreeSet<(SubjectName, Incarnation, FaultClass)>,
    latest: BTreeMap<(PersonaId, SubjectName), Latest>,
    intents: BTreeMap<Attempt, Intent>,
    executed: BTreeSet<Attempt>,
    /// Subjects under repair, each with the time and sequence number of the repair's start receipt (INTENT).
    slots: BTreeMap<SubjectName, (Timestamp, u64)>,
    /// Per subject, the number of repairs and when the last one started. The cool-down runs from that time.
    spent: BTreeMap<SubjectName, (u32, Timestamp)>,
    /// The subjects that the operator has put on hold, each with the sequence number of the hold's journal record.
    holds: BTreeMap<SubjectName, u64>,
    /// The unit invocation and repair step that the operator approved last.
    approved: BTreeMap<SubjectName, (Incarnation, Rung)>,
    pub violation: Option<(&'static str, String)>,
}

impl History {
    pub fn broken(&mut self, rule: &'static str, what: String) {
        self.violation.get_or_insert((rule, what));
    }

    pub fn harmed(&mut self, subject: &SubjectName, run: Incarnation, class: FaultClass) {
        self.harmed.insert((subject.clone(), run, class));
    }

    /// Records a statement that is delivered to the warden, in its original form, before any deliberate defect alters
    /// it.
    pub fn delivered(&mut self, scope: &Scope, envelope: &Envelope) {
        match envelope.domain {
            Domain::Vote => {
                let Ok(vote) = Codec::<Vote>::decode(&CODEC, &envelope.payload) else { return };
                let cast = (vote.choice == VoteChoice::Approve).then_some((vote.nonce, vote.set_epoch, vote.class));
                let session = vote.header.incarnation;
                let seq = vote.header.seq;
                if let Some(latest) = self.latest_of(&vote.header.persona, &vote.subject, session)
                    && latest.seq < seq
                {
                    latest.seq = seq;
                    latest.vote = cast;
                }
            }
            Domain::Heartbeat => {
                let Ok(beat) = Codec::<Heartbeat>::decode(&CODEC, &envelope.payload) else { return };
                let session = beat.header.incarnation;
                let seq = beat.header.seq;

                for subject in scope.subjects() {
                    let word = beat.attestations.iter().find(|word| word.subject == *subject);
                    let fault = word.and_then(|word| word.repairable_fault());
                    let Some(latest) = self.latest_of(&beat.header.persona, subject, session) else { continue };
                    for class in scope.classes.iter().filter(|class| Some(**class) != fault) {
                        let denied = latest.denied.entry(*class).or_default();
                        *denied = seq.max(*denied);
                    }
                }
            }
            _ => {}
        }
    }

    /// The record of a voter's latest statements on `subject` in one session. `None` if the voter has a newer session.
    fn latest_of(
        &mut self,
        persona: &PersonaId,
        subject: &SubjectName,
        session: SessionIncarnation,
    ) -> Option<&mut Latest> {
        let latest = self.latest.entry((persona.clone(), subject.clone())).or_default();
        if latest.session < session {
            *latest = Latest { session, ..Latest::default() };
        }
        (latest.session == session).then_some(latest)
    }

    /// Checks a receipt that the warden wrote.
    pub fn receipt(&mut self, scope: &Scope, envelope: &Envelope, damaged: bool) {
        let Ok(receipt) = Codec::<Receipt>::decode(&CODEC, &envelope.payload) else {
            return self.broken("S9", "a receipt that cannot be read".into());
        };
        if let Err(error) = check_receipt(envelope, &scope.roster, &CODEC) {
            let rule = match &error {
                ReceiptError::Certificate(
                    CertificateError::NotEnoughVendors { .. } | CertificateError::OwnVendor { .. },
                ) => "S1",
                ReceiptError::Certificate(CertificateError::Stale { .. }) => "S4",
                _ => "S9",
            };
            self.broken(rule, error.to_string());
        }

        if receipt.kind != ReceiptKind::Intent {
            self.slots.remove(&receipt.subject);
            return;
        }

        if damaged {
            self.broken("S10", format!("INTENT on {} with a damaged journal", receipt.subject));
        }
        if let Err((rule, what)) = self.authorised(scope, &receipt) {
            self.broken(rule, what);
        }

        let attempt = Attempt { episode: receipt.episode, rung: receipt.rung, round: receipt.round };
        let Receipt { subject, before: run, seq, at, .. } = &receipt;
        let intent = Intent { subject: subject.clone(), run: *run, seq: *seq, at: *at };
        if self.intents.insert(attempt, intent).is_some() {
            self.broken("S2", format!("a second INTENT for {attempt:?}"));
        }

        let until = scope.truth.policy.timing.act_timeout;
        let taken = self.slots.iter().filter(|(s, (since, _))| **s != receipt.subject && receipt.at < *since + until);
        if taken.count() >= scope.truth.f {
            self.broken("S5", format!("INTENT on {} while others are under repair", receipt.subject));
        }
        self.slots.insert(receipt.subject.clone(), (receipt.at, receipt.seq));
    }

    fn authorised(&self, scope: &Scope, receipt: &Receipt) -> Result<(), (&'static str, String)> {
        let subject = &receipt.subject;
        let Some(certificate) = &receipt.certificate else {
            return Err(("S1", format!("INTENT on {subject} without a certificate")));
        };
        let episode: EpisodeStatement =
            CODEC.decode(&certificate.episode.payload).map_err(|error| ("S9", error.to_string()))?;
        let kind = scope.kind(subject);
        let ttl = scope.truth.policy.timing.class(receipt.class, kind).map(|t| t.vote_ttl).unwrap_or_default();

        let mut vendors: BTreeSet<VendorId> = BTreeSet::new();
        let mut saw_it = false;
        for envelope in &certificate.votes {
            let vote: Vote = CODEC.decode(&envelope.payload).map_err(|error| ("S9", error.to_string()))?;
            let voter = &vote.header.persona;
            let of = &scope.truth.vendors[voter];
            if scope.truth.own.get(subject) == Some(of) {
                return Err(("S1", format!("{of} voted on its own {subject}")));
            }
            vendors.insert(of.clone());

            if !scope.is_liar(voter) {
                // A correct voter must have seen a real fault.
                if !self.harmed.contains(&(subject.clone(), receipt.before, receipt.class)) {
                    return Err(("S1", format!("{voter} says {} of {subject}, which never was", receipt.class)));
                }
                saw_it = true;
            }

            if vote.attestation.observed_at.age_at(receipt.at).is_none_or(|age| age > ttl) {
                return Err(("S4", format!("the vote of {voter} is not fresh")));
            }
            match self.latest.get(&(voter.clone(), subject.clone())).and_then(Latest::standing) {
                None => return Err(("S4", format!("{voter} has no vote that stands on {subject}"))),
                Some((nonce, ..)) if nonce != episode.nonce => {
                    return Err(("S1", format!("{voter} voted for another round of {subject}")));
                }
                Some((_, epoch, class))
                    if class.evidence() == EvidenceStrength::Soft
                        && matches!(kind, SubjectKind::Wrapper(_))
                        && epoch != episode.set_epoch =>
                {
                    return Err(("S4", format!("{voter} voted on {subject} before an action on another persona")));
                }
                Some((.., class)) if class != receipt.class => {
                    return Err(("S1", format!("{voter} voted for another fault of {subject}")));
                }
                Some(_) => {}
            }
        }

        if vendors.len() < scope.truth.q {
            return Err(("S1", format!("{} vendors voted on {subject}, {} must", vendors.len(), scope.truth.q)));
        }
        if !saw_it {
            return Err(("S1", format!("no correct voter is behind the INTENT on {subject}")));
        }
        Ok(())
    }

    /// Checks an action permit that the warden issued.
    pub fn act(&mut self, scope: &Scope, permit: &ActionPermit, truth: Truth<'_>) {
        let attempt = permit.attempt();
        let subject = permit.subject();
        let Truth { durable, damaged, looked, unit } = truth;

        if damaged {
            self.broken("S10", format!("acts on {subject} with a damaged journal"));
        }
        if self.holds.contains_key(subject) {
            self.broken("S10", format!("acts on {subject}, which the operator holds"));
        }
        if !self.executed.insert(attempt) {
            self.broken("S2", format!("{attempt:?} is carried out twice"));
        }

        let Some(intent) = self.intents.get(&attempt).cloned() else {
            return self.broken("S1", format!("acts on {subject} without an INTENT"));
        };
        if intent.seq > durable {
            self.broken("S2", format!("acts on {subject} before INTENT {} is on the disk (at {durable})", intent.seq));
        }
        if intent.subject != *subject || intent.run != permit.incarnation() {
            self.broken("S3", format!("the permit for {subject} is not what its INTENT says"));
        }
        match looked {
            None => self.broken("S3", format!("acts on {subject} without a last look")),
            Some(None) => self.broken("S10", format!("acts on {subject}, which cannot be seen")),
            Some(Some(_)) if unit.incarnation != permit.incarnation() => {
                self.broken("S3", format!("acts on {subject}, of which another run runs"));
            }
            Some(Some(_)) => {}
        }

        let policy = &scope.truth.policy.subjects[subject];
        let rung = policy.ladder.get(attempt.rung.0 as usize);
        let meant = rung.map(|rung| &rung.action);
        if meant != Some(permit.action()) || permit.unit() != policy.unit {
            self.broken("S7", format!("does {:?} to {}, the policy says {meant:?}", permit.action(), permit.unit()));
        }
        let is_approved = self.approved.get(subject) == Some(&(permit.incarnation(), attempt.rung));
        if rung.is_some_and(|rung| rung.consent == Consent::QuorumAndOperator) && !is_approved {
            self.broken("S7", format!("acts on {subject} without the operator's consent"));
        }

        let (spent, last) = self.spent.get(subject).copied().unwrap_or_default();
        if spent >= policy.budget.capacity.min(policy.budget.per_day) {
            self.broken("S6", format!("repair {} of {subject}, {} are allowed", spent + 1, policy.budget.capacity));
        }
        if spent > 0 && intent.at.saturating_since(last) < scope.truth.policy.timing.cool_down {
            self.broken("S6", format!("{subject} is repaired again {:?} later", intent.at.saturating_since(last)));
        }
        let all: u32 = self.spent.values().map(|(spent, _)| spent).sum();
        if scope.truth.policy.node_per_day.is_some_and(|limit| all >= limit) {
            self.broken("S6", format!("repair {} on the node", all + 1));
        }

        self.spent.insert(subject.clone(), (spent + 1, intent.at));
    }

    /// Refunds the budget for an action that systemd refused.
    pub fn untouched(&mut self, subject: &SubjectName) {
        if let Some((spent, _)) = self.spent.get_mut(subject) {
            *spent = spent.saturating_sub(1);
        }
    }

    /// Records that a subject has started again, which ends its repair.
    pub fn new_run_started(&mut self, subject: &SubjectName) {
        self.slots.remove(subject);
    }

    pub fn accused(&mut self, scope: &Scope, persona: &PersonaId) {
        if !scope.is_liar(persona) {
            self.broken("S8", format!("{persona} is proven to equivocate, and never did"));
        }
    }

    pub fn held(&mut self, subject: &SubjectName, seq: u64) {
        self.holds.insert(subject.clone(), seq);
    }

    /// Records the operator's approval of this episode's repair step and unit invocation.
    pub fn approved(&mut self, episode: &EpisodeStatement) {
        self.approved.insert(episode.subject.clone(), (episode.incarnation, episode.rung));
    }

    /// Records the operator's release of a subject, which resets its budget.
    pub fn released(&mut self, subject: &SubjectName) {
        self.holds.remove(subject);
        self.spent.remove(subject);
    }

    /// Records a warden crash. Journal records up to number `durable` survive.
    pub fn warden_died(&mut self, durable: u64) {
        self.intents.retain(|_, intent| intent.seq <= durable);
        self.slots.retain(|_, (_, seq)| *seq <= durable);
        self.holds.retain(|_, seq| *seq <= durable);
        self.latest.clear();
    }

    /// Forgets repairs that began a minute or more ago, so that equivalent states have the same hash.
    pub fn forget(&mut self, now: Timestamp) {
        self.slots.retain(|_, (since, _)| now.saturating_since(*since) < 60 * S);
    }
}

/// The real state at the moment when the warden authorises a repair.
pub struct Truth<'a> {
    /// The number of the last journal record that is synced to disk.
    pub durable: u64,
    pub damaged: bool,
    /// The unit's state as the warden re-read it just before the repair. `None` if the warden did not re-read it.
    pub looked: Option<Option<UnitState>>,
    pub unit: &'a UnitState,
}
