//! Answers the warden's liveness challenges, on a stream that the wrapper keeps open.

use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::client::{JitteredBackoff, connect_with_rare_pings};
use zeta_bft_net::v1::ChallengeReply;
use zeta_bft_net::v1::warden_service_client::WardenServiceClient;

/// A stream that stayed open this long resets the reconnect back-off.
const STABLE_AFTER: Duration = Duration::from_secs(2);

/// Answers each challenge at once, and reconnects whenever the stream ends. Never returns.
pub(crate) async fn keep_answering(warden_socket: PathBuf) {
    let mut backoff = JitteredBackoff::new();
    loop {
        let began = zeta_bft_host::clock::now();
        match answer_one_stream(&warden_socket).await {
            Ok(()) => tracing::debug!("the warden ended the challenge stream"),
            Err(error) => tracing::debug!(%error, "cannot open the challenge stream to the warden"),
        }
        if zeta_bft_host::clock::now().saturating_since(began) >= STABLE_AFTER {
            backoff.reset();
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn answer_one_stream(warden_socket: &Path) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let connection = connect_with_rare_pings(warden_socket).await?;
    let mut client = WardenServiceClient::new(connection.channel).max_decoding_message_size(MAX_MESSAGE);
    let (replies, outgoing) = mpsc::channel(8);
    // An empty reply answers no challenge, and only opens the stream.
    replies.send(ChallengeReply { nonce: Vec::new() }).await?;
    let mut challenges = client.challenge(ReceiverStream::new(outgoing)).await?.into_inner();
    while let Some(challenge) = challenges.message().await? {
        replies.send(ChallengeReply { nonce: challenge.nonce }).await?;
    }
    Ok(())
}
