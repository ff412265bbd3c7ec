//! Decides when the warden pages the operator.
//!
//! * A problem that needs an operator is paged again every `page_interval`, because a page can be lost or forgotten. An
//!   operator's hold on the subject silences these pages.
//! * Other events are paged when they occur, but at most once per `page_interval` for each cause and subject.
//! * The text of a page about a subject that is down says what is done about it. The daemon adds the headline.
//! * A different fault does not wait for that interval: see [`super::news`]. The daemon can also reset the rate limit
//!   when a problem recurs: see [`super::causes`].

use super::deadline::minutes;
use super::{Page, PageCause, State, Subject, VOTABLE, Warden, WardenEffect};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Accused, Fruitless};
use crate::protocol::evidence::{Attestation, FaultClass, Reason, UnitReading, is_intended};
use crate::protocol::policy::{Mode, SubjectKind, page_after};
use crate::protocol::types::{PersonaId, SubjectName};
use std::time::Duration;

/// How long voters may disagree before the operator is paged. Brief disagreement is normal, because a voter may probe
/// later than the others or may have just started.
const MAX_DISAGREEMENT: Duration = Duration::from_secs(60);
/// After this long without a DOWN report, earlier reports are forgotten.
pub(super) const FORGET_REPORTS_AFTER: Duration = Duration::from_secs(60);

/// Page once this many quorums in a row have voted for a repair without one being carried out.
const MAX_FRUITLESS_QUORUMS: u32 = 3;

/// The causes that report how a repair ended. After a release, they are about a new attempt.
const REPAIR_RESULTS: [PageCause; 6] = [
    PageCause::LadderSpent,
    PageCause::BudgetSpent,
    PageCause::LadderPage,
    PageCause::Unconfirmed,
    PageCause::LeftStopped,
    PageCause::CopiedAside,
];
/// The causes that report a subject's fault, as a request to approve a runbook for it also does.
const FAULTS: [PageCause; 7] = [
    PageCause::LadderSpent,
    PageCause::BudgetSpent,
    PageCause::Environment,
    PageCause::WantsHuman,
    PageCause::Failing,
    PageCause::CrashLoop,
    PageCause::StillDown,
];

/// A page's cause, subject and text.
pub(super) type Problem = (PageCause, SubjectName, String);

impl<C: StatementCodec> Warden<C> {
    /// Pages, at most once per `page_interval` for each cause and subject.
    pub(super) fn page(&mut self, cause: PageCause, subject: Option<&SubjectName>, text: &str) {
        if !self.is_page_due(cause, subject) {
            return;
        }
        self.pages.insert((cause, subject.cloned()), self.now);
        if let Some(name) = subject {
            self.note_page(cause, name);
        }
        self.out.push(WardenEffect::Page(Page { cause, subject: subject.cloned(), text: text.to_owned() }));
    }

    pub(super) fn is_page_due(&self, cause: PageCause, subject: Option<&SubjectName>) -> bool {
        let last = self.pages.get(&(cause, subject.cloned()));
        last.is_none_or(|last| self.now.saturating_since(*last) >= self.policy.timing.page_interval)
            || subject.is_some_and(|name| self.has_news(cause, name))
    }

    /// After a release, lets the new repairs of a subject, or of all, page at once. A page about a problem that the
    /// release does not change keeps its rate limit.
    pub(super) fn expect_new_repairs(&mut self, which: Option<&SubjectName>) {
        self.pages.retain(|(cause, name), _| {
            let Some(subject) = name.as_ref().and_then(|name| self.subjects.get(name)) else { return true };
            let asks_anew =
                *cause == PageCause::ApprovalWanted && !matches!(subject.state, State::AwaitingApproval { .. });
            let is_released = which.is_none_or(|released| *released == subject.name);
            !(is_released && (asks_anew || REPAIR_RESULTS.contains(cause)))
        });
    }

    /// Pages for every problem that still needs an operator. Every heartbeat triggers this check, so no timer is
    /// needed.
    pub(super) fn page_for_ongoing_problems(&mut self) {
        if let Some(damage) = &self.damage {
            let text = format!("all repairs are paused because the journal is unusable: {damage}");
            return self.page(PageCause::Journal, None, &text);
        }
        if let Some(text) = self.journal_stall() {
            self.page(PageCause::JournalWaits, None, &text);
        }
        if !self.booted {
            return;
        }
        let problems: Vec<_> = self.ongoing_problems().collect();
        for ((cause, name, text), _) in problems {
            if self.local_hold_on(&name).is_some() || (FAULTS.contains(&cause) && self.approval_reports_fault(&name)) {
                continue;
            }
            let waits = !matches!(cause, PageCause::Equivocation | PageCause::NoVote) && self.expects_runbook(&name);
            if waits && !self.is_overdue(&name) && !self.is_page_outdated(cause, &name) {
                continue;
            }

            let text = if waits { format!("{text}. {}", self.runbook_progress(&name)) } else { text };
            if matches!(cause, PageCause::LadderSpent | PageCause::BudgetSpent) {
                self.page_for_pause(cause, &name, &text);
            } else {
                self.page(cause, Some(&name), &text);
            }
        }
    }

    /// The subjects' ongoing problems, each with its [`Reason`] code if a quorum of agents reports the same one.
    pub(super) fn ongoing_problems(&self) -> impl Iterator<Item = (Problem, Option<Reason>)> {
        let problems = self
            .waiting_for_operator()
            .chain(self.agents_without_vote())
            .chain(self.faults_without_quorum())
            .chain(self.observe_mode_faults())
            .chain(self.restrained_faults())
            .chain(self.runbook_offers());
        let mut problems: Vec<_> = problems.map(|problem| (problem, None)).chain(self.unrepairable_faults()).collect();

        for subject in self.subjects.values() {
            if problems.iter().all(|((_, name, _), _)| *name != subject.name) {
                problems.extend(self.lasting_downtime(subject).map(|problem| (problem, None)));
            }
        }
        problems.into_iter()
    }

    /// Why the journal cannot be written, or `None` if it can. No repair runs while the journal is unwritable.
    pub fn journal_trouble(&self) -> Option<String> {
        self.damage.clone().or_else(|| self.journal_stall())
    }

    /// Describes a journal write that is stuck without an error, if there is one.
    pub(super) fn journal_stall(&self) -> Option<String> {
        let pending_for = self.now.saturating_since(self.unsynced?);
        (pending_for >= self.policy.timing.act_timeout).then(|| {
            let seconds = pending_for.as_secs();
            format!("a journal write has been pending for {seconds} s; repairs wait for it. Check the disk")
        })
    }

    /// Subjects that wait for an operator's decision. Units that the operator stopped are left out.
    fn waiting_for_operator(&self) -> impl Iterator<Item = Problem> {
        let stopped = |subject: &&Subject| matches!(self.reading(subject), Some(UnitReading::Operator(_)));
        self.subjects.values().filter(move |subject| !stopped(subject)).filter_map(|subject| {
            let name = &subject.name;
            let State::AwaitingApproval { .. } = subject.state else { return self.paused_repairs(subject) };
            let text = format!("the repair of {name} needs approval: zeta-bft approve {}", subject.episode.id);
            Some((PageCause::ApprovalWanted, name.clone(), text))
        })
    }

    /// Lists the confirmed faults that go unrepaired because the node is in observe mode. Faults of agents are left
    /// out: systemd restarts an agent, and the separate `no_vote` page reports one that stays down.
    fn observe_mode_faults(&self) -> impl Iterator<Item = Problem> {
        let is_observed = |subject: &&Subject| {
            self.policy.mode == Mode::Observe
                && !matches!(subject.policy.kind, SubjectKind::Agent(_))
                && !self.quorum_reports_unexplained(subject)
        };

        self.subjects.values().filter(is_observed).filter_map(|subject| {
            let name = &subject.name;
            let reading = self.reading(subject)?;

            let is_certified = |class| {
                matches!(&subject.state, State::Certified(certified) if certified.class == class)
                    || self.is_already_recorded(subject, class)
            };
            let lasts = |class| match class {
                FaultClass::Crash => matches!(reading, UnitReading::Crashed(_)),
                _ => Self::may_be_unwell(subject, Some(reading)) && self.quorum_reports_down(subject, class),
            };

            let is_down = VOTABLE.into_iter().any(|class| is_certified(class) && lasts(class));
            is_down.then(|| (PageCause::Failing, name.clone(), "none, because this node is in observe mode".to_owned()))
        })
    }

    /// The faults whose repair would do harm. A service that may be only busy is left to the clock.
    fn restrained_faults(&self) -> impl Iterator<Item = Problem> {
        self.subjects.values().filter(|subject| !self.is_excused(subject)).filter_map(|subject| {
            let restraint = self.active_restraint(subject).filter(|it| !it.may_pass())?;
            let name = &subject.name;
            let text =
                format!("{name} is not working: {}. A person must act", self.restrained(subject, restraint).text);
            Some((PageCause::WantsHuman, name.clone(), text))
        })
    }

    fn agents_without_vote(&self) -> impl Iterator<Item = Problem> {
        self.agents.iter().filter_map(|(persona, agent)| {
            let subject = SubjectName::agent(persona);
            if agent.quarantined {
                let text = format!(
                    "{persona} signed two conflicting statements and has no vote until `zeta-bft readmit \
                     {persona}`"
                );
                return Some((PageCause::Equivocation, subject, text));
            }
            let absence = self.now.saturating_since(agent.counted_at);
            (absence >= page_after(&self.policy.timing)).then(|| {
                let view = self.view(self.now);
                let is_agent = |name| matches!(self.subjects[name].policy.kind, SubjectKind::Agent(_));
                let stuck = view.subjects.iter().filter(|it| it.margin < 0 && !is_agent(&it.subject));
                let stuck: Vec<_> = stuck.map(|it| it.subject.as_str()).collect();
                let effect = match &stuck[..] {
                    [] => "which can block repairs".to_owned(),
                    names => format!("so {} cannot be repaired", names.join(", ")),
                };
                let absence = minutes(absence);
                let text = format!(
                    "the agent of {persona} has been unable to vote for {absence}, {effect}. See `zeta-bft quorum`"
                );
                (PageCause::NoVote, subject, text)
            })
        })
    }

    /// Suppresses the `no_vote` page for agents that the operator stopped. Also suppresses it for quarantined agents,
    /// which have their own page.
    pub(super) fn excuse_absent_agents(&mut self) {
        let stopped = |persona: &PersonaId| {
            let subject = self.subjects.get(&SubjectName::agent(persona));
            subject.and_then(|subject| self.reading(subject)).is_some_and(is_intended)
        };
        let excused: Vec<_> =
            self.agents.iter().map(|(persona, agent)| agent.quarantined || stopped(persona)).collect();
        for (agent, excused) in self.agents.values_mut().zip(excused) {
            if excused {
                agent.counted_at = self.now;
            }
        }
    }

    /// Tracks how long each subject has been reported down without a repair.
    ///
    /// This time resets when the subject answers a challenge and a quorum reports it UP. Short healthy gaps, as in a
    /// crash loop, do not reset it. Time while HANG and BROKEN repairs are paused is not counted.
    pub(super) fn count_accusations(&mut self) {
        let now = self.now;
        let ttl = self.verdict_ttl();
        let up_vendors = |subject: &Subject| {
            let answered = subject.accused.is_some_and(|accused| accused.answered);
            if answered { self.vendors_reporting(subject, Attestation::counts_as_up).len() } else { 0 }
        };
        let seen = self.subjects.values().map(|subject| (up_vendors(subject), self.is_accused_now(subject)));
        let seen: Vec<_> = seen.collect();

        let q = self.roster.q();
        for (subject, (up_vendors, accused)) in self.subjects.values_mut().zip(seen) {
            subject.accused = subject
                .accused
                .filter(|known| up_vendors < q && now.saturating_since(known.until) < FORGET_REPORTS_AFTER);
            if let Some(accused) = subject.accused.as_mut().filter(|_| up_vendors > 0) {
                accused.fruitless = None;
            }

            let Some(at_once) = accused else { continue };
            let known = subject.accused.unwrap_or(Accused { until: now, ..Accused::default() });
            let since = Some(now.saturating_since(known.until)).filter(|since| *since <= ttl).unwrap_or_default();
            let at_once = if at_once { since } else { Duration::ZERO };
            let lasted = known.lasted + since;
            let at_once = known.at_once + at_once;
            subject.accused = Some(Accused { lasted, at_once, until: now, ..known });
        }
    }

    /// Classifies a reported but unrepaired fault, to decide how soon to page about it. Returns `Some(false)` if it is
    /// only failing ticks, which page later, and `Some(true)` for any other fault. Returns `None` if the subject is not
    /// waiting for a repair, or if its HANG and BROKEN repairs are paused.
    fn is_accused_now(&self, subject: &Subject) -> Option<bool> {
        let is_collecting_votes = matches!(subject.state, State::Suspect | State::Challenged(_) | State::Certified(_));
        let is_crash_or_hang =
            |verdict: &Attestation| matches!(verdict.repairable_fault(), Some(FaultClass::Crash | FaultClass::Hang));
        let has_ticks = matches!(subject.policy.kind, SubjectKind::Wrapper(_));
        (is_collecting_votes && !self.is_frozen(subject))
            .then(|| !has_ticks || !self.vendors_reporting(subject, is_crash_or_hang).is_empty())
    }

    /// Finds the faults that agents keep reporting but that get no repair, so that the operator can be paged. The
    /// warden never lowers the quorum to force a repair, because the reporting agents may be the faulty party.
    fn faults_without_quorum(&self) -> impl Iterator<Item = Problem> {
        self.subjects.values().filter_map(|subject| {
            let name = &subject.name;
            let accused = subject.accused?;
            let patience = MAX_DISAGREEMENT + subject.ledger.cool_down();
            let lasts = accused.at_once >= patience || accused.lasted >= patience + self.policy.timing.tick_limit;
            if accused.until != self.now || !lasts || self.awaits_slot(subject) || self.is_retrying(name) {
                return None;
            }

            let recent = accused.fruitless.filter(|(_, at, _)| self.now.saturating_since(*at) < patience);
            let agreed = matches!(subject.state, State::Certified(_))
                || VOTABLE.iter().any(|class| self.quorum_reports_down(subject, *class));
            let fruitless = match recent {
                Some((fruitless, _, times)) if agreed && times >= MAX_FRUITLESS_QUORUMS => Some(fruitless),
                // A recent quorum led to no repair, but do not page yet. Either a quorum still agrees, so a repair may
                // follow, or the agents have not yet had time to report again.
                Some((_, at, _)) if agreed || self.now.saturating_since(at) < self.verdict_ttl() => return None,
                _ => None,
            };

            let (cause, text) = match fruitless {
                None => (PageCause::NoQuorum, "none without the votes of enough other vendors".to_owned()),
                Some(Fruitless::Answer) => (
                    PageCause::Unheard,
                    format!(
                        "{name} answers the warden but not the agents. See `zeta-bft quorum`, or restart it manually"
                    ),
                ),
                Some(Fruitless::Abort) if !self.is_page_due(PageCause::NotAsked, Some(name)) => return None,
                Some(Fruitless::Abort) => (
                    PageCause::Aborted,
                    format!("several repairs of {name} were aborted. See `zeta-bft explain {name}`"),
                ),
            };
            Some((cause, name.clone(), text))
        })
    }

    /// Faults that a quorum reports but that a restart cannot fix. These are quota, login, vendor, network and disk
    /// problems, and faults of k3s or a probed unit that need an operator.
    fn unrepairable_faults(&self) -> impl Iterator<Item = (Problem, Option<Reason>)> {
        self.subjects.values().flat_map(|subject| {
            let name = &subject.name;
            let agreed_on = |test: &dyn Fn(&Attestation) -> bool| self.quorum_reports(subject, test);
            let is_environment = |verdict: &Attestation| verdict.class == Some(FaultClass::Environment);

            let environment = agreed_on(&is_environment).then(|| {
                // Name a reason only if a quorum agrees on it, because a single agent may lie.
                let why = Reason::ALL
                    .iter()
                    .find(|why| agreed_on(&|verdict| is_environment(verdict) && verdict.reason == **why));
                let mut text = "no restart, because it would not remove the cause".to_owned();
                if self.has_crashed(subject) && subject.auto_restart().is_none() {
                    text += ". A person must act: fix the cause, then start it";
                }
                ((PageCause::Environment, name.clone(), text), why.copied())
            });

            let has_quorum = |why: &&Reason| {
                agreed_on(&|verdict: &Attestation| match verdict.repairable_fault() {
                    None => verdict.reason == **why,
                    // The page does not wait for a restart that is only a guess.
                    Some(_) => subject.is_unexplained(verdict) && **why == Reason::WantsHuman,
                })
            };
            let is_k3s = subject.policy.kind == SubjectKind::K3s;
            // A subject that is an ordinary systemd unit pages here only for `WantsHuman`, which agents report when its
            // probe has never passed.
            let is_unit = subject.policy.kind == SubjectKind::Unit;
            let pages = |why: &&Reason| (is_k3s && why.calls_human()) || (is_unit && **why == Reason::WantsHuman);
            let needs_operator = Reason::ALL.iter().filter(pages).find(has_quorum).map(|why| {
                let text = "no step is due for this fault".to_owned();
                ((PageCause::WantsHuman, name.clone(), text), Some(*why))
            });

            environment.into_iter().chain(needs_operator)
        })
    }
}
