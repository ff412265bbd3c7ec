//! Describes a reload or a queued systemd job that does not end.

use zeta_bft_core::protocol::evidence::PendingWork;

/// Says what is pending, in words that go between the subject's name and a length of time.
pub(crate) const fn pending_phrase(pending: PendingWork) -> &'static str {
    match pending {
        PendingWork::Reload => "has been reloading",
        PendingWork::QueuedJob => "has had a systemd job queued",
    }
}

pub(crate) fn next_step(pending: PendingWork, unit: &str) -> String {
    match pending {
        PendingWork::Reload => format!(
            "See `journalctl -u {unit}`. A bad configuration keeps it from starting, so check that, then run \
             `systemctl restart {unit}`."
        ),
        PendingWork::QueuedJob => {
            "Fix or stop the unit that the job waits for. See `systemctl list-jobs --after --before`.".to_owned()
        }
    }
}
