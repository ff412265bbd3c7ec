//! Detects that the configuration on disk differs from the one this agent loaded.

use super::mailbox::{EventSender, LoopMessage};
use std::time::Duration;
use tracing::warn;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_config as config;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::paths::Paths;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until this agent must restart to reload its configuration: the loaded one matches neither the warden's nor the
/// files on disk, so the agent cannot vote. This happens if the files are edited and only the warden is restarted.
pub(super) async fn wait_until_outdated(paths: Paths, loaded_digest: Digest, sender: EventSender) {
    let mut alarm = Alarm::new();
    loop {
        alarm.sleep_until_multiple(CHECK_INTERVAL).await;
        let view = sender.ask(LoopMessage::View).await;
        let differs_from_warden = view.is_ok_and(|view| view.abstains == Some("policy_mismatch"));
        if !differs_from_warden {
            continue;
        }

        let paths = paths.clone();
        if let Ok(Ok(on_disk)) = tokio::task::spawn_blocking(move || config::load(&paths)).await
            && on_disk.policy.digest != loaded_digest
        {
            warn!("the configuration changed since this agent started; exiting so that it restarts with the new one");
            return;
        }
    }
}
