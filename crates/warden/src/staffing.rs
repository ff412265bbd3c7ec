//! Exports metrics on how many guard posts have a working persona (are *staffed*), and pages when too few do. A guard
//! post schedules a persona's ticks and fails it over between vendors.
//!
//! This module reads the posts' heartbeat files. It runs in the warden, which keeps working when every post is down.
//! The results never affect votes or repairs.

use super::pager::{Event, Pager};
use super::settings::Settings;
use crate::metrics::WardenMetrics;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_backend::notice::Topic;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Manager;
use zeta_bft_status::staffing::{self, MIN_POSTS, Summary};

const POLL: Duration = Duration::from_secs(2);
/// How long a shortage of guard posts must last before the operator is paged. It is long enough for a crashed post to
/// restart.
const GRACE: Duration = Duration::from_secs(10);
/// How long a newly started warden waits for the guard posts to begin working before it pages about a shortage. On a
/// slow machine, systemd needs a minute to start all units.
const START_GRACE: Duration = Duration::from_secs(120);
/// A shortage of guard posts must be over for this long before its page is resolved and another shortage can page
/// again.
const RECOVERY: Duration = Duration::from_secs(60);

/// What the node has too few of: distinct vendors in use, or guard posts with a working persona. Ordered from less to
/// more severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Shortfall {
    Vendors,
    Posts,
}

impl Shortfall {
    const fn cause(self) -> &'static str {
        match self {
            Self::Vendors => "few_vendors",
            Self::Posts => "posts_unstaffed",
        }
    }

    /// Finds the shortage of working guard posts or vendors in `summary`, if any. Posts under a hold count as working,
    /// because the operator chose the hold. Too few vendors count as a shortage only if a failover caused it, not if
    /// the posts are configured to share a vendor.
    fn of(summary: Summary) -> Option<Self> {
        if summary.staffed.saturating_add(summary.held) < MIN_POSTS {
            return Some(Self::Posts);
        }
        let few_vendors = summary.vendors_working.saturating_add(summary.held) < MIN_POSTS;
        (few_vendors && summary.failed_over > 0).then_some(Self::Vendors)
    }
}

/// Decides when to page about too few working guard posts or vendors: once when the shortage begins, and once more if
/// it gets worse.
#[derive(Debug, Default)]
struct Alarm {
    current: Option<Shortfall>,
    since: Timestamp,
    paged: Option<Shortfall>,
    /// The end of the grace period after the warden starts, during which it does not page about staffing. Cleared early
    /// once enough guard posts are running a persona.
    starting_until: Option<Timestamp>,
}

impl Alarm {
    fn step(&mut self, now: Timestamp, shortfall: Option<Shortfall>) -> Option<Shortfall> {
        if shortfall != self.current {
            (self.current, self.since) = (shortfall, now);
        }
        let lasted = now.saturating_since(self.since);
        if shortfall < self.paged && lasted >= RECOVERY {
            self.paged = shortfall;
        }
        self.starting_until.take_if(|until| now >= *until || shortfall != Some(Shortfall::Posts));
        let page = shortfall.filter(|_| shortfall > self.paged && lasted >= GRACE && self.starting_until.is_none());
        self.paged = self.paged.max(page);
        page
    }
}

/// Keeps checking how many guard posts (docs/posts.md) have a working persona, and pages if too few posts or vendors
/// are working. Runs until aborted, or returns at once if no posts are configured.
pub(super) async fn watch(settings: Arc<Settings>, pager: Pager, metrics: WardenMetrics) {
    let count = staffing::count(&settings.policy);
    if count == 0 {
        // This node has no guard posts, but `[posts]` may have been removed while a page about them was open. Resolve
        // any such page.
        for shortfall in [Shortfall::Vendors, Shortfall::Posts] {
            pager.send(Event::Ended(Topic::of_node(shortfall.cause())));
        }
        return;
    }
    let starting_until = (settings.paths.manager() == Manager::Systemd).then(|| clock::now() + START_GRACE);
    let mut alarm = Alarm { since: clock::now(), starting_until, ..Alarm::default() };
    // The previous warden may have paged about either shortfall. Assume that it did, so that those pages are
    // resolved once the shortfall is over.
    let mut unresolved = std::collections::BTreeSet::from([Shortfall::Vendors, Shortfall::Posts]);
    let mut timer = zeta_bft_backend::alarm::Alarm::new();
    loop {
        let (paths, read) = (settings.paths.clone(), settings.sources.staffing);
        let summary = tokio::task::spawn_blocking(move || read(&paths, count)).await.unwrap_or_default();
        metrics.set_staffing(summary);
        if let Some(shortfall) = alarm.step(clock::now(), Shortfall::of(summary)) {
            let text = format!("{summary}; at least {MIN_POSTS} of each are expected. See `zeta-bft posts`");
            pager.raise(Topic::of_node(shortfall.cause()), text);
            unresolved.insert(shortfall);
        }
        // Resolve pages only once enough guard posts are running a persona. An operator's hold on an idle post prevents
        // a new page, but does not resolve an open one.
        if clock::now().saturating_since(alarm.since) >= RECOVERY && !summary.is_understaffed() {
            for ended in unresolved.extract_if(.., |shortfall| Some(*shortfall) > alarm.current) {
                pager.send(Event::Ended(Topic::of_node(ended.cause())));
            }
        }
        timer.next(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates `phases`, each given as (seconds, staffed, vendors, held, failed over). Returns when each page is
    /// sent.
    fn pages(phases: &[(u64, u32, u32, u32, u32)]) -> Vec<(u64, Shortfall)> {
        let mut alarm = Alarm { starting_until: Some(Timestamp::ZERO + START_GRACE), ..Alarm::default() };
        let seconds = phases.iter().flat_map(|&(length, staffed, vendors_working, held, failed_over)| {
            (0..length).map(move |_| Summary { count: 3, staffed, vendors_working, held, failed_over })
        });
        let step =
            |(at, summary)| Some((at, alarm.step(Timestamp::ZERO + Duration::from_secs(at), Shortfall::of(summary))?));
        (0..).zip(seconds).filter_map(step).collect()
    }

    #[test]
    fn a_shortage_of_guard_posts_pages_again_only_if_it_worsens_or_recurs() {
        let (full, failover, none) = ((100, 3, 3, 0, 0), (100, 3, 2, 0, 1), (10_000, 0, 0, 0, 0));
        assert_eq!(pages(&[none, (5, 3, 3, 0, 0), none]), [(120, Shortfall::Posts)]);
        assert_eq!(pages(&[failover, none]), [(10, Shortfall::Vendors), (110, Shortfall::Posts)]);
        assert_eq!(pages(&[failover, full, failover]), [(10, Shortfall::Vendors), (210, Shortfall::Vendors)]);
    }

    #[test]
    fn a_slow_start_does_not_page_but_an_outage_soon_after_it_does() {
        assert_eq!(pages(&[(70, 0, 0, 0, 0), (5, 3, 3, 0, 0), (20, 0, 0, 0, 0)]), [(85, Shortfall::Posts)]);
    }

    #[test]
    fn held_posts_brief_outages_and_configured_vendor_sharing_do_not_page() {
        assert_eq!(pages(&[(100, 2, 2, 1, 0), (9, 2, 2, 0, 0), (100, 3, 2, 0, 0)]), []);
    }
}
