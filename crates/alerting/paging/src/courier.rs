//! Page destinations, and the function that makes one delivery attempt.

use crate::destination::Destination;
use crate::notice::{DeliveryError, Notice};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_host::systemd::BackendError;

type DeliveryFuture = Pin<Box<dyn Future<Output = Result<(), BackendError>> + Send>>;

/// Makes one attempt at delivering a notice.
#[derive(Clone)]
pub struct Courier(Arc<dyn Fn(Notice) -> DeliveryFuture + Send + Sync>);

impl Courier {
    /// Delivers through `send`, which gets a clone of `sender` for each attempt.
    pub fn new<S, F>(sender: S, send: fn(S, Notice) -> F) -> Self
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), BackendError>> + Send + 'static,
    {
        Self(Arc::new(move |notice| Box::pin(send(sender.clone(), notice))))
    }

    pub(crate) async fn deliver(self, notice: Notice) -> Result<(), DeliveryError> {
        (self.0)(notice).await.map_err(|error| match error {
            BackendError::Refused(why) => DeliveryError::from_line(&why),
            other => DeliveryError::from_line(&other.to_string()),
        })
    }
}

/// Which destinations get which notices. It holds no address or secret.
#[derive(Clone, Debug, Default)]
pub struct PageRoutes {
    pub all: Vec<Destination>,
    /// The destinations that are also notified when the cause of a page has ended.
    pub resolving: Vec<Destination>,
    /// The destinations that get the daily digest.
    pub digest: Vec<Destination>,
    pub heartbeat_interval: Option<Duration>,
    /// Whether pages have the severity of their cause. Otherwise all are critical.
    pub has_severities: bool,
}
