//! The pages about a subject that stays down. Each says what is being tried, or that a person must act.

use super::pages::Problem;
use super::retries::Outlook;
use super::{PageCause, State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Reason, UnitReading};
use crate::protocol::ladder::BudgetSpent;
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::types::SubjectName;
use crate::protocol::view::HeldBy;

impl<C: StatementCodec> Warden<C> {
    /// The page about a spent ladder or budget.
    pub(super) fn paused_repairs(&self, subject: &Subject) -> Option<Problem> {
        let name = &subject.name;
        let paused_by = self.paused_by(subject)?;
        if self.has_recovered(name) || self.now < self.downtimes[name].quiet_until {
            return None;
        }
        let spent = self.budget_allows(subject).err();
        let (cause, why) = match paused_by {
            HeldBy::Budget => (PageCause::BudgetSpent, spent?.to_string()),
            _ => (PageCause::LadderSpent, "no repair step is left".to_owned()),
        };

        let must_act = |spent| {
            let is_shared = matches!(spent, Some(BudgetSpent::Node { .. } | BudgetSpent::Vendor { .. }));
            let which = if is_shared { "--all" } else { name.as_str() };
            format!("A person must act: fix the cause, then run `zeta-bft release {which}`. ")
        };
        let next = match self.outlook(subject) {
            _ if self.expects_runbook(name) => String::new(),
            Outlook::Retry(_) if subject.is_failed() || !self.is_crash_looping(subject) => {
                "A restart is retried at growing intervals of up to an hour, unless you hold it. ".to_owned()
            }
            Outlook::Retry(_) | Outlook::SystemdRestarts(_) => "systemd keeps restarting it. ".to_owned(),
            Outlook::Refill(_) => "Repairs continue at the next refill. ".to_owned(),
            Outlook::NoBudget(limit @ BudgetSpent::Node { spent, .. }) if spent < self.policy.node_per_day => format!(
                "No restart is retried: {spent} of the node's {} daily repairs are used, and the rest is kept for new \
                 faults. {}",
                self.policy.node_per_day,
                must_act(Some(limit))
            ),
            Outlook::NoBudget(limit) if paused_by == HeldBy::Ladder || Some(limit) != spent => {
                format!("No restart is retried: {limit}. {}", must_act(Some(limit)))
            }
            Outlook::NoBudget(_) | Outlook::NeedsOperator => must_act(spent),
        };
        Some((cause, name.clone(), format!("{why}. {next}See `zeta-bft explain {name}`")))
    }

    /// Sends the page of [`Self::paused_repairs`]. It goes out early if a limit has ended what the last one promised.
    pub(super) fn page_for_pause(&mut self, cause: PageCause, name: &SubjectName, text: &str) {
        let subject = &self.subjects[name];
        let outlook = self.outlook(subject);
        let promises_repair = self.expects_runbook(name) || outlook.next_attempt().is_some();
        let lacks_retry = matches!((&subject.state, outlook), (State::Held(_), Outlook::NoBudget(_)))
            && (self.quorum_wants_retry(subject) || self.has_crashed(subject));
        if lacks_retry && !promises_repair && self.downtimes[name].promised_repair {
            self.lift_page_limit(cause, Some(name));
        }

        if self.is_page_due(cause, Some(name)) {
            self.downtime_mut(name).promised_repair = promises_repair;
            self.page(cause, Some(name), text);
        }
    }

    /// The page about a subject that stays down, for when no other page covers it.
    pub(super) fn lasting_downtime(&self, subject: &Subject) -> Option<Problem> {
        let name = &subject.name;
        let since = self.unproven_since(name)?;
        // The page about the paused repairs is about to report the same crash loop.
        let awaits_other_page = self.paused_by(subject).is_some() && self.now < self.downtimes[name].quiet_until;
        let (cause, text) = if self.has_lasting_crash_loop(subject) && !awaits_other_page {
            let restarts = subject.unit?.restarts;
            (PageCause::CrashLoop, format!("systemd has restarted it {restarts} times"))
        } else if self.is_overdue(name) {
            (PageCause::StillDown, self.progress(subject).unwrap_or_else(|| "Runbooks have taken over".to_owned()))
        } else {
            return None;
        };

        // A problem that shows only between two restarts is paged again a little late, hence the extra interval.
        // `unconfirmed` is only a warning, and does not say that the subject is down.
        let is_covered = self.pages.iter().any(|((other, about), at)| {
            ![cause, PageCause::Unconfirmed].contains(other)
                && about.as_ref() == Some(name)
                && *at >= since
                && self.now < *at + self.policy.timing.page_interval * 2
        });
        (!is_covered || self.is_page_outdated(cause, name)).then(|| (cause, name.clone(), text))
    }

    /// What the ladder is doing about the subject. `None` if a runbook has taken over.
    fn progress(&self, subject: &Subject) -> Option<String> {
        let step =
            subject.policy.ladder.get(subject.episode.rung.0 as usize).map_or("repair", |step| step.action.name());
        let reading = self.reading(subject);
        if let Some(explanation) = self.explanation(subject).filter(|_| !self.expects_runbook(&subject.name)) {
            let action = if explanation.needs_person { ". A person must act" } else { "" };
            return Some(format!("Cause: {}{action}", explanation.text));
        }

        Some(match subject.state {
            _ if reading == Some(UnitReading::Operator(Reason::Dependency)) => {
                "A dependency or condition of its unit failed. A person must act: fix that, then start it".to_owned()
            }
            _ if reading == Some(UnitReading::Operator(Reason::Exited)) => {
                "It is not running, although it was not stopped. A person must act".to_owned()
            }
            _ if reading == Some(UnitReading::Operator(Reason::NotFound)) => {
                let is_persona = matches!(subject.policy.kind, SubjectKind::Wrapper(_));
                let other = if is_persona { ", or does not run `zeta-bft wrap`" } else { "" };
                format!("Its unit {} does not exist{other}. A person must act", subject.policy.unit)
            }
            _ if self.expects_runbook(&subject.name) => return None,
            _ if self.policy.mode == Mode::Observe => "This node is in observe mode. A person must act".to_owned(),
            _ if self.fleet_hold().is_some() => "The fleet is on hold. A person must act".to_owned(),
            _ if self.awaits_slot(subject) => "Its repair is waiting for a fleet slot".to_owned(),
            State::Certified(_) => format!("A {step} step is waiting for the cool-down or for another repair"),
            State::Acting(_) | State::Reconciling { .. } => format!("A {step} step is running"),
            State::Settling { .. } | State::Unconfirmed { .. } => format!("A {step} step ran, and may still help"),
            State::Suspect | State::Challenged(_) => format!("A {step} step is waiting for votes"),
            _ if self.is_activating(subject) => {
                "Its unit is still starting. A person must act if this lasts".to_owned()
            }
            _ if subject.policy.kind == SubjectKind::Unit
                && self.quorum_reports(subject, |it| it.reason == Reason::Grace) =>
            {
                "Its probe has not passed since it started. A person must act if this lasts".to_owned()
            }
            _ => "None is under way. A person must act if this lasts".to_owned(),
        })
    }
}
