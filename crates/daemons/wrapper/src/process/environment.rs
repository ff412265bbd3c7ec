//! Decides which of the wrapper's environment variables its commands do not inherit.

use zeta_bft_harness::preset;
use zeta_bft_host::paths::Manager;

/// Variables that would let a tick talk to the service manager as the wrapper.
const SERVICE_MANAGER: &[&str] =
    &["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES"];

/// A unit's environment is what the operator has set for that persona. Without a unit it is the launcher's, which may be
/// a CLI. A tick must not take itself for that CLI's child.
pub(super) fn withheld(manager: Manager) -> Vec<&'static str> {
    let mut names = SERVICE_MANAGER.to_vec();
    if manager == Manager::Up {
        names.extend(preset::adapters().flat_map(|adapter| adapter.child_markers).filter_map(|it| marker_name(it)));
    }
    names
}

/// `None` if the variable has another value than the marker's.
fn marker_name(marker: &str) -> Option<&str> {
    match marker.split_once('=') {
        Some((name, value)) => (std::env::var_os(name)? == value).then_some(name),
        None => Some(marker),
    }
}
