//! A subject's state as it was released. The warden now divides it between the kernel and the proposers.

use super::policy::SubjectPolicy;
use crate::protocol::episode::{
    AccusationRecord, Attempt, EpisodeState, GrantedApproval, NoRepairCause, ReportedVerdict, RequestedApproval,
};
use crate::protocol::evidence::{Attestation, FaultClass, UnitState};
use crate::protocol::kernel::ledger::RepairLedger;
use crate::protocol::kernel::vote_keeper::VoteKeeper;
use crate::protocol::statement::{Envelope, EpisodeStatement};
use crate::protocol::types::{Incarnation, Nonce, PersonaId, Round, Rung, SubjectName, Timestamp, VendorId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The warden's state for one subject.
#[derive(Clone, Debug)]
pub struct Subject {
    pub name: SubjectName,
    pub policy: SubjectPolicy,
    pub unit: Option<UnitState>,
    pub ledger: RepairLedger,
    pub votes: VoteKeeper,
    pub words: BTreeMap<PersonaId, ReportedVerdict>,
    pub state: EpisodeState,
    pub since: Timestamp,
    pub reason: &'static str,
    pub episode: EpisodeStatement,
    pub published: Option<(EpisodeStatement, Envelope)>,
    pub approved: Option<GrantedApproval>,
    pub acted: bool,
    pub unjudged: Option<Rung>,
    pub asked: Option<RequestedApproval>,
    pub accused: Option<AccusationRecord>,
    pub answered: u32,
    pub kept: u32,
    pub soft_from: Timestamp,
    pub would_have: BTreeSet<(Incarnation, FaultClass)>,
}

impl Subject {
    pub fn follow(&mut self, incarnation: Incarnation, soft_from: Timestamp) {
        self.episode.incarnation = incarnation;
        self.words.clear();
        self.answered = 0;
        self.kept = 0;
        self.soft_from = soft_from;
    }

    pub fn came_to(&mut self, fruitless: NoRepairCause, now: Timestamp) {
        self.accused = self.accused.map(|accused| accused.with_unrepaired_quorum(fruitless, now));
    }

    pub fn would_have_acted(&mut self, class: FaultClass) {
        let run = self.episode.incarnation;
        self.would_have.retain(|(of, _)| *of == run);
        self.would_have.insert((run, class));
    }

    pub fn new_round(&mut self, nonce: Nonce) {
        self.episode.round = Round(self.episode.round.0.saturating_add(1));
        self.episode.nonce = nonce;
        self.votes.clear();
    }

    pub fn attempt(&self) -> Attempt {
        Attempt { episode: self.episode.id, rung: self.episode.rung, round: self.episode.round }
    }

    pub fn vendors_saying(
        &self,
        now: Timestamp,
        fresh: Duration,
        test: impl Fn(&Attestation) -> bool,
    ) -> BTreeSet<&VendorId> {
        let counts = |word: &&ReportedVerdict| {
            word.attestation.incarnation == self.episode.incarnation
                && test(&word.attestation)
                && word.heard_at.age_at(now).is_some_and(|age| age <= fresh)
                && self.policy.vendor.as_ref() != Some(&word.vendor)
        };
        self.words.values().filter(counts).map(|word| &word.vendor).collect()
    }
}
