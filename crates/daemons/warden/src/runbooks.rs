//! `RunbookService`: passes the agents' ballots and the operator's runbook commands to the protocol core. Also
//! publishes the runbooks' state in a file.

use super::mailbox::Mailbox;
use super::operator_socket::{AllowedOperators, accepted_seq, checked_reason};
use super::settings::WardenSettings;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::runbook::ballot::BallotReport;
use zeta_bft_core::protocol::runbook::entry::RunbookOrder;
use zeta_bft_core::protocol::warden::WardenInput;
use zeta_bft_core::rate::TokenBucket;
use zeta_bft_host::clock;
use zeta_bft_host::rate::LogThrottle;
use zeta_bft_net::grpc::server::{calling_process, ordering_user};
use zeta_bft_net::runbook_v1 as v1;
use zeta_bft_net::runbook_v1::runbook_service_server::{RunbookService, RunbookServiceServer};
use zeta_bft_published::runbooks;

pub(super) use zeta_bft_net::runbook_v1::runbook_service_server::SERVICE_NAME as NAME;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The callers that a socket accepts.
pub(super) enum AllowedCallers {
    /// Only agents may call. The map holds a rate limiter for each agent's uid. Agents without a Unix user of their own
    /// share the entry `None`.
    Agents(Mutex<BTreeMap<Option<u32>, TokenBucket>>),
    Operator(AllowedOperators),
}

impl AllowedCallers {
    pub(super) fn for_agents(policy: &Policy) -> Self {
        let agents = policy.subjects.values().filter(|subject| matches!(subject.kind, SubjectKind::Agent(_)));
        Self::Agents(Mutex::new(agents.map(|agent| (agent.uid, TokenBucket::for_statements())).collect()))
    }

    /// Whether `uid` belongs to an agent that is within its rate limit. The call counts against that limit.
    pub(super) fn admit_agent(&self, uid: u32) -> bool {
        let Self::Agents(limits) = self else { return false };
        let mut limits = limits.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = limits.iter_mut().find(|(agent_uid, _)| agent_uid.is_none_or(|agent_uid| agent_uid == uid));
        entry.is_some_and(|(_, limit)| limit.admit(clock::now()))
    }
}

struct RunbookSocket {
    callers: AllowedCallers,
    mailbox: Mailbox,
}

pub(super) fn add_service(routes: Routes, mailbox: &Mailbox, callers: AllowedCallers) -> Routes {
    routes.add_service(RunbookServiceServer::new(RunbookSocket { callers, mailbox: mailbox.clone() }))
}

#[tonic::async_trait]
impl RunbookService for RunbookSocket {
    async fn vote(&self, request: Request<v1::VoteRequest>) -> Result<Response<v1::VoteResponse>, Status> {
        let peer = calling_process(&request)?;
        if !self.callers.admit_agent(peer.uid) {
            return Err(Status::permission_denied(format!("uid {} is not an agent, or votes too often", peer.uid)));
        }

        let report = serde_json::from_str(&request.get_ref().report);
        let mut report: BallotReport = report.map_err(|error| Status::invalid_argument(error.to_string()))?;
        for note in &mut report.notes {
            note.text = zeta_bft_untrusted::safe_line(&note.text);
        }

        let report = Box::new(report);
        accepted_seq(self.mailbox.request(|reply| WardenInput::BallotCast { pid: peer.pid, report, reply }).await?)?;
        Ok(Response::new(v1::VoteResponse {}))
    }

    async fn order(&self, request: Request<v1::OrderRequest>) -> Result<Response<v1::OrderResponse>, Status> {
        let peer = calling_process(&request)?;
        let AllowedCallers::Operator(operators) = &self.callers else {
            return Err(Status::permission_denied("an order needs the operator socket"));
        };
        operators.check(peer)?;
        let uid = ordering_user(&request, request.get_ref().sudo_uid)?;

        let v1::OrderRequest { runbook, undo, dry_run, reason, .. } = request.into_inner();
        let order = RunbookOrder { runbook, undo, uid, reason: checked_reason(&reason)? };
        tracing::info!(?order, dry_run, "operator command received");
        let answer = self.mailbox.request(|reply| WardenInput::RunbookOrdered { order, dry_run, reply }).await?;
        Ok(Response::new(v1::OrderResponse { after: accepted_seq(answer)? }))
    }
}

/// Keeps the runbook status file up to date. Removes the file and returns once no runbook is configured and none is
/// still in progress.
pub(super) async fn keep_status_published(settings: Arc<WardenSettings>, mailbox: Mailbox) {
    let mut published = None;
    let mut log_throttle = LogThrottle::default();
    while let Ok(status) = mailbox.read_core(|core| core.runbook_overview()).await {
        mailbox.tracker.set_runbooks(status.clone());
        if status.runbooks.is_empty() && status.transactions.is_empty() {
            return runbooks::remove_status_file(&settings.paths);
        }
        if published.as_ref() != Some(&status) {
            let paths = settings.paths.clone();
            let policy = Arc::clone(&settings.policy);
            let writing =
                tokio::task::spawn_blocking(move || runbooks::publish(&paths, &policy, &status).map(|()| status));
            match writing.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(status) => published = Some(status),
                Err(error) if log_throttle.say(clock::now()).is_some() => {
                    tracing::error!(%error, "cannot publish the runbooks' state, so the agents cannot vote on them");
                }
                Err(_) => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
