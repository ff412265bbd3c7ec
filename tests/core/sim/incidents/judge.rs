//! Judges the steps and pages that a sequence of faults gets. Times are in seconds.

use super::{COPY, DAMAGE, Fault, UNEXPLAINED};
use std::collections::BTreeSet;
use zeta_bft_causes::Cause;

/// How many different rules [`Judge::require`] is called with.
pub const RULES: usize = 9;
const HOUR: u64 = 3600;
const LADDER_RESET: u64 = 1800;
/// How long a restart of k3s is judged, less the time to vote.
const SETTLE: u64 = 170;
const FIRST_RETRY: u64 = 60;

#[derive(Default)]
struct Outage {
    faults: Vec<Fault>,
    began: u64,
    /// When each restart ran.
    restarts: Vec<u64>,
    copies: usize,
    pages: Vec<Cause>,
}

#[derive(Default)]
pub struct Judge {
    pub now: u64,
    /// The faults, steps and pages so far, for a failure's message.
    pub story: String,
    /// The rules that have applied.
    pub checked: BTreeSet<&'static str>,
    budget: u32,
    outage: Outage,
    /// When the present fault began.
    began: u64,
    restarts: Vec<(Fault, u64)>,
    /// Whether every step had been used, before the last restart or by it. A recovery then renews them for any fault.
    was_ladder_spent: bool,
    pages: Vec<(Fault, u64)>,
}

impl Judge {
    pub fn new(budget: u32) -> Self {
        Self { budget, ..Self::default() }
    }

    fn require(&mut self, applies: bool, holds: bool, rule: &'static str) -> Result<(), String> {
        self.checked.extend(applies.then_some(rule));
        if applies && !holds { Err(format!("not so: {rule}")) } else { Ok(()) }
    }

    fn note(&mut self, event: &str) {
        self.story += &format!("{} {event}; ", self.now);
    }

    pub fn begin_fault(&mut self, fault: Fault) {
        self.note(fault.name);
        if self.outage.faults.is_empty() {
            self.outage.began = self.now;
        }
        self.outage.faults.push(fault);
        self.began = self.now;
    }

    pub fn end_outage(&mut self) {
        self.note("RECOVERED");
        self.outage = Outage::default();
    }

    fn fault(&self) -> Fault {
        *self.outage.faults.last().expect("an outage begins with a fault")
    }

    /// Checks what a fault should have got by now. It has lasted for 20 s or more.
    pub fn end_fault(&mut self) -> Result<(), String> {
        let fault = self.fault();
        let recent = |(_, at): &&(Fault, u64)| self.now < at + HOUR;
        let is_within_bounds = self.outage.pages.len() < 5
            && self.pages.iter().filter(recent).filter(|(paged, _)| *paged == fault).count() < 2
            && self.pages.iter().filter(recent).count() < 24;
        let is_named = self.pages.last().is_some_and(|(paged, _)| *paged == fault);
        let only_pages = !fault.class.is_votable() || fault == UNEXPLAINED;
        self.require(only_pages && is_within_bounds, is_named, "the last page is about the present fault")?;

        self.require(fault == DAMAGE, self.outage.copies == 1, "a damaged datastore is copied")?;

        let is_first = self.outage.faults.iter().filter(|it| it.class.is_votable()).count() == 1;
        let is_recent =
            |(repaired, at): &(Fault, u64)| *repaired == fault && *at < self.began && self.began < at + LADDER_RESET;
        let is_new = is_first && !self.restarts.iter().any(is_recent);
        let may_restart = fault.class.is_votable() && fault != DAMAGE && self.budget > 0;
        self.require(is_new && may_restart, !self.outage.restarts.is_empty(), "a new fault gets its own restart")
    }

    pub fn ran(&mut self, step: u32) -> Result<(), String> {
        let fault = self.fault();
        let now = self.now;
        if step == COPY {
            self.note("COPY");
            self.outage.copies += 1;
            return self.require(true, fault == DAMAGE && self.outage.copies == 1, "only new damage is copied");
        }

        self.note("RESTART");
        self.require(true, self.budget > 0, "the budget never starts over")?;
        self.budget -= 1;

        let earlier = self.outage.restarts.last().copied();
        let is_retry = earlier.is_some_and(|at| now >= at + FIRST_RETRY);
        self.require(earlier.is_some(), is_retry, "within an outage, only a retry restarts again")?;
        self.require(fault == UNEXPLAINED, earlier.is_none(), "an unexplained fault gets no second restart")?;

        let has_returned =
            self.restarts.last().is_some_and(|(last, at)| *last == fault && self.outage.began < at + SETTLE);
        let is_retry = now >= self.outage.began + FIRST_RETRY;
        let is_only_fault = self.outage.faults.len() == 1;
        let is_known = has_returned && is_only_fault && !self.was_ladder_spent;
        self.require(is_known, is_retry, "a fault that returns at once gets only retries")?;

        self.was_ladder_spent = earlier.is_some() || self.outage.pages.contains(&Cause::LadderSpent);
        self.outage.restarts.push(now);
        self.restarts.push((fault, now));
        Ok(())
    }

    pub fn paged(&mut self, cause: Cause) -> Result<(), String> {
        self.note(&format!("PAGE {cause}"));
        if matches!(cause, Cause::NoQuorum | Cause::Unconfirmed) {
            return Ok(());
        }
        self.pages.push((self.fault(), self.now));
        self.outage.pages.push(cause);
        self.was_ladder_spent |= cause == Cause::LadderSpent && !self.outage.restarts.is_empty();

        // Five changes and one more each quarter of an hour, besides the first page of each cause.
        let causes = self.outage.pages.iter().collect::<BTreeSet<_>>().len() as u64;
        let limit = causes + 5 + (self.now - self.outage.began) / (HOUR / 4);
        self.require(true, self.outage.pages.len() as u64 <= limit, "the pages of an outage are bounded")
    }
}
