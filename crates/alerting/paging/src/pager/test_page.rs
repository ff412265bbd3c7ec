//! The warden's part of `zeta-bft test-page`.

use super::link::WardenLink;
use super::{Pager, PagerEvent, heartbeat};
use crate::courier::{Courier, PageRoutes};
use crate::destination::Destination;
use crate::digest::DAY_MS;
use crate::notice::Notice;
use tokio::sync::oneshot;
use tracing::warn;
use zeta_bft_causes::Cause;
use zeta_bft_host::clock;
use zeta_bft_net::v1::PageResult;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestKind {
    /// A test page, and a heartbeat to the external monitor.
    Page,
    /// The digest of the last 24 hours.
    Digest,
}

/// Sends a test page or digest to all its destinations at once, and replies with each one's result. Nothing is retried.
/// The pager learns which destinations were reached, so that it can retry their queued notices.
pub(super) async fn send(
    test: TestKind,
    pager: Pager,
    courier: Courier,
    warden: impl WardenLink,
    routes: PageRoutes,
    reply: oneshot::Sender<Result<Vec<PageResult>, String>>,
) {
    let now_ms = clock::unix_ms();
    let page =
        |to| Notice::one_off(to, Cause::Test, "test page from `zeta-bft test-page`; no action is needed", now_ms);
    let digest = |to| Notice::for_digest(to, now_ms.saturating_sub(DAY_MS), now_ms);
    let notices: Vec<_> = match test {
        TestKind::Page => routes.all.into_iter().map(page).collect(),
        TestKind::Digest => routes.digest.into_iter().map(digest).collect(),
    };

    let start = |notice: Notice| (notice.destination, tokio::spawn(courier.clone().deliver(notice)));
    let mut attempts: Vec<_> = notices.into_iter().map(start).collect();
    if test == TestKind::Page && routes.heartbeat_interval.is_some() {
        let attempt = heartbeat::send_heartbeat(warden, courier);
        attempts.push((Destination::Heartbeat, tokio::spawn(async { attempt.await.into_result() })));
    }

    let mut results = Vec::new();
    for (destination, attempt) in attempts {
        let error =
            attempt.await.unwrap_or_else(|error| Err(error.to_string().into())).err().map(|failure| failure.reason);
        match &error {
            Some(error) => warn!(%destination, error, "test page failed"),
            None => pager.send(PagerEvent::Reachable(destination)),
        }
        results.push(PageResult { destination: destination.to_string(), delivered: error.is_none(), error });
    }

    let _ = reply.send(Ok(results));
}
