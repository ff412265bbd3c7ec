//! Validates the configuration of guard posts. Personas that have no wrapper or agent of their own are checked here.
//! The posts crate checks `[posts]` and its related tables.

use super::personas::{RESERVED, harness_keys, has_no_member};
use crate::fragments::PersonaFragment;
use crate::{ConfigError, Inputs};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::policy::SubjectPolicy;
use zeta_bft_core::protocol::types::{NodeId, PersonaId, SubjectName};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::users::Users;
use zeta_bft_posts::settings::fragments::{PersonaKeys, Tables};
use zeta_bft_posts::settings::{PostsConfig, checks::check};
use zeta_bft_settings::toml_source::Place;

pub(super) fn from_inputs(
    inputs: &Inputs,
    users: Option<&Users>,
    node: &NodeId,
    members: &mut BTreeMap<PersonaId, PersonaSettings>,
    subjects: &mut BTreeMap<SubjectName, SubjectPolicy>,
) -> Result<Option<PostsConfig>, ConfigError> {
    for (name, header) in inputs.names(|file| &file.personas).iter().filter(|(name, _)| has_no_member(inputs, name)) {
        if subjects.keys().any(|subject| subject.as_str() == *name) {
            return header.refuse(format!("`{name}` is the name of both a persona and a subject"));
        }
        check_without_member(inputs, name, header)?;
    }
    let tables = inputs.table(|file| {
        let personas = file.personas.iter().map(|(name, persona)| (name.clone(), keys_of(persona))).collect();
        Some(Tables { posts: file.posts.as_ref(), model_lines: &file.model_lines, personas })
    });
    check(&tables, users, node, members, subjects, &super::subjects::plain_unit())
}

fn keys_of(persona: &PersonaFragment) -> PersonaKeys<'_> {
    let PersonaFragment { preferences, compatibility, identity, .. } = persona;
    PersonaKeys { tick: harness_keys(persona), preferences, compatibility, identity }
}

fn check_without_member(inputs: &Inputs, name: &str, header: &Place) -> Result<(), ConfigError> {
    PersonaId::new(name).map_err(|error| header.complain(error.to_string()))?;
    if RESERVED.contains(&name) {
        return header.refuse(format!("`{name}` is a reserved name: choose another"));
    }
    let table = inputs.table(|file| file.personas.get(name));
    macro_rules! written {
        ($($key:ident),*) => { [$(table.any(|persona| persona.$key.is_some()).then_some(stringify!($key))),*] };
    }
    let member_keys = written! {
        command, harness, model, program, extra_args, blocked_retry_max, install_paths, probe, working_dir, unit, user,
        uid, patterns, ladder, agent_metrics, wrapper_metrics, keep_sessions, settings_files
    };
    let Some(key) = member_keys.into_iter().flatten().next() else { return Ok(()) };
    let message = format!("persona {name} has no `vendor`, so it has no member for `{key}` to configure");
    header.refuse_with(message, format!("add `vendor`, or remove `{key}`"))
}
