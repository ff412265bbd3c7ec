//! Rotation: changes which persona, vendor, model tier and CLI the next ticks use. A running tick is never affected.

use super::Scheduler;
use super::placing::ranked;
use crate::plan::{Dimension, PersonaPlan, Placement, Rotation, RotationPolicy, Tier, millis};
use crate::state::{PersonaState, State};
use zeta_bft_core::protocol::types::Digest;

/// The settings that rotation can change for a persona's ticks, in the order in which their new values are chosen.
const PLACEMENT_DIMENSIONS: [Dimension; 3] = [Dimension::ModelLine, Dimension::Tier, Dimension::Harness];

impl Scheduler<'_> {
    pub(super) fn next_rotation(&self, state: &State) -> Option<u64> {
        Some(state.rotated_at.saturating_add(millis(self.plan.rotation.as_ref()?.interval)))
    }

    pub(super) fn rotate(&self, state: &mut State, seed: u64) {
        let (Some(rotation), Some(due)) = (&self.plan.rotation, self.next_rotation(state)) else { return };
        let now = self.facts.now;
        if state.rotated_at == 0 {
            state.rotated_at = now;
            return;
        }
        if now < due {
            return;
        }

        // Several rotations missed while the node was off count as one.
        state.rotated_at = now - (now - due) % millis(rotation.interval).max(1);
        if rotation.dimensions.contains(&Dimension::Persona) {
            match rotation.policy {
                RotationPolicy::RoundRobin => state.order.rotate_left(1),
                RotationPolicy::Random => state.order.sort_by_cached_key(|name| lot(seed, name)),
                RotationPolicy::LeastRecentlyUsed => {
                    state.order.sort_by_key(|name| state.personas.get(name).map(|entry| entry.last_started));
                }
            }
        }

        for persona in &self.plan.personas {
            if let Some(entry) = state.personas.get_mut(&persona.name) {
                rotate_placement(rotation, persona, entry, now, seed);
            }
        }
    }
}

fn rotate_placement(rotation: &Rotation, persona: &PersonaPlan, entry: &mut PersonaState, now: u64, seed: u64) {
    let before = ranked(persona, entry)[0];
    let mut candidates: Vec<_> = persona.placements.iter().collect();

    // Rotate the model tiers separately for each vendor, and the CLIs separately for each tier, so that every
    // combination gets a turn.
    let mut scope = String::new();
    for dimension in PLACEMENT_DIMENSIONS {
        let mut values: Vec<&str> = Vec::new();
        for value in candidates.iter().map(|placement| value_of(placement, dimension)) {
            if !values.contains(&value) {
                values.push(value);
            }
        }

        let key = |value: &str| format!("{scope}/{value}");
        let chosen = if rotation.dimensions.contains(&dimension) {
            let first = candidates.contains(&before).then(|| value_of(before, dimension));
            if let Some(first) = first.filter(|_| values.iter().all(|value| !entry.chosen_at.contains_key(&key(value))))
            {
                entry.chosen_at.insert(key(first), now.saturating_sub(1));
            }

            let chosen_at = |index: &usize| entry.chosen_at.get(&key(values[*index])).copied();
            let indices = 0..values.len();
            let index = match rotation.policy {
                RotationPolicy::RoundRobin => indices.max_by_key(chosen_at).map(|last| (last + 1) % values.len()),
                RotationPolicy::Random => indices.min_by_key(|i| lot(seed, &(key(values[*i]) + &persona.name))),
                RotationPolicy::LeastRecentlyUsed => indices.min_by_key(chosen_at),
            };
            let chosen = values[index.unwrap_or(0)];
            entry.chosen_at.insert(key(chosen), now);
            chosen
        } else {
            values[0]
        };

        scope = key(chosen);
        candidates.retain(|placement| value_of(placement, dimension) == chosen);
    }

    if candidates[0] != before {
        entry.preferred = Some(candidates[0].clone());
        entry.away = None;
    }
}

fn value_of(placement: &Placement, dimension: Dimension) -> &str {
    match dimension {
        Dimension::ModelLine => &placement.model_line,
        Dimension::Tier => placement.tier.map_or("default", Tier::as_str),
        Dimension::Harness => &placement.harness,
        Dimension::Persona => "",
    }
}

/// A pseudo-random sort key derived from `seed` and `name`.
fn lot(seed: u64, name: &str) -> Digest {
    Digest::of(format!("{seed} {name}").as_bytes())
}
