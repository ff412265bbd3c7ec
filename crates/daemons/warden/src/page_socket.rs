//! `PageService`: the test page and the list of undelivered pages.

use super::mailbox::Stopping;
use super::operator_socket::Obeyed;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_net::grpc::server::peer;
use zeta_bft_net::v1;
use zeta_bft_net::v1::page_service_server::{PageService, PageServiceServer};
use zeta_bft_paging::pager::{Pager, Test};

pub(super) use zeta_bft_net::v1::page_service_server::SERVICE_NAME as NAME;

struct PageSocket {
    pager: Pager,
    /// The users that may send a test page. `None` means that no user may, as on the read-only inspect socket.
    operator: Option<Obeyed>,
}

pub(super) fn add_to(routes: Routes, pager: &Pager, operator: Option<Obeyed>) -> Routes {
    let service = PageServiceServer::new(PageSocket { pager: pager.clone(), operator });
    routes.add_service(service.max_decoding_message_size(1024))
}

impl PageSocket {
    async fn send(
        &self,
        test: Test,
        request: Request<v1::TestPageRequest>,
    ) -> Result<Response<v1::TestPageResponse>, Status> {
        let operator =
            self.operator.ok_or_else(|| Status::permission_denied("a test page needs the operator socket"))?;
        operator.check(peer(&request)?)?;
        let (answer, answered) = tokio::sync::oneshot::channel();
        self.pager.test(test, answer);
        let results = answered.await.map_err(|_| Stopping)?.map_err(Status::failed_precondition)?;
        Ok(Response::new(v1::TestPageResponse { results }))
    }
}

#[tonic::async_trait]
impl PageService for PageSocket {
    async fn test(&self, request: Request<v1::TestPageRequest>) -> Result<Response<v1::TestPageResponse>, Status> {
        self.send(Test::Page, request).await
    }

    async fn test_digest(
        &self,
        request: Request<v1::TestPageRequest>,
    ) -> Result<Response<v1::TestPageResponse>, Status> {
        self.send(Test::Digest, request).await
    }

    async fn undelivered(&self, _: Request<v1::UndeliveredRequest>) -> Result<Response<v1::UndeliveredPages>, Status> {
        Ok(Response::new(self.pager.undelivered()))
    }
}
