//! Keeps the pager connected to the warden.

use crate::event::Event;
use std::io;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_paging::link::{Link, PagerMessage, SILENCE_LIMIT, WardenMessage};

const RETRY: Duration = Duration::from_millis(500);

/// What the connection shows of the warden.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    /// When the present warden last sent a survey.
    surveyed_at: Option<Timestamp>,
    /// That of its last survey.
    unavailable_reason: Option<String>,
    /// When the pager reached the present warden, if the one before had crashed.
    pub(crate) returned_at: Option<Timestamp>,
}

impl Contact {
    pub(crate) fn is_heard(&self, now: Timestamp) -> bool {
        self.surveyed_at.is_some_and(|at| now.saturating_since(at) < SILENCE_LIMIT)
    }
}

/// Asks the warden for a new survey. Returns why it cannot repair anything now, if it cannot.
///
/// It also waits for a warden that has sent no survey yet, as just after a restart of either daemon.
pub(crate) async fn find_obstacle(
    mut contact: watch::Receiver<Contact>,
    to_warden: mpsc::UnboundedSender<PagerMessage>,
) -> Option<String> {
    let asked_at = clock::now();
    if to_warden.send(PagerMessage::SurveyWanted).is_ok() {
        let answer = contact.wait_for(|contact| contact.surveyed_at.is_some_and(|at| at >= asked_at));
        if let Ok(Ok(contact)) = tokio::time::timeout(SILENCE_LIMIT, answer).await {
            return contact.unavailable_reason.clone();
        }
    }
    Some("the warden does not report".to_owned())
}

/// Passes messages between the warden and the event loop, and connects again whenever the warden has gone.
pub(crate) async fn run(
    paths: Paths,
    contact: watch::Sender<Contact>,
    events: mpsc::UnboundedSender<Event>,
    mut outbox: mpsc::UnboundedReceiver<PagerMessage>,
) {
    let mut has_crashed = false;
    loop {
        let connected = Link::connect(&paths).await;
        // These were meant for the previous warden.
        while outbox.try_recv().is_ok() {}

        if let Ok(link) = connected {
            contact.send_replace(Contact { returned_at: has_crashed.then(clock::now), ..Contact::default() });

            let ended = exchange(link, &contact, &events, &mut outbox).await;
            contact.send_replace(Contact::default());
            has_crashed = ended.is_err();
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Serves one connection. It ends without an error only if the warden says that it stops.
async fn exchange(
    mut link: Link,
    contact: &watch::Sender<Contact>,
    events: &mpsc::UnboundedSender<Event>,
    outbox: &mut mpsc::UnboundedReceiver<PagerMessage>,
) -> io::Result<()> {
    loop {
        let message = tokio::select! {
            biased;
            message = link.receive() => message?,
            Some(message) = outbox.recv() => {
                // The next read shows whether the warden has stopped or crashed.
                let _ = link.send(&message).await;
                continue;
            }
        };

        match &message {
            WardenMessage::Stopping => return Ok(()),
            WardenMessage::Survey(survey) => contact.send_modify(|contact| {
                contact.surveyed_at = Some(clock::now());
                contact.unavailable_reason.clone_from(&survey.unavailable_reason);
            }),
            WardenMessage::Hello(_) | WardenMessage::Order(..) => {}
        }
        let _ = events.send(Event::FromWarden(message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pager_that_has_just_started_waits_for_the_first_survey() {
        let (contact, watched) = watch::channel(Contact::default());
        let (to_warden, mut outbox) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            outbox.recv().await.unwrap();
            contact.send_modify(|contact| contact.surveyed_at = Some(clock::now()));
        });

        assert_eq!(find_obstacle(watched, to_warden).await, None);
    }
}
