//! The operator's commands: hold, release, approve and readmit. A hold overrides any quorum.
//!
//! Each command is written to the journal with its user and reason. The reply is sent once the record is on disk.

use super::{Answer, Deferred, PlacedHold, Recovered, ReplyTo, State, Subject, Warden, WardenEffect};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Approved, Asked};
use crate::protocol::evidence::{FaultClass, UnitReading};
use crate::protocol::ladder::BudgetSpent;
use crate::protocol::markers::Holder;
use crate::protocol::record::{Forgiveness, OperatorOrder, Record};
use crate::protocol::types::{EpisodeId, PersonaId, SessionIncarnation, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use std::collections::BTreeMap;
use std::time::Duration;

/// A hold that has not been released.
#[derive(Clone, Debug, Hash)]
pub(super) struct Hold {
    pub(super) by: Holder,
    pub(super) reason: String,
    /// The end time shown to the operator, in seconds of Unix time; `None` means until released.
    pub(super) until: Option<u64>,
    /// When the hold ends, on `CLOCK_BOOTTIME`. That clock is used because the wall clock may be changed during the
    /// hold.
    pub(super) ends: Option<Timestamp>,
    /// Whether the hold was restored from the journal or set by the fleet. Such a hold also ends when the wall clock
    /// reaches `until`, because only that clock counts the time that the node was off. The clock is read at every
    /// check, not just at start-up, because a node without a battery-backed clock has the wrong time for a while after
    /// boot.
    pub(super) recovered: bool,
}

impl Hold {
    /// Whether the hold still applies. `wall_ms` is Unix time in milliseconds.
    pub(super) fn is_in_force(&self, now: Timestamp, wall_ms: u64) -> bool {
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

/// An operator's approval, or a request for one, still applies if the fault returns within this time. In a crash loop,
/// the fault briefly disappears each time systemd restarts the unit.
const SAME_FAULT_WINDOW: Duration = Duration::from_secs(600);

/// Maximum length of `--reason` in bytes. The limit exists because the reason is written to the journal.
const MAX_REASON: usize = 1024;

impl<C: StatementCodec> Warden<C> {
    /// The hold that applies to a subject, if any.
    pub(super) fn hold_on(&self, name: &SubjectName) -> Option<&Hold> {
        self.local_hold_on(name).or_else(|| self.fleet_hold())
    }

    /// Like [`Self::hold_on`], but ignores the fleet hold. The fleet hold is unsigned, so it may pause repairs but must
    /// not silence pages.
    pub(super) fn local_hold_on(&self, name: &SubjectName) -> Option<&Hold> {
        let in_force = |hold: &&Hold| hold.is_in_force(self.now, self.wall_ms);
        let of_subject = self.holds.get(&Some(name.clone())).filter(in_force);
        of_subject.or_else(|| self.holds.get(&None).filter(in_force))
    }

    pub(super) fn handle_order(&mut self, uid: u32, order: OperatorOrder, reason: String, reply: ReplyTo) {
        let refusal = if let Some(damage) = &self.damage {
            Some(("journal", format!("cannot record the command because the journal is unusable: {damage}")))
        } else if !self.booted {
            Some(("starting", "the warden is starting; try again".to_owned()))
        } else if reason.len() > MAX_REASON {
            Some(("reason_too_long", format!("--reason is limited to {MAX_REASON} bytes, got {}", reason.len())))
        } else {
            self.check_order(&order).err()
        };
        if let Some((label, text)) = refusal {
            let answer = Answer::Refused { reason: label, text };
            self.out.push(WardenEffect::Reply { to: reply, answer });
            return;
        }

        let wall = self.wall_ms / 1000;
        let forgiveness = self.forgiveness(&order);
        let record = Record::Operator { uid, order: order.clone(), reason: reason.clone(), wall, forgiveness };
        self.append(record);

        let text = match order {
            OperatorOrder::Hold { subject, until } => self.hold(uid, subject, until, reason),
            OperatorOrder::Release { subject } => self.release(subject.as_ref()),
            OperatorOrder::Approve { episode } => self.approve(episode),
            OperatorOrder::Readmit { persona } => self.readmit(&persona, forgiveness.unwrap_or_default()),
        };
        // Reply only once every record that the command wrote is on disk.
        self.after_sync.push_back((self.head.seq, Deferred::Reply { to: reply, answer: Answer::Done(text) }));
    }

    fn check_order(&self, order: &OperatorOrder) -> Result<(), (&'static str, String)> {
        let known = |subject: &Option<SubjectName>| match subject {
            Some(name) if !self.subjects.contains_key(name) => {
                let names: Vec<_> = self.subjects.keys().map(SubjectName::as_str).collect();
                Err(("unknown_subject", format!("unknown subject `{name}`; known subjects: {}", names.join(", "))))
            }
            _ => Ok(()),
        };

        match order {
            // A hold can be released even after its subject was removed from the configuration.
            OperatorOrder::Release { subject } if self.holds.contains_key(subject) => Ok(()),
            OperatorOrder::Hold { subject, .. } | OperatorOrder::Release { subject } => known(subject),
            OperatorOrder::Approve { episode } => {
                let waits = self.subjects.values().any(|subject| {
                    subject.episode.id == *episode && matches!(subject.state, State::AwaitingApproval { .. })
                });
                if waits { Ok(()) } else { Err(("not_waiting", self.not_waiting_error(*episode))) }
            }
            OperatorOrder::Readmit { persona } => match self.agents.get(persona) {
                None => Err(("unknown_persona", format!("{persona} is not in the roster"))),
                Some(agent) if !agent.quarantined => {
                    Err(("not_quarantined", format!("{persona} is not quarantined; there is nothing to readmit")))
                }
                Some(_) => Ok(()),
            },
        }
    }

    pub(super) fn hold(
        &mut self,
        uid: u32,
        subject: Option<SubjectName>,
        until: Option<u64>,
        reason: String,
    ) -> String {
        let mut text = match &subject {
            Some(name) => format!("{name} is held: it will not be repaired until the hold ends"),
            None => "all subjects are held: nothing will be repaired until the hold ends".to_owned(),
        };
        if let Some(runbook) = self.runbooks.running(subject.as_ref()) {
            let name = &runbook.name;
            let subject = &runbook.subject;
            text += &format!(". Runbook {name} has already begun; it will finish, and may then restart {subject}");
        }
        let ends = until.map(|until| self.now + time_until(until, self.wall_ms));
        self.holds.insert(subject, Hold { by: Holder::User { uid }, reason, until, ends, recovered: false });
        text
    }

    /// Ends the hold on the subject `which`, and resumes its repairs if its ladder or budget was spent. `None` ends the
    /// node-wide hold, resets the daily limits, and resumes every subject that has no hold of its own.
    fn release(&mut self, which: Option<&SubjectName>) -> String {
        self.holds.remove(&which.cloned());
        self.runbooks.release(which);

        let accumulated = self.accumulated();
        if which.is_none() {
            self.node.begin_day(accumulated);
            self.journal_node();
        }

        let names = self.subjects.keys().filter(|name| which.is_none_or(|wanted| wanted == *name));
        let names: Vec<_> = names.cloned().collect();
        let mut still_held = Vec::new();
        for name in &names {
            let own_hold = self.holds.get(&Some(name.clone()));
            if own_hold.is_some_and(|hold| hold.is_in_force(self.now, self.wall_ms)) {
                still_held.push(name.as_str());
            }
            self.note_release(name);

            let subject = &self.subjects[name];
            // A subject that has recovered is no longer Held, but its budget may still be spent.
            let lacks_budget =
                subject.state == State::Healthy && subject.ledger.allows(&subject.policy.budget, accumulated).is_err();
            let paused_by = self.paused_by(subject).or(lacks_budget.then_some(HeldBy::Budget));
            let held = paused_by.is_some() && still_held.last() != Some(&name.as_str());

            let subject = self.subjects.get_mut(name).expect("the name was just listed");
            if held {
                match paused_by {
                    Some(HeldBy::Budget) => subject.ledger.release_budget(accumulated),
                    _ => subject.ledger.release(accumulated),
                }
                subject.unjudged = None;
                // A rollback may run again if the last one succeeded, so forget that success. A release may allow only
                // one repair, which could otherwise be the same rollback every time.
                self.restored.remove(name);
            } else if which.is_none() {
                subject.ledger.begin_day(accumulated);
            } else {
                continue;
            }

            self.journal_ledger(name);
            if held {
                self.downtime_mut(name).start_over();
                self.note_order(name);
            }
            // A retry that has begun is finished first.
            if held && !self.subjects[name].state.is_committed() {
                self.retries.remove(name);
                self.new_episode(name);
                self.enter(name, State::Healthy, "released");
            }
        }

        match which {
            Some(name) if names.is_empty() => format!("{name} is released; it is no longer configured"),
            _ if self.fleet_hold().is_some() => {
                "released on this node, but the fleet is on hold; end that with `zeta-bft fleet release`".to_owned()
            }
            Some(name) if self.hold_on(name).is_some() => {
                format!(
                    "{name} is released, but the hold on all subjects still applies; end it with `zeta-bft release \
                     --all`"
                )
            }
            Some(name) => match self.budget_allows(&self.subjects[name]) {
                Ok(()) => format!("{name} is released"),
                Err(spent @ BudgetSpent::Subject { .. }) => format!("{name} is released, but {spent}"),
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

    fn approve(&mut self, episode: EpisodeId) -> String {
        let waiting = self
            .subjects
            .values()
            .find(|subject| subject.episode.id == episode && matches!(subject.state, State::AwaitingApproval { .. }));
        let Some(name) = waiting.map(|subject| subject.name.clone()) else { return String::new() };
        // Discard the votes from before the approval. Agents that still see the fault will vote again.
        self.new_round(&name);
        let cool_down = self.subjects[&name].ledger.cool_down_left(self.accumulated());
        let has_ended = matches!(self.reading(&self.subjects[&name]), Some(UnitReading::Crashed(_)));
        if let Some(subject) = self.subjects.get_mut(&name)
            && let State::AwaitingApproval { class, .. } = subject.state
        {
            // If the hung process has exited in the meantime, apply the approval to the crash.
            let class = if has_ended { FaultClass::Crash } else { class };
            subject.approved =
                Some(Approved { class, rung: subject.episode.rung, until: self.now + cool_down + SAME_FAULT_WINDOW });
        }
        self.note_order(&name);
        self.enter(&name, State::Suspect, "approved");
        format!("episode {episode} of {name} is approved; the repair starts when a quorum votes for it again")
    }

    /// Whether the operator approved the current step for this fault.
    pub(super) fn is_approved(&self, subject: &Subject, class: FaultClass) -> bool {
        let holds = |approved: Approved| {
            (approved.class, approved.rung) == (class, subject.episode.rung) && self.now < approved.until
        };
        subject.approved.is_some_and(holds)
    }

    /// Keeps an operator's approval of a repair from expiring while a quorum still reports the fault. The repair may
    /// have to wait for a long tick to end.
    pub(super) fn extend_approvals(&mut self) {
        let lasts = |subject: &Subject| {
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

    /// The error message for approving an outdated episode ID. It lists the pending approvals, because a newer fault
    /// may have replaced the one that the operator meant.
    fn not_waiting_error(&self, episode: EpisodeId) -> String {
        let waiting = self.subjects.values().filter(|subject| matches!(subject.state, State::AwaitingApproval { .. }));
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
    /// [`Self::not_waiting_error`].
    pub(super) fn assign_approval_id(&mut self, name: &SubjectName, class: FaultClass) {
        let now = self.now;
        let subject = &self.subjects[name];
        let earlier = subject.asked.filter(|asked| asked.episode == subject.episode.id);
        let is_same = |asked: Asked| {
            (asked.class, asked.rung) == (class, subject.episode.rung)
                && now.saturating_since(asked.until) < SAME_FAULT_WINDOW
        };
        if earlier.is_some_and(|asked| !is_same(asked)) {
            self.new_episode(name);
        }
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        let episode = subject.episode.id;
        let rung = subject.episode.rung;
        subject.asked = Some(Asked { episode, class, rung, until: now });
    }

    /// If `order` readmits a quarantined agent, returns which of its past equivocations stop counting.
    fn forgiveness(&self, order: &OperatorOrder) -> Option<Forgiveness> {
        let OperatorOrder::Readmit { persona } = order else { return None };
        let next = SessionIncarnation::new(self.instance, self.sessions_opened.saturating_add(1));
        Some(self.agents.get(persona)?.forgiven_from(next))
    }

    fn readmit(&mut self, persona: &PersonaId, forgiven: Forgiveness) -> String {
        if let Some(agent) = self.agents.get_mut(persona) {
            agent.readmit(forgiven);
        }
        self.raise_set_epoch();
        format!(
            "{persona} is readmitted and can vote again; restart its agent if it has not restarted since the \
             quarantine"
        )
    }
}
