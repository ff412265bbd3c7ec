//! Chooses the wrapper, model tier and CLI of a persona's next tick, including failover and fail-back.
//!
//! A persona's ticks can run in another persona's wrapper, as a visitor. A persona fails over from a wrapper if its
//! ticks fail there, the ticks of that wrapper's own persona fail, the warden reports a problem, the operator pauses
//! the wrapper, or the vendor's daily limit is reached. If a visiting persona's tick fails, only the visitor fails
//! over, so it cannot drive other personas off a working vendor.

use super::{Scheduler, of};
use crate::facts::Pause;
use crate::plan::{PersonaPlan, Placement, millis};
use crate::state::{Cause, PersonaState, State};

#[derive(Clone, Copy, Debug)]
pub(super) struct Choice<'a> {
    pub placement: &'a Placement,
    pub step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Stay,
    /// Fail over to another wrapper, model or CLI, for the given cause.
    Leave(Cause),
    /// After a failover, run one test tick on a wrapper, model or CLI that the persona prefers to its current one. The
    /// persona moves back there only if the tick succeeds.
    Trial,
    /// Return to the persona's preferred wrapper, model and CLI, because those it failed over to have become unusable.
    /// Unlike `Trial`, this runs no test tick first.
    Return,
}

/// Why a persona has nowhere to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    Paused(Pause),
    DailyLimit,
    /// Every combination of wrapper, model and CLI that the persona accepts is unusable.
    NoVendor,
    /// The named wrapper is not running. The persona waits for it, because a short outage is no reason to fail over.
    MemberDown(String),
    /// The persona has an unfinished tick in the named wrapper, which the operator stopped or froze (`systemctl
    /// freeze`).
    MemberStopped(String),
    Rebuilding,
}

impl Blocker {
    /// Whether a spare persona should take over the post while the post's usual persona is blocked.
    pub fn frees_post(&self) -> bool {
        matches!(self, Self::Paused(Pause::Held | Pause::Stopped) | Self::DailyLimit | Self::NoVendor)
    }
}

impl<'a> Scheduler<'a> {
    pub(super) fn choose(&self, state: &State, persona: &'a PersonaPlan) -> Result<Choice<'a>, Blocker> {
        self.may_run(state, persona)?;
        let entry = of(state, persona);
        let ranked = ranked(persona, entry);
        let at = entry.away.as_ref().and_then(|away| ranked.iter().position(|p| **p == away.placement)).unwrap_or(0);
        let current = ranked[at];
        let is_running = |placement: &Placement| self.facts.running.contains(&placement.member);
        let is_usable =
            |placement: &&Placement| is_running(placement) && self.obstacle(state, persona, placement).is_none();
        let choice = |placement, step| Ok(Choice { placement, step });

        // As a last resort, a persona runs in its own wrapper even if that wrapper is broken or the persona's agent is
        // quarantined. A node without guard posts behaves the same way.
        let own = ranked.iter().copied().find(|placement| {
            let obstacle = || self.obstacle(state, persona, placement);
            placement.own
                && is_running(placement)
                && matches!(obstacle(), None | Some(Cause::Broken | Cause::Quarantined))
        });
        if let Some(own) = own.filter(|_| self.has_untested_repair(persona, entry)) {
            return choice(own, if own == current { Step::Stay } else { Step::Trial });
        }
        let Some(cause) = self.obstacle(state, persona, current) else {
            if let Some(better) = ranked[..at].iter().copied().find(is_usable).filter(|_| self.has_stayed(entry)) {
                return choice(better, Step::Trial);
            }
            if !is_running(current) {
                return Err(Blocker::MemberDown(current.member.clone()));
            }
            return choice(current, Step::Stay);
        };
        match ranked.iter().copied().find(is_usable).or(own) {
            None => Err(Blocker::NoVendor),
            Some(next) if next == current => choice(next, Step::Stay),
            Some(next) if next == ranked[0] => choice(next, Step::Return),
            Some(next) => choice(next, Step::Leave(entry.away.as_ref().map_or(cause, |away| away.cause))),
        }
    }

    fn may_run(&self, state: &State, persona: &PersonaPlan) -> Result<(), Blocker> {
        if let Some(pause) = self.pause(state, &persona.name) {
            return Err(Blocker::Paused(pause));
        }
        if let Some(rebuild) = &state.rebuild
            && persona.placements.iter().any(|placement| rebuild.unasked.contains(&placement.member))
        {
            return Err(Blocker::Rebuilding);
        }
        let used = state.usage.of_persona(&persona.name);
        if used.exhausts(persona.limits, 1) { Err(Blocker::DailyLimit) } else { Ok(()) }
    }

    /// Why `persona` cannot use this wrapper, model tier and CLI now. `None` if it can.
    pub(super) fn obstacle(&self, state: &State, persona: &PersonaPlan, placement: &Placement) -> Option<Cause> {
        let member = &placement.member;
        if matches!(self.pause(state, member), Some(Pause::Held | Pause::Stopped)) {
            return Some(Cause::MemberPaused);
        }
        let mut shares = state.usage.line_shares(self.plan, &persona.name, placement);
        if shares.any(|share| share.used.exhausts(share.limits, share.parts)) {
            return Some(Cause::DailyLimit);
        }
        let of_owner = state.personas.get(member).into_iter().flat_map(|owner| &owner.cooldowns);
        let cooldowns = of(state, persona).cooldowns.iter().chain(of_owner.filter(|c| c.cause != Cause::TickFailed));
        let cooling = cooldowns.filter(|cooldown| cooldown.until > self.facts.now && cooldown.covers(placement));
        // If several cool-downs apply, report `Broken` only if there is no other cause. `choose` lets a persona use its
        // own broken wrapper as a last resort, and would then overlook the other cause.
        let cooling = cooling.map(|cooldown| cooldown.cause).min_by_key(|cause| *cause == Cause::Broken);
        // Let a persona retry its own broken wrapper once the cool-down ends, because only that persona's tick can show
        // that the wrapper has recovered.
        let broken = self.is_broken(member) && !(placement.own && self.facts.running.contains(member));
        let quarantined = state.orders.quarantined.contains(member);
        cooling.or(quarantined.then_some(Cause::Quarantined)).or(broken.then_some(Cause::Broken))
    }

    pub(super) fn is_broken(&self, member: &str) -> bool {
        self.facts.committee.as_ref().is_some_and(|committee| committee.broken.contains(member))
    }

    pub(super) fn has_stayed(&self, entry: &PersonaState) -> bool {
        let min_stay = millis(self.plan.failover.min_stay);
        entry.away.as_ref().is_none_or(|away| self.facts.now >= away.since.saturating_add(min_stay))
    }

    /// Whether the persona's own wrapper was repaired and has not run a tick of that persona since. The warden needs
    /// such a tick to tell whether the repair helped. The persona therefore moves back at once, ignoring the `Broken`
    /// cool-down and the minimum failover time (`min_stay`).
    fn has_untested_repair(&self, persona: &PersonaPlan, entry: &PersonaState) -> bool {
        let repair = self.facts.committee.as_ref().and_then(|committee| committee.repairs.get(&persona.name));
        repair.is_some() && repair != entry.tested_repair.as_ref()
    }
}

pub(super) fn ranked<'a>(persona: &'a PersonaPlan, entry: &PersonaState) -> Vec<&'a Placement> {
    let mut ranked: Vec<_> = persona.placements.iter().collect();
    if let Some(wanted) = &entry.preferred {
        ranked.sort_by_key(|p| (*p != wanted, p.model_line != wanted.model_line));
    }
    ranked
}
