//! Keeps the public API `zeta_bft::agent` of earlier releases working.

use super::backend::{Adapter, Backend};
use super::config::Settings;
use crate::protocol::roster::Roster;
use crate::protocol::signing::SigningKey;
use crate::protocol::types::PersonaId;
use zeta_bft_agent as agent;

pub use zeta_bft_agent::AgentError;

#[derive(Debug)]
pub struct Agent<B> {
    pub persona: PersonaId,
    pub key: SigningKey,
    pub settings: Settings,
    pub roster: std::sync::Arc<Roster>,
    pub backend: B,
}

pub async fn run<B: Backend>(agent: Agent<B>, shutdown: impl Future<Output = ()>) -> Result<(), AgentError> {
    let Agent { persona, key, settings, roster, backend } = agent;
    let backend = Adapter(std::sync::Arc::new(backend));

    match agent::run(agent::AgentStartup { persona, key, settings: settings.current(), roster, backend }, shutdown)
        .await?
    {
        agent::AgentExit::Requested => Ok(()),
        agent::AgentExit::Outdated => Err(AgentError::Ended("configuration")),
    }
}
