//! The settings that a wrapper starts with. `apply` restarts the wrapper if, and only if, they change.

use crate::Settings;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Action, Consent, RungPolicy};
use zeta_bft_core::protocol::types::{Digest, PersonaId, SubjectName};
use zeta_bft_harness::settings::{PersonaFootprint, PersonaSettings};
use zeta_bft_posts::settings::PostsConfig;
use zeta_bft_published::own_text;

/// The settings that a wrapper starts with. None depends on the mode or on the guarded services, because a change
/// restarts the wrapper, and a restart must wait for the running tick.
#[derive(Debug)]
pub struct WrapperSettings {
    pub persona: PersonaSettings,
    /// The uid of each wrapper, agent and guard post. Under `zeta-bft up`, each is `None`.
    pub users: Vec<Option<u32>>,
    /// The uids of the agents and the guard posts.
    pub daemon_uids: Vec<u32>,
    pub unit: String,
    pub agent_uid: Option<u32>,
    pub posts: Option<PostsConfig>,
    pub ping: Duration,
    pub broken_ticks: u32,
    /// Whether the persona has a runbook or a step that can fix more than a restart or a rollback does.
    pub has_custom_repair: bool,
    /// `None` if the persona's ladder has no `rollback` step.
    pub rollback: Option<RollbackSettings>,
}

#[derive(Debug)]
pub struct RollbackSettings {
    pub consent: Consent,
    pub personas: BTreeMap<PersonaId, PersonaFootprint>,
}

impl WrapperSettings {
    /// Selects the settings of `persona`'s wrapper. `None` if the node has no such persona.
    pub fn for_persona(node: &Settings, persona: &PersonaId) -> Option<Self> {
        let persona_settings = node.personas.get(persona)?.clone();
        let subject = SubjectName::wrapper(persona);
        let ladder = &node.policy.subject(&subject)?.ladder;
        let is_custom = |step: &RungPolicy| {
            matches!(step.action, Action::Run { .. } | Action::RunAsPersona { .. } | Action::MoveAside { .. })
        };
        let has_runbook = node.runbooks.iter().any(|entry| entry.runbook.subject == subject);
        let rollback = ladder.iter().find(|step| step.action.is_rollback());

        let members = node.personas.keys().flat_map(|id| [SubjectName::wrapper(id), SubjectName::agent(id)]);
        let post_users = node.posts.iter().flat_map(|posts| (0..posts.plan.post_count).map(|_| posts.uid));

        Some(Self {
            // The agent's address and the notes for `check-config` are no reason to restart.
            persona: PersonaSettings {
                agent_metrics: SocketAddr::from(([0; 4], 0)),
                overridden: Vec::new(),
                ..persona_settings
            },
            users: members.map(|member| subject_uid(node, &member)).chain(post_users).collect(),
            daemon_uids: own_text::agent_uids(&node.policy)
                .chain(node.posts.as_ref().and_then(|posts| posts.uid))
                .collect(),
            unit: node.policy.subject(&subject)?.unit.clone(),
            agent_uid: subject_uid(node, &SubjectName::agent(persona)),
            posts: node.posts.clone().map(|posts| PostsConfig { notes: Vec::new(), ..posts }),
            ping: node.policy.timing.ping,
            broken_ticks: node.policy.timing.broken_ticks,
            has_custom_repair: has_runbook || ladder.iter().any(is_custom),
            rollback: rollback
                .map(|step| RollbackSettings { consent: step.consent, personas: persona_footprints(node) }),
        })
    }

    /// Hashes the `Debug` form, so that a new field is covered automatically. Another build may get another digest.
    pub(crate) fn digest(&self) -> String {
        Digest::sha256(format!("{self:?}").as_bytes()).to_string()
    }
}

/// The user, program and files of each persona's CLI.
pub fn persona_footprints(node: &Settings) -> BTreeMap<PersonaId, PersonaFootprint> {
    let footprint = |id, persona: &PersonaSettings| PersonaFootprint {
        uid: subject_uid(node, &SubjectName::wrapper(id)),
        program: persona.command[0].clone(),
        likely_cli: persona.likely_cli(),
        working_dir: persona.working_dir.clone(),
        install_paths: persona.install_paths.clone(),
        settings_files: persona.settings_files.clone(),
    };
    node.personas.iter().map(|(id, persona)| (id.clone(), footprint(id, persona))).collect()
}

fn subject_uid(node: &Settings, subject: &SubjectName) -> Option<u32> {
    node.policy.subject(subject)?.uid
}
