//! Follows each fault from the moment a quorum sees it until the subject recovers, whatever repairs run meanwhile.
//!
//! * A subject has *recovered* once a quorum has seen one invocation work for [`RECOVERY_PERIOD`]. Its next fault then
//!   gets a new ladder and, except under a hard cap, the first cool-down (rule S6).
//! * Until it has recovered, its [outage](super::facts::Outage) lasts.
//! * A crash loop counts as down, although the unit runs between crashes.

use super::{EpisodeState, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Attestation, FaultClass, Reason, UnitReading, is_operator_intent};
use crate::protocol::meaning::VerdictMeaning;
use crate::protocol::policy::SubjectKind;
use crate::protocol::types::{Incarnation, Rung, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;
use std::time::Duration;

/// How long a subject must work before it has recovered.
pub const RECOVERY_PERIOD: Duration = Duration::from_secs(10);
/// How long a recovery waits for a second probe, whose interval may be an hour.
const SECOND_PROBE_WAIT: Duration = Duration::from_secs(60);
/// How long a unit counts as unsteady after systemd has restarted it.
const AUTO_RESTART_GRACE: Duration = Duration::from_secs(60);

/// How long one subject has been down, and how long it has worked since.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Downtime {
    /// When a quorum first saw the fault. `None` after a recovery, and while the operator holds or stops the subject.
    pub(super) down_since: Option<Timestamp>,
    /// Since when a quorum has seen this invocation work. Tracked only while a recovery would change something.
    up_since: Option<(Timestamp, Incarnation)>,
    /// Whether the warden found the subject's ladder used, or its runbook open, at its start, with no recovery since.
    predates_warden: bool,
    /// The run of k3s that had already exited at the last release.
    pub(super) released_run: Option<Incarnation>,
}

impl Downtime {
    pub(super) fn is_up_for(&self, time: Duration, now: Timestamp) -> bool {
        self.up_since.is_some_and(|(since, _)| now >= since + time)
    }

    pub(super) fn reset(&mut self) {
        self.down_since = None;
        self.predates_warden = false;
    }
}

impl Subject {
    /// Whether the ladder must start over after a recovery, because the next fault would otherwise find steps used up.
    ///
    /// Unless no step is left, k3s keeps its used steps until `ladder_reset`, because a fault that returns after its
    /// restart should page. A different fault gets the steps back: see [`super::incidents`].
    pub(super) fn needs_new_ladder(&self) -> bool {
        self.is_ladder_spent() || (self.ledger.rung != Rung(0) && self.policy.kind != SubjectKind::K3s)
    }

    /// Whether a recovery would change anything, such as renewing the ladder or ending an incident.
    fn awaits_recovery(&self) -> bool {
        self.proposer.downtime.predates_warden
            || self.needs_new_ladder()
            || self.proposer.retries.is_some()
            || self.proposer.incidents.awaits_recovery()
            || self.proposer.probation.is_open()
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Notes at the warden's start whether the journal shows a repair from which the subject has not recovered.
    pub(super) fn recover_downtime(&mut self, name: &SubjectName) {
        let predates_warden = self.subject(name).needs_new_ladder() || self.kernel.runbooks().blocks_ladder(name);
        self.proposer_state_mut(name).downtime.predates_warden = predates_warden;
    }

    /// Whether the subject is held on this node, or its unit shows the operator's intent.
    fn is_down_by_operator(&self, subject: &Subject) -> bool {
        self.kernel.unit_reading(subject).is_some_and(is_operator_intent) || self.kernel.is_held_locally(subject)
    }

    /// Whether the unit is down and left alone, although the operator did not ask for that.
    pub(super) fn is_left_down(&self, subject: &Subject) -> bool {
        matches!(self.kernel.unit_reading(subject), Some(UnitReading::Operator(Reason::Dependency | Reason::Exited)))
    }

    /// Whether a quorum has seen the current invocation work for [`RECOVERY_PERIOD`].
    pub(super) fn has_recovered(&self, subject: &Subject) -> bool {
        let Some((since, _)) = subject.proposer.downtime.up_since else { return false };
        // A verdict repeats the last probe's result until the next probe, so one pass does not show lasting health.
        let was_seen_again = subject.policy.kind != SubjectKind::Unit
            || self.now() >= since + SECOND_PROBE_WAIT
            || self.kernel.quorum_reports(subject, |verdict| verdict.observed_at >= since + RECOVERY_PERIOD / 2);
        self.now() >= since + RECOVERY_PERIOD && was_seen_again
    }

    /// Whether the subject looks healthy only for the moment: it has not yet recovered, or systemd has just restarted
    /// it.
    pub(super) fn is_unsteady(&self, subject: &Subject) -> bool {
        subject.proposer.downtime.down_since.is_some()
            || subject.crash_loop.last_restart_at().is_some_and(|at| self.now() < at + AUTO_RESTART_GRACE)
    }

    /// Whether a quorum sees the subject work, but has not done so for long enough yet.
    pub(super) fn is_recovering(&self, subject: &Subject) -> bool {
        let downtime = &subject.proposer.downtime;
        downtime.down_since.is_some() && downtime.up_since.is_some() && !self.is_down(subject)
    }

    /// Whether a quorum reports a fault, or systemd shows a crash loop or a unit that was left down.
    pub(super) fn is_down(&self, subject: &Subject) -> bool {
        // Agents that did not see the stop of a failed unit report it as crashed.
        (self.quorum_reports_meaning(subject, VerdictMeaning::is_fault) && !subject.is_unseen_since_stop())
            || self.kernel.is_crash_looping(subject)
            || self.is_left_down(subject)
    }

    /// Whether a quorum sees that the fault which the ladder worked on is gone.
    fn is_seen_up(&self, subject: &Subject) -> bool {
        let is_up = |verdict: &Attestation| {
            if matches!(verdict.reason, Reason::AutoRestart | Reason::TickFailed | Reason::TickNotStarted) {
                false
            } else if subject.proposer.needs_good_tick {
                subject.policy.says_it_works(verdict)
            } else if verdict.class == Some(FaultClass::Environment) {
                // A persona that is only blocked, say by its quota, counts as up. Other subjects do not.
                subject.policy.kind.persona().is_some()
            } else {
                verdict.counts_as_up()
            }
        };
        self.kernel.unit_reading(subject) == Some(UnitReading::Running)
            && !self.kernel.is_crash_looping(subject)
            && self.kernel.quorum_reports(subject, is_up)
            && !self.kernel.quorum_reports(subject, |verdict| verdict.repairable_fault().is_some())
    }

    /// Updates the downtime of each subject that is down or has not yet recovered.
    pub(super) fn track_downtimes(&mut self) {
        if !self.kernel.journal().is_usable() {
            return;
        }
        let is_followed = |subject: &Subject| {
            let downtime = &subject.proposer.downtime;
            downtime.down_since.is_some()
                || downtime.up_since.is_some()
                || subject.awaits_recovery()
                || self.is_down(subject)
        };
        for name in &self.subject_names_where(is_followed) {
            self.track_downtime(name);
        }
    }

    /// Updates since when the subject is down or up. After a recovery, renews its ladder and ends its incident.
    fn track_downtime(&mut self, name: &SubjectName) {
        let now = self.now();
        let subject = self.subject(name);
        let run = subject.episode.incarnation;
        let is_up = self.is_seen_up(subject);
        let is_down = self.is_down(subject);
        let is_excused = self.is_down_by_operator(subject);

        // If the subject fails again while its repair is being judged, a later recovery is not that repair's work.
        if let EpisodeState::Settling { class: class @ FaultClass::Broken, .. } = subject.state
            && self.quorum_reports_not_helped(subject, class, subject.state_since + self.kernel.verdict_ttl())
        {
            self.proposer_state_mut(name).has_step_lost_credit = true;
        }

        let downtime = &mut self.proposer_state_mut(name).downtime;
        let was_up_in_this_run = downtime.up_since.is_some_and(|(_, seen)| seen == run);
        if !is_up {
            downtime.up_since = None;
        } else if !was_up_in_this_run {
            downtime.up_since = Some((now, run));
        }
        if is_excused {
            downtime.down_since = None;
        } else if is_down && downtime.down_since.is_none() {
            downtime.down_since = Some(now);
        }

        if !self.has_recovered(self.subject(name)) {
            return;
        }

        self.proposer_state_mut(name).downtime.predates_warden = false;
        self.end_probation_after_recovery(name);
        self.renew_ladder_after_recovery(name);
        // A persona that runs again may still be blocked, say by its quota.
        if !is_down {
            self.kernel.reset_cool_down_if_recovered(name);
            self.end_incident(name);
            let is_done = !self.subject(name).awaits_recovery();
            let downtime = &mut self.proposer_state_mut(name).downtime;
            downtime.down_since = None;
            if is_done {
                downtime.up_since = None;
            }
        }
    }

    /// Gives a subject that has recovered a new ladder, once no repair of it is being judged.
    fn renew_ladder_after_recovery(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let is_idle = matches!(subject.state, EpisodeState::Healthy | EpisodeState::Suspect | EpisodeState::Held(_));
        let is_being_judged = !is_idle || subject.proposer.probation.is_open();
        if is_being_judged || subject.is_retrying() || self.kernel.runbooks().blocks_ladder(name) {
            return;
        }

        let is_due = subject.needs_new_ladder() || subject.state == EpisodeState::Held(HeldBy::Budget);
        self.proposer_state_mut(name).retries = None;
        if is_due {
            self.end_repair_judgement(name, StateReason::WellAgain);
        }
    }
}
