//! Counts how long a subject has not been shown to work, across its good spells and restarts of the warden.
//!
//! Like every [wait](super::waits), this one subtracts the time without the problem. It is computed from the bad
//! spells, so what is saved changes only when one begins or ends.

use super::conditions::Context;
use super::rules::CALM;
use super::spells::{Spells, Tally};
use super::time::Moment;
use std::time::Duration;
use zeta_bft_core::protocol::policy::page_after;
use zeta_bft_core::protocol::warden::facts::{Fault, Health, Outage, SubjectFacts};

/// How long agents get to report, after the warden has started or the missing voters have returned.
pub(super) const CATCH_UP: Duration = Duration::from_secs(60);
/// The same if the voters were missing too briefly for a page.
const SHORT_CATCH_UP: Duration = Duration::from_secs(10);
/// A shorter spell, such as a reload or a crash that is repaired at once, is forgotten when it ends.
const MIN_SPELL: Duration = Duration::from_secs(20);
/// A spell gets this long whatever came before it, so that a restart after an outage does not page.
const MIN_WAIT: Duration = Duration::from_secs(90);
/// The most that earlier spells count for. A subject that reaches it no longer gets [`MIN_WAIT`].
const MAX_CARRIED: Duration = Duration::from_mins(10);
const MAX_SPELLS: usize = 64;

/// The present bad spell.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spell {
    pub(super) began: Moment,
    /// The start that pages give, in Unix milliseconds.
    pub(super) shown_ms: u64,
    /// Whether the fault may be older than that.
    pub(super) is_only_noticed: bool,
    /// Whether the agents have not been able to see the subject, so that it may have worked all along.
    pub(super) was_only_unseen: bool,
    /// Until then, the agents may not have reported.
    pub(super) reports_due: Moment,
    /// The first fault that a quorum has confirmed.
    fault: Option<Fault>,
    /// Since when the subject has worked, while it has not recovered yet.
    up_since: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PastSpell {
    pub(super) began: Moment,
    pub(super) ended: Moment,
    pub(super) has_paged: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Downtime {
    pub(super) present: Option<Spell>,
    /// Oldest first. They are forgotten once the subject has been up for as long as they count for.
    pub(super) past: Vec<PastSpell>,
    pub(super) tally: Option<Tally>,
}

impl Spell {
    pub(super) const fn new(began: Moment, shown_ms: u64, was_only_unseen: bool) -> Self {
        Self {
            began,
            shown_ms,
            is_only_noticed: false,
            was_only_unseen,
            reports_due: began,
            fault: None,
            up_since: None,
        }
    }

    fn have_agents_reported(&self, context: Context<'_>) -> bool {
        context.now.since(context.started) >= context.limit(CATCH_UP) && !context.now.is_before(self.reports_due)
    }
}

impl Downtime {
    pub(super) fn follow(&mut self, context: Context<'_>, subject: &SubjectFacts, has_paged: bool) {
        match subject.outage {
            Some(outage) => self.follow_spell(context, subject, outage, has_paged),
            None => self.end_spell(context.now, subject, has_paged),
        }

        let began = self.present.map_or(context.now, |spell| spell.began);
        let fault = self.present.and_then(|spell| spell.fault);
        let is_same_outage = has_paged || !carried(&self.past, began).is_zero();
        self.tally.take_if(|tally| !is_same_outage && !tally.may_return(began.unix_ms, fault));
    }

    fn follow_spell(&mut self, context: Context<'_>, subject: &SubjectFacts, outage: Outage, has_paged: bool) {
        let now = context.now;

        // Only an outage that the core has inherited can be older than the core says.
        let began = now.at_boot_time(outage.since);
        if !outage.is_inherited && self.present.is_some_and(|spell| spell.began.is_before(began)) {
            self.end_spell(began, subject, has_paged);
        }
        let new = Spell::new(began, outage.since_ms, subject.health == Health::Unseen);
        let spell = self.present.get_or_insert(Spell { is_only_noticed: outage.is_only_noticed, ..new });
        spell.fault = spell.fault.or(subject.fault);
        spell.up_since = subject.health.is_up().then(|| spell.up_since.unwrap_or(now));

        // A crash that follows mere blindness is dated from the crash, although the wait goes on.
        let is_blind_crash = subject.health == Health::Down && context.facts.warden.blindness.is_some();
        let is_now_dated = spell.is_only_noticed && !outage.is_only_noticed && outage.since_ms <= spell.shown_ms;
        if !outage.is_inherited || is_now_dated || (is_blind_crash && spell.was_only_unseen) {
            spell.shown_ms = outage.since_ms;
            spell.is_only_noticed = outage.is_only_noticed;
        }

        let is_long = now.since(spell.began) >= page_after(&context.settings.timing);
        match subject.health {
            Health::Unseen => {
                spell.reports_due = now.plus(context.limit(if is_long { CATCH_UP } else { SHORT_CATCH_UP }))
            }
            // A fix often ends with a reload of systemd, which hides every unit for a moment.
            Health::Recovering if has_paged => spell.reports_due = now.plus(context.limit(CATCH_UP)),
            Health::Unproven if now.is_before(spell.reports_due) => {}
            _ => spell.was_only_unseen = false,
        }
    }

    fn end_spell(&mut self, ended: Moment, subject: &SubjectFacts, has_paged: bool) {
        let seen = self.present.take().filter(|it| !it.was_only_unseen);
        let counted = seen.filter(|it| ended.since(it.began) >= MIN_SPELL);
        self.past.extend(counted.map(|Spell { began, .. }| PastSpell { began, ended, has_paged }));
        self.past.drain(..self.past.len().saturating_sub(MAX_SPELLS));

        let is_excused = subject.is_held || matches!(subject.health, Health::Stopped { .. });
        if is_excused || carried(&self.past, ended).is_zero() {
            self.past.clear();
        }

        if is_excused && !has_paged {
            self.tally = None;
        } else if let Some(spell) = counted.or(seen.filter(|it| it.fault.is_some())) {
            let ended_ms = spell.up_since.unwrap_or(ended).unix_ms;
            self.tally = Some(Tally::add(self.tally, spell.shown_ms, ended_ms, spell.fault));
        }
    }

    pub(super) fn has_history(&self) -> bool {
        !self.past.is_empty() || self.tally.is_some()
    }

    /// The spells before the present one, which began at `start`.
    pub(super) fn spells_before(&self, start: Moment) -> Option<Spells> {
        let tally = self.tally.filter(|tally| self.present.is_some() && tally.ended_ms <= start.unix_ms);
        tally.map(|tally| tally.spells)
    }

    /// The start of the present spell.
    pub(super) fn start(&self) -> Option<Moment> {
        self.present.map(|spell| spell.began.shown_as(spell.shown_ms))
    }

    /// Whether the subject's page no longer waits for anything (rule L5). A `grace` that the operator wrote extends the
    /// time while the subject starts.
    ///
    /// Earlier spells shorten the wait only while the fault shows. Before that, the page could name no cause. After it,
    /// the subject may be about to work.
    pub(super) fn is_overdue(&self, context: Context<'_>, subject: &SubjectFacts) -> bool {
        let Some(spell) = self.present else { return false };
        let patience = page_after(&context.settings.timing);
        let awaits_quorum = subject.health == Health::Unproven && self.tally.is_some_and(|it| it.fault.is_some());
        let earlier = if awaits_quorum || subject.is_fault_past { &[] } else { &self.past[..] };
        let carried = carried(earlier, spell.began);

        let least = MIN_WAIT.min(patience).min(MAX_CARRIED - carried);
        let wait = patience.saturating_sub(carried).max(least).max(subject.start_grace.unwrap_or_default());
        let is_failing = subject.health == Health::Down
            || (subject.health == Health::Unproven && spell.have_agents_reported(context));
        is_failing && context.now.since(spell.began) >= wait
    }

    /// The longest time for which the subject has worked within this outage, before its page.
    pub(super) fn longest_good_spell(&self) -> Duration {
        let unpaged = self.past.rsplit(|spell| spell.has_paged).next().unwrap_or_default();
        let relapses = unpaged.iter().skip(1).map(|spell| spell.began).chain(self.present.map(|spell| spell.began));

        let mut longest = Duration::ZERO;
        for (at, (spell, relapse)) in unpaged.iter().zip(relapses).enumerate() {
            let is_same_outage = !carried(&unpaged[..=at], relapse).is_zero();
            // A bad spell includes the time that its recovery took.
            longest = if is_same_outage { longest.max(relapse.since(spell.ended) + CALM) } else { Duration::ZERO };
        }
        longest
    }
}

/// The length of `spells`, less the good time between them and until `end`.
fn carried(spells: &[PastSpell], end: Moment) -> Duration {
    let relapses = spells.iter().skip(1).map(|spell| spell.began).chain([end]);
    spells.iter().zip(relapses).fold(Duration::ZERO, |sum, (spell, relapse)| {
        (sum + spell.ended.since(spell.began)).min(MAX_CARRIED).saturating_sub(relapse.since(spell.ended))
    })
}
