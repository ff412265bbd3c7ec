//! The runbooks' state, which the warden publishes in `runbooks.json`.

use std::io;
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;

const MAX_BYTES: u64 = 2 * 1024 * 1024;

fn status_file(paths: &Paths) -> PolledFile<RunbookOverview> {
    PolledFile::new(paths.warden_socket().with_file_name("runbooks.json"), MAX_BYTES)
}

pub fn publish(paths: &Paths, status: &RunbookOverview) -> io::Result<()> {
    status_file(paths).write(status)
}

/// Removes the runbook status file that an earlier warden may have left.
pub fn remove_status_file(paths: &Paths) {
    let _ = status_file(paths).remove();
}

/// Reads the runbook state that the warden published. `None` if the warden has no runbooks. The state may be stale,
/// because the file can outlive the warden.
pub fn read(paths: &Paths) -> Option<RunbookOverview> {
    status_file(paths).read().ok()
}
