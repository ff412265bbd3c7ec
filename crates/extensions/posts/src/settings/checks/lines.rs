//! Validates `[model_lines.NAME]` and lists the CLIs that each wrapper can run.

use crate::catalogue::{Catalogue, Member};
use crate::command_line::{CommandLine, Preset};
use crate::plan::{Limits, Tier};
use crate::settings::fragments::Inputs;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::checks::{VENDORS, limits, word};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::{Harness, preset};
use zeta_bft_settings::merged::{At, ConfigError};
use zeta_bft_settings::toml_source::Place;

/// The placeholder CLI name for a wrapper whose vendor has no known CLI.
const PLAIN_COMMAND: &str = "command";

pub(super) fn catalogue(
    inputs: &Inputs<'_>,
    members: &BTreeMap<PersonaId, PersonaSettings>,
) -> Result<Catalogue, ConfigError> {
    let mut catalogue = Catalogue::default();
    for (line, place) in inputs.names(|file| file.model_lines) {
        check_line(line, &place)?;
        for &tier in Tier::ALL {
            let Some(at) = inputs.last(|file| Some(&file.model_lines.get(line)?.tiers.get(&tier)?.model)) else {
                continue;
            };
            let model = word("model", &at)?.to_owned();
            catalogue.models.entry(line.to_owned()).or_default().insert(tier, model);
        }
    }

    for (id, member) in members {
        let vendor = member.vendor.as_str();
        // If the wrapper runs a custom script, assume that the script calls the vendor's usual CLI, as the output
        // classifier does.
        let own = member.cli().or_else(|| preset::of_vendor(vendor)).map_or(PLAIN_COMMAND, Harness::name);
        let mut harnesses = vec![own.to_owned()];
        if let Some(at) = inputs.last(|file| file.model_lines.get(vendor)?.harnesses.as_ref()) {
            if at.value.iter().any(|name| name == PLAIN_COMMAND) {
                return at.refuse("list only presets here: a member's own command is always offered");
            }
            harnesses.extend(harness_list(&at)?.into_iter().filter(|name| name != own));
        }

        catalogue.members.push(Member { name: id.to_string(), vendor: vendor.to_owned(), harnesses });
    }

    Ok(catalogue)
}

pub(super) fn presets(inputs: &Inputs<'_>, members: &BTreeMap<PersonaId, PersonaSettings>) -> BTreeMap<String, Preset> {
    let preset = |(id, member): (&PersonaId, &PersonaSettings)| {
        let keys = inputs.table(|file| file.personas.get(id.as_str()));
        let text = |at: Option<At<'_, String>>| at.map(|at| at.value.clone());
        let harness = member.harness.filter(|_| keys.get(|p| &p.command).map(|at| at.value) != Some(&member.command));
        let preset = if let Some(harness) = harness {
            let extra_args = keys.get(|p| &p.extra_args).map(|at| at.value.clone()).unwrap_or_default();
            let program = text(keys.get(|p| &p.program));
            let model = text(keys.get(|p| &p.model));
            Preset { harness, program, model, extra_args, is_command: false }
        } else {
            CommandLine::parse(&member.command).ok()?.preset
        };
        Some((id.to_string(), preset))
    };
    members.iter().filter_map(preset).collect()
}

pub(super) fn line_limits(inputs: &Inputs<'_>) -> Result<BTreeMap<String, Limits>, ConfigError> {
    let lines = inputs.names(|file| file.model_lines).into_keys();
    lines
        .map(|line| Ok((line.to_owned(), limits(inputs, |file| file.model_lines.get(line)?.limits.as_ref())?)))
        .collect()
}

pub(super) fn check_line(line: &str, place: &Place) -> Result<(), ConfigError> {
    place.check_known("model line", line, VENDORS)
}

pub(super) fn line_list(at: &At<'_, Vec<String>>) -> Result<Vec<String>, ConfigError> {
    at.value.iter().try_for_each(|line| check_line(line, &at.place))?;
    distinct(at)
}

pub(super) fn harness_list(at: &At<'_, Vec<String>>) -> Result<Vec<String>, ConfigError> {
    let known: Vec<_> = Harness::ALL.iter().map(|harness| harness.name()).chain([PLAIN_COMMAND]).collect();
    at.value.iter().try_for_each(|name| at.place.check_known("harness", name, &known))?;
    distinct(at)
}

fn distinct(at: &At<'_, Vec<String>>) -> Result<Vec<String>, ConfigError> {
    if at.value.is_empty() {
        return at.refuse("this list is empty: name at least one entry, or remove the key");
    }
    match at.value.iter().enumerate().find(|(index, name)| at.value[..*index].contains(name)) {
        Some((_, name)) => at.refuse(format!("`{name}` is listed twice")),
        None => Ok(at.value.clone()),
    }
}
