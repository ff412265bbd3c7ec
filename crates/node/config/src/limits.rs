//! Finds daily limits that have no effect, because a CLI does not report what they count.

use crate::Settings;
use std::collections::BTreeSet;
use zeta_bft_harness::Harness;
use zeta_bft_harness::settings::DailyLimits;
use zeta_bft_posts::plan::Placement;

/// One note for each daily limit of a persona or vendor that has no effect.
pub fn ineffective_limit_notes(settings: &Settings) -> Vec<String> {
    let plan = settings.posts.as_ref().map(|posts| &posts.plan);
    let mut notes = Vec::new();

    for (id, persona) in &settings.personas {
        let Some(cli) = persona.cli() else { continue };
        let planned = plan.and_then(|plan| plan.persona(id.as_str()));
        let limits = planned.map_or(persona.work.limits, |planned| planned.limits);
        // The output format is known only if the command runs the CLI directly. A script may select any format.
        let is_direct = persona.work.ends_with_prompt || Harness::from_command(&persona.command).is_some();
        let is_plain = is_direct && !cli.adapter().selects_json(&persona.command);
        notes.extend(ineffective_limit_note(id.as_str(), limits, cli, is_plain));
    }

    let Some(plan) = plan else { return notes };
    let placements = || plan.personas.iter().flat_map(|persona| &persona.placements);
    for guest in plan.personas.iter().filter(|persona| persona.vendor.is_none()) {
        notes.extend(notes_for_placements(&guest.name, guest.limits, guest.placements.iter()));
    }
    for (line, limits) in &plan.line_limits {
        notes.extend(notes_for_placements(
            line,
            *limits,
            placements().filter(|placement| placement.model_line == *line),
        ));
    }
    notes
}

/// A note for each CLI in `placements` that does not report what one of `limits` counts. `name` is the persona or
/// vendor that has these limits.
fn notes_for_placements<'a>(
    name: &str,
    limits: DailyLimits,
    placements: impl Iterator<Item = &'a Placement>,
) -> BTreeSet<String> {
    let clis = placements.filter_map(|placement| Harness::from_name(&placement.harness));
    let is_plain = false;
    clis.filter_map(|cli| ineffective_limit_note(name, limits, cli, is_plain)).collect()
}

/// A note if `cli` does not report what one of `limits` counts. `is_plain` says that it is run with plain text output.
fn ineffective_limit_note(name: &str, limits: DailyLimits, cli: Harness, is_plain: bool) -> Option<String> {
    let reports = cli.adapter().usage_reporting;
    let cli = cli.name();

    if is_plain || reports.tokens.is_none() {
        let keys = [limits.cost_usd.map(|_| "`cost_usd_per_day`"), limits.tokens.map(|_| "`tokens_per_day`")];
        let keys = Vec::from_iter(keys.into_iter().flatten()).join(" and ");
        if keys.is_empty() {
            return None;
        }
        return Some(format!(
            "{name}: {keys} cannot limit {cli}, whose plain text has no usage. Use `limits.ticks_per_day`"
        ));
    }

    if limits.cost_usd.is_none() || reports.cost.is_some() {
        return None;
    }
    Some(format!("{name}: `cost_usd_per_day` cannot limit {cli}, which reports no cost. Use `limits.tokens_per_day`"))
}
