//! With guard posts, a persona's tick can run on another persona's wrapper. This check rules out the wrappers that
//! could not run its prompt.
//!
//! On its own member, a persona's `command` always runs as written, so its prompt does not mention the brief or the
//! memory. In preferences, such a member's harness is the CLI that the command calls, or else the vendor's usual CLI.
//! If the vendor has none, the harness is `command`.

use crate::command_line::ParsedCliCommand;
use crate::plan::{Placement, RefusedPlacement};
use crate::settings::PostsConfig;
use crate::settings::fragments::PostsInputs;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::Harness;
use zeta_bft_harness::settings::PersonaSettings;

/// Explains why `persona`'s prompt cannot run on the wrapper and CLI that `placement` names. `None` if it can.
pub(super) fn placement_refusal(
    config: &PostsConfig,
    inputs: &PostsInputs<'_>,
    members: &BTreeMap<PersonaId, PersonaSettings>,
    persona: &str,
    placement: &Placement,
) -> Option<RefusedPlacement> {
    if placement.own {
        return None;
    }

    // Returns the named persona's `command` and the parse error, if that command cannot be split into a known CLI and a
    // prompt.
    let opaque_command = |name: &str| {
        let (_, member) = members.iter().find(|(id, _)| id.as_str() == name && !config.presets.contains_key(name))?;
        Some((&member.command, ParsedCliCommand::parse(&member.command).err()?))
    };

    let host = placement.member.as_str();
    let is_hosts_harness =
        config.catalogue.members.iter().any(|member| member.name == host && member.harnesses[0] == placement.harness);
    let hosts_command = if is_hosts_harness { opaque_command(host) } else { None };
    // The host's command is at fault if it ignores other prompts. Otherwise the persona's own command is at fault, if
    // no prompt can be taken from it.
    let (culprit, why) = match hosts_command {
        Some((command, _)) if !has_fixed_prompt(inputs, host, command) => return None,
        Some((_, why)) => (host, format!("it would do {host}'s job, because the `command` of {host} {why}")),
        None => (persona, format!("its prompt is unknown, because its `command` {}", opaque_command(persona)?.1)),
    };
    Some(RefusedPlacement { persona: persona.to_owned(), member: host.to_owned(), why, culprit: culprit.to_owned() })
}

/// Whether `command` has a built-in prompt, and so would ignore another persona's prompt. True for a direct call of a
/// CLI. Also true for a script that `zeta-bft adopt` imported or whose command line names a CLI, unless the command
/// line mentions a `ZETA_BFT_` variable. Other scripts are assumed to read the prompt from the environment.
fn has_fixed_prompt(inputs: &PostsInputs<'_>, member: &str, command: &[String]) -> bool {
    let written = inputs.last_value(|file| file.personas.get(member)?.command.as_ref());
    let is_adopted = written.is_some_and(|at| at.location.source.name.ends_with(&format!("90-adopt-{member}.toml")));
    let mut words = command.iter().flat_map(|argument| argument.split_whitespace());
    let calls_cli = words.any(|word| Harness::from_command(&[word.to_owned()]).is_some());
    let reads_environment = command.iter().any(|argument| argument.contains("ZETA_BFT_"));
    Harness::from_command(command).is_some() || ((is_adopted || calls_cli) && !reads_environment)
}
