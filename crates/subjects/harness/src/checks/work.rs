//! Validates a persona's `when`, `[progress]` and `[limits]`.

use super::tick_command::TickCommand;
use super::validate_optional_command;
use crate::fragments::{LimitsFragment, PersonaFragment};
use crate::settings::{DailyLimits, ProgressSettings, WorkSettings};
use zeta_bft_settings::merged::{ConfigError, MergedTable};

const STALLED_AFTER: u32 = 6;

/// Validates a persona's `when`, `[progress]` and `[limits]`.
pub(super) fn validate_settings(
    keys: &MergedTable<&PersonaFragment>,
    tick: &TickCommand,
) -> Result<WorkSettings, ConfigError> {
    Ok(WorkSettings {
        limits: validate_limits(keys, |p| p.limits.as_ref())?,
        when: match keys.get(|p| &p.when) {
            Some(at) => validate_optional_command(at)?,
            None => None,
        },
        progress: validate_progress(keys)?,
        ends_with_prompt: keys.get(|p| &p.command).is_none_or(|at| *at.value != tick.argv),
        reporting: tick.reporting,
    })
}

/// Rejects the config keys `when` and `progress` for a persona without a `vendor`. Both name commands for the persona's
/// own wrapper to run, and such a persona has no wrapper.
pub fn refuse_wrapper_keys(keys: &MergedTable<&PersonaFragment>, name: &str) -> Result<(), ConfigError> {
    let when_place = keys.get(|p| &p.when).map(|at| at.location);
    let progress_place = keys.get(|p| &p.progress).map(|at| at.location);

    match when_place.or(progress_place) {
        Some(place) => place.refuse(format!("`when` and `progress` need a `vendor`, and {name} has none")),
        None => Ok(()),
    }
}

/// Validates the daily limits in the `[limits]` table that `table` selects from `parent`.
pub fn validate_limits<'a, F>(
    parent: &'a MergedTable<F>,
    table: impl Fn(&'a F) -> Option<&'a LimitsFragment>,
) -> Result<DailyLimits, ConfigError> {
    let table = parent.subtable(table);
    let ticks = table.get(|limits| &limits.ticks_per_day);
    let tokens = table.get(|limits| &limits.tokens_per_day);
    let cost = table.get(|limits| &limits.cost_usd_per_day);
    let price = table.get(|limits| &limits.usd_per_million_tokens);

    if let Some(at) = ticks.as_ref().filter(|at| *at.value == 0) {
        return at.refuse("`ticks_per_day` must be at least 1: remove the key for no limit");
    }
    if let Some(at) = tokens.as_ref().filter(|at| *at.value == 0) {
        return at.refuse("`tokens_per_day` must be at least 1: remove the key for no limit");
    }
    if let Some(at) = cost.as_ref().filter(|at| !(at.value.is_finite() && *at.value > 0.0)) {
        return at.refuse("`cost_usd_per_day` must be above 0: remove the key for no limit");
    }
    if let Some(at) = price.as_ref().filter(|at| !(at.value.is_finite() && *at.value > 0.0)) {
        return at.refuse("`usd_per_million_tokens` must be above 0");
    }

    Ok(DailyLimits {
        ticks: ticks.map(|at| *at.value),
        tokens: tokens.map(|at| *at.value),
        cost_usd: cost.map(|at| *at.value),
        usd_per_million_tokens: price.map(|at| *at.value),
        unmeasured: None,
    })
}

/// Validates the persona's `[progress]` table. `None` if there is no such table, or if its `command` is empty.
fn validate_progress(keys: &MergedTable<&PersonaFragment>) -> Result<Option<ProgressSettings>, ConfigError> {
    let Some(header) = keys.get(|p| &p.progress) else { return Ok(None) };
    let table = keys.subtable(|p| Some(p.progress.as_ref()?.get_ref()));
    let stalled_after = match table.get(|progress| &progress.stalled_after) {
        Some(at) if *at.value == 0 => return at.refuse("`stalled_after` must be at least 1"),
        at => at.map_or(STALLED_AFTER, |at| *at.value),
    };
    let Some(command) = table.get(|progress| &progress.command) else {
        let example = r#"for example, command = ["git", "for-each-ref", "refs/heads"]"#;
        return header.location.refuse_with_remark("`progress` has no `command`", example);
    };
    Ok(validate_optional_command(command)?.map(|command| ProgressSettings { command, stalled_after }))
}
