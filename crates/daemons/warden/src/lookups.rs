//! Limits the number of concurrent systemd queries that the warden makes to identify its callers.
//!
//! Any process can connect to the warden's socket, and each call needs such queries before its caller is known. D-Bus
//! allows 128 pending replies per connection, and closes a connection that exceeds the limit. The warden needs the same
//! connection to recheck a unit before a repair.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of concurrent caller lookups across all users. Each waits for at most three replies, so together
/// they stay below D-Bus's limit of 128 pending replies.
const MAX_TOTAL: usize = 24;
/// The maximum number of concurrent caller lookups per user, so that one user cannot starve the others.
const MAX_PER_USER: usize = 4;

/// Limits how many lookups of callers' identities run at once, in total and per user.
#[derive(Debug)]
pub(super) struct LookupLimiter {
    total: Arc<Semaphore>,
    per_user: Mutex<BTreeMap<u32, Weak<Semaphore>>>,
}

impl Default for LookupLimiter {
    fn default() -> Self {
        Self { total: Arc::new(Semaphore::new(MAX_TOTAL)), per_user: Mutex::default() }
    }
}

/// Permission to make one query to systemd for a caller's identity. It is released on drop.
type LookupPermit = [OwnedSemaphorePermit; 2];

impl LookupLimiter {
    /// Runs `lookup`, a query to systemd, within the total and per-user concurrency limits. A D-Bus call cannot be
    /// cancelled, so it counts against the limits until its reply arrives, even if the caller disconnects.
    pub(super) async fn run_limited<T: Send + 'static>(
        &self,
        uid: u32,
        lookup: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let permit = self.acquire_permit(uid).await;
        let answer = tokio::spawn(async move {
            let answer = lookup.await;
            drop(permit);
            answer
        });
        answer.await.unwrap_or_else(|join_error| std::panic::resume_unwind(join_error.into_panic()))
    }

    /// Acquires the per-user permit first, then the global one.
    async fn acquire_permit(&self, uid: u32) -> LookupPermit {
        let user = acquire(self.user_semaphore(uid)).await;
        let total = acquire(Arc::clone(&self.total)).await;
        [total, user]
    }

    /// The semaphore that limits the lookups of `uid`. It exists only while that user has a lookup in progress.
    fn user_semaphore(&self, uid: u32) -> Arc<Semaphore> {
        let mut per_user = self.per_user.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = per_user.get(&uid).and_then(Weak::upgrade) {
            return known;
        }

        per_user.retain(|_, permits| permits.strong_count() > 0);
        let permits = Arc::new(Semaphore::new(MAX_PER_USER));
        per_user.insert(uid, Arc::downgrade(&permits));
        permits
    }
}

async fn acquire(permits: Arc<Semaphore>) -> OwnedSemaphorePermit {
    permits.acquire_owned().await.expect("it is never closed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    /// A permit, if one is available without waiting.
    fn try_permit(lookups: &LookupLimiter, uid: u32) -> Option<LookupPermit> {
        match std::pin::pin!(lookups.acquire_permit(uid)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Some(permit),
            Poll::Pending => None,
        }
    }

    #[test]
    fn one_user_cannot_take_all_lookup_permits() {
        let lookups = LookupLimiter::default();
        let mut taken: Vec<_> = std::iter::from_fn(|| try_permit(&lookups, 7)).collect();
        assert_eq!(taken.len(), MAX_PER_USER);
        assert!(try_permit(&lookups, 8).is_some());
        taken.pop();
        assert!(try_permit(&lookups, 7).is_some(), "a released permit can be reused");
    }

    #[tokio::test]
    async fn a_cancelled_lookup_holds_its_permit_until_the_reply() {
        let lookups = LookupLimiter::default();
        let (answer, answered) = tokio::sync::oneshot::channel::<()>();
        let taken: Vec<_> = (1..MAX_PER_USER).filter_map(|_| try_permit(&lookups, 7)).collect();
        let question = lookups.run_limited(7, answered);
        assert!(tokio::time::timeout(std::time::Duration::ZERO, question).await.is_err(), "it hangs up");
        assert!(try_permit(&lookups, 7).is_none());
        answer.send(()).unwrap();
        drop(lookups.acquire_permit(7).await);
        drop(taken);
    }

    #[test]
    fn lookups_of_many_users_stay_within_the_total_limit() {
        let lookups = LookupLimiter::default();
        let taken: Vec<_> = (0..100).filter_map(|uid| try_permit(&lookups, uid)).collect();
        assert_eq!(taken.len(), MAX_TOTAL);
        drop(taken);
        assert!(try_permit(&lookups, 200).is_some());
        assert_eq!(lookups.per_user.lock().unwrap().len(), 1, "idle users are removed");
    }
}
