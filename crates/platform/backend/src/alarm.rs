//! A timer for work that repeats while a daemon is idle.
//!
//! Tokio's timer wheel wakes a process twice for any wait above 64 ms. A timerfd wakes the process only once. This
//! matters because wake-ups are most of an idle daemon's CPU cost.

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use zeta_bft_host::clock;
use zeta_bft_policy::types::Timestamp;

/// A one-shot timer on `CLOCK_BOOTTIME` that wakes the process only once for each wait.
#[derive(Debug)]
pub struct Alarm {
    /// `None` if no timerfd could be created. Tokio's timer is then used instead.
    timer: Option<AsyncFd<OwnedFd>>,
    armed_for: Option<Timestamp>,
}

impl Alarm {
    /// Creates the timer. Must be called inside a Tokio runtime.
    #[allow(deprecated, reason = "the replacement is unsafe, and an OwnedFd meets its conditions")]
    #[allow(clippy::new_without_default, reason = "it needs a runtime")]
    pub fn new() -> Self {
        let timer =
            rustix::time::timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC);
        Self {
            timer: timer.ok().and_then(|timer| AsyncFd::with_interest(timer, Interest::READABLE).ok()),
            armed_for: None,
        }
    }

    /// Returns when [`clock::now`] has reached `deadline`. Cancel safe.
    pub async fn sleep_until(&mut self, deadline: Timestamp) {
        while clock::now() < deadline {
            if self.wait_on_timerfd(deadline).await.is_err() {
                tokio::time::sleep(deadline.saturating_since(clock::now())).await;
            }
        }
    }

    /// Waits until the uptime is a multiple of `period`. Periodic tasks that wait this way share their wake-ups.
    pub async fn sleep_until_multiple(&mut self, period: Duration) {
        self.sleep_until(clock::now().next_multiple_of(period)).await;
    }

    /// Arms the timerfd for `deadline`, unless it is already armed for that time, and waits until it fires. Fails if
    /// there is no timerfd.
    async fn wait_on_timerfd(&mut self, deadline: Timestamp) -> io::Result<()> {
        let timer = self.timer.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        if self.armed_for != Some(deadline) {
            let it_value = Duration::from_nanos(deadline.as_nanos()).try_into().map_err(io::Error::other)?;
            let once = Itimerspec { it_value, it_interval: Timespec::default() };
            rustix::time::timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &once)?;
            self.armed_for = Some(deadline);
        }
        timer.readable().await?.clear_ready();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_alarm_never_fires_early_even_after_a_cancelled_wait() {
        let mut alarm = Alarm::new();
        assert!(alarm.timer.is_some());
        let far = clock::now() + Duration::from_secs(3600);
        for _ in 0..5 {
            assert!(tokio::time::timeout(Duration::from_millis(2), alarm.sleep_until(far)).await.is_err());
            let at = clock::now() + Duration::from_millis(5);
            tokio::time::timeout(Duration::from_secs(30), alarm.sleep_until(at)).await.unwrap();
            assert!(clock::now() >= at);
        }
    }
}
