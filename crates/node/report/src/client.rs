//! Queries to this node's daemons, for callers that do not need the reason when a query fails.

use std::time::Duration;
use tonic::Response;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::client::connect_with_rare_pings;
use zeta_bft_net::grpc::inspector::connect_inspect_service;
use zeta_bft_net::v1::wrapper_service_client::WrapperServiceClient;
use zeta_bft_net::v1::{QuorumRequest, QuorumView, TicksRequest, TicksResponse};
use zeta_bft_status::overview::NodeOverview;

pub async fn with_timeout<T>(limit: Duration, request: impl Future<Output = Option<T>>) -> Option<T> {
    tokio::time::timeout(limit, request).await.ok().flatten()
}

pub async fn fetch_quorum(paths: &Paths) -> Option<QuorumView> {
    let mut warden = connect_inspect_service(&paths.inspect_socket()).await?;
    warden.quorum(QuorumRequest::default()).await.ok().map(Response::into_inner)
}

pub async fn fetch_overview(paths: &Paths) -> Option<NodeOverview> {
    let request = NodeOverview::grpc_request(QuorumRequest::default());
    let mut warden = connect_inspect_service(&paths.inspect_socket()).await?;
    warden.quorum(request).await.ok().map(NodeOverview::from_grpc_response)
}

pub async fn fetch_ticks(paths: &Paths, persona: &PersonaId) -> Option<TicksResponse> {
    let channel = connect_with_rare_pings(&paths.wrapper_socket(persona)).await.ok()?.channel;
    let mut client = WrapperServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    client.ticks(TicksRequest::default()).await.ok().map(tonic::Response::into_inner)
}
