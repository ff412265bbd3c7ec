//! The pager's part of `zeta-bft test-page`.

use crate::delivery::Courier;
use crate::event::Event;
use tokio::sync::mpsc;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::{DAY, millis};
use zeta_bft_host::clock;
use zeta_bft_net::v1::PageResult;
use zeta_bft_paging::destination::Destination;
use zeta_bft_paging::notice::Notice;
use zeta_bft_paging::pager::heartbeat::HeartbeatOutcome;
use zeta_bft_paging::settings::PageSettings;

pub(crate) fn test_pages(settings: &PageSettings) -> Vec<Notice> {
    let text = "test page from `zeta-bft test-page`; no action is needed";
    let now_ms = clock::unix_ms();
    let heartbeat = settings.heartbeat_interval.map(|_| Destination::Heartbeat);
    settings
        .destinations()
        .into_iter()
        .chain(heartbeat)
        .map(|to| Notice::one_off(to, Cause::Test, text, now_ms))
        .collect()
}

pub(crate) fn test_digests(settings: &PageSettings) -> Vec<Notice> {
    let now_ms = clock::unix_ms();
    let digest = |to| Notice::for_digest(to, now_ms.saturating_sub(millis(DAY)), now_ms);
    settings.digest_destinations().into_iter().map(digest).collect()
}

/// Sends one heartbeat, unless there is an `obstacle`.
pub(crate) async fn send_heartbeat(
    courier: Courier,
    obstacle: impl Future<Output = Option<String>>,
) -> HeartbeatOutcome {
    match obstacle.await {
        Some(why) => HeartbeatOutcome::Withheld(why),
        None => courier.send_heartbeat().await.map_or_else(HeartbeatOutcome::Failed, |()| HeartbeatOutcome::Sent),
    }
}

/// Sends all `notices` at once, and returns each one's result. Nothing is retried. The event loop learns which
/// destinations were reached, so that it can retry their queued notices.
pub(crate) async fn send(
    notices: Vec<Notice>,
    courier: Courier,
    heartbeat_obstacle: impl Future<Output = Option<String>> + Send + 'static,
    events: mpsc::UnboundedSender<Event>,
) -> Vec<PageResult> {
    courier.await_present_secrets().await;
    let (heartbeats, pages): (Vec<_>, Vec<_>) =
        notices.into_iter().partition(|notice| notice.destination == Destination::Heartbeat);
    let start = |notice: Notice| (notice.destination, tokio::spawn(courier.clone().deliver_one(notice)));
    let mut attempts: Vec<_> = pages.into_iter().map(start).collect();

    // Only a heartbeat waits for the warden's next survey.
    if !heartbeats.is_empty() {
        let attempt = send_heartbeat(courier, heartbeat_obstacle);
        attempts.push((Destination::Heartbeat, tokio::spawn(async { attempt.await.into_result() })));
    }

    let mut results = Vec::new();
    for (destination, attempt) in attempts {
        let error =
            attempt.await.unwrap_or_else(|error| Err(error.to_string().into())).err().map(|failure| failure.reason);
        match &error {
            Some(error) => tracing::warn!(%destination, error, "test page failed"),
            None => drop(events.send(Event::Reachable(destination))),
        }
        results.push(PageResult { destination: destination.to_string(), delivered: error.is_none(), error });
    }
    results
}
