//! The state of the rolling restart after a NixOS switch.
//!
//! If `zeta-bft-rollout.service` fails, it leaves its reason in a file. It removes that file when it starts again.

use std::path::Path;
use zeta_bft_host::files;

const FAILURE_FILE: &str = "/run/zeta-bft/rollout-failure";
pub(crate) const RESUME: &str =
    "Fix the cause (see `journalctl -u zeta-bft-rollout`), then run `systemctl restart zeta-bft-rollout`.";

/// Reads why the last rollout failed, which may be empty. `None` if it has not failed.
///
/// It reads only /run, so a hung disk cannot block it.
pub(crate) fn read_failure() -> Option<String> {
    files::read_text(Path::new(FAILURE_FILE), files::SMALL_FILE)
        .ok()
        .map(|reason| zeta_bft_untrusted::safe_line(&reason))
}

/// The next step for a unit that the rollout has yet to restart.
pub fn next_step() -> String {
    match read_failure() {
        Some(_) => format!("The rollout has failed. {RESUME}"),
        None => {
            "Wait for the rollout, which lets a running tick end. If this lasts, see `journalctl -u zeta-bft-rollout`."
                .into()
        }
    }
}
