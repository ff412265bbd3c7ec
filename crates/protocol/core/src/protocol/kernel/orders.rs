//! The operator's commands: hold, release, approve and readmit. A hold overrides any quorum.
//!
//! Each command is written to the journal with its user and reason. A hold that would shorten an existing hold is
//! neither applied nor written.

use super::{Kernel, PlacedHold, RecoveredJournal, SubjectRecord, TrustedInput};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{EpisodeState, GrantedApproval};
use crate::protocol::evidence::{FaultClass, UnitReading};
use crate::protocol::markers::HoldOwner;
use crate::protocol::record::{Forgiveness, OperatorOrder, Record};
use crate::protocol::runbook::entry::PreventiveRuns;
use crate::protocol::types::{EpisodeId, PersonaId, SessionIncarnation, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

/// An operator's approval, or a request for one, still applies if the fault returns within this time. In a crash loop,
/// the fault briefly disappears each time systemd restarts the unit.
pub const SAME_FAULT_WINDOW: Duration = Duration::from_secs(600);

/// A hold that has not been released.
#[derive(Clone, Debug, Hash)]
pub struct Hold {
    pub owner: HoldOwner,
    pub reason: String,
    /// The end time shown to the operator, in seconds of Unix time; `None` means until released.
    pub until: Option<u64>,
    /// When the hold ends, on `CLOCK_BOOTTIME`. That clock is used because the wall clock may be changed during the
    /// hold.
    pub ends_at: Option<Timestamp>,
    /// Whether the hold was restored from the journal or set by the fleet. Such a hold also ends when the wall clock
    /// reaches `until`, because only that clock counts the time that the node was off. The clock is read at every
    /// check, not just at start-up, because a node without a battery-backed clock has the wrong time for a while after
    /// boot.
    ends_by_wall_clock: bool,
}

impl Hold {
    /// Whether the hold still applies. `wall_ms` is Unix time in milliseconds.
    pub fn is_in_force(&self, now: Timestamp, wall_ms: u64) -> bool {
        let has_ended = self.ends_at.is_some_and(|ends| now >= ends);
        let is_past_until = self.until.is_some_and(|until| time_until(until, wall_ms).is_zero());
        let has_ended_by_wall_clock = self.ends_by_wall_clock && is_past_until;

        !has_ended && !has_ended_by_wall_clock
    }
}

/// The time from `wall_ms` (Unix milliseconds) to `until` (Unix seconds).
fn time_until(until: u64, wall_ms: u64) -> Duration {
    Duration::from_millis(until.saturating_mul(1000).saturating_sub(wall_ms))
}

/// Restores holds from the journal. No hold lasts longer than requested, even if the wall clock is or was wrong.
pub(super) fn recover_holds(
    recovered: &RecoveredJournal,
    now: Timestamp,
    wall_ms: u64,
) -> BTreeMap<Option<SubjectName>, Hold> {
    let holds = recovered.holds.iter().map(|PlacedHold { uid, subject, until, reason, placed }| {
        let ends = until.map(|until| {
            let requested = time_until(until, placed.saturating_mul(1000));
            now + time_until(until, wall_ms).min(requested)
        });
        let hold = Hold {
            owner: HoldOwner::User { uid: *uid },
            reason: reason.clone(),
            until: *until,
            ends_at: ends,
            ends_by_wall_clock: true,
        };
        (subject.clone(), hold)
    });
    holds.collect()
}

/// A pause of all repairs in the fleet.
#[derive(Clone, Debug)]
pub struct FleetHold {
    pub reason: String,
    /// When the hold ends, in seconds of Unix time; `None` means until released.
    pub until: Option<u64>,
}

/// The effect of an operator's command.
#[derive(Debug)]
pub(crate) enum AppliedOrder {
    /// This subject is now held. `None` means all subjects.
    Held(Option<SubjectName>),
    /// A longer hold is in force already, and stays.
    AlreadyHeld(Option<SubjectName>, Hold),
    /// A release was applied. The second field is the hold that it ended, if one was in force.
    Released(ReleaseProof, Option<Hold>),
    /// The step of this episode and subject is approved. The subject is `None` if none awaited that approval.
    Approved(EpisodeId, Option<SubjectName>),
    Readmitted(PersonaId),
}

/// Proof that the operator has just released one subject, or all. Proposers only get to borrow it.
#[derive(Debug)]
pub(crate) struct ReleaseProof(Option<SubjectName>);

impl ReleaseProof {
    /// The subject that was released. `None` means all subjects.
    pub fn subject(&self) -> Option<&SubjectName> {
        self.0.as_ref()
    }

    /// Whether the release applies to the subject `name`.
    pub fn covers(&self, name: &SubjectName) -> bool {
        self.subject().is_none_or(|released| released == name)
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// The holds of this node, including any that have expired. `None` stands for all subjects.
    pub fn holds(&self) -> &BTreeMap<Option<SubjectName>, Hold> {
        &self.holds
    }

    /// The hold that applies to a subject, if any.
    pub fn hold_on(&self, name: &SubjectName) -> Option<&Hold> {
        self.local_hold_on(name).or_else(|| self.fleet_hold())
    }

    /// Like [`Self::hold_on`], but ignores the fleet hold. The fleet hold is unsigned, so it may pause repairs but must
    /// not silence pages.
    fn local_hold_on(&self, name: &SubjectName) -> Option<&Hold> {
        self.hold_on_exactly(Some(name)).or_else(|| self.hold_on_exactly(None))
    }

    /// Whether the subject's repairs are suspended: by any hold, or by a pause.
    pub(crate) fn is_held(&self, subject: &SubjectRecord<P>) -> bool {
        self.is_held_locally(subject) || self.fleet_hold().is_some()
    }

    /// Whether the operator of this node has suspended the subject's repairs and pages. A pause counts as a hold,
    /// except while the wrapper itself has crashed or hangs, or its repair for that is judged.
    pub(crate) fn is_held_locally(&self, subject: &SubjectRecord<P>) -> bool {
        self.local_hold_on(&subject.name).is_some() || (subject.is_paused && self.has_sound_wrapper(subject))
    }

    /// Whether the subject runs, and neither a crash nor a hang of it is reported or being repaired.
    pub(crate) fn has_sound_wrapper(&self, subject: &SubjectRecord<P>) -> bool {
        self.unit_reading(subject) == Some(UnitReading::Running)
            && !self.is_crash_looping(subject)
            && !self.quorum_reports_down(subject, FaultClass::Hang)
            && !matches!(subject.state.class(), Some(FaultClass::Crash | FaultClass::Hang))
    }

    pub(crate) const fn is_paused(&self, subject: &SubjectRecord<P>) -> bool {
        subject.is_paused
    }

    /// Records which personas root has paused.
    pub(crate) fn set_pauses(&mut self, _: TrustedInput, paused: &BTreeSet<SubjectName>) {
        self.subjects.iter_mut().for_each(|(name, subject)| subject.is_paused = paused.contains(name));
    }

    /// The hold on exactly this subject, or on all if that is `None`.
    pub(crate) fn hold_on_exactly(&self, subject: Option<&SubjectName>) -> Option<&Hold> {
        self.holds.get(&subject.cloned()).filter(|hold| hold.is_in_force(self.now, self.wall_ms))
    }

    pub fn fleet_hold(&self) -> Option<&Hold> {
        self.fleet_hold.as_ref().filter(|hold| hold.is_in_force(self.now, self.wall_ms))
    }

    pub(crate) fn set_fleet_hold(&mut self, _: TrustedInput, hold: Option<FleetHold>) {
        self.fleet_hold = hold.map(|FleetHold { reason, until }| Hold {
            owner: HoldOwner::Fleet,
            reason,
            until,
            ends_at: None,
            ends_by_wall_clock: true,
        });
    }

    /// Journals and applies an operator's command. A hold is ignored if the existing one lasts longer. The journal must
    /// be usable.
    pub(crate) fn apply_order(
        &mut self,
        _: TrustedInput,
        uid: u32,
        order: OperatorOrder,
        reason: String,
    ) -> AppliedOrder {
        if let OperatorOrder::Hold { subject, until: Some(until) } = &order
            && let Some(existing) = self.hold_on_exactly(subject.as_ref())
            && self.hold_outlasts(existing, *until)
        {
            return AppliedOrder::AlreadyHeld(subject.clone(), existing.clone());
        }

        let forgiveness = self.forgiveness_for(&order);
        self.append_order(uid, order.clone(), reason.clone(), forgiveness);

        match order {
            OperatorOrder::Hold { subject, until } => {
                self.place_hold(uid, subject.clone(), until, reason);
                AppliedOrder::Held(subject)
            }
            OperatorOrder::Release { subject } => {
                let ended = self.hold_on_exactly(subject.as_ref()).cloned();
                AppliedOrder::Released(self.release_hold(subject), ended)
            }
            OperatorOrder::Approve { episode } => AppliedOrder::Approved(episode, self.grant_approval(episode)),
            OperatorOrder::Readmit { persona } => {
                if let Some(agent) = self.agents.get_mut(&persona) {
                    agent.readmit(forgiveness.unwrap_or_default());
                }
                self.invalidate_persona_votes();
                AppliedOrder::Readmitted(persona)
            }
        }
    }

    /// Journals that the operator lets a repair run without a fleet slot.
    pub(crate) fn record_fleet_override(&mut self, _: TrustedInput, uid: u32, episode: EpisodeId, reason: &str) {
        self.append_order(uid, OperatorOrder::Approve { episode }, format!("fleet override: {reason}"), None);
    }

    fn append_order(&mut self, uid: u32, order: OperatorOrder, reason: String, forgiveness: Option<Forgiveness>) {
        self.append(Record::Operator { uid, order, reason, wall: self.wall_ms / 1000, forgiveness });
    }

    /// Whether `hold` will still be in force at `until`, in seconds of Unix time.
    fn hold_outlasts(&self, hold: &Hold, until: u64) -> bool {
        hold.is_in_force(self.now + time_until(until, self.wall_ms), until.saturating_mul(1000))
    }

    fn place_hold(&mut self, uid: u32, subject: Option<SubjectName>, until: Option<u64>, reason: String) {
        let ends = until.map(|until| self.now + time_until(until, self.wall_ms));
        self.holds.insert(
            subject,
            Hold { owner: HoldOwner::User { uid }, reason, until, ends_at: ends, ends_by_wall_clock: false },
        );
    }

    /// Places a hold in root's name, unless the subject has one without an end.
    pub(super) fn hold_until_released(&mut self, name: &SubjectName, reason: String) {
        let subject = Some(name.clone());
        let has_endless_hold = self.holds.get(&subject).is_some_and(|hold| hold.until.is_none());
        if self.journal.is_usable() && !has_endless_hold {
            self.append_order(0, OperatorOrder::Hold { subject: subject.clone(), until: None }, reason.clone(), None);
            self.place_hold(0, subject, None, reason);
        }
    }

    /// Ends a hold. For all subjects, it also resets the node's daily limits.
    fn release_hold(&mut self, subject: Option<SubjectName>) -> ReleaseProof {
        self.holds.remove(&subject);
        if subject.is_none() {
            self.runbooks.saved.preventive_runs = PreventiveRuns::default();
            self.node_ledger.begin_day(self.total_uptime());
            self.append_ledger(None);
        }
        ReleaseProof(subject)
    }

    /// Applies a release to one subject's budget. If its repairs were paused, for the reason `paused_by`, it gets at
    /// least one more repair, and returns to its first step unless only the budget was spent. If they were not, a
    /// release of all subjects resets its daily count, and any other release does nothing.
    pub(crate) fn release_budget(&mut self, release: &ReleaseProof, name: &SubjectName, paused_by: Option<HeldBy>) {
        let total_uptime = self.total_uptime();
        let subject = self.subject_mut(name);
        if !release.covers(name) {
            return;
        }

        match paused_by {
            Some(HeldBy::Budget) => subject.ledger.release_keeping_ladder(total_uptime),
            Some(_) => {
                subject.note_failed_steps();
                subject.ledger.release(total_uptime);
            }
            None if release.subject().is_none() => subject.ledger.begin_day(total_uptime),
            None => return,
        }

        subject.used_copy_steps.retain(|step| subject.ledger.has_tried(*step));
        self.append_ledger(Some(name));
    }

    /// The subject that awaits approval in this episode, and the fault for which it does.
    pub(crate) fn subject_awaiting_approval(&self, episode: EpisodeId) -> Option<(&SubjectRecord<P>, FaultClass)> {
        self.subjects.values().find_map(|subject| match subject.state {
            EpisodeState::AwaitingApproval { class, .. } if subject.episode.id == episode => Some((subject, class)),
            _ => None,
        })
    }

    /// Stores the operator's approval of the step that waits in this episode. Returns its subject, or `None` if no step
    /// waits.
    fn grant_approval(&mut self, episode: EpisodeId) -> Option<SubjectName> {
        let (subject, class) = self.subject_awaiting_approval(episode)?;
        let name = subject.name.clone();
        // If the hung process has exited in the meantime, apply the approval to the crash.
        let class = if self.has_crashed(subject) { FaultClass::Crash } else { class };
        let rung = subject.episode.rung;
        let until = self.now + self.cool_down_left(subject) + SAME_FAULT_WINDOW;

        self.subject_mut(&name).approval = Some(GrantedApproval { class, rung, until });
        // Discard the votes from before the approval. Agents that still see the fault will vote again.
        self.start_round(&name);
        Some(name)
    }

    /// Whether the operator approved the current step for this fault.
    pub fn is_approved(&self, subject: &SubjectRecord<P>, class: FaultClass) -> bool {
        let Some(approved) = subject.approval else { return false };
        approved.class == class && approved.rung == subject.episode.rung && self.now < approved.until
    }

    /// Keeps an operator's approval of a repair from expiring while a quorum still reports the fault. The repair may
    /// have to wait for a long tick to end.
    pub fn extend_approvals(&mut self) {
        let approval_to_extend = |subject: &SubjectRecord<P>| {
            subject
                .approval
                .filter(|approved| self.now < approved.until && self.quorum_reports_down(subject, approved.class))
        };
        let extended: Vec<_> = self.subjects.values().map(approval_to_extend).collect();

        for (subject, extended) in self.subjects.values_mut().zip(extended) {
            if let Some(approved) = extended {
                subject.approval =
                    Some(GrantedApproval { until: approved.until.max(self.now + SAME_FAULT_WINDOW), ..approved });
            }
        }
    }

    /// If `order` readmits a quarantined agent, returns which of its past equivocations stop counting.
    fn forgiveness_for(&self, order: &OperatorOrder) -> Option<Forgiveness> {
        let OperatorOrder::Readmit { persona } = order else { return None };
        let next = SessionIncarnation::new(self.instance, self.sessions_opened.saturating_add(1));
        Some(self.agents.get(persona)?.forgiveness_before(next))
    }
}
