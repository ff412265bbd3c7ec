//! The client of a local daemon's inspection service.

use super::client::connect_with_rare_pings;
use super::sizes::MAX_VIEW;
use crate::v1::inspect_service_client::InspectServiceClient;
use std::path::Path;
use tonic::transport::Channel;

/// Connects to the warden or agent at `socket`, for callers that do not need the reason for a failure.
pub async fn connect_inspect_service(socket: &Path) -> Option<InspectServiceClient<Channel>> {
    let connection = connect_with_rare_pings(socket).await.ok()?;
    Some(InspectServiceClient::new(connection.channel).max_decoding_message_size(MAX_VIEW))
}
