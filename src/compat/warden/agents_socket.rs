//! Keeps the public API `zeta_bft::warden::agents_socket` of earlier releases working, with the public [`Backend`]
//! trait.

use crate::compat::backend::{Adapter, Backend};
use crate::compat::metrics::WardenMetrics;
use crate::compat::warden::mailbox::Mailbox;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};
use zeta_bft_core::compat::policy::{Policy, current_policy};
use zeta_bft_net::compat::{recode_request, recode_response, recode_stream, v1};
use zeta_bft_net::v1::warden_service_server::WardenService as _;
use zeta_bft_warden::agents_socket::AgentsSocket as Current;

/// The `WardenService` implementation.
pub struct AgentsSocket<B>(Current<Adapter<B>>);

impl<B: Backend> AgentsSocket<B> {
    /// The gRPC service name, for reflection and health checks.
    pub const NAME: &'static str = Current::<Adapter<B>>::NAME;

    pub fn new(backend: Arc<B>, policy: Arc<Policy>, mailbox: Mailbox, metrics: WardenMetrics) -> Self {
        Self(Current::new(Arc::new(Adapter(backend)), current_policy(&policy), mailbox, metrics))
    }

    pub fn routes(self) -> tonic::service::Routes {
        self.0.routes()
    }
}

type Reply<T> = Result<Response<T>, Status>;
type Replies<T> = std::pin::Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl<B: Backend> v1::warden_service_server::WardenService for AgentsSocket<B> {
    type WatchEpisodesStream = Replies<v1::WatchEpisodesResponse>;
    type ChallengeStream = Replies<v1::ChallengeRequest>;

    async fn nonce(&self, request: Request<v1::NonceRequest>) -> Reply<v1::NonceResponse> {
        self.0.nonce(recode_request(request)).await.map(recode_response)
    }

    async fn open_session(&self, request: Request<v1::OpenSessionRequest>) -> Reply<v1::OpenSessionResponse> {
        self.0.open_session(recode_request(request)).await.map(recode_response)
    }

    async fn watch_episodes(&self, request: Request<v1::WatchEpisodesRequest>) -> Reply<Self::WatchEpisodesStream> {
        Ok(self.0.watch_episodes(recode_request(request)).await?.map(recode_stream))
    }

    async fn submit(&self, request: Request<Streaming<v1::SubmitRequest>>) -> Reply<v1::SubmitResponse> {
        self.0.receive_statements(request.map(recode_stream)).await.map(recode_response)
    }

    async fn challenge(&self, request: Request<Streaming<v1::ChallengeReply>>) -> Reply<Self::ChallengeStream> {
        Ok(self.0.send_challenges(request.map(recode_stream)).await?.map(recode_stream))
    }
}
