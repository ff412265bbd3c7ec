//! The released gRPC service traits. Each method calls the current one of its name.

use crate::agents_socket::ReplyStream;
use crate::inspect_socket::InspectSocket;
use crate::operator_socket::OperatorSocket;
use tonic::{Request, Response, Status};
use zeta_bft_net::compat::{recode_request, recode_response, recode_stream, v1};
use zeta_bft_net::v1::inspect_service_server::InspectService;
use zeta_bft_net::v1::operator_service_server::OperatorService;

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::inspect_service_server::InspectService for InspectSocket {
    type WatchStream = ReplyStream<v1::QuorumView>;
    type HistoryStream = ReplyStream<v1::HistoryEntry>;

    async fn quorum(&self, request: Request<v1::QuorumRequest>) -> Reply<v1::QuorumView> {
        InspectService::quorum(self, recode_request(request)).await.map(recode_response)
    }

    async fn watch(&self, request: Request<v1::QuorumRequest>) -> Reply<Self::WatchStream> {
        Ok(InspectService::watch(self, recode_request(request)).await?.map(recode_stream))
    }

    async fn subject(&self, request: Request<v1::SubjectRequest>) -> Reply<v1::SubjectView> {
        InspectService::subject(self, recode_request(request)).await.map(recode_response)
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Reply<v1::Explanation> {
        InspectService::explain(self, recode_request(request)).await.map(recode_response)
    }

    async fn history(&self, request: Request<v1::HistoryRequest>) -> Reply<Self::HistoryStream> {
        Ok(InspectService::history(self, recode_request(request)).await?.map(recode_stream))
    }
}

#[tonic::async_trait]
impl v1::operator_service_server::OperatorService for OperatorSocket {
    async fn hold(&self, request: Request<v1::HoldRequest>) -> Reply<v1::OperatorResponse> {
        OperatorService::hold(self, recode_request(request)).await.map(recode_response)
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> Reply<v1::OperatorResponse> {
        OperatorService::release(self, recode_request(request)).await.map(recode_response)
    }

    async fn approve(&self, request: Request<v1::ApproveRequest>) -> Reply<v1::OperatorResponse> {
        OperatorService::approve(self, recode_request(request)).await.map(recode_response)
    }

    async fn readmit(&self, request: Request<v1::ReadmitRequest>) -> Reply<v1::OperatorResponse> {
        OperatorService::readmit(self, recode_request(request)).await.map(recode_response)
    }
}
