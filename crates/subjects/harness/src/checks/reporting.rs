//! Validates a persona's `brief` and `quiet_interval`.
//!
//! Both suit the prompt that they were written for. A later file that gives the persona another job or pace therefore
//! overrides them, so that a drop-in means the same whichever release's `init` wrote node.toml.

use super::INTERVALS;
use crate::fragments::PersonaFragment;
use crate::settings::Reporting;
use std::time::Duration;
use zeta_bft_settings::merged::{ConfigError, Merged, duration};
use zeta_bft_settings::toml_source::Place;

/// Returns the settings, and one message for each key that has no effect.
pub fn reporting(keys: &Merged<&PersonaFragment>) -> Result<(Reporting, Vec<String>), ConfigError> {
    let command = keys.get(|p| &p.command).map(|at| ("command", at.place));
    let prompt = keys.get(|p| &p.prompt).map(|at| ("prompt", at.place));
    let pace = keys.get(|p| &p.tick_interval).map(|at| ("tick_interval", at.place));

    let mut notes = Vec::new();
    let mut applies = |key: &str, place: &Place, rivals: &[&Option<(&str, Place)>]| {
        let later = rivals.iter().copied().flatten().find(|(_, other)| keys.file_index(place) < keys.file_index(other));
        if let Some((by, later)) = later {
            notes.push(format!("`{key}` in {} is overridden by `{by}` in {}", place.source.name, later.source.name));
        }
        later.is_none()
    };
    let brief = keys.get(|p| &p.brief).is_some_and(|at| *at.value && applies("brief", &at.place, &[&command, &prompt]));

    let interval = duration(keys.get(|p| &p.quiet_interval), Duration::ZERO, Duration::ZERO..=*INTERVALS.end())?;
    let written = keys.get(|p| &p.quiet_interval).filter(|_| !interval.is_zero());
    let mut is_quiet = written.is_some_and(|at| applies("quiet_interval", &at.place, &[&command, &prompt, &pace]));
    if is_quiet && keys.get(|p| &p.when).is_some_and(|at| !at.value.is_empty()) {
        notes.push("`quiet_interval` has no effect, because `when` decides whether the model runs".to_owned());
        is_quiet = false;
    }

    Ok((Reporting { brief, quiet_interval: is_quiet.then_some(interval) }, notes))
}
