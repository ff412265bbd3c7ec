//! The operator's commands: hold, release, approve and readmit. A hold overrides any quorum.
//!
//! Each command is written to the journal with its user and reason. A hold never shortens another: it is then
//! neither applied nor written.

use super::{Kernel, PlacedHold, Recovered, Subject, Trusted};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Approved, State};
use crate::protocol::evidence::FaultClass;
use crate::protocol::markers::Holder;
use crate::protocol::record::{Forgiveness, OperatorOrder, Record};
use crate::protocol::runbook::entry::PreventiveRuns;
use crate::protocol::types::{EpisodeId, PersonaId, SessionIncarnation, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use std::collections::BTreeMap;
use std::time::Duration;

/// An operator's approval, or a request for one, still applies if the fault returns within this time. In a crash loop,
/// the fault briefly disappears each time systemd restarts the unit.
pub const SAME_FAULT_WINDOW: Duration = Duration::from_secs(600);

/// A hold that has not been released.
#[derive(Clone, Debug, Hash)]
pub struct Hold {
    pub by: Holder,
    pub reason: String,
    /// The end time shown to the operator, in seconds of Unix time; `None` means until released.
    pub until: Option<u64>,
    /// When the hold ends, on `CLOCK_BOOTTIME`. That clock is used because the wall clock may be changed during the
    /// hold.
    pub ends: Option<Timestamp>,
    /// Whether the hold was restored from the journal or set by the fleet. Such a hold also ends when the wall clock
    /// reaches `until`, because only that clock counts the time that the node was off. The clock is read at every
    /// check, not just at start-up, because a node without a battery-backed clock has the wrong time for a while after
    /// boot.
    recovered: bool,
}

impl Hold {
    /// Whether the hold still applies. `wall_ms` is Unix time in milliseconds.
    pub fn is_in_force(&self, now: Timestamp, wall_ms: u64) -> bool {
        let is_over = |until: u64| self.recovered && time_until(until, wall_ms).is_zero();
        self.ends.is_none_or(|ends| now < ends) && !self.until.is_some_and(is_over)
    }
}

/// The time from `wall_ms` (Unix milliseconds) to `until` (Unix seconds).
fn time_until(until: u64, wall_ms: u64) -> Duration {
    Duration::from_millis(until.saturating_mul(1000).saturating_sub(wall_ms))
}

/// Restores holds from the journal. No hold lasts longer than requested, even if the wall clock is or was wrong.
pub(super) fn recover_holds(
    recovered: &Recovered,
    now: Timestamp,
    wall_ms: u64,
) -> BTreeMap<Option<SubjectName>, Hold> {
    let holds = recovered.holds.iter().map(|PlacedHold { uid, subject, until, reason, placed }| {
        let left = until.map(|until| time_until(until, wall_ms).min(time_until(until, placed.saturating_mul(1000))));
        let ends = left.map(|left| now + left);
        (
            subject.clone(),
            Hold { by: Holder::User { uid: *uid }, reason: reason.clone(), until: *until, ends, recovered: true },
        )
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

/// What a command has done.
#[derive(Debug)]
pub enum Applied {
    /// `None` means all subjects.
    Held(Option<SubjectName>),
    /// A longer hold is in force already, and stays.
    AlreadyHeld(Option<SubjectName>, Hold),
    /// With the hold that it has ended, if one was in force.
    Released(Release, Option<Hold>),
    /// `None` if no subject awaited approval in this episode.
    Approved(EpisodeId, Option<SubjectName>),
    Readmitted(PersonaId),
}

/// Proof that the operator has just released one subject, or all. Proposers only get to borrow it.
#[derive(Debug)]
pub struct Release(Option<SubjectName>);

impl Release {
    /// `None` means all subjects.
    pub fn subject(&self) -> Option<&SubjectName> {
        self.0.as_ref()
    }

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
    pub fn local_hold_on(&self, name: &SubjectName) -> Option<&Hold> {
        self.hold_of(Some(name)).or_else(|| self.hold_of(None))
    }

    /// The hold on exactly this subject, or on all if that is `None`.
    pub fn hold_of(&self, subject: Option<&SubjectName>) -> Option<&Hold> {
        self.holds.get(&subject.cloned()).filter(|hold| hold.is_in_force(self.now, self.wall_ms))
    }

    pub fn fleet_hold(&self) -> Option<&Hold> {
        self.fleet_hold.as_ref().filter(|hold| hold.is_in_force(self.now, self.wall_ms))
    }

    pub fn set_fleet_hold(&mut self, _: Trusted, hold: Option<FleetHold>) {
        self.fleet_hold = hold.map(|FleetHold { reason, until }| Hold {
            by: Holder::Fleet,
            reason,
            until,
            ends: None,
            recovered: true,
        });
    }

    /// Journals and applies a command. The journal must be usable.
    pub fn take_order(&mut self, _: Trusted, uid: u32, order: OperatorOrder, reason: String) -> Applied {
        if let OperatorOrder::Hold { subject, until: Some(until) } = &order
            && let Some(longer) = self.hold_of(subject.as_ref()).filter(|hold| self.outlasts(hold, *until))
        {
            return Applied::AlreadyHeld(subject.clone(), longer.clone());
        }

        let forgiveness = self.forgiveness(&order);
        self.journal_order(uid, order.clone(), reason.clone(), forgiveness);

        match order {
            OperatorOrder::Hold { subject, until } => {
                self.place_hold(uid, subject.clone(), until, reason);
                Applied::Held(subject)
            }
            OperatorOrder::Release { subject } => {
                let ended = self.hold_of(subject.as_ref()).cloned();
                Applied::Released(self.release(subject), ended)
            }
            OperatorOrder::Approve { episode } => Applied::Approved(episode, self.approve(episode)),
            OperatorOrder::Readmit { persona } => {
                if let Some(agent) = self.agents.get_mut(&persona) {
                    agent.readmit(forgiveness.unwrap_or_default());
                }
                self.raise_set_epoch();
                Applied::Readmitted(persona)
            }
        }
    }

    /// Journals that the operator lets a repair run without a fleet slot.
    pub fn record_override(&mut self, _: Trusted, uid: u32, episode: EpisodeId, reason: &str) {
        self.journal_order(uid, OperatorOrder::Approve { episode }, format!("fleet override: {reason}"), None);
    }

    fn journal_order(&mut self, uid: u32, order: OperatorOrder, reason: String, forgiveness: Option<Forgiveness>) {
        self.append(Record::Operator { uid, order, reason, wall: self.wall_ms / 1000, forgiveness });
    }

    /// Whether `hold` will still be in force at `until`, in seconds of Unix time.
    fn outlasts(&self, hold: &Hold, until: u64) -> bool {
        hold.is_in_force(self.now + time_until(until, self.wall_ms), until.saturating_mul(1000))
    }

    fn place_hold(&mut self, uid: u32, subject: Option<SubjectName>, until: Option<u64>, reason: String) {
        let ends = until.map(|until| self.now + time_until(until, self.wall_ms));
        self.holds.insert(subject, Hold { by: Holder::User { uid }, reason, until, ends, recovered: false });
    }

    /// Places a hold in root's name, unless the subject has one without an end.
    pub(super) fn hold_until_released(&mut self, name: &SubjectName, reason: String) {
        let subject = Some(name.clone());
        if self.journal.is_usable() && self.holds.get(&subject).is_none_or(|hold| hold.until.is_some()) {
            self.journal_order(0, OperatorOrder::Hold { subject: subject.clone(), until: None }, reason.clone(), None);
            self.place_hold(0, subject, None, reason);
        }
    }

    /// Ends a hold. For all subjects, it also resets the node's daily limits.
    fn release(&mut self, subject: Option<SubjectName>) -> Release {
        self.holds.remove(&subject);
        if subject.is_none() {
            self.runbooks.saved.preventive_runs = PreventiveRuns::default();
            self.node.begin_day(self.accumulated());
            self.journal_ledger(None);
        }
        Release(subject)
    }

    /// Applies a release to one subject's budget. If its repairs were `paused_by` anything, it gets at least one more.
    pub fn release_budget(&mut self, release: &Release, name: &SubjectName, paused_by: Option<HeldBy>) {
        let accumulated = self.accumulated();
        let subject = self.subject_mut(name);
        match paused_by {
            _ if !release.covers(name) => return,
            Some(HeldBy::Budget) => subject.ledger.release_budget(accumulated),
            Some(_) => {
                subject.note_failed_steps();
                subject.ledger.release(accumulated);
            }
            None if release.subject().is_none() => subject.ledger.begin_day(accumulated),
            None => return,
        }

        subject.copies.retain(|step| subject.ledger.has_tried(*step));
        self.journal_ledger(Some(name));
    }

    /// The subject that awaits approval in this episode, and the fault for which it does.
    pub fn awaiting_approval(&self, episode: EpisodeId) -> Option<(&Subject<P>, FaultClass)> {
        self.subjects.values().find_map(|subject| match subject.state {
            State::AwaitingApproval { class, .. } if subject.episode.id == episode => Some((subject, class)),
            _ => None,
        })
    }

    fn approve(&mut self, episode: EpisodeId) -> Option<SubjectName> {
        let (subject, class) = self.awaiting_approval(episode)?;
        let name = subject.name.clone();
        // If the hung process has exited in the meantime, apply the approval to the crash.
        let class = if self.has_crashed(subject) { FaultClass::Crash } else { class };
        let rung = subject.episode.rung;
        let until = self.now + self.cool_down_left(subject) + SAME_FAULT_WINDOW;

        self.subject_mut(&name).approved = Some(Approved { class, rung, until });
        // Discard the votes from before the approval. Agents that still see the fault will vote again.
        self.new_round(&name);
        Some(name)
    }

    /// Whether the operator approved the current step for this fault.
    pub fn is_approved(&self, subject: &Subject<P>, class: FaultClass) -> bool {
        let holds = |approved: Approved| {
            (approved.class, approved.rung) == (class, subject.episode.rung) && self.now < approved.until
        };
        subject.approved.is_some_and(holds)
    }

    /// Keeps an operator's approval of a repair from expiring while a quorum still reports the fault. The repair may
    /// have to wait for a long tick to end.
    pub fn extend_approvals(&mut self) {
        let lasts = |subject: &Subject<P>| {
            subject
                .approved
                .filter(|approved| self.now < approved.until && self.quorum_reports_down(subject, approved.class))
        };
        let extended: Vec<_> = self.subjects.values().map(lasts).collect();
        for (subject, extended) in self.subjects.values_mut().zip(extended) {
            if let Some(approved) = extended {
                subject.approved =
                    Some(Approved { until: approved.until.max(self.now + SAME_FAULT_WINDOW), ..approved });
            }
        }
    }

    /// If `order` readmits a quarantined agent, returns which of its past equivocations stop counting.
    fn forgiveness(&self, order: &OperatorOrder) -> Option<Forgiveness> {
        let OperatorOrder::Readmit { persona } = order else { return None };
        let next = SessionIncarnation::new(self.instance, self.sessions_opened.saturating_add(1));
        Some(self.agents.get(persona)?.forgiven_from(next))
    }
}
