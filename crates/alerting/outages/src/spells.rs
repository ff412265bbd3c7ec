//! Counts how long a subject has not been shown to work, across its good spells and restarts of the warden, and says
//! when that is overdue for a page (rule L5 in docs/protocol.md).
//!
//! A *bad spell* is an unbroken period in which the subject is not shown to work. A *good spell* lies between two. A
//! bad spell counts as an outage once a fault is confirmed, or once it is overdue. These times are on the boot clock,
//! so a reboot gives each subject its whole wait again.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Timing, paging_delay};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{Fault, NextAction, Outage, SubjectFacts, SubjectHealth};

/// How long agents get to report, after the warden has started or the missing voters have returned.
pub const CATCH_UP_TIME: Duration = Duration::from_secs(60);
/// How long agents get to report if the voters were missing too briefly for a page.
const SHORT_CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// A shorter spell, such as a reload or a crash that is repaired at once, is forgotten when it ends.
pub(crate) const MIN_SPELL: Duration = Duration::from_secs(20);
/// The shortest wait of a spell, whatever came before it, so that a restart after an outage does not page.
const MIN_WAIT: Duration = Duration::from_secs(90);
/// The most downtime that is carried over from earlier spells. A subject that reaches it no longer gets [`MIN_WAIT`].
const MAX_CARRIED: Duration = Duration::from_mins(10);
const MAX_SPELLS: usize = 64;
/// After this many recent spells, each shortens the next one's wait whatever its fault. A subject whose fault keeps
/// changing therefore still pages.
const MANY_SPELLS: usize = 6;

/// The time of one update, and what is the same for all subjects.
#[derive(Clone, Copy)]
pub(crate) struct SpellContext<'a> {
    pub(crate) now: Timestamp,
    pub(crate) warden_started: Timestamp,
    pub(crate) timing: &'a Timing,
    pub(crate) is_blind: bool,
}

impl SpellContext<'_> {
    /// Limits a wait to `page_interval`, so that a first page never takes longer than a repeat.
    fn cap(self, wait: Duration) -> Duration {
        wait.min(self.timing.page_interval)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spell {
    /// When its wait began.
    pub began: Timestamp,
    /// The start that it has as an outage, in Unix milliseconds.
    pub start_ms: u64,
    /// Whether the fault may be older than `start_ms`.
    pub is_only_noticed: bool,
    /// Whether the agents have not been able to see the subject, so that it may have worked all along.
    pub was_only_unseen: bool,
    pub was_overdue: bool,
    /// The first fault that a quorum has confirmed.
    pub fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastSpell {
    pub began: Timestamp,
    pub ended: Timestamp,
    pub fault: Option<Fault>,
}

/// One subject's present and recent bad spells. They change only when one begins or ends, or gets a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spells {
    pub present: Option<Spell>,
    /// Oldest first. They are forgotten once the good time since has cancelled their downtime.
    pub past: Vec<PastSpell>,
}

/// What follows from the present spell as time passes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpellWatch {
    /// The time by which the agents should have reported.
    report_deadline: Timestamp,
    pub(crate) is_overdue: bool,
    /// Whether the spell counts as an outage.
    pub(crate) is_outage: bool,
}

impl Spells {
    pub(crate) const fn is_empty(&self) -> bool {
        self.present.is_none() && self.past.is_empty()
    }

    /// Begins, continues or ends the present bad spell, according to the subject's facts.
    pub(crate) fn update(&mut self, context: SpellContext<'_>, subject: &SubjectFacts, watch: &mut SpellWatch) {
        let Some(outage) = subject.outage else {
            *watch = SpellWatch::default();
            return self.end_spell(context.now, subject);
        };

        // Only an outage that the core has inherited can be older than the core says.
        if !outage.is_inherited && self.present.is_some_and(|spell| spell.began < outage.since) {
            *watch = SpellWatch::default();
            self.end_spell(outage.since, subject);
        }
        let mut spell = self.present.unwrap_or_else(|| Spell::new(outage, subject));
        spell.update(context, subject, outage, &mut watch.report_deadline);

        let has_had_time =
            context.now >= context.warden_started + context.cap(CATCH_UP_TIME) && context.now >= watch.report_deadline;
        let is_down = subject.health == SubjectHealth::Down;
        let is_unproven = subject.health == SubjectHealth::Unproven;
        let age = context.now.saturating_since(spell.began);
        let lacks_votes = matches!(subject.next_action, NextAction::Votes { .. }) && age >= context.cap(CATCH_UP_TIME);

        watch.is_overdue = (is_down || (is_unproven && has_had_time)) && age >= self.wait(context, subject, &spell);
        watch.is_outage = is_down || watch.is_overdue || (is_unproven && lacks_votes);
        spell.was_overdue |= watch.is_overdue;
        self.present = Some(spell);
    }

    /// Ends the present bad spell, and keeps it if it was long enough and the subject was seen. A hold or a stop
    /// excuses the downtime, so the past spells are then forgotten.
    fn end_spell(&mut self, ended: Timestamp, subject: &SubjectFacts) {
        if let Some(Spell { began, fault, was_only_unseen: false, .. }) = self.present.take()
            && ended.saturating_since(began) >= MIN_SPELL
        {
            self.past.push(PastSpell { began, ended, fault });
        }
        self.past.drain(..self.past.len().saturating_sub(MAX_SPELLS));

        let is_excused = subject.is_held || matches!(subject.health, SubjectHealth::Stopped { .. });
        if is_excused || carried_downtime(&self.past, ended, |_| true).is_zero() {
            self.past.clear();
        }
    }

    /// How long `spell` may last before it is overdue. A long `grace` extends that time while the subject starts.
    ///
    /// Earlier spells with the same fault shorten the wait, but only while the fault shows. Before that, the page could
    /// name no cause. After it, the subject may be about to work.
    fn wait(&self, context: SpellContext<'_>, subject: &SubjectFacts, spell: &Spell) -> Duration {
        let counts = |earlier: &PastSpell| match (earlier.fault, spell.fault) {
            _ if subject.is_fault_past => false,
            (None, _) => true,
            (Some(_), _) if subject.health == SubjectHealth::Unproven => false,
            (Some(earlier), Some(fault)) => !earlier.differs_from(fault) || self.past.len() >= MANY_SPELLS,
            (Some(_), None) => self.past.len() >= MANY_SPELLS,
        };
        let carried = carried_downtime(&self.past, spell.began, counts);

        let full_wait = paging_delay(context.timing);
        let min_wait = MIN_WAIT.min(full_wait).min(MAX_CARRIED - carried);
        full_wait.saturating_sub(carried).max(min_wait).max(subject.start_grace.unwrap_or_default())
    }

    /// The longest time for which the subject has worked between two bad spells that add up. Only the spells that ended
    /// later than `after` count.
    pub fn longest_good_spell(&self, after: Timestamp) -> Option<Duration> {
        let spells = &self.past[self.past.partition_point(|spell| spell.ended <= after)..];
        let next_starts = spells.iter().skip(1).map(|spell| spell.began).chain(self.present.map(|spell| spell.began));

        let mut longest = None;
        for (index, (spell, next_start)) in spells.iter().zip(next_starts).enumerate() {
            let adds_up = !carried_downtime(&spells[..=index], next_start, |_| true).is_zero();
            longest = if adds_up { longest.max(Some(next_start.saturating_since(spell.ended))) } else { None };
        }
        longest
    }
}

impl Spell {
    fn new(outage: Outage, subject: &SubjectFacts) -> Self {
        Self {
            began: outage.since,
            start_ms: outage.since_ms,
            is_only_noticed: outage.is_only_noticed,
            was_only_unseen: subject.health == SubjectHealth::Unseen,
            ..Self::default()
        }
    }

    /// Updates the spell's start and fault, and the time by which the agents should have reported.
    fn update(&mut self, context: SpellContext<'_>, subject: &SubjectFacts, outage: Outage, deadline: &mut Timestamp) {
        self.fault = self.fault.or(subject.fault);

        // If the subject was only unseen before it crashed, pages show the crash's time. The paging delay still runs
        // from `began`.
        let is_blind_crash = subject.health == SubjectHealth::Down && context.is_blind && self.was_only_unseen;
        let has_found_start = self.is_only_noticed && !outage.is_only_noticed && outage.since_ms <= self.start_ms;
        if !outage.is_inherited || has_found_start || is_blind_crash {
            self.start_ms = outage.since_ms;
            self.is_only_noticed = outage.is_only_noticed;
        }

        let is_past_paging_delay = context.now.saturating_since(self.began) >= paging_delay(context.timing);
        match subject.health {
            SubjectHealth::Unseen => {
                let catch_up_time = if is_past_paging_delay { CATCH_UP_TIME } else { SHORT_CATCH_UP_TIME };
                *deadline = context.now + context.cap(catch_up_time);
            }
            // A fix often ends with a reload of systemd, which hides every unit for a moment.
            SubjectHealth::Recovering if self.was_overdue => *deadline = context.now + context.cap(CATCH_UP_TIME),
            SubjectHealth::Unproven if context.now < *deadline => {}
            _ => self.was_only_unseen = false,
        }
    }
}

/// The downtime that `spells` carry over to `end`: each that `counts` adds its length, up to [`MAX_CARRIED`], and the
/// good time after it is subtracted again.
fn carried_downtime(spells: &[PastSpell], end: Timestamp, counts: impl Fn(&PastSpell) -> bool) -> Duration {
    let next_starts = spells.iter().skip(1).map(|spell| spell.began).chain([end]);

    let mut carried = Duration::ZERO;
    for (spell, next_start) in spells.iter().zip(next_starts) {
        let bad_time = if counts(spell) { spell.ended.saturating_since(spell.began) } else { Duration::ZERO };
        let good_time = next_start.saturating_since(spell.ended);
        carried = (carried + bad_time).min(MAX_CARRIED).saturating_sub(good_time);
    }
    carried
}
