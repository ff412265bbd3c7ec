//! Chooses the rule that decides the response: the repair step, the veto and the page.
//!
//! Each step of [`Matches::choose`] may replace the choice of the step before it:
//!
//! 1. The first rule that matches. The operator's rules precede the built-in ones.
//! 2. A *specific* rule, which knows a cause, replaces a `general` one, which knows only a symptom. Of two specific
//!    rules, the one that matches the line with which k3s exited wins, unless it would act.
//! 3. After the grace period, a rule whose line is old gives way to a rule that matches a current error.
//! 4. The first `veto` replaces a rule that would act.

use super::recency;
use crate::decision::conditions::Facts;
use crate::decision::history::History;
use crate::probes::sample::Probe;
use crate::settings::rules::pattern::Quote;
use crate::settings::rules::words::{Detected, UnitWord};
use crate::settings::rules::{Act, Rule, Table};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, LastExit, UnitReading};

/// A rule whose conditions hold.
pub(super) struct Match<'t, 'f> {
    pub(super) rule: &'t Rule,
    /// The observations that met the conditions.
    pub(super) observed: Vec<String>,
    pub(super) quote: Option<Quote<'f>>,
}

/// The rules that match one sample. They are evaluated on demand, because a pattern is compiled at its first use.
pub(super) struct Matches<'t, 'f> {
    pub(super) table: &'t Table,
    pub(super) facts: Facts<'f>,
    pub(super) history: &'f History,
    pub(super) reading: UnitReading,
    pub(super) exit: LastExit,
    pub(super) grace: Duration,
}

impl<'t, 'f> Matches<'t, 'f> {
    pub(super) fn choose(&self) -> Option<Match<'t, 'f>> {
        let first = self.first(|_| true)?;
        let specific = self.more_specific(&first).unwrap_or(first);
        let current = self.more_current(&specific).unwrap_or(specific);

        Some(current.rule.moves().then(|| self.veto()).flatten().unwrap_or(current))
    }

    fn more_specific(&self, chosen: &Match<'_, '_>) -> Option<Match<'t, 'f>> {
        if self.table.is_general(chosen.rule) {
            return self.first(|other| self.table.is_specific(other.rule));
        }
        if !self.table.is_specific(chosen.rule) || !self.precedes_exit(chosen.quote) {
            return None;
        }

        let at_exit = self.first(|other| self.table.is_specific(other.rule) && !self.precedes_exit(other.quote));
        at_exit.filter(|other| !other.rule.moves())
    }

    fn more_current(&self, chosen: &Match<'_, '_>) -> Option<Match<'t, 'f>> {
        let is_past = chosen.quote.is_some_and(|quote| recency::is_past(quote, &self.facts));
        if !is_past || chosen.rule.act != Act::None || !self.is_settled() {
            return None;
        }

        let symptom = || self.current(Table::is_general).filter(|_| self.is_superseded(chosen));
        self.current(Table::is_specific).or_else(symptom)
    }

    pub(super) fn veto(&self) -> Option<Match<'t, 'f>> {
        self.first(|found| found.rule.veto)
    }

    /// The first rule of a kind that matches an error which k3s still logs.
    pub(super) fn current(&self, is_of_kind: fn(&Table, &Rule) -> bool) -> Option<Match<'t, 'f>> {
        let is_current = |quote| !recency::is_past(quote, &self.facts);
        self.first(|found| is_of_kind(self.table, found.rule) && found.quote.is_some_and(is_current))
    }

    /// Whether k3s has got past the error that a built-in rule without a repair has matched.
    pub(super) fn is_superseded(&self, found: &Match<'_, '_>) -> bool {
        let may_yield = found.rule.act == Act::None && self.table.is_built_in(&found.rule.name);
        may_yield && found.quote.is_some_and(|quote| recency::is_superseded(found.rule, quote, &self.facts))
    }

    /// Whether a general rule has matched an error that a starting k3s does not keep repeating.
    pub(super) fn is_stray_symptom(&self, found: &Match<'_, '_>) -> bool {
        let Facts { sample, unit, .. } = self.facts;
        let Some(Quote::Error(line)) = found.quote else { return false };

        // With Type=exec, as on NixOS, the unit is active while k3s starts.
        let is_starting =
            unit == UnitWord::Activating || (unit == UnitWord::Active && sample.kubelet == Probe::Refused);
        let error = sample.run_log().and_then(|log| log.error(line));
        is_starting && self.table.is_general(found.rule) && error.is_some_and(|error| !error.is_recurring())
    }

    /// Whether the grace period is over.
    pub(super) fn is_settled(&self) -> bool {
        self.facts.sample.age.is_some_and(|age| age >= self.grace)
    }

    /// The line with which k3s exited.
    pub(super) fn exit_line(&self) -> Option<&'f str> {
        self.facts.fatal().filter(|_| self.facts.unit.has_exited()).or(self.facts.last_error())
    }

    fn precedes_exit(&self, quote: Option<Quote<'_>>) -> bool {
        self.facts.unit.has_exited() && quote.is_some_and(|quote| Some(quote.line()) != self.exit_line())
    }

    fn first(&self, is_wanted: impl Fn(&Match<'t, 'f>) -> bool) -> Option<Match<'t, 'f>> {
        let applies = |rule: &&Rule| match self.reading {
            UnitReading::Operator(_) => rule.class == Some(FaultClass::Operator),
            UnitReading::Crashed(_) => !rule.frozen,
            UnitReading::Running | UnitReading::Unknown(_) => true,
        };
        self.table.rows().iter().filter(applies).filter_map(|rule| self.evaluate(rule)).find(is_wanted)
    }

    /// A general rule yields the specific rule that knows its line, if there is one.
    fn evaluate(&self, rule: &'t Rule) -> Option<Match<'t, 'f>> {
        let Self { table, facts, history, .. } = self;
        let (mut observed, quote) = rule.when.matches(facts)?;

        if let Some(detected) = table.detected(rule) {
            if detected == Detected::CrashLoop && facts.is_well() && !history.crashes_while_healthy(facts.sample.at) {
                return None;
            }
            let has_exited = facts.unit.has_exited();
            observed.insert(0, detected.holds(&rule.name, facts.sample, history, has_exited, self.exit, self.grace)?);
        }

        // Pods can influence an error line, so it never causes a repair.
        if matches!(quote, Some(Quote::Error(_))) && rule.class.is_some_and(FaultClass::is_votable) {
            return None;
        }
        let Some(symptom) = quote.filter(|_| table.is_general(rule)) else {
            return Some(Match { rule, observed, quote });
        };

        let hides_fatal = self.precedes_exit(quote) && facts.fatal().is_some();
        let (rule, quote) = table.cause_behind(rule, symptom, facts).unwrap_or((rule, symptom));
        (!hides_fatal).then_some(Match { rule, observed, quote: Some(quote) })
    }
}

impl Table {
    /// Looks for a more specific diagnosis than the catch-all rule `general`. Tries the log line `quote` first, then
    /// the current errors that `general` matches. Returns the first specific rule whose log pattern matches, together
    /// with that line. Of the rule's other conditions, only its role counts.
    fn cause_behind<'a>(&self, general: &Rule, quote: Quote<'a>, facts: &Facts<'a>) -> Option<(&Rule, Quote<'a>)> {
        let recognises =
            |rule: &Rule, line: &str| rule.when.fatal.as_ref().is_some_and(|pattern| pattern.is_match(line));
        let others = facts.errors().iter().filter(|error| error.is_current() && recognises(general, &error.line));
        [quote]
            .into_iter()
            .chain(others.map(|error| Quote::Error(&error.line)))
            .find_map(|quote| Some((self.specific_for(quote.line(), facts.role)?, quote)))
    }
}
