//! Validates the configuration of guard posts. Personas that have no wrapper or agent of their own are checked here.
//! The posts crate checks `[posts]` and its related tables.

use super::personas::{RESERVED_NAMES, has_no_wrapper};
use crate::{ConfigError, Inputs};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::policy::SubjectPolicy;
use zeta_bft_core::protocol::types::{NodeId, PersonaId, SubjectName};
use zeta_bft_harness::fragments::PersonaFragment;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::users::Users;
use zeta_bft_posts::settings::fragments::PostsTables;
use zeta_bft_posts::settings::{PostsConfig, checks::check};
use zeta_bft_settings::toml_source::SourceLocation;

/// Reads the guard posts' configuration, and updates `members` and `subjects` for it. `None` without `[posts]`.
pub(super) fn from_inputs(
    inputs: &Inputs,
    users: Option<&Users>,
    node: &NodeId,
    members: &mut BTreeMap<PersonaId, PersonaSettings>,
    subjects: &mut BTreeMap<SubjectName, SubjectPolicy>,
) -> Result<Option<PostsConfig>, ConfigError> {
    for (name, header) in
        inputs.keys_with_locations(|file| &file.personas).iter().filter(|(name, _)| has_no_wrapper(inputs, name))
    {
        if subjects.keys().any(|subject| subject.as_str() == *name) {
            return header.refuse(format!("`{name}` is the name of both a persona and a subject"));
        }
        check_persona_without_wrapper(inputs, name, header)?;
    }

    let tables = inputs.subtable(|file| {
        Some(PostsTables { posts: file.posts.as_ref(), model_lines: &file.model_lines, personas: &file.personas })
    });
    check(&tables, users, node, members, subjects, &super::subjects::default_unit_policy())
}

/// Checks a persona that has no wrapper or agent: its name must be valid, and it must set no key that needs them.
fn check_persona_without_wrapper(inputs: &Inputs, name: &str, header: &SourceLocation) -> Result<(), ConfigError> {
    PersonaId::new(name).map_err(|error| header.error(error.to_string()))?;
    if RESERVED_NAMES.contains(&name) {
        return header.refuse(format!("`{name}` is a reserved name: choose another"));
    }

    let table = inputs.subtable(|file| file.personas.get(name));
    let Some(key) = PersonaFragment::first_member_key(&table) else { return Ok(()) };
    let message = format!("persona {name} has no `vendor`, so it has no member for `{key}` to configure");
    header.refuse_with_remark(message, format!("add `vendor`, or remove `{key}`"))
}
