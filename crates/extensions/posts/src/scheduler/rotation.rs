//! Rotation: changes which persona, vendor, model tier and CLI the next ticks use. A running tick is never affected.

use super::Scheduler;
use super::placing::ranked_placements;
use crate::plan::{PersonaPlan, Placement, RotationDimension, RotationPolicy, RotationSettings, Tier};
use crate::state::{PersonaState, PostsState};
use zeta_bft_core::protocol::types::{Digest, millis};

/// The settings that rotation can change for a persona's ticks, in the order in which their new values are chosen.
const PLACEMENT_DIMENSIONS: [RotationDimension; 3] =
    [RotationDimension::ModelLine, RotationDimension::Tier, RotationDimension::Harness];

impl Scheduler<'_> {
    /// When the next rotation is due, in Unix milliseconds. `None` if rotation is not configured.
    pub(super) fn next_rotation(&self, state: &PostsState) -> Option<u64> {
        let rotation = self.plan.rotation.as_ref()?;
        Some(state.rotated_at.saturating_add(millis(rotation.interval)))
    }

    /// Rotates the order of the personas and each persona's preferred placement, once the interval has passed. `seed`
    /// drives the random policy.
    pub(super) fn rotate_if_due(&self, state: &mut PostsState, seed: u64) {
        let Some(rotation) = &self.plan.rotation else { return };
        let Some(due) = self.next_rotation(state) else { return };
        let now = self.facts.now_ms;
        if state.rotated_at == 0 {
            // The state is new, so the first interval starts now.
            state.rotated_at = now;
            return;
        }
        if now < due {
            return;
        }

        // Several rotations missed while the node was off count as one.
        state.rotated_at = now - (now - due) % millis(rotation.interval).max(1);
        if rotation.dimensions.contains(&RotationDimension::Persona) {
            match rotation.policy {
                RotationPolicy::RoundRobin => state.order.rotate_left(1),
                RotationPolicy::Random => state.order.sort_by_cached_key(|name| shuffle_key(seed, name)),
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

/// Picks the persona's next preferred placement, by choosing a vendor, then a model tier, then a CLI. A new preference
/// ends any failover.
fn rotate_placement(rotation: &RotationSettings, persona: &PersonaPlan, entry: &mut PersonaState, now: u64, seed: u64) {
    let before = ranked_placements(persona, entry)[0];
    let mut candidates: Vec<_> = persona.placements.iter().collect();

    // Rotate the model tiers separately for each vendor, and the CLIs separately for each tier, so that every
    // combination gets a turn.
    let mut scope = String::new();
    for dimension in PLACEMENT_DIMENSIONS {
        let mut values: Vec<&str> = Vec::new();
        for value in candidates.iter().map(|placement| dimension_value(placement, dimension)) {
            if !values.contains(&value) {
                values.push(value);
            }
        }

        let key = |value: &str| format!("{scope}/{value}");
        let chosen = if rotation.dimensions.contains(&dimension) {
            // At the first rotation, count the value in use as the one that was chosen last.
            let is_first_rotation = values.iter().all(|value| !entry.chosen_at.contains_key(&key(value)));
            if is_first_rotation && candidates.contains(&before) {
                entry.chosen_at.insert(key(dimension_value(before, dimension)), now.saturating_sub(1));
            }

            let chosen_at = |index: &usize| entry.chosen_at.get(&key(values[*index])).copied();
            let indices = 0..values.len();
            let index = match rotation.policy {
                RotationPolicy::RoundRobin => indices.max_by_key(chosen_at).map(|last| (last + 1) % values.len()),
                RotationPolicy::Random => indices.min_by_key(|i| shuffle_key(seed, &(key(values[*i]) + &persona.name))),
                RotationPolicy::LeastRecentlyUsed => indices.min_by_key(chosen_at),
            };
            let chosen = values[index.unwrap_or(0)];
            entry.chosen_at.insert(key(chosen), now);
            chosen
        } else {
            values[0]
        };

        scope = key(chosen);
        candidates.retain(|placement| dimension_value(placement, dimension) == chosen);
    }

    if candidates[0] != before {
        entry.preferred = Some(candidates[0].clone());
        entry.away = None;
    }
}

fn dimension_value(placement: &Placement, dimension: RotationDimension) -> &str {
    match dimension {
        RotationDimension::ModelLine => &placement.model_line,
        RotationDimension::Tier => placement.tier.map_or("default", Tier::as_str),
        RotationDimension::Harness => &placement.harness,
        RotationDimension::Persona => "",
    }
}

/// A pseudo-random sort key derived from `seed` and `name`.
fn shuffle_key(seed: u64, name: &str) -> Digest {
    Digest::sha256(format!("{seed} {name}").as_bytes())
}
