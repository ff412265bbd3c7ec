//! Validates the `[posts]` settings: the number of guard posts, rotation and failover.

mod lines;
mod persona;
mod prompts;

use crate::layout::{self, MAX_POSTS, MIN_POSTS};
use crate::plan::{FailoverTiming, PostsPlan, RotationDimension, RotationSettings};
use crate::settings::PostsConfig;
use crate::settings::fragments::{FailoverFragment, PostsInputs, RotationFragment};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::policy::SubjectPolicy;
use zeta_bft_core::protocol::types::{NodeId, PersonaId, SubjectName};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::users::Users;
use zeta_bft_settings::merged::{ConfigError, MergedTable, duration_in_range};

const DAY: Duration = Duration::from_hours(24);
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Validates `[posts]` and adds each guard post to `subjects`, based on the default policy `plain_unit`. Without
/// `[posts]`, returns `None`. Each persona that has guard post settings then gets a note that they have no effect.
pub fn check(
    inputs: &PostsInputs<'_>,
    users: Option<&Users>,
    node: &NodeId,
    members: &mut BTreeMap<PersonaId, PersonaSettings>,
    subjects: &mut BTreeMap<SubjectName, SubjectPolicy>,
    plain_unit: &SubjectPolicy,
) -> Result<Option<PostsConfig>, ConfigError> {
    if !inputs.any_file(|file| file.posts.is_some()) {
        for (id, member) in members {
            if persona::has_post_tables(inputs, id.as_str()) {
                let note = "its preferences, compatibility and identity have no effect without [posts]";
                member.overridden.push(note.to_owned());
            }
        }
        return Ok(None);
    }

    let written = inputs.last_value(|file| file.posts?.count.as_ref());
    let count = written.as_ref().map_or(MIN_POSTS, |at| *at.value);
    let refuse = |message: String| inputs.error_at(written.as_ref().map(|at| &at.location), message);
    if !(MIN_POSTS..=MAX_POSTS).contains(&count) {
        return Err(refuse(format!("count = {count}: a node has from {MIN_POSTS} to {MAX_POSTS} guard posts")));
    }

    let missing_user =
        || refuse(format!("guard posts run as user `{}`, which does not exist: run `systemd-sysusers`", layout::USER));
    let uid = match users {
        Some(users) => Some(users.find(layout::USER).ok_or_else(missing_user)?.uid),
        None => None,
    };

    let presets = lines::member_presets(inputs, members);
    let catalogue = lines::build_catalogue(inputs, members)?;
    let plan = PostsPlan {
        post_count: count,
        personas: Vec::new(),
        line_limits: lines::check_model_line_limits(inputs)?,
        rotation: check_rotation(&inputs.subtable(|file| file.posts?.rotation.as_ref()))?,
        failover: check_failover(&inputs.subtable(|file| Some(&file.posts?.failover)))?,
        refused_placements: Vec::new(),
        ticks_diagnose: true,
    };
    let mut config = PostsConfig { plan, catalogue, profiles: BTreeMap::new(), presets, uid, notes: Vec::new() };

    let mut names: Vec<_> = inputs.keys_with_locations(|file| file.personas).into_iter().collect();
    // Personas with a member of their own come first.
    names.sort_by_key(|(name, _)| members.keys().all(|member| member.as_str() != *name));
    for (name, header) in &names {
        persona::add_persona(&mut config, inputs, node, name, header, members)?;
    }

    let found = config.plan.personas.len();
    if found < count as usize {
        return Err(refuse(format!("{count} guard posts need at least {count} personas, but there are {found}")));
    }
    let rotates_personas =
        config.plan.rotation.as_ref().is_some_and(|rotation| rotation.dimensions.contains(&RotationDimension::Persona));
    if !rotates_personas {
        for reserve in config.plan.personas.iter().skip(count as usize) {
            let note = "is a reserve and ticks only while another persona cannot; raise `count` or rotate \"persona\"";
            config.notes.push(format!("{} {note}", reserve.name));
        }
    }

    for post in 1..=count {
        add_post_subject(&config, subjects, post, plain_unit).map_err(refuse)?;
    }
    Ok(Some(config))
}

/// Adds guard post `post` to the guarded `subjects`. Fails if its name or its unit is already in use.
fn add_post_subject(
    config: &PostsConfig,
    subjects: &mut BTreeMap<SubjectName, SubjectPolicy>,
    post: u32,
    plain_unit: &SubjectPolicy,
) -> Result<(), String> {
    let name = layout::post_subject(post);
    let unit = layout::post_unit(post);
    if subjects.contains_key(&name) || config.plan.persona(name.as_str()).is_some() {
        return Err(format!("the name `{name}` is reserved for guard post {post}: rename that subject or persona"));
    }
    if let Some((other, _)) = subjects.iter().find(|(_, policy)| policy.unit == unit) {
        return Err(format!("{unit} is guard post {post}, which is guarded already: remove subject {other}"));
    }
    subjects.insert(name, SubjectPolicy { unit, uid: config.uid, ..plain_unit.clone() });
    Ok(())
}

/// Validates `[posts.rotation]`. `None` if no file has that table. By default, only the personas rotate.
fn check_rotation(table: &MergedTable<&RotationFragment>) -> Result<Option<RotationSettings>, ConfigError> {
    let is_configured = table.any_file(|_| true);
    if !is_configured {
        return Ok(None);
    }

    let dimensions = match table.get(|rotation| &rotation.dimensions) {
        Some(at) if at.value.is_empty() => {
            return at.refuse("`dimensions` is empty: remove [posts.rotation] for static assignments");
        }
        Some(at) => at.value.clone(),
        None => vec![RotationDimension::Persona],
    };
    let interval = duration_in_range(table.get(|rotation| &rotation.interval), DAY, MIN_INTERVAL..=366 * DAY)?;
    let policy = table.get(|rotation| &rotation.policy).map(|at| *at.value).unwrap_or_default();
    Ok(Some(RotationSettings { interval, dimensions, policy }))
}

fn check_failover(table: &MergedTable<&FailoverFragment>) -> Result<FailoverTiming, ConfigError> {
    let default = FailoverTiming::default();
    let retry = duration_in_range(table.get(|keys| &keys.retry), default.retry, MIN_INTERVAL..=DAY)?;
    Ok(FailoverTiming {
        retry,
        retry_max: duration_in_range(table.get(|keys| &keys.retry_max), default.retry_max.max(retry), retry..=DAY)?,
        min_stay: duration_in_range(table.get(|keys| &keys.min_stay), default.min_stay, Duration::ZERO..=7 * DAY)?,
        max_rate_limit_wait: duration_in_range(
            table.get(|keys| &keys.wait_out),
            default.max_rate_limit_wait,
            Duration::ZERO..=DAY,
        )?,
    })
}
