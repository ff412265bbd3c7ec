//! Keeps the page about a full disk open until pods can run again.
//!
//! k3s answers as soon as space is freed, but the kubelet admits no pod until it ends `DiskPressure`, 5 minutes later.
//! Only then does it show whether it has deleted an image that it needs.

use super::conditions::Context;
use super::full_disks::is_kubelets_disk;
use super::notice::Topic;
use std::time::Duration;
use zeta_bft_core::protocol::warden::PageCause;

/// How long such a page stays open after `DiskPressure` has ended.
pub(super) const SETTLING: Duration = Duration::from_mins(2);

fn is_pressure(topic: &Topic) -> bool {
    topic.known_cause() == Some(PageCause::NodeCondition) && topic.reason.as_deref() == Some("DiskPressure")
}

/// Whether the Node has `DiskPressure`, and the alert `topic` stands for it.
pub(super) fn holds_open(context: Context<'_>, topic: &Topic) -> bool {
    let is_about_disk = is_kubelets_disk(context, topic) || is_pressure(topic);

    is_about_disk && context.facts.node.listed.iter().any(|listed| is_pressure(&listed.topic))
}
