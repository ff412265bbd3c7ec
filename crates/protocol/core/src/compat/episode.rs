//! A subject's state, with the released policy type.

use super::policy::SubjectPolicy;
use crate::protocol::episode::{self as current, Accused, Approved, Asked, Attempt, Fruitless, State, Word};
use crate::protocol::evidence::{Attestation, FaultClass, UnitState};
use crate::protocol::ladder::Ledger;
use crate::protocol::statement::{Envelope, EpisodeStatement};
use crate::protocol::types::{Incarnation, Nonce, PersonaId, Rung, SubjectName, Timestamp, VendorId};
use crate::protocol::vote_keeper::VoteKeeper;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The warden's state for one subject.
#[derive(Clone, Debug)]
pub struct Subject {
    pub name: SubjectName,
    pub policy: SubjectPolicy,
    pub unit: Option<UnitState>,
    pub ledger: Ledger,
    pub votes: VoteKeeper,
    pub words: BTreeMap<PersonaId, Word>,
    pub state: State,
    pub since: Timestamp,
    pub reason: &'static str,
    pub episode: EpisodeStatement,
    pub published: Option<(EpisodeStatement, Envelope)>,
    pub approved: Option<Approved>,
    pub acted: bool,
    pub unjudged: Option<Rung>,
    pub asked: Option<Asked>,
    pub accused: Option<Accused>,
    pub answered: u32,
    pub kept: u32,
    pub soft_from: Timestamp,
    pub would_have: BTreeSet<(Incarnation, FaultClass)>,
}

impl Subject {
    pub fn follow(&mut self, incarnation: Incarnation, soft_from: Timestamp) {
        self.change(|subject| subject.follow(incarnation, soft_from));
    }

    pub fn came_to(&mut self, fruitless: Fruitless, now: Timestamp) {
        self.change(|subject| subject.came_to(fruitless, now));
    }

    pub fn would_have_acted(&mut self, class: FaultClass) {
        self.change(|subject| subject.would_have_acted(class));
    }

    pub fn new_round(&mut self, nonce: Nonce) {
        self.change(|subject| subject.new_round(nonce));
    }

    pub fn attempt(&self) -> Attempt {
        self.current().attempt()
    }

    pub fn vendors_saying(
        &self,
        now: Timestamp,
        fresh: Duration,
        test: impl Fn(&Attestation) -> bool,
    ) -> BTreeSet<&VendorId> {
        let current = self.current();
        let saying = current.vendors_saying(now, fresh, test);
        self.words.values().map(|verdict| &verdict.vendor).filter(|vendor| saying.contains(vendor)).collect()
    }

    fn current(&self) -> current::Subject {
        self.clone().into()
    }

    fn change(&mut self, change: impl FnOnce(&mut current::Subject)) {
        let mut current = self.current();
        change(&mut current);
        *self = current.into();
    }
}

impl From<Subject> for current::Subject {
    fn from(it: Subject) -> Self {
        Self {
            name: it.name,
            policy: it.policy.into(),
            unit: it.unit,
            ledger: it.ledger,
            votes: it.votes,
            words: it.words,
            state: it.state,
            since: it.since,
            reason: it.reason,
            episode: it.episode,
            published: it.published,
            approved: it.approved,
            acted: it.acted,
            unjudged: it.unjudged,
            asked: it.asked,
            accused: it.accused,
            answered: it.answered,
            kept: it.kept,
            soft_from: it.soft_from,
            would_have: it.would_have,
        }
    }
}

impl From<current::Subject> for Subject {
    fn from(it: current::Subject) -> Self {
        Self {
            name: it.name,
            policy: it.policy.into(),
            unit: it.unit,
            ledger: it.ledger,
            votes: it.votes,
            words: it.words,
            state: it.state,
            since: it.since,
            reason: it.reason,
            episode: it.episode,
            published: it.published,
            approved: it.approved,
            acted: it.acted,
            unjudged: it.unjudged,
            asked: it.asked,
            accused: it.accused,
            answered: it.answered,
            kept: it.kept,
            soft_from: it.soft_from,
            would_have: it.would_have,
        }
    }
}
