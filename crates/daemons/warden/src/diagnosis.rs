//! `DiagnosisService`, and the start of the task behind it. Nothing here gives the protocol core an input.

use super::inspect_socket::Committee;
use super::mailbox::{Mailbox, WardenStopping};
use super::runbooks::AllowedCallers;
use super::settings::WardenSettings;
use crate::pager_link::Pager;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_diagnosis::coordinator::{CoordinatorInput, DiagnosisCoordinator};
use zeta_bft_net::diagnosis_v1 as v1;
use zeta_bft_net::diagnosis_v1::diagnosis_service_server::{DiagnosisService, DiagnosisServiceServer};
use zeta_bft_net::grpc::server::calling_process;

pub(super) use zeta_bft_net::diagnosis_v1::diagnosis_service_server::SERVICE_NAME as NAME;

/// Starts the coordinator if there is a `[diagnosis]` table. Otherwise the returned channel is closed.
pub(super) fn start_coordinator(
    settings: &WardenSettings,
    committee: Committee,
    mailbox: Mailbox,
    pager: Pager,
    tasks: &mut JoinSet<()>,
) -> mpsc::UnboundedSender<CoordinatorInput> {
    let (sender, inputs) = mpsc::unbounded_channel();
    let Some(diagnosis) = settings.diagnosis.clone() else {
        zeta_bft_diagnosis::store::remove_published_files(&settings.paths);
        return sender;
    };

    let fetch_overview = move || {
        let committee = committee.clone();
        let mailbox = mailbox.clone();
        async move { Some(committee.overview(&mailbox.snapshot().await.ok()?, &mailbox.tracker, None)) }
    };
    tasks.spawn(
        DiagnosisCoordinator { paths: settings.paths.clone(), settings: diagnosis, answers: pager.diagnoses, inputs }
            .run(fetch_overview),
    );
    sender
}

struct DiagnosisSocket {
    callers: AllowedCallers,
    coordinator: mpsc::UnboundedSender<CoordinatorInput>,
}

pub(super) fn add_service(
    routes: Routes,
    coordinator: &mpsc::UnboundedSender<CoordinatorInput>,
    callers: AllowedCallers,
) -> Routes {
    routes.add_service(DiagnosisServiceServer::new(DiagnosisSocket { callers, coordinator: coordinator.clone() }))
}

impl DiagnosisSocket {
    fn send_to_coordinator(&self, input: CoordinatorInput) -> Result<(), Status> {
        self.coordinator.send(input).map_err(|_| Status::unimplemented("the warden runs without [diagnosis]"))
    }
}

#[tonic::async_trait]
impl DiagnosisService for DiagnosisSocket {
    async fn report(&self, request: Request<v1::ReportRequest>) -> Result<Response<v1::ReportResponse>, Status> {
        let peer = calling_process(&request)?;
        if !self.callers.admit_agent(peer.uid) {
            return Err(Status::permission_denied(format!("uid {} is not an agent, or reports too often", peer.uid)));
        }

        let v1::ReportRequest { id, progress } = request.into_inner();
        let progress = serde_json::from_str(&progress).map_err(|_| Status::invalid_argument("malformed report"))?;
        self.send_to_coordinator(CoordinatorInput::Report { pid: peer.pid, id, progress })?;
        Ok(Response::new(v1::ReportResponse {}))
    }

    /// Starts a diagnosis of a subject at the operator's request, and returns its id.
    async fn start(&self, request: Request<v1::StartRequest>) -> Result<Response<v1::StartResponse>, Status> {
        let AllowedCallers::Operator(operators) = &self.callers else {
            return Err(Status::permission_denied("a question needs the operator socket"));
        };
        operators.check(calling_process(&request)?)?;

        let (reply, replied) = oneshot::channel();
        self.send_to_coordinator(CoordinatorInput::Start { subject: request.into_inner().subject, reply })?;
        let started = replied.await.map_err(|_| WardenStopping)?;
        let id = started.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        Ok(Response::new(v1::StartResponse { id }))
    }
}
