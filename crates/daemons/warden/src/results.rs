//! Keeps across restarts whether the recent repair steps helped. The journal does not record that.

use super::mailbox::Mailbox;
use zeta_bft_host::paths::Paths;

/// Saves the results whenever they have changed, until the engine stops.
pub(super) async fn keep_saved(paths: Paths, mailbox: Mailbox) {
    let mut changes = mailbox.news();
    while changes.changed().await.is_ok() {
        let Some(results) = mailbox.tracker.take_changed_results() else { continue };
        let paths = paths.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || results.save(&paths)).await {
            tracing::warn!(%error, "cannot save whether the recent repairs helped");
        }
    }
}
