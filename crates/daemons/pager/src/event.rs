//! What the pager's tasks tell its event loop.

use zeta_bft_paging::destination::Destination;
use zeta_bft_paging::link::WardenMessage;
use zeta_bft_paging::notice::{Attempt, Notice};
use zeta_bft_paging::pager::Spool;
use zeta_bft_paging::pager::heartbeat::HeartbeatOutcome;
use zeta_bft_status::problems::Problem;

pub(crate) enum Event {
    FromWarden(WardenMessage),
    WardenChecked {
        /// Set if the warden has been down for long enough to page.
        problem: Option<Box<Problem>>,
        /// Whether it runs another version, and has not done so for that long.
        is_upgrading: bool,
    },
    /// The saved spool, if it was read late.
    Loaded(Spool),
    Attempted(Vec<Notice>, Attempt),
    Heartbeat(HeartbeatOutcome),
    /// A test page reached this destination.
    Reachable(Destination),
}
