//! Updates the guard posts' shared state to match the configuration, the current time and the warden's reports.

use super::Scheduler;
use super::results::RETRY_AFTER_MISS_MS;
use crate::facts::{PauseReason, SchedulerFacts, WardenHealthReport};
use crate::plan::RotationDimension;
use crate::state::{DailyUsage, FailoverCause, Incident, PostsState};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::{millis, utc_day};

/// How long the warden may still report a wrapper as broken after that wrapper's tick has succeeded.
const VERDICT_LAG_MS: u64 = 5000;
/// How far in the future a stored time may be before the scheduler concludes that the clock was set back. Some slack is
/// needed because the guard posts share their state, but read the clock at slightly different moments.
const CLOCK_SLACK_MS: u64 = 60_000;

impl Scheduler<'_> {
    /// Updates `state` for changes in the configuration, the time and the warden's report. Call this before any other
    /// method. `seed` drives the random choices when rotation is configured as random.
    pub(crate) fn refresh(&self, state: &mut PostsState, seed: u64) {
        self.apply_plan(state);
        self.apply_clock(state);
        self.apply_releases_and_restarts(state);
        match &self.facts.committee {
            Some(committee) => self.apply_warden_report(state, committee),
            None => state.orders.holds.retain(|_, until| until.is_none_or(|until| until > self.facts.now_ms)),
        }
        self.rotate_if_due(state, seed);
    }

    /// Drops state that the configuration no longer allows. Reservations of running ticks are always kept.
    fn apply_plan(&self, state: &mut PostsState) {
        let personas = &self.plan.personas;
        let dimensions = self.plan.rotation.as_ref().map_or(&[][..], |rotation| &rotation.dimensions);
        let rotates_personas = dimensions.contains(&RotationDimension::Persona);
        let rotates_placements = dimensions.iter().any(|dimension| *dimension != RotationDimension::Persona);

        let same_names =
            state.order.len() == personas.len() && personas.iter().all(|persona| state.order.contains(&persona.name));
        let same_order = state.order.iter().eq(personas.iter().map(|persona| &persona.name));
        if !same_names || (!rotates_personas && !same_order) {
            state.order = personas.iter().map(|persona| persona.name.clone()).collect();
        }

        state.personas.retain(|name, entry| entry.running.is_some() || self.plan.persona(name).is_some());
        for persona in personas {
            let entry = state.personas.entry(persona.name.clone()).or_default();
            let allowed = &persona.placements;
            entry.preferred.take_if(|placement| !rotates_placements || !allowed.contains(placement));
            entry.away.take_if(|away| !allowed.contains(&away.placement));
            entry.cooldowns.retain(|cooldown| allowed.contains(&cooldown.placement));
        }
    }

    /// Resets daily usage at midnight UTC. If the clock was set back, also pulls in saved times that now lie too far in
    /// the future.
    fn apply_clock(&self, state: &mut PostsState) {
        let now = self.facts.now_ms;
        let clamp = |time: &mut u64, longest_wait: u64| {
            let latest = now.saturating_add(longest_wait);
            if *time > latest.saturating_add(CLOCK_SLACK_MS) {
                *time = latest;
            }
        };

        let is_other_day =
            state.usage.day < utc_day(now) || state.usage.day > utc_day(now.saturating_add(CLOCK_SLACK_MS));
        if is_other_day {
            state.usage = DailyUsage { day: utc_day(now), ..DailyUsage::default() };
        }
        clamp(&mut state.rotated_at, 0);
        clamp(&mut state.orders.seen_at, 0);

        let failover = self.plan.failover;
        for persona in &self.plan.personas {
            let Some(entry) = state.personas.get_mut(&persona.name) else { continue };
            let rate_limit =
                if entry.short_waits > 0 { millis(failover.max_rate_limit_wait) } else { RETRY_AFTER_MISS_MS };
            let longest_wait = entry.interval_ms(persona).max(rate_limit);
            clamp(&mut entry.due, longest_wait);
            clamp(&mut entry.last_own_success, 0);
            if let Some(away) = &mut entry.away {
                clamp(&mut away.since, 0);
            }
            for cooldown in &mut entry.cooldowns {
                clamp(&mut cooldown.at, 0);
                clamp(&mut cooldown.until, millis(persona.blocked_retry_max));
            }
        }
    }

    /// Lets ticks be retried at once after the operator releases a persona or asks for a tick, or its wrapper restarts. This ends the
    /// persona's earlier cool-downs, and those that keep other personas from using its wrapper.
    fn apply_releases_and_restarts(&self, state: &mut PostsState) {
        let SchedulerFacts { now_ms: now, wrapper_started_at: started, released_at: released, .. } = self.facts;
        // Ignore release and start times that lie in the future. They would be later than every new cool-down, and so
        // end it at once.
        let past = |times: &BTreeMap<String, u64>, name: &str| times.get(name).copied().filter(|at| at <= now);
        let last_release_or_start = |name: &str| past(released, name).max(past(started, name));

        for (name, entry) in &mut state.personas {
            if past(&self.facts.tick_asked_at, name) > Some(entry.last_started) {
                entry.due = entry.due.min(*now);
            }

            let mut ended_cooldown = false;
            for cooldown in &mut entry.cooldowns {
                // A restart does not end a `Broken` or `Unreachable` cool-down. Otherwise a crash-looping wrapper would
                // keep ending it.
                let restart_helps = !matches!(cooldown.cause, FailoverCause::Broken | FailoverCause::Unreachable);
                let retry_asked_at =
                    |name: &str| if restart_helps { last_release_or_start(name) } else { past(released, name) };
                if retry_asked_at(name).max(retry_asked_at(&cooldown.placement.member)) > Some(cooldown.at) {
                    cooldown.at = *now;
                    cooldown.until = cooldown.until.min(*now);
                    ended_cooldown = true;
                }
            }

            if ended_cooldown && (entry.away.is_some() || entry.last_ok != Some(true)) {
                entry.due = entry.due.min(*now);
                // Backdate the failover, so that the persona may return to its preferred vendor without waiting for
                // `min_stay`.
                if let Some(away) = &mut entry.away {
                    away.since = 0;
                }
            }

            if entry.slow_down > 1 && last_release_or_start(name) > Some(entry.last_started) {
                entry.slow_down = 1;
                entry.due = entry.due.min(*now);
            }
        }
    }

    /// Takes over the warden's holds and quarantines, starts cool-downs for broken wrappers, brings forward the ticks
    /// that test a repair, and opens or closes incidents.
    fn apply_warden_report(&self, state: &mut PostsState, committee: &WardenHealthReport) {
        let saved = &mut state.orders;
        let reported = &committee.orders;
        let differs = reported.holds != saved.holds || reported.quarantined != saved.quarantined;
        if reported.seen_at >= saved.seen_at && differs {
            saved.clone_from(reported);
        }

        for persona in committee.broken.iter().filter_map(|member| self.plan.persona(member)) {
            // A cool-down makes the scheduler avoid the broken wrapper for a while. Do not start one if the operator
            // has held, stopped or frozen the wrapper's unit, because they may be working on it.
            if self.pause_reason(state, &persona.name).is_some_and(PauseReason::is_ordered) {
                continue;
            }
            let Some(own_placement) = persona.placements.iter().find(|placement| placement.own) else { continue };
            let Some(entry) = state.personas.get_mut(&persona.name) else { continue };

            let has_recovered = self.facts.now_ms < entry.last_own_success.saturating_add(VERDICT_LAG_MS);
            if !has_recovered && !entry.cooldowns.iter().any(|cooldown| cooldown.applies_to_placement(own_placement)) {
                self.start_cooldown(persona, entry, own_placement, FailoverCause::Broken, None, None);
                let can_fail_over = persona.placements.iter().any(|placement| placement.member != own_placement.member);
                if can_fail_over {
                    entry.due = entry.due.min(self.facts.now_ms);
                }
            }
        }

        for (name, repair) in &committee.untested_repairs {
            let Some(entry) = state.personas.get_mut(name).filter(|entry| entry.running.is_none()) else { continue };
            let is_handled =
                entry.tested_repair.as_ref() == Some(repair) || entry.prompted_repair.as_ref() == Some(repair);
            if !is_handled {
                entry.prompted_repair = Some(repair.clone());
                entry.due = entry.due.min(self.facts.now_ms);
            }
        }

        for incident in state.incidents.values_mut() {
            incident.open = false;
        }
        for spent in &committee.unrepairable {
            let incident = state.incidents.entry(spent.subject.clone()).or_default();
            if incident.episode != spent.episode {
                *incident =
                    Incident { episode: spent.episode.clone(), vendor: spent.vendor.clone(), ..Incident::default() };
            }
            incident.open = true;
        }
    }
}
