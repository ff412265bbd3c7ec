//! Collects the data for the status page from the warden, this agent and the fleet process. Every request has a time
//! limit.

use super::tick_log::LatestTick;
use super::{AgentInspector, Settings, TickLog};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tonic::transport::Channel;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName, Timestamp};
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_k3s::advice::changes::ChangeSummary;
use zeta_bft_net::grpc::client::connect;
use zeta_bft_net::grpc::sizes::MAX_VIEW;
use zeta_bft_net::v1::inspect_service_client::InspectServiceClient;
use zeta_bft_net::v1::{ActionView, HistoryEntry, HistoryRequest, QuorumRequest};
use zeta_bft_published::own_text::TextReader;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::warden::WardenAbsence;
use zeta_bft_status::receipts::entry_for_reader;
use zeta_bft_status::results::LastResults;
use zeta_bft_status::runbooks::record::is_checkpoint;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_FLEET_BYTES: u64 = 256 * 1024;

/// Everything that the status page shows, except the data read from the guard posts' files.
pub(super) struct StatusPageData {
    pub(super) paths: Paths,
    pub(super) policy: Arc<Policy>,
    pub(super) agent: PersonaId,
    pub(super) now: Timestamp,
    /// The warden's view of the node. If the warden does not answer, that is the only problem, and the view is the
    /// agent's own.
    pub(super) overview: NodeOverview,
    /// The repair history, oldest first; `None` if the warden did not provide it.
    pub(super) history: Option<Arc<[HistoryEntry]>>,
    pub(super) ticks: BTreeMap<SubjectName, LatestTick>,
    /// For each k3s subject, what this agent has seen change since it was last stable.
    pub(super) changes: BTreeMap<String, ChangeSummary>,
    /// The fleet's status as JSON, fetched from the fleet process. `None` if this node is not in a fleet.
    pub(super) fleet: Option<Result<Vec<u8>, String>>,
}

pub(super) struct StatusSources {
    in_fleet: bool,
    paths: Paths,
    inspector: AgentInspector,
    ticks: TickLog,
    /// The cached history. It is read again only when its newest entries change.
    history: Option<(HistoryCacheKey, Arc<[HistoryEntry]>)>,
}

#[derive(PartialEq)]
struct HistoryCacheKey {
    last_repairs: Vec<ActionView>,
    runbook_receipt: u64,
}

impl StatusSources {
    pub(super) fn new(settings: &Settings, inspector: AgentInspector, ticks: TickLog) -> Self {
        Self { in_fleet: settings.fleet.is_some(), paths: settings.paths.clone(), inspector, ticks, history: None }
    }

    /// Collects the facts for the status page. Fails if neither the warden nor this agent gives a view.
    pub(super) async fn collect(&mut self) -> Result<StatusPageData, String> {
        let in_fleet = self.in_fleet;
        let paths = self.paths.clone();
        // Ask the fleet process even if this agent's configuration has no `[fleet]`. That configuration may be
        // outdated, because `fleet join` does not restart the agents.
        let (warden, fleet) = tokio::join!(self.ask_warden(), with_time_limit(fetch_fleet_view(&paths)));
        let fleet = if in_fleet || fleet.is_ok() { Some(fleet) } else { None };

        let (overview, history) = match warden {
            Ok(answer) => answer,
            Err(absence) => {
                let own_view =
                    with_time_limit(async { self.inspector.quorum_view(None).await.map_err(status_message) }).await;
                let view = own_view.map_err(|error| format!("no status from the warden or this agent ({error})"))?;
                (
                    NodeOverview::from_decided_view(
                        view,
                        vec![absence.into_problem(&paths, None)],
                        LastResults::default(),
                    ),
                    None,
                )
            }
        };

        // Every local user can read the status page.
        let overview = overview.for_reader(&TextReader::Anyone);
        let policy = Arc::clone(&self.inspector.policy);
        let agent = self.inspector.me.clone();
        let ticks = self.ticks.snapshot();
        let changes = self.inspector.probe_results.k3s_changes();
        let now = clock::now();
        Ok(StatusPageData { paths, policy, agent, now, overview, history, ticks, changes, fleet })
    }

    /// Fetches the warden's overview, and its repair history unless the cached one is still current.
    async fn ask_warden(&mut self) -> Result<(NodeOverview, Option<Arc<[HistoryEntry]>>), WardenAbsence> {
        let question = async {
            let connection = connect(&self.paths.inspect_socket())
                .await
                .map_err(|_| WardenAbsence::NotRunning { start_step: None })?;
            let mut client = InspectServiceClient::new(connection.channel).max_decoding_message_size(MAX_VIEW);
            let response = client.quorum(NodeOverview::grpc_request(QuorumRequest::default())).await;
            Ok((client, NodeOverview::from_grpc_response(response.map_err(|_| WardenAbsence::NoAnswer)?)))
        };
        let (client, overview) =
            tokio::time::timeout(REQUEST_TIMEOUT, question).await.unwrap_or(Err(WardenAbsence::NoAnswer))?;

        let last_repairs = overview.view.subjects.iter().filter_map(|subject| subject.last_action.clone()).collect();
        let latest_key = HistoryCacheKey { last_repairs, runbook_receipt: overview.results.newest_runbook_receipt };
        if self.history.as_ref().is_none_or(|(cached_key, _)| *cached_key != latest_key) {
            self.history =
                with_time_limit(fetch_repair_history(client)).await.ok().map(|history| (latest_key, history));
        }
        Ok((overview, self.history.as_ref().map(|(_, history)| Arc::clone(history))))
    }
}

/// Fetches the warden's history without its checkpoints, oldest first. The warden bounds its length.
async fn fetch_repair_history(mut client: InspectServiceClient<Channel>) -> Result<Arc<[HistoryEntry]>, String> {
    let mut entries = client.history(HistoryRequest::default()).await.map_err(status_message)?.into_inner();
    let mut history = Vec::new();
    while let Some(entry) = entries.message().await.map_err(status_message)? {
        if !is_checkpoint(&entry) {
            history.push(entry_for_reader(entry, &TextReader::Anyone));
        }
    }
    Ok(history.into())
}

async fn fetch_fleet_view(paths: &Paths) -> Result<Vec<u8>, String> {
    let stream =
        UnixStream::connect(FleetPaths(paths.clone()).view_socket()).await.map_err(|error| error.to_string())?;
    let mut json = Vec::new();
    stream.take(MAX_FLEET_BYTES).read_to_end(&mut json).await.map_err(|error| error.to_string())?;
    Ok(json)
}

async fn with_time_limit<T>(request: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let timeout_error = |_| Err(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs()));
    tokio::time::timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(timeout_error)
}

fn status_message(status: tonic::Status) -> String {
    status.message().to_owned()
}
