//! Words a reload or a queued systemd job that does not end.

use zeta_bft_core::protocol::evidence::Pending;

/// Words that follow the subject's name, and precede a length of time.
pub(crate) const fn state(pending: Pending) -> &'static str {
    match pending {
        Pending::Reload => "has been reloading",
        Pending::QueuedJob => "has had a systemd job queued",
    }
}

pub(crate) fn next_step(pending: Pending, unit: &str) -> String {
    match pending {
        Pending::Reload => format!(
            "Find the reload's error in `journalctl -u {unit}`, and check the service's configuration, because a bad one \
             keeps it from starting. Then run `systemctl restart {unit}`."
        ),
        Pending::QueuedJob => {
            "`systemctl list-jobs --after --before` shows what the job waits for. Fix or stop that unit.".to_owned()
        }
    }
}
