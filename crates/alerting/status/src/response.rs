//! Decides what is said about one subject: what was observed, since when, the evidence, the next repair, whether a person
//! must act, and the next step.
//!
//! 1. **Gather.** The warden has a [`Situation`]. Another process gets that from the warden's list, and adds the
//!    [`Details`] that the warden may not read.
//! 2. **Decide.** [`respond`] is pure. Nothing changes its result.
//! 3. **Render.** Pages ([`crate::page_text`]), the problem list and `explain` choose which parts to show.
//!
//! [`node`] does the second step for the pages that are no subject's outage.

pub mod details;
mod evidence;
mod lines;
mod next_step;
pub(crate) mod node;
mod observed;
mod remedy;
#[cfg(test)]
mod tests;
mod tried;

pub use evidence::Evidence;
pub use lines::{Label, error_text};
pub use next_step::NextStep;
pub(crate) use observed::{Cause, Observed};
pub(crate) use tried::NOTHING as NOTHING_TRIED;
pub use tried::summary as tried;

use crate::attention::Attention;
use crate::health::{self, Assessment, Health};
use crate::outage::Outage;
use crate::problems::{Kind, Problem, Severity};
use crate::prospect::Prospect;
use crate::site::Site;
use crate::span::Span;
use crate::wording;
use details::Details;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::wire::v1::{HoldView, QuorumView, SubjectView};

/// What the warden knows of one subject.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub view: &'a QuorumView,
    pub subject: &'a SubjectView,
    pub prospect: &'a Prospect,
    /// The node's listed problems, of which some explain a subject's state or block its repair.
    pub problems: &'a [Problem],
    pub site: &'a Site,
    pub span: Option<Span>,
    /// Set if the response is for a page that is being delivered.
    pub page: Option<Paged<'a>>,
    /// In Unix milliseconds.
    pub now_ms: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Paged<'a> {
    pub cause: PageCause,
    /// What was observed when the page was raised. `None` if it is not about an outage.
    pub outage: Option<&'a Outage>,
}

#[derive(Clone, Debug)]
pub struct Response {
    pub found: Assessment,
    /// How the subject is listed. `None` if it works, and has no repair.
    pub listing: Option<(Kind, Severity)>,
    /// One line on the subject's health.
    pub summary: String,
    /// The listed problem that `summary` states, if the subject's health does not show it.
    pub stated: Option<Problem>,
    /// The headline of a page. `None` unless the response is for a page about an outage.
    pub(crate) observed: Option<Observed>,
    pub span: Option<Span>,
    pub evidence: Evidence,
    /// The repairs that have run within the span.
    pub tried: Option<String>,
    /// The next repair and its time, or why there is none.
    pub repair: Option<String>,
    /// `None` if the subject has no problem.
    pub attention: Option<Attention>,
    pub next_step: NextStep,
}

/// A [`Situation`] with what follows from it. Each part of the response reads this, and none reads another part.
#[derive(Clone, Copy)]
struct Case<'a> {
    facts: Situation<'a>,
    details: &'a Details,
    found: Assessment,
    listing: Option<(Kind, Severity)>,
    /// A listed problem that says why the subject's health is unknown, or that it only seems to work.
    underlying: Option<&'a Problem>,
}

pub fn respond(facts: Situation<'_>, details: Option<&Details>) -> Response {
    let none = Details::default();
    let details = details.unwrap_or(&none);
    let assessed = health::assess(facts.view, facts.subject);
    let found = if details.is_frozen { assessed.of_frozen_unit() } else { assessed };
    let listing = observed::listing(facts, found);
    let case = Case { facts, details, found, listing, underlying: underlying(facts, found, listing) };

    let stated = case.underlying.filter(|problem| case.is_stated(problem));
    let span = case.span();
    let observed = facts.page.and_then(|page| Observed::of(case, page));
    let (attention, next_step) = next_step::decide(case);

    Response {
        found,
        listing,
        summary: stated.map_or_else(|| observed::summary(case), |it| it.text.trim_end_matches('.').to_owned()),
        stated: stated.cloned(),
        observed,
        span,
        evidence: Evidence::of(case),
        tried: case.tried(span),
        repair: case.repair(),
        attention,
        next_step,
    }
}

fn underlying<'a>(facts: Situation<'a>, found: Assessment, listing: Option<(Kind, Severity)>) -> Option<&'a Problem> {
    let is_unexplained = match listing {
        None => true,
        Some((kind, _)) => found.health == Health::Unknown && matches!(kind, Kind::Unknown | Kind::NoGoodTick),
    };
    let explains = |problem: &&Problem| match problem.kind {
        Kind::TicksFail | Kind::Credential | Kind::CheckFails | Kind::Stalled | Kind::SettingsDamaged => {
            problem.severity > Severity::Notice
        }
        // A job that has not succeeded since it failed, or a unit that is down while there is no quorum.
        Kind::Failing => true,
        // A page says that in its own words.
        Kind::Recovering => facts.page.is_none() && listing.is_none(),
        _ => false,
    };

    let own = facts.problems.iter().filter(|problem| problem.subject.as_ref() == Some(&facts.subject.name));
    own.filter(|_| is_unexplained).find(explains)
}

impl<'a> Case<'a> {
    /// The listed problem of this kind that concerns the subject or the whole node.
    fn listed(self, kind: Kind) -> Option<&'a Problem> {
        let concerns = |problem: &Problem| problem.subject.as_ref().is_none_or(|it| *it == self.facts.subject.name);
        self.facts.problems.iter().find(|problem| problem.kind == kind && concerns(problem))
    }

    /// Whether stating only the agents' view of the subject would hide `problem`.
    fn is_stated(self, problem: &Problem) -> bool {
        let is_trouble = problem.severity == Severity::Error || problem.kind == Kind::Stalled;
        matches!(problem.kind, Kind::Failing | Kind::Recovering) || (self.found.health == Health::Ok && is_trouble)
    }

    /// Whether the subject fails, and neither the operator nor the state of its unit rules out a step.
    fn needs_step(self) -> bool {
        let Situation { view, subject, prospect, .. } = self.facts;
        let is_held = subject.held_by.is_some() && !subject.is_out_of_repairs();
        self.found.health == Health::Failing && view.mode == Mode::Act && !is_held && prospect.explanation.is_none()
    }

    /// The operator's hold on a subject that does not work. A page that comes even so has a reason of its own.
    fn hold_while_down(self) -> Option<&'a HoldView> {
        let Situation { view, subject, page, .. } = self.facts;
        let is_down = matches!(self.listing, Some((Kind::Failing | Kind::NoGoodTick | Kind::Blocked, _)));
        if !is_down || page.is_some() {
            return None;
        }

        let mut holds = view.holds.iter().filter(|hold| hold.subject.as_ref().is_none_or(|held| *held == subject.name));
        holds.find(|hold| wording::is_operators_hold(hold))
    }

    fn missing_executor(self) -> Option<&'a Problem> {
        self.listed(Kind::ExecutorDown).filter(|_| self.needs_step())
    }

    fn span(self) -> Option<Span> {
        let Case { facts, details, found, .. } = self;
        if facts.page.is_some() {
            return facts.span;
        }

        // The warden may have started after the ticks began to fail, or the unit went down.
        let failing_since_ms = details.ticks.as_ref().and_then(|ticks| ticks.failing_since_ms);
        let starts = [
            self.underlying.map_or(facts.span.map(|span| span.since_ms), |problem| problem.since_ms),
            failing_since_ms.filter(|_| found.has_fault() && self.underlying.is_none()),
            details.down_since_ms,
        ];
        let since_ms = starts.into_iter().flatten().min()?;
        Some(Span { since_ms, earlier: facts.span.and_then(|span| span.earlier) })
    }

    fn tried(self, span: Option<Span>) -> Option<String> {
        let Situation { subject, site, .. } = self.facts;
        let since_ms = span.map_or(u64::MAX, Span::start_ms);
        Some(tried::summary(self.details.receipts.as_deref()?, since_ms..u64::MAX, site.steps.running(subject), site))
    }

    fn repair(self) -> Option<String> {
        let Situation { view, subject, prospect, .. } = self.facts;
        match self.listing {
            // One that works may still be held.
            None => wording::repair(subject, view.threshold as usize, false, None),
            Some(_) if self.missing_executor().is_some() => Some("no repair while the executor is stopped".to_owned()),
            Some(_) => prospect.repair.clone(),
        }
    }
}

impl Response {
    /// `listed` with this response, which replaces the one that it had. Its text and kind stay those of the warden's list.
    pub fn in_problem(&self, listed: Problem) -> Problem {
        // The problem has just ended.
        if self.attention.is_none() {
            return listed;
        }

        Problem {
            error: self.evidence.error_line.clone(),
            is_last_line: self.evidence.is_last_line,
            is_error_unread: self.evidence.is_error_unread,
            log: self.evidence.log.clone(),
            port_holder: self.evidence.port_holder.clone(),
            tried: self.tried.clone(),
            repair: self.repair.clone(),
            attention: self.attention,
            next_step: self.next_step.text(),
            ..listed.since(self.span.map(|span| span.since_ms))
        }
    }
}
