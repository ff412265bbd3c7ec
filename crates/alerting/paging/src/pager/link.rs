//! What the pager needs from the warden that it runs in.

use crate::courier::{Courier, Routes};
use crate::notice::Topic;
use std::collections::BTreeSet;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_host::paths::Paths;

pub struct Settings {
    pub paths: Paths,
    /// The page destinations at startup.
    pub routes: Routes,
    /// Reads the current destinations, and so may block. Returns `None` if the configuration cannot be loaded.
    pub read_routes: fn(&Paths) -> Option<Routes>,
    pub courier: Courier,
    /// The subjects that have a preventive runbook which will not start by itself.
    pub may_need_approval: BTreeSet<String>,
}

pub enum PageChange {
    /// A page, or a repeat of one, has been queued.
    Raised(Topic),
    /// All pages but these are resolved.
    StillOpen(BTreeSet<Topic>),
}

/// The pager's only access to the warden. Nothing here can start or stop a repair.
pub trait WardenLink: Clone + Send + Sync + 'static {
    /// Asks the protocol core whether each topic's cause still holds. Returns `None` if the warden is stopping.
    fn cause_states(&self, topics: BTreeSet<Topic>) -> impl Future<Output = Option<Vec<(CauseState, Topic)>>> + Send;

    /// Lets the protocol core page on these topics again without waiting for `page_interval`.
    fn lift_page_limits(&self, topics: Vec<Topic>) -> impl Future<Output = ()> + Send;

    /// Why the warden cannot repair anything now, if it cannot.
    fn outage(&self) -> impl Future<Output = Option<&'static str>> + Send;

    /// Adds a page that the pager has raised to the metrics and to its subject's timeline.
    fn paged(&self, topic: &Topic, text: &str);

    /// The start of the subject's outage, in Unix milliseconds. If the warden knew of none, one begins at `since_ms`.
    fn outage_start(&self, subject: &str, since_ms: u64) -> u64;

    /// Tells the warden of an outage that an earlier one has paged.
    fn resume_outage(&self, subject: &str, since_ms: u64);

    /// Tells the diagnosis which faults have paged. It must not wait.
    fn pages_changed(&self, change: PageChange);

    fn set_undelivered(&self, count: u32);
}
