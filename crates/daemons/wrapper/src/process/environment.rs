//! Decides which of the wrapper's environment variables its commands do not inherit.

use zeta_bft_harness::preset;
use zeta_bft_host::paths::ServiceManager;

/// Variables that would let a tick talk to the service manager as the wrapper.
const SERVICE_MANAGER_VARIABLES: &[&str] =
    &["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES"];

/// The names of the variables that commands do not inherit.
///
/// Under systemd, the environment is what the operator has set for the persona. Under `up`, it comes from the program
/// that started `up`, which may be an AI CLI. The variables by which a CLI marks its children are then withheld too.
pub(super) fn withheld_variables(manager: ServiceManager) -> Vec<&'static str> {
    let mut names = SERVICE_MANAGER_VARIABLES.to_vec();
    if manager == ServiceManager::Up {
        names.extend(
            preset::adapters().flat_map(|adapter| adapter.child_markers).filter_map(|marker| marker_name(marker)),
        );
    }
    names
}

/// The variable that a marker `NAME` or `NAME=value` names. `None` if the variable lacks the marker's value.
fn marker_name(marker: &str) -> Option<&str> {
    let Some((name, value)) = marker.split_once('=') else { return Some(marker) };
    let is_set_to_value = std::env::var_os(name)? == value;
    is_set_to_value.then_some(name)
}
