//! Connects a k3s sampler to the agent's unit states, event loop and metrics.

use super::mailbox::{EventSender, LoopMessage};
use super::probes::ProbeResults;
use super::units::KnownUnits;
use crate::metrics::AgentMetrics;
use tokio::sync::watch;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{ServiceReading, UnitState};
use zeta_bft_core::protocol::types::{Incarnation, Nonce, SubjectName, Timestamp};
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_k3s::advice::pods;
use zeta_bft_k3s::{Sample, sampler};
use zeta_bft_published::warnings::WarningBoard;
use zeta_bft_runbooks::diagnosis::SampleDiagnosis;

#[derive(Clone)]
pub(super) struct SamplerLink {
    pub(super) subject: SubjectName,
    pub(super) units: KnownUnits,
    pub(super) sender: EventSender,
    pub(super) results: ProbeResults,
    pub(super) metrics: AgentMetrics,
    pub(super) board: WarningBoard,
    /// The latest report on this node's pods. `None` before the first report, or if pods are not watched.
    pub(super) pods: watch::Receiver<Option<pods::PodReport>>,
}

impl sampler::SamplerHost for SamplerLink {
    fn unit(&self) -> Option<UnitState> {
        self.units.state(&self.subject)
    }

    async fn unit_changed(&mut self) {
        self.units.changed().await;
    }

    async fn report(&self, reading: ServiceReading, challenge: Option<Nonce>) {
        let input = AgentInput::ServiceRead { subject: self.subject.clone(), reading, challenge };
        // Ignore a send error. It means that the event loop has exited, which also stops the sampler.
        let _ = self.sender.send_local(LoopMessage::Input(input)).await;
    }

    fn show(&self, at: Timestamp, observation: Observation) {
        self.results.lock_latest().insert(self.subject.clone(), (at, observation));
    }

    fn diagnose(&self, run: Incarnation, rule: Option<&str>, has_failed: bool) {
        let diagnosis = SampleDiagnosis { incarnation: run, rule: rule.map(str::to_owned), has_failed };
        self.results.lock_diagnoses().insert(self.subject.clone(), diagnosis);
    }

    fn measure(&self, sample: &Sample) {
        self.metrics.record_k3s_sample(&self.subject, sample);
        self.metrics.record_pod_report(&self.subject, self.pods.borrow().as_ref());
        self.metrics.record_k3s_warnings(&self.subject, &self.board);
    }

    fn board(&self) -> &WarningBoard {
        &self.board
    }
}
