//! Resolves the users that wrappers and agents run as, and checks that each has its own.
//!
//! * On a node the defaults are `zeta-NAME` for a wrapper and `zeta-bft-NAME` for its agent. Any other unit may run as
//!   any user, unless its subject sets `user` or `uid`.
//! * Names are resolved to uids once, when the configuration is loaded.
//! * A process with the same uid as a wrapper or an agent could kill it, read its key or impersonate it. So neither may
//!   share its uid with root, the warden, the pager or another subject. `allow_shared_uid` lifts this rule, and the
//!   node's status then shows isolation as off.
//! * With `--dir` everything runs as one user, and no names are resolved.

use super::ConfigError;
use crate::Inputs;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::policy::SubjectPolicy;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::users::{PAGE, Users, WARDEN};
use zeta_bft_settings::merged::Located;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_settings::toml_source::SourceLocation;

pub fn default_wrapper_user(persona: &str) -> String {
    format!("zeta-{persona}")
}

pub fn default_agent_user(persona: &str) -> String {
    format!("zeta-bft-{persona}")
}

/// The uid that a unit's main process must have, or `None` if any uid is accepted. Always `None` if there is no user
/// database (`users`), as with `--dir`.
pub(super) fn resolve_uid(
    users: Option<&Users>,
    user: Option<Located<'_, String>>,
    uid: Option<Located<'_, u32>>,
    default: Option<String>,
    header: &SourceLocation,
) -> Result<Option<u32>, ConfigError> {
    if let (Some(user), Some(uid)) = (&user, &uid) {
        let message = format!("both user = \"{}\" and uid = {} are set: remove one of them", user.value, uid.value);
        return user.refuse(message);
    }

    let Some(users) = users else { return Ok(None) };
    if let Some(Located { value, .. }) = uid {
        return Ok(Some(*value));
    }

    let (name, place) = match (user, default) {
        (Some(at), _) => (at.value.clone(), at.location),
        (None, Some(name)) => (name, header.clone()),
        (None, None) => return Ok(None),
    };
    let Some(account) = users.find(&name) else {
        let remark = format!("{}, or set user = \"NAME\"", current_platform().create_users_advice());
        return place.refuse_with_remark(format!("user `{name}` does not exist"), remark);
    };
    Ok(Some(account.uid))
}

/// Checks that every wrapper and agent has a user to itself.
pub(super) fn check_separate_users(
    inputs: &Inputs,
    subjects: &BTreeMap<SubjectName, SubjectPolicy>,
    users: &Users,
) -> Result<(), ConfigError> {
    let system_users = [("the warden", WARDEN), ("the pager", PAGE)];
    let mut taken: BTreeMap<u32, String> =
        system_users.into_iter().filter_map(|(owner, name)| Some((users.find(name)?.uid, owner.to_owned()))).collect();
    taken.insert(0, "root".to_owned());

    // Units that are not wrappers or agents may share a uid with each other.
    let (isolated, others): (Vec<_>, Vec<_>) = subjects.iter().partition(|(_, policy)| policy.kind.persona().is_some());
    for (subject, policy) in others {
        if let Some(uid) = policy.uid {
            taken.entry(uid).or_insert_with(|| subject.to_string());
        }
    }

    for (subject, policy) in isolated {
        let Some(uid) = policy.uid else { continue };
        let Some(other) = taken.insert(uid, subject.to_string()) else { continue };
        let message = format!(
            "{other} and {subject} both run as uid {uid}: either could kill or impersonate the other. Give each \
             its own user, or set allow_shared_uid = true above the first [table] to turn isolation off"
        );
        return Err(inputs.error_at(user_key_place(inputs, subject).as_ref(), message));
    }

    Ok(())
}

/// The place in the configuration that sets the user of a wrapper or an agent.
fn user_key_place(inputs: &Inputs, subject: &SubjectName) -> Option<SourceLocation> {
    let name = subject.as_str();
    let wrapper = inputs.subtable(|file| file.personas.get(name));
    let other = inputs.subtable(|file| file.subjects.get(name));
    if let Some(user) = wrapper.get(|p| &p.user).or_else(|| other.get(|s| &s.user)) {
        return Some(user.location);
    }

    let uid = wrapper.get(|p| &p.uid).or_else(|| other.get(|s| &s.uid))?;
    Some(uid.location)
}
