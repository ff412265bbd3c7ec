//! Validates a persona's `brief` and `quiet_interval`.
//!
//! Both keys only make sense with the prompt that they were written for. A later file that sets `command` or `prompt`
//! therefore overrides both, and one that changes `tick_interval` overrides `quiet_interval`.

use super::{INTERVALS, TICK_INTERVAL};
use crate::fragments::PersonaFragment;
use crate::settings::ReportingSettings;
use std::time::Duration;
use zeta_bft_settings::merged::{ConfigError, MergedTable, duration_in_range};
use zeta_bft_settings::toml_source::SourceLocation;

/// Validates `brief` and `quiet_interval`. Returns the settings, and one message for each key that has no effect.
pub fn validate_reporting(
    keys: &MergedTable<&PersonaFragment>,
) -> Result<(ReportingSettings, Vec<String>), ConfigError> {
    let command = keys.get(|p| &p.command).map(|at| ("command", at.location));
    let prompt = keys.get(|p| &p.prompt).map(|at| ("prompt", at.location));
    let has_own_pace = duration_in_range(keys.get(|p| &p.tick_interval), TICK_INTERVAL, INTERVALS)? != TICK_INTERVAL;
    let tick_interval =
        keys.get(|p| &p.tick_interval).filter(|_| has_own_pace).map(|at| ("tick_interval", at.location));

    let mut notes = Vec::new();
    // Tells whether `key` is in effect, and adds a note if a later file sets one of the `overriding` keys.
    let mut applies = |key: &str, place: &SourceLocation, overriding: &[&Option<(&str, SourceLocation)>]| {
        let later =
            overriding.iter().copied().flatten().find(|(_, other)| keys.file_index(place) < keys.file_index(other));
        if let Some((by, later)) = later {
            notes.push(format!("`{key}` in {} is overridden by `{by}` in {}", place.source.name, later.source.name));
        }
        later.is_none()
    };
    let brief = match keys.get(|p| &p.brief) {
        Some(at) if *at.value => applies("brief", &at.location, &[&command, &prompt]),
        _ => false,
    };

    let interval = read_quiet_interval(keys)?;
    let mut is_quiet = match keys.get(|p| &p.quiet_interval) {
        Some(at) if !interval.is_zero() => {
            applies("quiet_interval", &at.location, &[&command, &prompt, &tick_interval])
        }
        _ => false,
    };
    if is_quiet && keys.get(|p| &p.when).is_some_and(|at| !at.value.is_empty()) {
        notes.push("`quiet_interval` has no effect, because `when` decides whether the model runs".to_owned());
        is_quiet = false;
    }

    Ok((ReportingSettings { brief, quiet_interval: is_quiet.then_some(interval) }, notes))
}

/// Zero turns the key off.
pub(super) fn read_quiet_interval(keys: &MergedTable<&PersonaFragment>) -> Result<Duration, ConfigError> {
    duration_in_range(keys.get(|p| &p.quiet_interval), Duration::ZERO, Duration::ZERO..=*INTERVALS.end())
}
