//! Checks the operator's commands before the kernel applies them, follows up on them, and words the replies.
//!
//! An approval covers one fault, step and incarnation. It lapses when the subject recovers or restarts, or ten minutes
//! after the step could have begun. A fault that awaits approval, and returns within ten minutes of disappearing, keeps
//! its episode number.

use super::{EpisodeState, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::RequestedApproval;
use crate::protocol::evidence::FaultClass;
use crate::protocol::kernel::{AppliedOrder, Hold, ReleaseProof, SAME_FAULT_WINDOW};
use crate::protocol::record::OperatorOrder;
use crate::protocol::types::{EpisodeId, SubjectName};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;

/// Maximum length of `--reason` in bytes. The limit exists because the reason is written to the journal.
const MAX_REASON_BYTES: usize = 1024;

impl<C: StatementCodec> Warden<C> {
    /// Checks that an operator's command can be applied now. An error holds a label from a fixed set, and the message.
    pub(super) fn check_order(&self, order: &OperatorOrder, reason: &str) -> Result<(), (&'static str, String)> {
        if let Some(damage) = &self.kernel.journal().damage {
            return Err(("journal", format!("cannot record the command because the journal is unusable: {damage}")));
        }
        if !self.kernel.journal().is_booted {
            return Err(("starting", "the warden is starting; try again".to_owned()));
        }
        if reason.len() > MAX_REASON_BYTES {
            return Err((
                "reason_too_long",
                format!("--reason is limited to {MAX_REASON_BYTES} bytes, got {}", reason.len()),
            ));
        }

        let check_configured = |subject: &Option<SubjectName>| match subject {
            Some(name) if !self.kernel.subjects().contains_key(name) => {
                let names: Vec<_> = self.kernel.subjects().keys().map(SubjectName::as_str).collect();
                Err(("unknown_subject", format!("unknown subject `{name}`; known subjects: {}", names.join(", "))))
            }
            _ => Ok(()),
        };

        match order {
            // A hold can be released even after its subject was removed from the configuration.
            OperatorOrder::Release { subject } if self.kernel.holds().contains_key(subject) => Ok(()),
            OperatorOrder::Hold { subject, .. } | OperatorOrder::Release { subject } => check_configured(subject),
            OperatorOrder::Approve { episode } if self.kernel.subject_awaiting_approval(*episode).is_some() => Ok(()),
            OperatorOrder::Approve { episode } => Err(("not_waiting", self.not_awaiting_approval_error(*episode))),
            OperatorOrder::Readmit { persona } => match self.kernel.agents().get(persona) {
                None => Err(("unknown_persona", format!("{persona} is not in the roster"))),
                Some(agent) if !agent.is_quarantined => {
                    Err(("not_quarantined", format!("{persona} is not quarantined; there is nothing to readmit")))
                }
                Some(_) => Ok(()),
            },
        }
    }

    /// Updates the proposers' state after the kernel has applied a command. Returns the reply for the operator.
    pub(super) fn complete_order(&mut self, applied: &AppliedOrder) -> String {
        match applied {
            AppliedOrder::Held(subject) => self.describe_hold(subject.as_ref()),
            AppliedOrder::AlreadyHeld(subject, hold) => {
                let held = self.describe_hold(subject.as_ref());
                format!("{held}. An earlier, longer hold stays. Its reason: {}", hold.reason)
            }
            AppliedOrder::Released(release, ended) => {
                let resumed = self.apply_release(release);
                let effects = describe_release_effects(release, ended.as_ref(), &resumed);
                format!("{}. {effects}", self.describe_release(release.subject()))
            }
            AppliedOrder::Approved(episode, None) => self.not_awaiting_approval_error(*episode),
            AppliedOrder::Approved(episode, Some(name)) => {
                self.count_operator_order(name);
                self.enter_state(name, EpisodeState::Suspect, StateReason::Approved);
                format!("episode {episode} of {name} is approved; the repair starts when a quorum votes for it again")
            }
            AppliedOrder::Readmitted(persona) => format!(
                "{persona} is readmitted and can vote again; restart its agent if it has not restarted since the \
                 quarantine"
            ),
        }
    }

    /// The reply to a hold on `subject`, or on all subjects. It warns of a runbook that has already begun.
    fn describe_hold(&self, subject: Option<&SubjectName>) -> String {
        let mut text = match subject {
            Some(name) => format!("{name} is held: it will not be repaired until the hold ends"),
            None => "all subjects are held: nothing will be repaired until the hold ends".to_owned(),
        };
        if let Some(runbook) = self.kernel.runbooks().running_runbook(subject) {
            let name = &runbook.name;
            let subject = &runbook.subject;
            text += &format!(". Runbook {name} has already begun; it will finish, and may then restart {subject}");
        }
        text
    }

    /// Resumes the repairs of each released subject that has no hold of its own, if its ladder or budget was spent.
    /// Returns those subjects.
    fn apply_release(&mut self, release: &ReleaseProof) -> Vec<SubjectName> {
        self.rearm_runbooks_if_safe(|runbook| release.covers(&runbook.subject));

        let mut resumed = Vec::new();
        for name in &self.subject_names_where(|subject| release.covers(&subject.name)) {
            self.note_released_run(name);

            let subject = self.subject(name);
            // A budget can be spent in any state, but only the next fault would make the subject Held.
            let lacks_budget = subject.ledger.allows(&subject.policy.budget, self.kernel.total_uptime()).is_err();
            let needs_new_trial = self.has_used_trial_restart(subject);
            let is_in_repair =
                subject.state != EpisodeState::Healthy && self.ladder_paused_by(subject).is_none() && !needs_new_trial;
            let has_own_hold = self.kernel.hold_on_exactly(Some(name)).is_some();
            let paused_by = if has_own_hold {
                None
            } else if needs_new_trial {
                Some(HeldBy::Ladder)
            } else {
                match self.ladder_paused_by(subject) {
                    None if lacks_budget => Some(HeldBy::Budget),
                    paused_by => paused_by,
                }
            };

            self.kernel.release_budget(release, name, paused_by);
            if needs_new_trial && !has_own_hold {
                self.proposer_state_mut(name).incidents.repairs.has_run_step = false;
            }
            if paused_by.is_some() && !is_in_repair {
                self.resume_repairs(name);
            }
            if paused_by.is_some() && self.check_ladder_budgets(self.subject(name)).is_ok() {
                resumed.push(name.clone());
            }
        }
        resumed
    }

    /// Forgets the subject's failed attempts after a release, and returns it to Healthy unless a step is under way.
    fn resume_repairs(&mut self, name: &SubjectName) {
        self.count_operator_order(name);
        let proposer = self.proposer_state_mut(name);
        proposer.unjudged_step = None;
        proposer.retry_interval_index = 0;
        proposer.downtime.reset();
        // A rollback may run again if the last one succeeded, so forget that success. A release may allow only one
        // repair, which could otherwise be the same rollback every time.
        proposer.was_rolled_back = false;

        // A retry that has begun is finished first.
        if !self.subject(name).state.is_committed() {
            self.proposer_state_mut(name).retries = None;
            self.start_episode(name);
            self.enter_state(name, EpisodeState::Healthy, StateReason::Released);
        }
    }

    /// The reply to a release of one subject, or of all if `released` is `None`. It names any hold or limit that
    /// remains.
    fn describe_release(&self, released: Option<&SubjectName>) -> String {
        let names = self.kernel.subjects().keys().filter(|name| self.kernel.hold_on_exactly(Some(name)).is_some());
        let still_held: Vec<_> = names.map(SubjectName::as_str).collect();

        match released {
            Some(name) if !self.kernel.subjects().contains_key(name) => {
                format!("{name} is released; it is no longer configured")
            }
            _ if self.kernel.fleet_hold().is_some() => {
                "released on this node, but the fleet is on hold; end that with `zeta-bft fleet release`".to_owned()
            }
            Some(name) if self.kernel.hold_on(name).is_some() => {
                format!(
                    "{name} is released, but the hold on all subjects still applies; end it with `zeta-bft release \
                     --all`"
                )
            }
            Some(name) => match self.check_ladder_budgets(self.subject(name)) {
                Ok(()) => format!("{name} is released"),
                Err(spent) => {
                    format!("{name} is released, but {spent}; `zeta-bft release --all` resets the daily limits")
                }
            },
            None if still_held.is_empty() => "all subjects are released".to_owned(),
            None => {
                let names = still_held.join(", ");
                format!("all subjects are released, except those with their own hold: {names}. Release each by name")
            }
        }
    }

    /// The error message for approving an outdated episode ID. It lists the pending approvals, because a newer fault
    /// may have replaced the one that the operator meant.
    fn not_awaiting_approval_error(&self, episode: EpisodeId) -> String {
        let waiting = self.subjects().filter(|subject| matches!(subject.state, EpisodeState::AwaitingApproval { .. }));
        let waiting: Vec<_> =
            waiting.map(|subject| format!("{} (episode {})", subject.name, subject.episode.id)).collect();
        let others = if waiting.is_empty() {
            "no approval is pending".to_owned()
        } else {
            format!("pending: {}", waiting.join(", "))
        };
        format!("episode {episode} is not awaiting approval; {others}")
    }

    /// Operators approve a repair by episode ID, so an ID must stand for only one request. This starts a new episode if
    /// the operator was already asked to approve a different fault or step under the current episode ID. A unit in a
    /// crash loop keeps its episode ID.
    ///
    /// Pages are rate-limited, so the operator may miss the new ID and try to approve an outdated one: see
    /// [`Self::not_awaiting_approval_error`].
    pub(super) fn assign_approval_episode(&mut self, name: &SubjectName, class: FaultClass) {
        let now = self.now();
        let subject = self.subject(name);
        let earlier = subject.proposer.approval_request.filter(|asked| asked.episode == subject.episode.id);
        let is_same = |asked: RequestedApproval| {
            (asked.class, asked.rung) == (class, subject.episode.rung)
                && now.saturating_since(asked.until) < SAME_FAULT_WINDOW
        };
        if earlier.is_some_and(|asked| !is_same(asked)) {
            self.start_episode(name);
        }

        let episode = self.subject(name).episode.id;
        let rung = self.subject(name).episode.rung;
        self.proposer_state_mut(name).approval_request = Some(RequestedApproval { episode, class, rung, until: now });
    }
}

/// Says what a release has changed: the repairs that were `resumed`, the daily limits, and the hold that it `ended`.
fn describe_release_effects(release: &ReleaseProof, ended: Option<&Hold>, resumed: &[SubjectName]) -> String {
    let mut effects = Vec::new();
    if !resumed.is_empty() {
        let names = Vec::from_iter(resumed.iter().map(SubjectName::as_str)).join(", ");
        effects.push(format!("The halted repairs of {names} resume"));
    }
    if release.subject().is_none() {
        effects.push("The daily limits are reset".to_owned());
    }
    if let Some(hold) = ended {
        effects.push(format!("That ended the hold: {}", hold.reason));
    }

    if effects.is_empty() {
        return "It had no hold of its own, and no repair resumes".to_owned();
    }
    effects.join(". ")
}
