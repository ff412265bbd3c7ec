//! The fleet process's connections to its warden.

use crate::paths::FleetPaths;
use std::path::Path;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Response, Status};
use zeta_bft_core::protocol::own_text::TextReader;
use zeta_bft_core::protocol::types::{EpisodeId, Timestamp};
use zeta_bft_core::protocol::warden::gate::FleetGateStatus;
use zeta_bft_net::grpc::client::connect;
use zeta_bft_net::v1;
use zeta_bft_net::v1::fleet_gate_service_client::FleetGateServiceClient;
use zeta_bft_net::v1::inspect_service_client::InspectServiceClient;
use zeta_bft_status::overview::NodeOverview;

const CALL_LIMIT: Duration = Duration::from_secs(3);

/// The local warden's answers to one poll: its k3s repair state (`gate`) and its health report (`view`). Either can be
/// an error.
#[derive(Clone, Debug)]
pub(super) struct WardenPoll {
    pub(super) gate: Result<FleetGateStatus, String>,
    /// The serial number of the last fleet-wide hold or release that the warden has saved to disk.
    pub(super) hold_serial: u64,
    pub(super) view: Result<v1::QuorumView, String>,
}

impl WardenPoll {
    pub(super) fn fleet_gate_status(&self) -> Option<&FleetGateStatus> {
        self.gate.as_ref().ok()
    }

    pub(super) fn wants_slot(&self) -> bool {
        self.fleet_gate_status().is_some_and(|gate| gate.wants_slot)
    }
}

pub(super) struct WardenClient {
    paths: FleetPaths,
    gate_channel: Option<Channel>,
    inspect_channel: Option<Channel>,
}

impl WardenClient {
    pub(super) fn new(paths: FleetPaths) -> Self {
        Self { paths, gate_channel: None, inspect_channel: None }
    }

    /// Sends a report to the local warden, without retrying, and asks it for the node's state.
    pub(super) async fn report_and_poll(&mut self, report: v1::FleetReport) -> WardenPoll {
        let send = async |channel| FleetGateServiceClient::new(channel).report(report).await;
        let gate = call_warden(&mut self.gate_channel, &self.paths.gate_socket(), send).await;
        // The view's first note goes to other nodes. Under `up`, the warden would not hide anything from this process.
        let public = |view| NodeOverview::decode(view).for_reader(&TextReader::Anyone).view;
        let request = NodeOverview::grpc_request(v1::QuorumRequest::default());
        let ask = async |channel| Ok(InspectServiceClient::new(channel).quorum(request).await?.map(public));
        let view = call_warden(&mut self.inspect_channel, &self.paths.0.inspect_socket(), ask).await;
        WardenPoll {
            hold_serial: gate.as_ref().map_or(0, |gate| gate.hold_serial),
            gate: gate.map(|gate| FleetGateStatus {
                at: Timestamp::from_nanos(gate.at_ns),
                episode: EpisodeId(gate.episode),
                wants_slot: gate.wants_slot,
                is_repairing: gate.acting,
                last_restart: gate.last_restart,
                is_healthy: gate.healthy,
            }),
            view,
        }
    }
}

/// Makes one call to the warden. The connection is kept for reuse only if the call succeeds.
async fn call_warden<T>(
    cached_channel: &mut Option<Channel>,
    socket: &Path,
    send: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
) -> Result<T, String> {
    let channel = match cached_channel.take() {
        Some(channel) => channel,
        None => connect(socket).await.map_err(|error| error.to_string())?.channel,
    };
    let answer = tokio::time::timeout(CALL_LIMIT, send(channel.clone())).await;
    let answer = answer.map_err(|_| format!("no answer within {CALL_LIMIT:?}"))?;
    let answer = answer.map_err(|status| status.message().to_owned())?;
    *cached_channel = Some(channel);
    Ok(answer.into_inner())
}
