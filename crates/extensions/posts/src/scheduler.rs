//! Decides which persona's tick each guard post runs next, and in which wrapper (see docs/posts.md). Decisions are pure
//! functions of the `[posts]` configuration, the observed facts and the state that the posts share.
//!
//! A post calls [`Scheduler::refresh`], then [`Scheduler::reserve_tick`], runs the tick, and calls
//! [`Scheduler::finish_tick`].
//!
//! 1. A *claim* reserves one tick. Each persona, post and wrapper has at most one claim. It is released only when the
//!    tick ends (`finish_tick`) or its wrapper has died (`strand_tick`).
//! 2. Post N runs the Nth persona of `PostsState::order`. A spare persona (a *reserve*) replaces one that cannot work.
//! 3. The persona runs with its most preferred wrapper, model tier and CLI that is usable now (see the `placing`
//!    module).
//! 4. When several personas want one wrapper (a *member* in the code), that wrapper's own persona alternates with the
//!    others (its *guests*).

mod board;
mod placing;
mod results;
mod rotation;
mod upkeep;

pub use results::{TickOutcome, TickResult};

use super::facts::{ALL_SUBJECTS, PauseReason, SchedulerFacts};
use super::layout;
use super::plan::{PersonaPlan, PostsPlan};
use super::state::{ActiveFailover, BootDeadline, PersonaState, PostsState, TickClaim};
use placing::{FailoverStep, PlacementChoice, TickBlocker};

/// The maximum number of ticks that try to diagnose one incident.
const DIAGNOSIS_ATTEMPTS: u32 = 3;

/// Decides which persona's tick each guard post runs next, from the configuration and the observed facts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scheduler<'a> {
    pub plan: &'a PostsPlan,
    pub facts: &'a SchedulerFacts,
}

/// The persona assigned to a guard post, and the wrapper, model and CLI that its next tick would use.
struct PostAssignment<'a> {
    post: u32,
    persona: &'a PersonaPlan,
    choice: Result<PlacementChoice<'a>, TickBlocker>,
}

impl<'a> Scheduler<'a> {
    /// How the operator has paused `name`, which is a persona, a wrapper or a post. `None` if it is not paused.
    pub(crate) fn pause_reason(&self, state: &PostsState, name: &str) -> Option<PauseReason> {
        let holds = &state.orders.holds;
        if holds.contains_key(name) || holds.contains_key(ALL_SUBJECTS) {
            return Some(PauseReason::Held);
        }
        self.facts.paused.get(name).copied()
    }

    /// Whether the operator has held or stopped this tick's persona or post, so that the tick must end.
    pub(crate) fn must_end_tick(&self, state: &PostsState, claim: &TickClaim) -> bool {
        [claim.persona.as_str(), layout::post_subject(claim.post).as_str()]
            .iter()
            .any(|name| matches!(self.pause_reason(state, name), Some(PauseReason::Held | PauseReason::Stopped)))
    }

    /// When the next tick of `post` is due, in Unix milliseconds. `None` if the post is down or paused, or its persona
    /// cannot run in any wrapper.
    pub(crate) fn next_tick_due(&self, state: &PostsState, post: u32) -> Option<u64> {
        let seat =
            self.assign_personas_to_posts(state).into_iter().find(|seat| seat.post == post && seat.choice.is_ok())?;
        Some(persona_state(state, seat.persona).due)
    }

    /// Reserves the next tick for `post`, if a tick can start now. `instance` becomes the tick's ID. Also counts the
    /// tick towards today's usage, and records whether the persona fails over or returns with it.
    pub(crate) fn reserve_tick(
        &self,
        state: &mut PostsState,
        post: u32,
        instance: &str,
        start_by: BootDeadline,
    ) -> Option<TickClaim> {
        let (persona, PlacementChoice { placement, step }) = self.next_tick_if_ready(state, post)?;
        let repair =
            self.facts.committee.as_ref().and_then(|committee| committee.untested_repairs.get(&placement.member));
        let may_diagnose = self.plan.ticks_diagnose && step != FailoverStep::Trial;
        let claim = TickClaim {
            instance: instance.to_owned(),
            persona: persona.name.clone(),
            post,
            placement: placement.clone(),
            start_by,
            trial: step == FailoverStep::Trial,
            repair: if placement.own { repair.cloned() } else { None },
            incident: if may_diagnose { incident_to_diagnose(state, persona, &placement.model_line) } else { None },
        };

        results::update_usage(state, &claim, |used| used.ticks = used.ticks.saturating_add(1));
        if placement.member == persona.name {
            state.owner_ran_last.insert(placement.member.clone());
        } else {
            state.owner_ran_last.remove(&placement.member);
        }

        let now = self.facts.now_ms;
        let entry = state.personas.get_mut(&persona.name)?;
        match step {
            FailoverStep::FailOver(cause) => {
                entry.away = Some(ActiveFailover { placement: placement.clone(), since: now, cause })
            }
            FailoverStep::Return => entry.away = None,
            FailoverStep::Stay | FailoverStep::Trial => {}
        }
        entry.last_started = now;
        entry.running = Some(claim.clone());
        Some(claim)
    }

    /// Whether [`Self::reserve_tick`] would reserve a tick.
    pub(crate) fn can_start_tick(&self, state: &PostsState, post: u32) -> bool {
        self.next_tick_if_ready(state, post).is_some()
    }

    /// The persona and placement of the next tick of `post`, if that tick is due, its wrapper is free, and no other
    /// post comes first for that wrapper.
    fn next_tick_if_ready(&self, state: &PostsState, post: u32) -> Option<(&'a PersonaPlan, PlacementChoice<'a>)> {
        let is_waiting = |seat: &PostAssignment<'_>| {
            let entry = persona_state(state, seat.persona);
            entry.running.is_none()
                && entry.due <= self.facts.now_ms
                && state.running_claims().all(|claim| claim.post != seat.post)
        };
        let seats = self.assign_personas_to_posts(state).into_iter().filter(is_waiting);
        let waiting: Vec<_> = seats.filter_map(|seat| Some((seat.post, seat.persona, seat.choice.ok()?))).collect();

        let &(_, persona, choice) = waiting.iter().find(|(waiting_post, ..)| *waiting_post == post)?;
        let member = &choice.placement.member;
        if state.running_claims().any(|claim| claim.placement.member == *member) {
            return None;
        }

        // The wrapper's own persona and its guests take turns. Among equals, the tick that was due first goes first.
        let guests_turn = state.owner_ran_last.contains(member);
        let rivals = waiting.iter().filter(|(.., choice)| choice.placement.member == *member);
        let (first_post, ..) = rivals.min_by_key(|(rival_post, rival, _)| {
            let is_out_of_turn = (rival.name == *member) == guests_turn;
            (is_out_of_turn, persona_state(state, rival).due, *rival_post)
        })?;
        (*first_post == post).then_some((persona, choice))
    }

    /// Whether `post` is running and not paused.
    fn is_post_available(&self, state: &PostsState, post: u32) -> bool {
        self.facts.live_posts.contains(&post) && self.pause_reason(state, layout::post_subject(post).as_str()).is_none()
    }

    /// Assigns personas to the guard posts that are running and not paused. Post N gets the Nth persona of
    /// `state.order`. If that persona is blocked, the next persona without a post replaces it.
    fn assign_personas_to_posts(&self, state: &PostsState) -> Vec<PostAssignment<'a>> {
        let order = state.order.iter().filter_map(|name| self.plan.persona(name));
        let all = (1..).zip(order).map(|(post, persona)| PostAssignment {
            post,
            persona,
            choice: self.choose_placement(state, persona),
        });
        let (mut seats, spare): (Vec<_>, Vec<_>) =
            all.partition(|seat| seat.post <= self.plan.post_count && self.is_post_available(state, seat.post));

        let mut reserves = spare.into_iter().filter(|seat| seat.choice.is_ok());
        for seat in seats.iter_mut().filter(|seat| seat.choice.as_ref().is_err_and(TickBlocker::lets_reserve_take_post))
        {
            if let Some(reserve) = reserves.next() {
                *seat = PostAssignment { post: seat.post, ..reserve };
            }
        }
        seats
    }
}

fn persona_state<'s>(state: &'s PostsState, persona: &PersonaPlan) -> &'s PersonaState {
    state.personas.get(&persona.name).expect("`refresh` adds an entry for every persona of the plan")
}

/// Picks an open incident, a subject whose repair steps all failed, for `persona` to diagnose. The persona's last tick
/// must have succeeded. `line` is the vendor that will run this tick, which after a failover may not be the persona's
/// own. The subject must belong to neither vendor.
fn incident_to_diagnose(state: &PostsState, persona: &PersonaPlan, line: &str) -> Option<String> {
    if persona_state(state, persona).last_ok != Some(true) {
        return None;
    }

    let (subject, _) = state.incidents.iter().find(|(subject, incident)| {
        let is_same_vendor =
            incident.vendor.as_ref().is_some_and(|vendor| vendor == line || Some(vendor) == persona.vendor.as_ref());
        let is_being_diagnosed = state.running_claims().any(|claim| claim.incident.as_ref() == Some(subject));
        incident.open
            && incident.diagnosis.is_none()
            && incident.attempts < DIAGNOSIS_ATTEMPTS
            && !is_same_vendor
            && !is_being_diagnosed
    })?;
    Some(subject.clone())
}
