//! What the pager needs from the warden that it runs in.

use crate::courier::{Courier, PageRoutes};
use crate::notice::Topic;
use std::collections::BTreeSet;
use zeta_bft_alerter::PageState;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::problems::Problem;

pub struct PagerSettings {
    pub paths: Paths,
    /// The page destinations at startup.
    pub routes: PageRoutes,
    /// Reads the current destinations, and so may block. Returns `None` if the configuration cannot be loaded.
    pub read_routes: fn(&Paths) -> Option<PageRoutes>,
    pub courier: Courier,
    pub alerter: zeta_bft_alerter::AlerterSettings,
}

pub enum PageChange {
    /// A page, or a repeat of one, has been queued.
    Raised(Topic),
    /// All pages but these are resolved.
    StillOpen(BTreeSet<Topic>),
}

/// The pager's only access to the warden. Nothing here gives the protocol core an input.
pub trait WardenLink: Clone + Send + Sync + 'static {
    /// Why the warden cannot repair anything now, if it cannot.
    fn outage(&self) -> impl Future<Output = Option<&'static str>> + Send;

    /// Adds a page to the metrics and to its subject's timeline.
    fn paged(&self, topic: &Topic, headline: &str);

    /// Tells the problem list which pages are open, and when problems began.
    fn set_page_state(&self, state: PageState);

    /// Tells the problem list which pages are acknowledged.
    fn set_acks(&self, acks: Vec<Problem>);

    /// Tells the diagnosis which faults have paged. It must not wait.
    fn pages_changed(&self, change: PageChange);

    fn set_undelivered(&self, count: u32);
}
