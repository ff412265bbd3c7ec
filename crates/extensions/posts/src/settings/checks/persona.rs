//! Validates the tables of `[personas.NAME]` that guard posts use: preferences, compatibility, identity and limits.

use super::lines::{check_line, harness_list, line_list};
use super::prompts;
use crate::catalogue::{Conflict, Preferences};
use crate::command_line::CommandLine;
use crate::plan::PersonaPlan;
use crate::settings::fragments::Inputs;
use crate::settings::{PostsConfig, Profile, Token};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::{NodeId, PersonaId};
use zeta_bft_harness::brief::REPORT_PROMPT;
use zeta_bft_harness::checks::{self, INTERVALS, TICK_INTERVAL, TICK_LIMIT, TICK_LIMITS};
use zeta_bft_harness::fragments::TokenFragment;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::{BLOCKED_RETRY_MAX, Harness, preset};
use zeta_bft_settings::merged::{At, ConfigError, Merged, duration};
use zeta_bft_settings::toml_source::Place;

/// The size limit of `identity.rules`. The rules are appended to the prompt, and both must fit into one command-line
/// argument.
const MAX_RULES: usize = 16 * 1024;

pub(super) fn has_post_tables(inputs: &Inputs<'_>, name: &str) -> bool {
    let keys = inputs.table(|file| file.personas.get(name));
    keys.any(|p| p.preferences.is_some() || p.identity.is_some() || !p.compatibility.is_empty())
}

pub(super) fn add(
    config: &mut PostsConfig,
    inputs: &Inputs<'_>,
    node: &NodeId,
    name: &str,
    header: &Place,
    members: &BTreeMap<PersonaId, PersonaSettings>,
) -> Result<(), ConfigError> {
    let keys = inputs.table(|file| file.personas.get(name));
    let preferences = keys.table(|p| p.preferences.as_ref());
    let identity = keys.table(|p| p.identity.as_ref());
    let member = members.iter().find(|(id, _)| id.as_str() == name).map(|(_, member)| member);
    let preset = config.presets.get(name).cloned();
    let mut wanted = Preferences {
        model_lines: preferences.get(|p| &p.model_lines).map(|at| line_list(&at)).transpose()?.unwrap_or_default(),
        harnesses: preferences.get(|p| &p.harnesses).map(|at| harness_list(&at)).transpose()?,
        min_tier: preferences.get(|p| &p.min_tier).map(|at| *at.value),
        compatibility: BTreeMap::new(),
        has_own_model: preset.as_ref().is_some_and(|preset| preset.model.is_some()),
    };
    let lines = keys.names(|p| &p.compatibility);
    for (line, place) in &lines {
        check_line(line, place)?;
        let Some(at) = keys.last(|p| p.compatibility.get(*line)) else { continue };
        wanted.compatibility.insert((*line).to_owned(), harness_list(&at)?);
    }
    let mut placements = config.catalogue.placements(name, &wanted).map_err(|conflict| {
        let place = match &conflict {
            Conflict::LinesNotListed => None,
            Conflict::NoMember { .. } => preferences.get(|p| &p.model_lines).map(|at| at.place),
            Conflict::NoTier { .. } => preferences.get(|p| &p.min_tier).map(|at| at.place),
            Conflict::NoHarness { line, key: "compatibility", .. } => lines.get(line.as_str()).cloned(),
            Conflict::NoHarness { .. } => preferences.get(|p| &p.harnesses).map(|at| at.place),
        };
        place.as_ref().unwrap_or(header).complain(format!("persona {name} cannot be placed: {conflict}"))
    })?;
    placements.retain(|placement| {
        let Some(refused) = prompts::refusal(config, inputs, members, name, placement) else { return true };
        if !config.plan.refused.contains(&refused) {
            config.plan.refused.push(refused);
        }
        false
    });
    if let Some(refused) = config.plan.refused.last().filter(|_| placements.is_empty()) {
        return header.refuse_with(refused.to_string(), refused.fix());
    }
    for host in config.catalogue.members.iter().filter(|host| host.name != name) {
        let uses_command = placements.iter().any(|p| p.member == host.name && p.harness == host.harnesses[0]);
        if uses_command && !config.presets.contains_key(&host.name) {
            let note = "runs its `command` as written, so only the environment names the persona, prompt and model";
            config.notes.push(format!("{name} may run on {}, which {note}", host.name));
        }
    }

    // Ignore `prompt` and `permissions` if the persona has a `command`. In that case they can only come from an earlier
    // configuration file, which the `command` overrides.
    let has_prompt = preset.as_ref().map_or(member.is_none(), |preset| !preset.is_command);
    let line = member.filter(|_| !has_prompt).and_then(|member| CommandLine::parse(&member.command).ok());
    // Take the default prompt from the persona's own CLI, or else from the CLI that the persona prefers most. The
    // persona keeps that prompt on every vendor.
    let harness = preset.map(|preset| preset.harness).or_else(|| Harness::from_name(&placements.first()?.harness));
    let default_prompt = harness.filter(|_| has_prompt).map(|harness| preset::default_prompt(harness).to_owned());
    let permissions = keys.get(|p| &p.permissions).filter(|_| has_prompt).map(|at| *at.value);
    let text = |key, at: Option<At<'_, String>>| at.map(|at| checks::text(key, &at).map(str::to_owned)).transpose();
    if let Some(at) = identity.get(|p| &p.rules).filter(|at| at.value.len() > MAX_RULES) {
        return at.refuse(format!("`rules` has {} bytes; the limit is {MAX_RULES}", at.value.len()));
    }
    let reporting = match member {
        Some(member) => member.work.reporting,
        None => checks::reporting(&keys)?.0,
    };
    let profile = Profile {
        reporting,
        permissions: permissions.or(line.as_ref().map(|line| line.permissions)).unwrap_or_default(),
        prompt: text("prompt", keys.get(|p| &p.prompt).filter(|_| has_prompt))?
            .or(line.map(|line| line.prompt))
            .or(reporting.brief.then(|| REPORT_PROMPT.to_owned()))
            .or(default_prompt),
        tick_limit: duration(keys.get(|p| &p.tick_limit), TICK_LIMIT, TICK_LIMITS)?,
        rules: text("rules", identity.get(|p| &p.rules))?,
        git_name: text("git_name", identity.get(|p| &p.git_name))?.unwrap_or_else(|| name.to_owned()),
        git_email: text("git_email", identity.get(|p| &p.git_email))?.unwrap_or_else(|| format!("{name}@{node}")),
        token: token(&identity.table(|keys| keys.token.as_ref()))?,
    };
    config.profiles.insert(name.to_owned(), profile);
    let default_retry_max = BLOCKED_RETRY_MAX.max(config.plan.failover.retry_max);
    config.plan.personas.push(PersonaPlan {
        name: name.to_owned(),
        vendor: member.map(|member| member.vendor.to_string()),
        placements,
        interval: duration(keys.get(|p| &p.tick_interval), TICK_INTERVAL, INTERVALS)?,
        blocked_retry_max: duration(keys.get(|p| &p.blocked_retry_max), default_retry_max, INTERVALS)?,
        limits: checks::limits(&keys, |p| p.limits.as_ref())?,
    });
    Ok(())
}

fn token(table: &Merged<&TokenFragment>) -> Result<Option<Token>, ConfigError> {
    let file = table.last(|token| Some(&token.file));
    let env = table.last(|token| Some(&token.env));
    let (Some(file), Some(env), Some(lines)) = (file, env, table.last(|token| Some(&token.model_lines))) else {
        return Ok(None);
    };
    if !file.value.starts_with('/') {
        return file.refuse("the token's `file` must be an absolute path");
    }
    let is_name = env.value.starts_with(|c: char| c.is_ascii_uppercase())
        && env.value.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    if !is_name || env.value.starts_with("ZETA_BFT_") {
        return env.refuse("`env` must be a variable name such as GH_TOKEN, and not start with ZETA_BFT_");
    }
    Ok(Some(Token { file: file.value.into(), env: env.value.clone(), model_lines: line_list(&lines)? }))
}
