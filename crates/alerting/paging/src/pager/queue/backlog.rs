//! Describes the notices that have failed, for `zeta-bft status` and the heartbeat.

use super::{Delivery, DeliveryQueue};
use crate::destination::Destination;
use crate::notice::format_rfc3339;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_net::v1::{PageBacklog, UndeliveredPages};
use zeta_bft_outages::ClockReading;

impl DeliveryQueue {
    /// Whether each of `destinations` has failed to take a notice that was queued at least `limit` ago.
    pub fn is_stuck(&self, now: ClockReading, destinations: &[Destination], limit: Duration) -> bool {
        let is_stuck = |delivery: &Delivery| {
            // Only the wall clock spans a restart, and only the boot clock cannot be set back.
            let age = Duration::from_millis(now.unix_ms.saturating_sub(delivery.queued_ms));
            (delivery.error.is_some() && age >= limit) || delivery.has_failed_for(now.boot, limit)
        };
        !destinations.is_empty()
            && destinations.iter().all(|destination| self.deliveries_to(*destination).any(is_stuck))
    }

    /// The backlog of every destination that has a failed delivery, described by its oldest notice. A notice that waits
    /// for several destinations counts once in the total.
    pub fn undelivered(&self) -> UndeliveredPages {
        let errors =
            self.deliveries.iter().filter_map(|delivery| Some((delivery.notice.destination, delivery.error.as_ref()?)));
        let last_errors: BTreeMap<_, _> = errors.collect();

        let mut notice_ids = BTreeSet::new();
        let mut destinations = Vec::new();
        for (destination, error) in last_errors {
            let waiting: Vec<_> = self.deliveries_to(destination).filter(|delivery| !delivery.is_refresh).collect();
            notice_ids.extend(waiting.iter().map(|delivery| delivery.notice.id));
            destinations.extend(waiting.iter().min_by_key(|delivery| delivery.queued_ms).map(|oldest| PageBacklog {
                destination: destination.to_string(),
                count: u32::try_from(waiting.len()).unwrap_or(u32::MAX),
                since: format_rfc3339(oldest.queued_ms / 1000 * 1000),
                cause: oldest.notice.topic.cause.to_string(),
                subject: oldest.notice.topic.subject_or_node().to_owned(),
                error: oldest.error.as_ref().unwrap_or(error).clone(),
            }));
        }
        UndeliveredPages { count: u32::try_from(notice_ids.len()).unwrap_or(u32::MAX), destinations }
    }
}
