//! Counts how long a subject has not been shown to work, across its good spells and restarts of the warden.
//!
//! A *bad spell* is an unbroken period in which the subject is not shown to work. A *good spell* lies between two.
//!
//! Like every [wait](super::waits), this one subtracts the time without the problem. It is computed from the bad
//! spells, so what is saved changes only when one begins or ends.

use super::conditions::StepContext;
use super::rules::DEFAULT_CALM;
use super::spells::{BadSpells, SpellTally};
use super::time::Moment;
use std::time::Duration;
use zeta_bft_core::protocol::policy::paging_delay;
use zeta_bft_core::protocol::warden::facts::{Fault, Outage, SubjectFacts, SubjectHealth};

/// How long agents get to report, after the warden has started or the missing voters have returned.
pub(super) const CATCH_UP_TIME: Duration = Duration::from_secs(60);
/// How long agents get to report if the voters were missing too briefly for a page.
const SHORT_CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// A shorter spell, such as a reload or a crash that is repaired at once, is forgotten when it ends.
const MIN_SPELL: Duration = Duration::from_secs(20);
/// The shortest wait of a spell, whatever came before it, so that a restart after an outage does not page.
const MIN_WAIT: Duration = Duration::from_secs(90);
/// The most downtime that is carried over from earlier spells. A subject that reaches it no longer gets [`MIN_WAIT`].
const MAX_CARRIED: Duration = Duration::from_mins(10);
const MAX_SPELLS: usize = 64;

/// The present bad spell: an unbroken period in which the subject is not shown to work.
#[derive(Clone, Copy, Debug)]
pub(super) struct CurrentSpell {
    pub(super) began: Moment,
    /// The start that pages give, in Unix milliseconds.
    pub(super) shown_start_ms: u64,
    /// Whether the fault may be older than `shown_start_ms`.
    pub(super) is_only_noticed: bool,
    /// Whether the agents have not been able to see the subject, so that it may have worked all along.
    pub(super) was_only_unseen: bool,
    /// The time by which the agents should have reported.
    pub(super) report_deadline: Moment,
    /// The first fault that a quorum has confirmed.
    fault: Option<Fault>,
    /// Since when the subject has worked, while it has not recovered yet.
    up_since: Option<Moment>,
}

/// A bad spell that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct PastSpell {
    pub(super) began: Moment,
    pub(super) ended: Moment,
    pub(super) has_paged: bool,
}

/// One subject's present and recent periods of not working, which decide when its outage must page.
#[derive(Clone, Debug, Default)]
pub(super) struct Downtime {
    pub(super) current_spell: Option<CurrentSpell>,
    /// The earlier spells, oldest first. They are forgotten once the good time since has cancelled their downtime.
    pub(super) past_spells: Vec<PastSpell>,
    pub(super) tally: Option<SpellTally>,
}

impl CurrentSpell {
    pub(super) const fn new(began: Moment, shown_ms: u64, was_only_unseen: bool) -> Self {
        Self {
            began,
            shown_start_ms: shown_ms,
            is_only_noticed: false,
            was_only_unseen,
            report_deadline: began,
            fault: None,
            up_since: None,
        }
    }

    /// Whether the agents' time to report is up, both since the warden's start and since the subject was last unseen.
    fn have_agents_had_time_to_report(&self, context: StepContext<'_>) -> bool {
        context.now.since(context.started) >= context.cap_wait(CATCH_UP_TIME)
            && !context.now.is_before(self.report_deadline)
    }
}

impl Downtime {
    /// Begins, continues or ends the present bad spell, according to the subject's facts.
    ///
    /// The tally of earlier spells is dropped once they no longer belong to the same outage: no page is open, good time
    /// has cancelled their downtime, and their fault has not returned.
    pub(super) fn update(&mut self, context: StepContext<'_>, subject: &SubjectFacts, has_paged: bool) {
        match subject.outage {
            Some(outage) => self.update_spell(context, subject, outage, has_paged),
            None => self.end_spell(context.now, subject, has_paged),
        }

        let began = self.current_spell.map_or(context.now, |spell| spell.began);
        let fault = self.current_spell.and_then(|spell| spell.fault);
        let is_same_outage = has_paged || !carried_downtime(&self.past_spells, began).is_zero();
        self.tally.take_if(|tally| !is_same_outage && !tally.is_relapse(began.unix_ms, fault));
    }

    /// Begins or continues the bad spell for `outage`. Updates the start that its pages show, and the time by which the
    /// agents should have reported.
    fn update_spell(&mut self, context: StepContext<'_>, subject: &SubjectFacts, outage: Outage, has_paged: bool) {
        let now = context.now;

        // Only an outage that the core has inherited can be older than the core says.
        let began = now.at_boot_time(outage.since);
        if !outage.is_inherited && self.current_spell.is_some_and(|spell| spell.began.is_before(began)) {
            self.end_spell(began, subject, has_paged);
        }
        let new = CurrentSpell::new(began, outage.since_ms, subject.health == SubjectHealth::Unseen);
        let spell = self.current_spell.get_or_insert(CurrentSpell { is_only_noticed: outage.is_only_noticed, ..new });
        spell.fault = spell.fault.or(subject.fault);
        spell.up_since = if subject.health.is_up() { Some(spell.up_since.unwrap_or(now)) } else { None };

        // If the subject was only unseen before it crashed, pages show the crash's time. The paging delay still runs
        // from `began`.
        let is_blind_crash = subject.health == SubjectHealth::Down && context.facts.warden.blindness.is_some();
        let is_real_start_now_known =
            spell.is_only_noticed && !outage.is_only_noticed && outage.since_ms <= spell.shown_start_ms;
        if !outage.is_inherited || is_real_start_now_known || (is_blind_crash && spell.was_only_unseen) {
            spell.shown_start_ms = outage.since_ms;
            spell.is_only_noticed = outage.is_only_noticed;
        }

        let is_past_paging_delay = now.since(spell.began) >= paging_delay(&context.settings.timing);
        match subject.health {
            SubjectHealth::Unseen => {
                let catch_up_time = if is_past_paging_delay { CATCH_UP_TIME } else { SHORT_CATCH_UP_TIME };
                spell.report_deadline = now.plus(context.cap_wait(catch_up_time));
            }
            // A fix often ends with a reload of systemd, which hides every unit for a moment.
            SubjectHealth::Recovering if has_paged => spell.report_deadline = now.plus(context.cap_wait(CATCH_UP_TIME)),
            SubjectHealth::Unproven if now.is_before(spell.report_deadline) => {}
            _ => spell.was_only_unseen = false,
        }
    }

    /// Ends the present bad spell. It is added to the past spells if it was long enough, and to the tally if it was
    /// long enough or had a fault. A spell in which the subject was only unseen counts for neither.
    ///
    /// A hold or a stop excuses the downtime: the past spells are then forgotten, and so is the tally unless it has
    /// paged.
    fn end_spell(&mut self, ended: Moment, subject: &SubjectFacts, has_paged: bool) {
        let seen_spell = self.current_spell.take().filter(|spell| !spell.was_only_unseen);
        let is_long_enough = |spell: CurrentSpell| ended.since(spell.began) >= MIN_SPELL;
        if let Some(spell) = seen_spell
            && is_long_enough(spell)
        {
            self.past_spells.push(PastSpell { began: spell.began, ended, has_paged });
        }
        self.past_spells.drain(..self.past_spells.len().saturating_sub(MAX_SPELLS));

        let is_excused = subject.is_held || matches!(subject.health, SubjectHealth::Stopped { .. });
        if is_excused || carried_downtime(&self.past_spells, ended).is_zero() {
            self.past_spells.clear();
        }

        if is_excused && !has_paged {
            self.tally = None;
        } else if let Some(spell) = seen_spell
            && (is_long_enough(spell) || spell.fault.is_some())
        {
            let ended_ms = spell.up_since.unwrap_or(ended).unix_ms;
            self.tally = Some(SpellTally::add_spell(self.tally, spell.shown_start_ms, ended_ms, spell.fault));
        }
    }

    pub(super) fn has_history(&self) -> bool {
        !self.past_spells.is_empty() || self.tally.is_some()
    }

    /// The sum of the bad spells before the present one, which began at `start`. `None` if the subject is not down now.
    pub(super) fn spells_before(&self, start: Moment) -> Option<BadSpells> {
        let tally = self.tally?;
        let is_earlier = self.current_spell.is_some() && tally.ended_ms <= start.unix_ms;
        is_earlier.then_some(tally.spells)
    }

    /// The start of the present spell.
    pub(super) fn spell_start(&self) -> Option<Moment> {
        self.current_spell.map(|spell| spell.began.with_shown_time(spell.shown_start_ms))
    }

    /// Whether the subject has been down for so long that it must page (rule L5). A long `grace` extends
    /// that time while the subject starts.
    ///
    /// Earlier spells shorten the wait only while the fault shows. Before that, the page could name no cause. After it,
    /// the subject may be about to work.
    pub(super) fn is_overdue(&self, context: StepContext<'_>, subject: &SubjectFacts) -> bool {
        let Some(spell) = self.current_spell else { return false };
        let full_wait = paging_delay(&context.settings.timing);
        let awaits_quorum =
            subject.health == SubjectHealth::Unproven && self.tally.is_some_and(|tally| tally.fault.is_some());
        let earlier = if awaits_quorum || subject.is_fault_past { &[] } else { &self.past_spells[..] };
        let carried_over = carried_downtime(earlier, spell.began);

        let min_wait = MIN_WAIT.min(full_wait).min(MAX_CARRIED - carried_over);
        let wait = full_wait.saturating_sub(carried_over).max(min_wait).max(subject.start_grace.unwrap_or_default());
        let is_failing = subject.health == SubjectHealth::Down
            || (subject.health == SubjectHealth::Unproven && spell.have_agents_had_time_to_report(context));
        is_failing && context.now.since(spell.began) >= wait
    }

    /// The longest time for which the subject has worked between two bad spells of this outage. Only the spells since
    /// the last one that paged count.
    pub(super) fn longest_good_spell(&self) -> Duration {
        let unpaged = self.past_spells.rsplit(|spell| spell.has_paged).next().unwrap_or_default();
        let next_starts =
            unpaged.iter().skip(1).map(|spell| spell.began).chain(self.current_spell.map(|spell| spell.began));

        let mut longest = Duration::ZERO;
        for (index, (spell, next_start)) in unpaged.iter().zip(next_starts).enumerate() {
            let is_same_outage = !carried_downtime(&unpaged[..=index], next_start).is_zero();
            // A bad spell includes the time that its recovery took.
            longest =
                if is_same_outage { longest.max(next_start.since(spell.ended) + DEFAULT_CALM) } else { Duration::ZERO };
        }
        longest
    }
}

/// The downtime that `spells` carry over to `end`: each adds its length, up to [`MAX_CARRIED`], and the good time after
/// it is subtracted again.
fn carried_downtime(spells: &[PastSpell], end: Moment) -> Duration {
    let next_starts = spells.iter().skip(1).map(|spell| spell.began).chain([end]);

    let mut carried = Duration::ZERO;
    for (spell, next_start) in spells.iter().zip(next_starts) {
        let bad_time = spell.ended.since(spell.began);
        let good_time = next_start.since(spell.ended);
        carried = (carried + bad_time).min(MAX_CARRIED).saturating_sub(good_time);
    }
    carried
}
