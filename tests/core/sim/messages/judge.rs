//! Judges the messages about one subject by what it really did. Times are in seconds.
//!
//! * **M1** If it is down, and was for four fifths of the last 20 minutes of this boot, in spells of two minutes or
//!   more, a page is open. A hold or a stop in that time excuses it.
//! * **M2** "Works again" follows real work, and never falls within a crash loop. If the subject came and went before
//!   its page, it has stayed up clearly longer than it did then. After a steady fault, the notice comes at once.
//! * **M3** Once the queue has drained, each destination's last message agrees with the alerter.
//! * **M4** An outage gets no pages beyond those in docs/paging.md. [`testkit::protocol::pager`] checks that each has
//!   news, and this judge counts them.

use super::phones::{Message, Phones};
use crate::systemd::Cause;
use crate::world::World;
use zeta_bft_alerter::{Notice, PageTrigger, Topic};
use zeta_bft_core::protocol::types::SubjectName;

const WINDOW: usize = 20 * 60;
const LONG_SPELL: usize = 120;
/// The time to recover, and for the notice to wait.
const RESOLVE_WITHIN: usize = 30;
const LOOP_CRASHES: usize = 3;
/// The first page, and one each when the repairs halt and when a person must act.
/// A page about a changed fault counts too, unless a dead service now runs, or a running one is now dead.
const MAX_PAGES: usize = 3;

pub struct Judge {
    pub subject: SubjectName,
    /// How long agents may take to see a change: one probe, or one tick.
    lag: usize,
    second: usize,
    /// Whether the subject served, for each second of this boot.
    served: Vec<bool>,
    /// The length of `served` at the last resolved notice.
    resolved_at: usize,
    /// The same when the subject was last held or stopped.
    excused_at: usize,
    /// The crashes of the present loop, and the process that runs now.
    crashes: usize,
    pid: Option<u32>,
    /// The longest good spell before the open page.
    good_spell: usize,
    is_undisturbed: bool,
    told: Message,
    /// Whether it had a process at its last page.
    was_running: bool,
    pages_of_outage: usize,
    pub pages: usize,
    pub story: String,
}

impl Judge {
    pub fn new(world: &World, subject: SubjectName) -> Self {
        Self {
            lag: if world.persona_of(&subject).is_some() { 85 } else { 12 },
            pid: world.systemd.unit(&subject).state.main_pid,
            story: format!("{subject}: "),
            subject,
            second: 0,
            served: Vec::new(),
            resolved_at: 0,
            excused_at: 0,
            crashes: 0,
            good_spell: 0,
            is_undisturbed: true,
            told: Message::Works,
            was_running: true,
            pages_of_outage: 0,
            pages: 0,
        }
    }

    fn note(&mut self, event: &str) {
        self.story += &format!("{} {event}; ", self.second);
    }

    pub fn applied(&mut self) {
        self.note("apply");
        self.is_undisturbed = false;
    }

    pub fn rebooted(&mut self) {
        self.note("reboot");
        self.is_undisturbed = false;
        self.served.clear();
        self.resolved_at = 0;
        self.excused_at = 0;
        self.pid = None;
    }

    /// Returns the rules that are broken now, and how.
    pub fn pass_a_second(&mut self, world: &World, notices: &[Notice], phones: &Phones) -> Vec<(&'static str, String)> {
        self.watch(world);

        let name = self.subject.to_string();
        let is_own = |topic: &Topic| topic.subject.as_ref() == Some(&name);
        let mut results = Vec::new();
        for notice in notices {
            match notice {
                Notice::Page(page) if is_own(&page.topic) => {
                    self.note(&format!("PAGE {} {:?}", page.topic.cause, page.trigger));
                    results.push(("M4", self.paged(page.trigger, page.needs_person)));
                }
                Notice::Resolved { topics, .. } if topics.iter().any(is_own) => results.push(("M2", self.resolved())),
                _ => {}
            }
        }

        results.extend([("M1", self.check_silence()), ("M2", self.check_delay()), ("M3", self.check_phones(phones))]);
        let dated = |why| format!("at {} s, {why}", self.second);
        results.into_iter().filter_map(|(rule, result)| Some((rule, dated(result.err()?)))).collect()
    }

    fn watch(&mut self, world: &World) {
        let unit = world.systemd.unit(&self.subject);
        self.second += 1;
        if self.served.last() != Some(&unit.passes_probe()) {
            self.note(if unit.passes_probe() { "up" } else { "down" });
        }
        self.served.push(unit.passes_probe());
        if world.checker.is_held(&self.subject) || unit.state.stop_requested {
            self.excused_at = self.served.len() - 1;
            self.is_undisturbed = false;
        }

        let has_exited = std::mem::replace(&mut self.pid, unit.state.main_pid).is_some_and(|pid| Some(pid) != self.pid);
        let is_looping = unit.causes.iter().any(|cause| matches!(cause, Cause::Exits { .. }));
        self.crashes =
            if is_looping { self.crashes + usize::from(has_exited && !unit.state.stop_requested) } else { 0 };
        self.is_undisturbed &= !is_looping;
    }

    /// Each spell from this second of the boot on: whether it was good, and its length.
    fn spells(&self, from: usize) -> Vec<(bool, usize)> {
        self.served[from..].chunk_by(bool::eq).map(|spell| (spell[0], spell.len())).collect()
    }

    fn paged(&mut self, why: PageTrigger, needs_person: bool) -> Result<(), String> {
        if self.told == Message::Works {
            // A spell counts if the agents could see it, and if the subject was down for longer just before.
            let spells = self.spells(self.resolved_at.max(self.excused_at));
            let pairs = spells[..spells.len() - 1].rchunks_exact(2).map_while(|pair| match *pair {
                [(false, bad), (true, good)] if bad >= good + 2 * self.lag => Some(good),
                _ => None,
            });
            self.good_spell = pairs.filter(|good| *good >= 2 * self.lag).max().unwrap_or(0);
            self.pages_of_outage = 0;
        }

        self.told = Message::Down { needs_person };
        self.pages += 1;
        let has_changed = std::mem::replace(&mut self.was_running, self.pid.is_some()) != self.was_running;
        let is_other_fault = why == PageTrigger::Changed && has_changed && self.crashes == 0;
        self.pages_of_outage += usize::from(why != PageTrigger::Repeat && !is_other_fault);
        if self.pages_of_outage > MAX_PAGES {
            Err(format!("it has had {} pages", self.pages_of_outage))
        } else {
            Ok(())
        }
    }

    fn resolved(&mut self) -> Result<(), String> {
        self.note("RESOLVED");
        self.told = Message::Works;
        self.resolved_at = self.served.len();

        let worked = match self.spells(0)[..] {
            [.., (true, worked), (false, unseen)] if unseen <= self.lag => worked,
            [.., (true, worked)] => worked,
            _ => return Err("it is down".to_owned()),
        };
        if self.crashes >= LOOP_CRASHES {
            return Err(format!("it is in a loop of {} crashes", self.crashes));
        }
        if worked < self.good_spell * 5 / 4 {
            return Err(format!("it has worked for {worked} s, and did for {} s before its page", self.good_spell));
        }
        Ok(())
    }

    fn check_silence(&self) -> Result<(), String> {
        let Some(from) = self.served.len().checked_sub(WINDOW).filter(|_| self.told == Message::Works) else {
            return Ok(());
        };

        if from < self.excused_at {
            return Ok(());
        }

        let spells = self.spells(from);
        let counts = |(is_good, length): &(bool, usize)| !is_good && *length >= LONG_SPELL;
        let down: usize = spells.iter().filter(|spell| counts(spell)).map(|(_, length)| length).sum();
        if spells.last().is_some_and(counts) && down >= WINDOW * 4 / 5 {
            return Err(format!("it was down for {down} s of {WINDOW}, and no page is open"));
        }
        Ok(())
    }

    fn check_delay(&self) -> Result<(), String> {
        if !self.is_undisturbed || self.told == Message::Works {
            return Ok(());
        }
        match self.spells(0)[..] {
            [(false, _), (true, worked)] if worked > self.lag + RESOLVE_WITHIN => {
                Err(format!("it has worked for {worked} s after a steady fault, and its page is open"))
            }
            _ => Ok(()),
        }
    }

    fn check_phones(&self, phones: &Phones) -> Result<(), String> {
        for (destination, thread) in phones.threads(self.subject.as_str()) {
            let last = thread.map(|thread| thread.last).unwrap_or_default();
            let is_left_open = last == Message::Works && thread.is_some_and(|thread| !thread.firing.is_empty());
            if phones.is_drained() && (last != self.told || is_left_open) {
                return Err(format!("the alerter says {:?}, and {destination} has {thread:?}", self.told));
            }
        }
        Ok(())
    }
}
