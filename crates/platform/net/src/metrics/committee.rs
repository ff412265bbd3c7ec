//! Metrics about subjects, votes and personas, shared by the warden and the agents.

use super::{FixedFamily, FloatGauge, register};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use zeta_bft_core::protocol::evidence::Verdict;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::rejection::Rejection;
use zeta_bft_core::protocol::statement::{StateName, VoteChoice};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};

/// The help texts that differ between the warden and an agent.
pub struct MetricHelpTexts {
    pub subject_state: &'static str,
    pub verdict: &'static str,
    pub votes: &'static str,
}

#[derive(Clone, Debug)]
pub struct CommitteeMetrics {
    subject_state: FixedFamily<Gauge, 2>,
    pub verdict: FixedFamily<Gauge, 2>,
    pub peer_heartbeat: FixedFamily<FloatGauge, 1>,
    pub votes: FixedFamily<Counter, 2>,
    rejected: FixedFamily<Counter, 1>,
    pub equivocations: FixedFamily<Counter, 1>,
}

impl CommitteeMetrics {
    /// Registers the metrics that the warden and the agents share, with a series for each subject and persona.
    /// `is_isolated` says whether every wrapper and agent runs as a separate user.
    pub fn new(
        registry: &mut Registry,
        policy: &Policy,
        personas: &[PersonaId],
        is_isolated: bool,
        help_texts: &MetricHelpTexts,
    ) -> Self {
        let help = "1 if every wrapper and agent runs as a separate user, 0 if any share one";
        register(registry, "zeta_bft_isolation", help, Gauge::<i64>::default()).set(is_isolated.into());

        let subjects: Vec<&str> = policy.subjects.keys().map(SubjectName::as_str).collect();
        let help = help_texts.subject_state;
        let subject_state =
            FixedFamily::per_subject(registry, "zeta_bft_subject_state", help, &subjects, "state", StateName::ALL);
        let verdict = FixedFamily::per_subject(
            registry,
            "zeta_bft_verdict",
            help_texts.verdict,
            &subjects,
            "verdict",
            Verdict::ALL,
        );

        let help = "Unix time of the last heartbeat from the persona's agent";
        let peer_heartbeat = FixedFamily::with_label(
            registry,
            "zeta_bft_peer_last_heartbeat_timestamp_seconds",
            help,
            "persona",
            personas,
        );
        let votes =
            FixedFamily::per_subject(registry, "zeta_bft_votes", help_texts.votes, &subjects, "kind", VoteChoice::ALL);

        let reasons = Rejection::ALL.iter().map(|reason| [reason.as_str()]);
        let rejected = FixedFamily::new(
            registry,
            "zeta_bft_statements_rejected",
            "Statements rejected, by reason",
            ["reason"],
            reasons,
        );

        let help = "Proofs that the persona's agent signed two conflicting statements";
        let equivocations = FixedFamily::with_label(registry, "zeta_bft_equivocations", help, "persona", personas);
        Self { subject_state, verdict, peer_heartbeat, votes, rejected, equivocations }
    }

    /// Sets a subject's current repair state. `None` clears it.
    pub fn set_subject_state(&self, subject: &str, current: Option<StateName>) {
        for state in StateName::ALL {
            self.subject_state.set([subject, state.as_str()], (current == Some(*state)).into());
        }
    }

    pub fn count_rejection(&self, reason: Rejection) {
        self.rejected.increment([reason.as_str()]);
    }
}
