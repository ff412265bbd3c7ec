//! `PageService`: the test page, acknowledgements and the list of undelivered pages.

use super::operator_socket::{AllowedOperators, checked_reason};
use crate::pager_link::Pager;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_host::clock;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::server::{calling_process, ordering_user};
use zeta_bft_net::v1;
use zeta_bft_net::v1::page_service_server::{PageService, PageServiceServer};
use zeta_bft_paging::link::Order;
use zeta_bft_paging::notice::Ack;
use zeta_bft_paging::pager::ack::{AckOrder, MAX_SECONDS};
use zeta_bft_status::tracker::ProblemTracker;

pub(super) use zeta_bft_net::v1::page_service_server::SERVICE_NAME as NAME;

struct PageSocket {
    pager: Pager,
    tracker: ProblemTracker,
    /// The users that may send a test page or acknowledge a page. `None` means that no user may, as on the read-only
    /// inspect socket.
    operator: Option<AllowedOperators>,
}

pub(super) fn add_service(
    routes: Routes,
    pager: &Pager,
    tracker: &ProblemTracker,
    operator: Option<AllowedOperators>,
) -> Routes {
    let service = PageServiceServer::new(PageSocket { pager: pager.clone(), tracker: tracker.clone(), operator });
    routes.add_service(service.max_decoding_message_size(MAX_MESSAGE))
}

impl PageSocket {
    /// Checks that the caller may give operator commands. `command_name` names the command in the
    /// error.
    fn require_operator<T>(&self, request: &Request<T>, command_name: &str) -> Result<(), Status> {
        let refusal = || Status::permission_denied(format!("{command_name} needs the operator socket"));
        let operator = self.operator.ok_or_else(refusal)?;
        operator.check(calling_process(request)?)
    }

    /// Has the pager send a test page or digest for an operator, and returns the results.
    async fn send_test(
        &self,
        test: Order,
        request: Request<v1::TestPageRequest>,
    ) -> Result<Response<v1::TestPageResponse>, Status> {
        self.require_operator(&request, "a test page")?;
        let results =
            self.pager.order(test).await.ok_or_else(no_pager)?.map_err(Status::failed_precondition)?.deliveries;
        Ok(Response::new(v1::TestPageResponse { results }))
    }
}

fn no_pager() -> Status {
    Status::failed_precondition("the pager is not running or does not answer; see `zeta-bft status`")
}

/// Validates a request from the user `uid`, and builds an acknowledgement that starts now.
fn checked_ack(request: &v1::AckRequest, uid: u32) -> Result<Ack, Status> {
    if !(1..=MAX_SECONDS).contains(&request.for_seconds) {
        return Err(Status::invalid_argument(format!("--for must be 1 to {MAX_SECONDS} seconds")));
    }

    let reason = request.reason.as_deref().map(checked_reason).transpose()?;
    let at_ms = clock::unix_ms();
    Ok(Ack { at_ms, until_ms: at_ms.saturating_add(request.for_seconds * 1000), uid, reason })
}

#[tonic::async_trait]
impl PageService for PageSocket {
    async fn ack(&self, request: Request<v1::AckRequest>) -> Result<Response<v1::AckResponse>, Status> {
        self.require_operator(&request, "an acknowledgement")?;
        let uid = ordering_user(&request, request.get_ref().sudo_uid)?;
        let request = request.into_inner();
        let ack = if request.undo { None } else { Some(checked_ack(&request, uid)?) };
        let until_ms = ack.as_ref().map(|ack| ack.until_ms);

        let order = AckOrder { names: request.names, ack };
        tracing::info!(uid, command = "ack", name = order.names.first(), until_ms, "operator command received");

        let result = self.pager.order(Order::Ack(order)).await.ok_or_else(no_pager)?.map_err(Status::not_found)?;
        let headlines = result.headlines.iter().map(|headline| zeta_bft_untrusted::safe_line(headline)).collect();
        Ok(Response::new(v1::AckResponse { headlines, until_ms }))
    }

    async fn test(&self, request: Request<v1::TestPageRequest>) -> Result<Response<v1::TestPageResponse>, Status> {
        self.send_test(Order::TestPage, request).await
    }

    async fn test_digest(
        &self,
        request: Request<v1::TestPageRequest>,
    ) -> Result<Response<v1::TestPageResponse>, Status> {
        self.send_test(Order::TestDigest, request).await
    }

    async fn undelivered(&self, _: Request<v1::UndeliveredRequest>) -> Result<Response<v1::UndeliveredPages>, Status> {
        Ok(Response::new(self.tracker.undelivered()))
    }
}
