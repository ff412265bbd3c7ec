//! What all subjects share: the queue for the kernel's repair slots, and freezes.
//!
//! * Subjects queue in the order in which their faults were confirmed. A subject keeps its place until its unit has run
//!   again, even if its votes lapse meanwhile.
//! * Only the subjects that can act now have a turn. Among them, those that wait for their first step go first.
//! * Each vendor has one place in the queue, so that its subjects cannot crowd out another vendor's (rule L4 in
//!   docs/protocol.md).
//! * During a *freeze*, HANG and BROKEN reports are ignored, but CRASH reports still count. A freeze applies after a
//!   resume from suspend, and while a quorum blames the host.
//! * A freeze of at most `pair_freeze` applies while q vendors report most of the node's subjects down. "Most" leaves
//!   out the subjects of any f vendors, since f vendors may fail on a healthy host. The node is frozen again only after
//!   such reports have been absent for `pair_freeze`.

use super::{EpisodeState, Subject, VOTABLE_CLASSES, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::CertifiedFault;
use crate::protocol::evidence::{Attestation, EvidenceStrength, FaultClass, Reason};
use crate::protocol::types::{Nonce, SubjectName, Timestamp, VendorId};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A period in which a quorum reports most of the node's subjects down.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct MassAccusation {
    since: Timestamp,
    /// When a quorum last reported most subjects down.
    pub(super) last_seen_at: Timestamp,
}

impl<C: StatementCodec> Warden<C> {
    /// Whether it is this subject's turn to be repaired.
    pub(super) fn is_next_in_queue(&self, subject: &Subject, certified: &CertifiedFault) -> bool {
        let rank = |subject: &Subject, place: u64| (subject.ledger.has_tried_any_step(), place);
        let Some(own_rank) = certified.place.map(|place| rank(subject, place)) else { return false };

        !self.subjects().any(|other| match &other.state {
            EpisodeState::Certified(waiting) => {
                waiting.place.is_some_and(|place| rank(other, place) < own_rank) && self.can_act(other, waiting.class)
            }
            _ => false,
        })
    }

    /// Whether a subject with a confirmed fault waits for nothing but its turn.
    fn can_act(&self, subject: &Subject, class: FaultClass) -> bool {
        let has_step = || {
            self.wanted_step_index(subject, &self.kernel.tally_votes(subject, class)).is_some()
                && !self.copy_awaits_next_run(subject)
        };
        self.kernel.cool_down_left(subject).is_zero()
            && !self.is_certified_without_slot(subject)
            && (subject.is_retrying() || has_step())
    }

    /// Keeps a confirmed crash from expiring while another repair has the slot. Its votes must stay fresh all the same.
    /// A hang or a failing check does expire, so that it is challenged again.
    pub(super) fn extend_waits_for_turn(&mut self) {
        let waits = |subject: &&Subject| {
            let is_queued_crash =
                |certified: &CertifiedFault| certified.class == FaultClass::Crash && certified.place.is_some();
            matches!(&subject.state, EpisodeState::Certified(certified) if is_queued_crash(certified))
        };
        let waiting: Vec<_> = self.subjects().filter(waits).map(|subject| subject.name.clone()).collect();
        if waiting.is_empty() || self.kernel.has_free_repair_slot() {
            return;
        }

        let deadline = self.now() + self.policy.timing.act_timeout;
        for name in waiting {
            if let Some(certified) = self.kernel.certified_fault_mut(&name) {
                certified.deadline = certified.deadline.max(deadline);
            }
        }
    }

    /// Queues subjects with a confirmed fault for repair, oldest fault first. Each vendor may have only one subject in
    /// the queue.
    pub(super) fn assign_queue_places(&mut self) {
        let has_place = |subject: &Subject| match &subject.state {
            EpisodeState::Certified(certified) => certified.place.is_some(),
            _ => subject.state.holds_slot(self.now()),
        };
        let queued = self.subjects().filter(|subject| has_place(subject));
        let mut queued_vendors: BTreeSet<VendorId> =
            queued.filter_map(|subject| subject.policy.vendor.clone()).collect();

        let mut waiting: Vec<_> = self
            .subjects()
            .filter_map(|subject| match &subject.state {
                // Do not queue a subject during its cool-down. It cannot be repaired yet, but would take its vendor's
                // only place in the queue and block that vendor's other subjects.
                EpisodeState::Certified(certified)
                    if certified.place.is_none() && self.kernel.cool_down_left(subject).is_zero() =>
                {
                    Some((certified.order, subject.name.clone(), subject.policy.vendor.clone()))
                }
                _ => None,
            })
            .collect();
        waiting.sort();

        for (_, name, vendor) in waiting {
            if let Some(vendor) = vendor
                && !queued_vendors.insert(vendor)
            {
                continue;
            }
            let place = self.kept_or_new_place(&name);
            if let Some(certified) = self.kernel.certified_fault_mut(&name) {
                certified.place = Some(place);
            }
        }
    }

    /// The place that the subject has had for this step and this run of its unit, or else the last in the queue.
    fn kept_or_new_place(&mut self, name: &SubjectName) -> u64 {
        let subject = self.subject(name);
        let wait = (subject.episode.incarnation, subject.episode.rung);
        if let Some((_, place)) = subject.proposer.queue_place.filter(|(kept_for, _)| *kept_for == wait) {
            return place;
        }

        self.places_assigned += 1;
        self.proposer_state_mut(name).queue_place = Some((wait, self.places_assigned));
        self.places_assigned
    }

    /// Marks the fault as confirmed, so that the subject can queue for its repair.
    pub(super) fn certify_fault(
        &mut self,
        name: &SubjectName,
        class: FaultClass,
        challenge: Option<Nonce>,
        detection: Duration,
    ) {
        self.faults_certified += 1;
        self.note_if_good_tick_needed(name, class);
        let cool_down = self.subject(name).ledger.cool_down_left(self.kernel.total_uptime());
        let certified = CertifiedFault {
            class,
            at: self.now(),
            order: self.faults_certified,
            place: None,
            challenge,
            detection,
            deadline: self.now() + self.policy.timing.act_timeout + cool_down,
        };
        self.enter_state(name, EpisodeState::Certified(certified), StateReason::Quorum);
    }

    /// Whether HANG and BROKEN reports on this subject are ignored now, because the host or the reporting agents may be
    /// at fault.
    pub(super) fn is_frozen(&self, subject: &Subject) -> bool {
        self.now() < self.grace_until || self.mass_freeze_end().is_some() || self.is_host_in_doubt(subject)
    }

    /// When the freeze that applies while most subjects are reported down will end. `None` if there is no such freeze
    /// now.
    pub(super) fn mass_freeze_end(&self) -> Option<Timestamp> {
        let mass = self.mass_accusation?;
        if mass.last_seen_at != self.now() {
            return None;
        }

        let until = mass.since + self.policy.timing.pair_freeze;
        (self.now() < until).then_some(until)
    }

    /// Whether a quorum reports that the host's clock or network may be causing the subject's fault.
    pub(super) fn is_host_in_doubt(&self, subject: &Subject) -> bool {
        let blames_host = |verdict: &Attestation| verdict.reason == Reason::HostInDoubt;
        self.kernel.quorum_reports(subject, blames_host)
    }

    /// Notes whether a quorum reports most subjects down, which points to a faulty host.
    pub(super) fn detect_mass_accusation(&mut self) {
        let mut accused_by: BTreeMap<&VendorId, BTreeSet<&SubjectName>> = BTreeMap::new();
        for subject in self.subjects() {
            let is_soft = |class: FaultClass| class.evidence() == EvidenceStrength::Soft;
            for vendor in
                self.other_vendors_reporting(subject, |verdict| verdict.repairable_fault().is_some_and(is_soft))
            {
                accused_by.entry(vendor).or_default().insert(&subject.name);
            }
        }

        let accusers = accused_by.iter().filter(|(accuser, accused)| self.accuses_majority(accuser, accused));
        let now = self.now();
        if self.kernel.all_voters().count(accusers.map(|(accuser, _)| *accuser)).is_quorum() {
            let since = self.mass_accusation.map_or(now, |mass| mass.since);
            self.mass_accusation = Some(MassAccusation { since, last_seen_at: now });
        }

        // When most subjects are reported down at once, HANG and BROKEN repairs pause for up to `pair_freeze`. Forget
        // the event only once such reports have been absent for that long. Otherwise reports that come and go would
        // start a new pause each time.
        let freeze = self.policy.timing.pair_freeze;
        self.mass_accusation = self.mass_accusation.filter(|mass| now.saturating_since(mass.last_seen_at) < freeze);
    }

    /// Whether `accuser` reports a majority of the subjects down, not counting its own. The majority must remain even
    /// if the subjects of any f vendors are ignored. Up to f vendors may really be down, and reporting that must not
    /// delay other repairs.
    fn accuses_majority(&self, accuser: &VendorId, accused: &BTreeSet<&SubjectName>) -> bool {
        // Score +1 for each subject reported down and -1 for each other subject, so that a positive sum means a
        // majority. Also sum per vendor, so that the f highest-scoring vendors can be left out.
        let mut total = 0;
        let mut by_vendor = BTreeMap::<&VendorId, i64>::new();
        for subject in self.subjects().filter(|subject| subject.policy.vendor.as_ref() != Some(accuser)) {
            let score = if accused.contains(&subject.name) { 1 } else { -1 };
            total += score;
            if let Some(vendor) = &subject.policy.vendor {
                *by_vendor.entry(vendor).or_default() += score;
            }
        }

        let mut left_out: Vec<_> = by_vendor.into_values().filter(|surplus| *surplus > 0).collect();
        left_out.sort_by_key(|surplus| Reverse(*surplus));
        total > left_out.into_iter().take(self.kernel.roster().f()).sum()
    }

    /// When [`super::WardenInput::Timer`] is due next: the earliest future time at which a state, vote, verdict, hold,
    /// freeze or cool-down ends, or a budget refills.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let mut deadlines: Vec<Timestamp> = Vec::new();
        let uptime_to_timestamp = |uptime: Duration| self.now() + uptime.saturating_sub(self.kernel.total_uptime());

        for subject in self.subjects() {
            deadlines.extend(subject.state.deadline());
            if subject.state.is_open() && subject.state != EpisodeState::Healthy {
                deadlines.extend(
                    VOTABLE_CLASSES.iter().filter_map(|class| {
                        subject.votes.expires_at(self.now(), self.kernel.vote_ttl(subject, *class))
                    }),
                );
                let expiries = subject.verdicts.values().map(|verdict| verdict.heard_at + self.kernel.verdict_ttl());
                deadlines.extend(expiries.map(|at| at + Duration::from_nanos(1)));
                deadlines.push(subject.proposer.no_challenge_before);
                deadlines.push(self.grace_until);
            }

            if let EpisodeState::Acting(acting) = &subject.state {
                deadlines.push(acting.slot_until);
            }
            if let EpisodeState::Certified(_) = subject.state {
                deadlines.push(self.now() + self.kernel.cool_down_left(subject));
            }
            deadlines
                .extend(subject.ledger.earns_at(&subject.policy.budget, &self.policy.timing).map(uptime_to_timestamp));
            if subject.state == EpisodeState::Held(HeldBy::Budget) {
                // Check again in a minute, because the daily repair limit may have reset by then.
                deadlines.push(self.now() + Duration::from_secs(60));
            }
        }

        deadlines.extend(self.mass_freeze_end());
        if self.kernel.runbooks().needs_timer() {
            deadlines.push(self.now() + Duration::from_secs(1));
        }
        deadlines.extend(self.kernel.holds().values().filter_map(|hold| hold.ends_at));
        deadlines.extend(self.kernel.next_uptime_save().map(uptime_to_timestamp));

        deadlines.into_iter().filter(|at| *at > self.now()).min()
    }
}
