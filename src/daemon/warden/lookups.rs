//! Limits concurrent service manager queries that identify a caller.
//!
//! Any process can connect to the warden's socket, and each call needs such queries before its caller is known. D-Bus
//! allows 128 pending replies per connection and cuts it off beyond that. The warden needs the same connection to
//! recheck a unit before a repair.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Questions at once in all; each waits for at most three answers.
const AT_ONCE: usize = 24;
/// Of those, of one user: nobody's calls keep another's from being answered.
const OF_ONE_USER: usize = 4;

/// The places.
#[derive(Debug)]
pub(super) struct Lookups {
    all: Arc<Semaphore>,
    of_users: Mutex<BTreeMap<u32, Weak<Semaphore>>>,
}

impl Default for Lookups {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(AT_ONCE)), of_users: Mutex::default() }
    }
}

/// A place; it is free again when this is dropped.
#[derive(Debug)]
struct Place {
    _of_all: OwnedSemaphorePermit,
    _of_user: OwnedSemaphorePermit,
}

impl Lookups {
    /// Asks once there is a place for this user. The place is taken until the answer is there, also when the caller hangs up: what was
    /// asked over the bus cannot be called off.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        uid: u32,
        question: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let place = self.place(uid).await;
        let answer = tokio::spawn(async move {
            let answer = question.await;
            drop(place);
            answer
        });
        answer.await.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic()))
    }

    /// Waits for a place among the user's own, then among all.
    async fn place(&self, uid: u32) -> Place {
        let of_user = take(self.of_user(uid)).await;
        Place { _of_user: of_user, _of_all: take(Arc::clone(&self.all)).await }
    }

    fn of_user(&self, uid: u32) -> Arc<Semaphore> {
        let mut of_users = self.of_users.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = of_users.get(&uid).and_then(Weak::upgrade) {
            return known;
        }
        of_users.retain(|_, places| places.strong_count() > 0);
        let places = Arc::new(Semaphore::new(OF_ONE_USER));
        of_users.insert(uid, Arc::downgrade(&places));
        places
    }
}

async fn take(places: Arc<Semaphore>) -> OwnedSemaphorePermit {
    places.acquire_owned().await.expect("it is never closed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    /// The place, if it is to be had at once.
    fn at_once(lookups: &Lookups, uid: u32) -> Option<Place> {
        match std::pin::pin!(lookups.place(uid)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(place) => Some(place),
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_user_that_asks_without_end_leaves_the_others_their_places() {
        let lookups = Lookups::default();
        let mut taken: Vec<_> = std::iter::from_fn(|| at_once(&lookups, 7)).collect();
        assert_eq!(taken.len(), OF_ONE_USER);
        assert!(at_once(&lookups, 8).is_some());
        taken.pop();
        assert!(at_once(&lookups, 7).is_some(), "a place that was left is free");
    }

    #[tokio::test]
    async fn who_hangs_up_keeps_its_place_until_it_is_answered() {
        let lookups = Lookups::default();
        let (answer, answered) = tokio::sync::oneshot::channel::<()>();
        let taken: Vec<_> = (1..OF_ONE_USER).filter_map(|_| at_once(&lookups, 7)).collect();
        let question = lookups.ask(7, answered);
        assert!(tokio::time::timeout(std::time::Duration::ZERO, question).await.is_err(), "it hangs up");
        assert!(at_once(&lookups, 7).is_none());
        answer.send(()).unwrap();
        drop(lookups.place(7).await);
        drop(taken);
    }

    #[test]
    fn however_many_users_ask_the_bus_is_never_asked_for_more_than_it_answers() {
        let lookups = Lookups::default();
        let taken: Vec<_> = (0..100).filter_map(|uid| at_once(&lookups, uid)).collect();
        assert_eq!(taken.len(), AT_ONCE);
        drop(taken);
        assert!(at_once(&lookups, 200).is_some());
        assert_eq!(lookups.of_users.lock().unwrap().len(), 1, "who has gone is forgotten");
    }
}
