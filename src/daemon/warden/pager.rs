//! Sends pages and retries failed ones.
//!
//! The service manager or polkit can be overloaded, and the paging service can be unreachable during the very fault
//! being reported. A page that was not sent, or whose command failed, is retried after [`WAITS`]. Delivery can repeat:
//! a command that timed out after delivering is run again.

use crate::backend::Backend;
use crate::backend::page::Page;
use std::sync::Arc;
use std::time::Duration;
use tracing::{error, info, warn};

/// Pauses before a page is sent again: within seconds for what was busy, within the hour for what is away. The core calls once an
/// hour for one cause.
pub(super) const WAITS: [Duration; 5] = [
    Duration::from_secs(1),
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(5 * 60),
    Duration::from_secs(30 * 60),
];

/// Sends a page until it is sent, or no pause is left.
pub(super) async fn call<B: Backend>(backend: Arc<B>, waits: &[Duration], page: Page) {
    let Page { cause, subject, .. } = &page;
    let mut left = waits.iter().copied();
    while let Err(error) = backend.page(&page).await {
        let Some(wait) = left.next() else {
            return error!(cause, subject, %error, "page delivery failed; giving up. The page's text is earlier in this log");
        };
        warn!(cause, subject, %error, again_in_s = wait.as_secs(), "page delivery failed; will retry");
        tokio::time::sleep(wait).await;
    }
    if left.len() < waits.len() {
        info!(cause, subject, "page delivered after a retry");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{ActReport, BackendError, BackendEvent};
    use crate::protocol::evidence::UnitState;
    use crate::protocol::types::SubjectName;
    use crate::protocol::warden::{ActionPermit, PeerUnit};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::mpsc;

    fn page() -> Page {
        Page { cause: "ladder_page".into(), subject: "otto".into(), text: "look at it".into() }
    }

    /// Nobody can be paged for the first so many times.
    struct Busy {
        refuses: usize,
        asked: AtomicUsize,
    }

    impl Busy {
        fn new(refuses: usize) -> Arc<Self> {
            Arc::new(Self { refuses, asked: AtomicUsize::new(0) })
        }
    }

    impl Backend for Busy {
        fn watch(&self) -> mpsc::Receiver<BackendEvent> {
            unreachable!("a page needs no unit");
        }

        async fn read(&self, _: &SubjectName) -> Result<UnitState, BackendError> {
            unreachable!("a page needs no unit");
        }

        async fn unit_of(&self, _: u32) -> Result<Option<PeerUnit>, BackendError> {
            unreachable!("a page needs no unit");
        }

        async fn act(&self, permit: ActionPermit) -> Result<ActReport, BackendError> {
            unreachable!("nobody voted for {permit:?}");
        }

        async fn page(&self, called: &Page) -> Result<(), BackendError> {
            assert_eq!(*called, page());
            let before = self.asked.fetch_add(1, Ordering::Relaxed);
            if before < self.refuses { Err(BackendError::Refused("busy".into())) } else { Ok(()) }
        }
    }

    /// How often it was asked, with so short pauses.
    async fn asked(refuses: usize) -> usize {
        let (busy, waits) = (Busy::new(refuses), [Duration::from_millis(1); 5]);
        call(Arc::clone(&busy), &waits, page()).await;
        busy.asked.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn a_page_that_nobody_took_is_sent_again_and_once_it_is_taken_not_again() {
        assert_eq!(asked(0).await, 1);
        assert_eq!(asked(2).await, 3);
    }

    #[tokio::test]
    async fn a_page_that_nobody_ever_takes_is_given_up_before_the_next_is_due() {
        assert_eq!(asked(usize::MAX).await, 6);
        let hour = crate::protocol::policy::Timing::default().page_interval;
        assert!(WAITS.iter().sum::<Duration>() < hour);
    }
}
