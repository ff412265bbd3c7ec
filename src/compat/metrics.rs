//! Keeps the public API `zeta_bft::metrics` of earlier releases working.

pub use zeta_bft_net::exposition::{Exposition, ExpositionFormat as Format};
pub use zeta_bft_warden::metrics::{PAGE_CAUSE_LABELS as PAGES, REFUSAL_LABELS as REFUSED, WardenMetrics};
pub use zeta_bft_wrapper::WrapperMetrics;

use crate::grpc::tls::{Material, Outcome};
use crate::protocol::guardian::GuardianEvent;
use crate::protocol::types::{PersonaId, SubjectName, Timestamp};
use zeta_bft_core::compat::policy::{Policy, current_policy};

/// An agent's metrics. Clones share the values.
#[derive(Clone, Debug)]
pub struct AgentMetrics(zeta_bft_agent::metrics::AgentMetrics);

impl AgentMetrics {
    pub fn new(policy: &Policy, personas: &[PersonaId], isolation: bool) -> Self {
        Self(zeta_bft_agent::metrics::AgentMetrics::new(&current_policy(policy), personas, isolation))
    }

    pub fn exposition(&self) -> Exposition {
        self.0.exposition()
    }

    pub fn on_event(&self, event: &GuardianEvent) {
        self.0.on_event(event);
    }

    pub fn peer_heartbeat(&self, persona: &PersonaId) {
        self.0.record_peer_heartbeat(persona);
    }

    pub fn peer_progress(&self, persona: &PersonaId, at: Timestamp) {
        self.0.record_peer_progress(persona, at);
    }

    pub fn self_health(&self, score: u32) {
        self.0.set_overload_score(score);
    }

    pub fn tls_handshake(&self, outcome: Outcome) {
        self.0.count_tls_handshake(outcome);
    }

    pub fn tls_material(&self, material: Option<&Material>) {
        self.0.record_certificate_expiry(material);
    }

    /// Records the probe results of a k3s sample.
    pub fn k3s_looked(&self, subject: &SubjectName, look: &super::k3s::Look) {
        self.0.record_k3s_sample(subject, &zeta_bft_k3s::compat::sample(look));
    }
}
