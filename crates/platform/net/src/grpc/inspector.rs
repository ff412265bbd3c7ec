//! The client of a local daemon's inspection service.

use super::client::connect_quietly;
use super::sizes::MAX_VIEW;
use crate::v1::inspect_service_client::InspectServiceClient;
use std::path::Path;
use tonic::transport::Channel;

/// Connects to the warden or agent at `socket`, for callers that do not need the reason for a failure.
pub async fn inspector(socket: &Path) -> Option<InspectServiceClient<Channel>> {
    Some(InspectServiceClient::new(connect_quietly(socket).await.ok()?.channel).max_decoding_message_size(MAX_VIEW))
}
