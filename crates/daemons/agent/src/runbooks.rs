//! Gives the runbook voter the agent's verdicts and probe results.

use super::mailbox::{EventSender, LoopMessage};
use super::probes::ProbeResults;
use super::status_page::TickLog;
use std::sync::Arc;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::Attestation;
use zeta_bft_core::protocol::runbook::question::{EvidenceNote, NoteKind};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_evidence::service::fetch_for_runbook;
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_runbooks::diagnosis::SampleDiagnosis;
use zeta_bft_runbooks::voter::ObservationSource;

pub(super) struct AgentObservations {
    pub(super) sender: EventSender,
    pub(super) results: ProbeResults,
    pub(super) ticks: TickLog,
    /// `None` without `[diagnosis]`.
    pub(super) evidence_settings: Option<Arc<Settings>>,
}

impl ObservationSource for AgentObservations {
    /// This agent's own verdict on `subject`. `None` while the agent is not voting.
    async fn verdict(&self, subject: &SubjectName) -> Option<Attestation> {
        let view = self.sender.ask(LoopMessage::View).await.ok()?;
        if view.abstains.is_some() {
            return None;
        }
        view.attestations.into_iter().find(|verdict| verdict.subject == *subject)
    }

    fn diagnosis(&self, subject: &SubjectName) -> Option<SampleDiagnosis> {
        self.results.lock_diagnoses().get(subject).cloned()
    }

    /// Fetches the text of the evidence document for the model. Empty without `[diagnosis]`, or if the fetch fails.
    fn document(&self, subject: SubjectName, digest: String) -> impl Future<Output = String> + Send + 'static {
        let settings = self.evidence_settings.clone();
        async move {
            let Some(settings) = settings else { return String::new() };
            match fetch_for_runbook(&settings, subject.as_str(), digest).await {
                Ok(evidence) => evidence.text,
                Err(error) => {
                    tracing::warn!(%subject, error, "asking the model without the evidence document");
                    String::new()
                }
            }
        }
    }

    /// The evidence for the model: what has changed, the latest probe's findings, and the last tick's error line.
    fn notes(&self, subject: &SubjectName) -> Vec<EvidenceNote> {
        let mut notes = Vec::new();
        if let Some((_, Observation { finding, changes, facts, .. })) = self.results.lock_latest().get(subject).cloned()
        {
            notes.extend(changes.map(|changes| EvidenceNote { kind: NoteKind::Change, text: changes.what }));
            let probed = facts.into_iter().chain([finding.says, finding.seen]);
            notes.extend(probed.map(|text| EvidenceNote { kind: NoteKind::Probe, text }));
        }
        notes.extend(self.ticks.error_line(subject).map(|text| EvidenceNote { kind: NoteKind::Log, text }));
        notes
    }
}
