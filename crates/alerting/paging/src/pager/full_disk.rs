//! Makes a full disk one page. It blocks subjects, stops the journal and gives the Node a condition, and each of those
//! would page.
//!
//! The first page that reports the full disk *covers* those that follow within [`JOIN_TIME`]. A covered page is tracked
//! like any other, but not sent. It goes out if it outlasts the page that covers it.

use crate::notice::Topic;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::warden::PageCause;

/// How long after its start a page covers new ones, and how long after its end it waits for them. The kubelet keeps
/// `DiskPressure` for 5 minutes after space is freed.
pub(super) const JOIN_TIME: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Report {
    /// The warden finds a file system full.
    Disk,
    /// A subject is blocked by a full disk, or the journal cannot be written.
    Blocked,
    /// The kubelet evicts pods, or is about to.
    Pressure,
}

/// `is_listed` says whether the warden itself finds a file system full.
fn report(topic: &Topic, is_listed: bool) -> Option<Report> {
    match (topic.known_cause()?, topic.reason.as_deref()) {
        (PageCause::DiskFull, _) => Some(Report::Disk),
        (PageCause::Environment, Some(reason)) if reason == Reason::DiskFull.as_str() => Some(Report::Blocked),
        (PageCause::Journal, _) if is_listed => Some(Report::Blocked),
        (PageCause::NodeCondition, Some("DiskPressure")) | (PageCause::Workload, Some("evictions")) => {
            Some(Report::Pressure)
        }
        // The key of a warning about a file system begins with its path.
        (PageCause::EvictionNear, Some(key)) if key.starts_with('/') => Some(Report::Pressure),
        _ => None,
    }
}

/// Whether a page on `topic` may cover others.
pub(super) fn may_cover(topic: &Topic) -> bool {
    matches!(report(topic, true), Some(Report::Disk | Report::Blocked))
}

/// Whether the page on `sent` already reports the full disk that `new` is about.
pub(super) fn covers(sent: &Topic, new: &Topic, is_listed: bool) -> bool {
    match (report(sent, is_listed), report(new, is_listed)) {
        // Each file system has its own page.
        (Some(Report::Disk), Some(Report::Disk)) => false,
        // Two personas may each have filled their own directory.
        (Some(Report::Blocked), Some(Report::Blocked)) => is_listed,
        (Some(Report::Disk | Report::Blocked), Some(_)) => true,
        _ => false,
    }
}
