//! Serves the warden's requests for a diagnosis: fetches the evidence, asks this persona's model, and reports the
//! answer.
//!
//! Each report is repeated until the request shows that the warden has it, so a restart of the warden loses none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::runbook::to_json;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_diagnosis::coordinator::InquiryProgress;
use zeta_bft_diagnosis::fingerprint;
use zeta_bft_diagnosis::request::{self, DiagnosisRequest};
use zeta_bft_net::diagnosis_v1::ReportRequest;
use zeta_bft_net::diagnosis_v1::diagnosis_service_client::DiagnosisServiceClient;
use zeta_bft_net::grpc::client::connect_with_rare_pings;
use zeta_bft_published::opinion::ModelReply;
use zeta_bft_runbooks::ask_wrapper;

const IDLE_POLL: Duration = Duration::from_secs(2);
const BUSY_POLL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The work on one request. Dropping it ends the work.
struct RunningJob {
    may_ask: watch::Sender<bool>,
    _task: JoinSet<()>,
}

/// Polls the warden's requests for ever, and runs one job for each request that asks `persona`.
pub(super) async fn serve(settings: Arc<Settings>, persona: PersonaId) {
    let mut running = BTreeMap::new();
    loop {
        let paths = settings.paths.clone();
        let mut requests = tokio::task::spawn_blocking(move || request::read(&paths)).await.unwrap_or_default();
        requests.retain(|request| request.asked.iter().any(|name| name == persona.as_str()));
        running.retain(|id, _| requests.iter().any(|request| request.id == *id));

        for request in requests {
            let may_ask = request.may_ask;
            let job = DiagnosisJob { settings: Arc::clone(&settings), persona: persona.clone(), request };
            running.entry(job.request.id).or_insert_with(|| job.start()).may_ask.send_replace(may_ask);
        }
        tokio::time::sleep(if running.is_empty() { IDLE_POLL } else { BUSY_POLL }).await;
    }
}

struct DiagnosisJob {
    settings: Arc<Settings>,
    persona: PersonaId,
    request: DiagnosisRequest,
}

impl DiagnosisJob {
    /// Spawns a task that asks the model, once `may_ask` is set, and then keeps reporting its reply to the warden.
    fn start(self) -> RunningJob {
        let (may_ask, permission) = watch::channel(false);
        let task = async move {
            if let Some(reply) = self.ask_model(permission).await {
                self.keep_reporting(InquiryProgress::Replied(reply)).await;
            }
        };
        RunningJob { may_ask, _task: JoinSet::from_iter([task]) }
    }

    /// Fetches the evidence, reports its fingerprint until the warden allows the question, and asks the model. `None`
    /// if the request was withdrawn.
    async fn ask_model(&self, mut may_ask: watch::Receiver<bool>) -> Option<ModelReply> {
        let evidence = match zeta_bft_evidence::fetch(&self.settings, &self.request).await {
            Ok(evidence) => evidence,
            Err(why) => {
                return Some(ModelReply::Failed { why: format!("not asked, because there is no evidence: {why}") });
            }
        };

        let fingerprint = evidence.main_error.as_deref().map(fingerprint::from_error_line);
        let is_allowed = tokio::select! {
            allowed = may_ask.wait_for(|may_ask| *may_ask) => allowed.is_ok(),
            () = self.keep_reporting(InquiryProgress::Collected { fingerprint }) => false,
        };
        if !is_allowed {
            return None;
        }

        let wrapper = self.settings.paths.wrapper_socket(&self.persona);
        Some(ask_wrapper::diagnose(&wrapper, &self.request, &evidence.text).await)
    }

    async fn keep_reporting(&self, progress: InquiryProgress) {
        loop {
            if let Err(error) = self.report_to_warden(&progress).await {
                tracing::debug!(error, "cannot report on a diagnosis; will retry");
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    async fn report_to_warden(&self, progress: &InquiryProgress) -> Result<(), String> {
        let warden =
            connect_with_rare_pings(&self.settings.paths.warden_socket()).await.map_err(|error| error.to_string())?;
        let report = ReportRequest { id: self.request.id, progress: to_json(progress) };
        let sent = DiagnosisServiceClient::new(warden.channel).report(report).await;
        sent.map(drop).map_err(|status| status.message().to_owned())
    }
}
