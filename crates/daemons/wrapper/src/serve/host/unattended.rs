//! Warns when a wrapper gets no ticks because no guard post is running. This can happen because stopping
//! `zeta-bft.target` stops the posts, but not a wrapper that runs in the operator's own (adopted) unit.

use std::time::Duration;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::service_manager::set_status;
use zeta_bft_posts::status;

/// How often to check that a guard post is running. This is longer than a guard post needs to restart.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const NO_POST_MESSAGE: &str = "no guard post is running, so no tick starts; see `systemctl status zeta-bft.target`";

/// Logs one warning when no guard post is running, and shows the warning in `systemctl status` until a post is back.
/// Never returns.
pub(super) async fn warn_while_no_post_runs(paths: Paths, post_count: u32) {
    let mut was_unattended = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_unattended = status::live_posts(&paths, post_count).is_empty();
        if is_unattended {
            set_status(|| NO_POST_MESSAGE.to_owned());
        }
        match (was_unattended, is_unattended) {
            (false, true) => tracing::warn!("{NO_POST_MESSAGE}"),
            (true, false) => set_status(|| "waiting for a tick from a guard post".to_owned()),
            _ => {}
        }
        was_unattended = is_unattended;
    }
}
