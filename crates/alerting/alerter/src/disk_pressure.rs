//! Keeps the page about a full disk open until pods can run again.
//!
//! k3s answers as soon as space is freed, but the kubelet admits no pod until it ends `DiskPressure`, 5 minutes later.
//! Only then does it show whether it has deleted an image that it needs.

use super::conditions::StepContext;
use super::full_disks::is_kubelets_disk;
use super::notice::Topic;
use std::time::Duration;
use zeta_bft_causes::Cause;

/// How long a page about a full disk stays open after `DiskPressure` has ended.
pub(super) const SETTLING_TIME: Duration = Duration::from_mins(2);

fn is_disk_pressure(topic: &Topic) -> bool {
    topic.cause == Cause::NodeCondition && topic.reason.as_deref() == Some("DiskPressure")
}

/// Whether the Node has `DiskPressure`, and the alert `topic` is about that or about the kubelet's full disk.
pub(super) fn keeps_alert_open(context: StepContext<'_>, topic: &Topic) -> bool {
    let is_about_disk = is_kubelets_disk(context, topic) || is_disk_pressure(topic);

    is_about_disk && context.facts.node.listed_problems.iter().any(|listed| is_disk_pressure(&listed.topic))
}
