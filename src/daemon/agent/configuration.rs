//! Detects that the configuration on disk differs from the one this agent loaded.

use super::mailbox::{EventSender, Message};
use crate::config;
use crate::protocol::types::Digest;
use crate::sys::paths::Paths;
use std::time::Duration;
use tracing::warn;

/// How often it is looked whether the warden counts by another configuration.
const LOOK: Duration = Duration::from_secs(5);

/// Ends when the warden counts by another configuration than this agent, and what is written down now is another one, too: whoever goes
/// on by the old one stays without a vote, and after a restart of the warden alone that may be everybody.
pub(super) async fn outdated(paths: Paths, counted_by: Digest, sender: EventSender) {
    loop {
        tokio::time::sleep(LOOK).await;
        let view = sender.ask(Message::Look).await;
        if !view.is_ok_and(|view| view.abstains == Some("policy_mismatch")) {
            continue;
        }
        let paths = paths.clone();
        let written = tokio::task::spawn_blocking(move || config::load(&paths)).await;
        if written.is_ok_and(|written| written.is_ok_and(|settings| settings.policy.digest != counted_by)) {
            return warn!(
                "the configuration changed since this agent started; exiting so that it restarts with the new one"
            );
        }
    }
}
