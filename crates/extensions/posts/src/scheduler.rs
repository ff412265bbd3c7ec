//! Decides which persona's tick each guard post runs next, and in which wrapper (see docs/posts.md). Decisions are pure
//! functions of the `[posts]` configuration, the observed facts and the state that the posts share.
//!
//! A post calls [`Scheduler::refresh`], then [`Scheduler::start`], runs the tick, and calls [`Scheduler::finish`].
//!
//! 1. A *claim* reserves one tick. Each persona, post and wrapper has at most one claim. It is released only when the
//!    tick ends (`finish`) or its wrapper has died (`strand`).
//! 2. Post N runs the Nth persona of `State::order`. A spare persona (a *reserve*) replaces one that cannot work.
//! 3. The persona runs with its most preferred wrapper, model tier and CLI that is usable now (see the `placing`
//!    module).
//! 4. When several personas want one wrapper (a *member* in the code), that wrapper's own persona alternates with the
//!    others (its *guests*).

mod board;
mod placing;
mod results;
mod rotation;
mod upkeep;

pub use results::{Outcome, TickResult};

use super::facts::{ALL, Facts, Pause};
use super::layout;
use super::plan::{PersonaPlan, Plan};
use super::state::{Away, Claim, Deadline, PersonaState, State};
use placing::{Blocker, Choice, Step};

/// The maximum number of ticks that try to diagnose one incident.
const DIAGNOSIS_ATTEMPTS: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scheduler<'a> {
    pub plan: &'a Plan,
    pub facts: &'a Facts,
}

/// The persona assigned to a guard post, and the wrapper, model and CLI that its next tick would use.
struct Seat<'a> {
    post: u32,
    persona: &'a PersonaPlan,
    choice: Result<Choice<'a>, Blocker>,
}

impl<'a> Scheduler<'a> {
    /// How the operator has paused `name`, which is a persona, a wrapper or a post. `None` if it is not paused.
    pub(crate) fn pause(&self, state: &State, name: &str) -> Option<Pause> {
        let holds = &state.orders.holds;
        let held = holds.contains_key(name) || holds.contains_key(ALL);
        held.then_some(Pause::Held).or_else(|| self.facts.paused.get(name).copied())
    }

    /// Whether the operator has held or stopped this tick's persona or post, so that the tick must end.
    pub(crate) fn must_end(&self, state: &State, claim: &Claim) -> bool {
        [claim.persona.as_str(), layout::subject(claim.post).as_str()]
            .iter()
            .any(|name| matches!(self.pause(state, name), Some(Pause::Held | Pause::Stopped)))
    }

    /// When the next tick of `post` is due, in Unix milliseconds. `None` if the post is down or paused, or its persona
    /// cannot run in any wrapper.
    pub(crate) fn due(&self, state: &State, post: u32) -> Option<u64> {
        let seat = self.seats(state).into_iter().find(|seat| seat.post == post && seat.choice.is_ok())?;
        Some(of(state, seat.persona).due)
    }

    /// Reserves the next tick for `post`, if a tick can start now.
    pub(crate) fn start(&self, state: &mut State, post: u32, instance: &str, start_by: Deadline) -> Option<Claim> {
        let (persona, Choice { placement, step }) = self.ready(state, post)?;
        let repair = self.facts.committee.as_ref().and_then(|committee| committee.repairs.get(&placement.member));
        let claim = Claim {
            instance: instance.to_owned(),
            persona: persona.name.clone(),
            post,
            placement: placement.clone(),
            start_by,
            trial: step == Step::Trial,
            repair: repair.filter(|_| placement.own).cloned(),
            incident: incident_for(state, persona, &placement.model_line)
                .filter(|_| self.plan.ticks_diagnose && step != Step::Trial),
        };

        results::charge(state, &claim, |used| used.ticks = used.ticks.saturating_add(1));
        if placement.member == persona.name {
            state.owner_ran_last.insert(placement.member.clone());
        } else {
            state.owner_ran_last.remove(&placement.member);
        }

        let now = self.facts.now;
        let entry = state.personas.get_mut(&persona.name)?;
        match step {
            Step::Leave(cause) => entry.away = Some(Away { placement: placement.clone(), since: now, cause }),
            Step::Return => entry.away = None,
            Step::Stay | Step::Trial => {}
        }
        entry.last_started = now;
        entry.running = Some(claim.clone());
        Some(claim)
    }

    /// Whether [`Self::start`] would reserve a tick.
    pub(crate) fn can_start(&self, state: &State, post: u32) -> bool {
        self.ready(state, post).is_some()
    }

    fn ready(&self, state: &State, post: u32) -> Option<(&'a PersonaPlan, Choice<'a>)> {
        let is_waiting = |seat: &Seat<'_>| {
            let entry = of(state, seat.persona);
            entry.running.is_none()
                && entry.due <= self.facts.now
                && state.claims().all(|claim| claim.post != seat.post)
        };
        let seats = self.seats(state).into_iter().filter(is_waiting);
        let waiting: Vec<_> = seats.filter_map(|seat| Some((seat.post, seat.persona, seat.choice.ok()?))).collect();
        let &(_, persona, choice) = waiting.iter().find(|(at, ..)| *at == post)?;
        let member = &choice.placement.member;
        if state.claims().any(|claim| claim.placement.member == *member) {
            return None;
        }
        let guests_turn = state.owner_ran_last.contains(member);
        let rivals = waiting.iter().filter(|(.., choice)| choice.placement.member == *member);
        let (first, ..) =
            rivals.min_by_key(|(at, rival, _)| ((rival.name == *member) == guests_turn, of(state, rival).due, *at))?;
        (*first == post).then_some((persona, choice))
    }

    fn is_open(&self, state: &State, post: u32) -> bool {
        self.facts.live_posts.contains(&post) && self.pause(state, layout::subject(post).as_str()).is_none()
    }

    /// Assigns personas to the guard posts that are running and not paused.
    fn seats(&self, state: &State) -> Vec<Seat<'a>> {
        let order = state.order.iter().filter_map(|name| self.plan.persona(name));
        let all = (1..).zip(order).map(|(post, persona)| Seat { post, persona, choice: self.choose(state, persona) });
        let (mut seats, spare): (Vec<_>, Vec<_>) =
            all.partition(|seat| seat.post <= self.plan.count && self.is_open(state, seat.post));
        let mut reserves = spare.into_iter().filter(|seat| seat.choice.is_ok());
        for seat in seats.iter_mut().filter(|seat| seat.choice.as_ref().is_err_and(Blocker::frees_post)) {
            if let Some(reserve) = reserves.next() {
                *seat = Seat { post: seat.post, ..reserve };
            }
        }
        seats
    }
}

fn of<'s>(state: &'s State, persona: &PersonaPlan) -> &'s PersonaState {
    state.personas.get(&persona.name).expect("`refresh` adds an entry for every persona of the plan")
}

/// Picks an open incident, a subject whose repair steps all failed, for `persona` to diagnose. The persona's last tick
/// must have succeeded. `line` is the vendor that will run this tick, which after a failover may not be the persona's
/// own. The subject must belong to neither vendor.
fn incident_for(state: &State, persona: &PersonaPlan, line: &str) -> Option<String> {
    if of(state, persona).last_ok != Some(true) {
        return None;
    }
    let (subject, _) = state.incidents.iter().find(|(subject, incident)| {
        let own_vendor =
            incident.vendor.as_ref().is_some_and(|vendor| vendor == line || Some(vendor) == persona.vendor.as_ref());
        let assigned = state.claims().any(|claim| claim.incident.as_ref() == Some(subject));
        incident.open
            && incident.diagnosis.is_none()
            && incident.attempts < DIAGNOSIS_ATTEMPTS
            && !own_vendor
            && !assigned
    })?;
    Some(subject.clone())
}
