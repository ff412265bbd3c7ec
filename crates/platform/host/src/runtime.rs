//! Helpers for daemons: the async runtime, the stop signals, and the pause after a failed start.

use crate::{clock, service_manager};
use sd_notify::NotifyState;
use std::io;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use zeta_bft_policy::types::Timestamp;

/// How often a daemon that fails to start tries again.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
/// How long an exiting daemon waits for threads that read or write a file.
const FILE_IO_GRACE: Duration = Duration::from_secs(1);

/// Runs `work` on a single-threaded runtime.
///
/// Threads that are still stuck in disk I/O when `work` ends are abandoned. This is safe because `work` has waited for
/// every write that must be durable, and all other writes are atomic.
pub fn block_on<T>(work: impl Future<Output = T>) -> io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(work);
    runtime.shutdown_timeout(FILE_IO_GRACE);
    Ok(output)
}

/// Installs handlers for SIGTERM and SIGINT, and returns a future that completes when either arrives.
pub fn stop_signal() -> io::Result<impl Future<Output = ()> + Send> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("received SIGTERM; stopping"),
            _ = interrupt.recv() => tracing::info!("received SIGINT; stopping"),
        }
    })
}

/// Pauses after a failed start, because systemd restarts a daemon after 100 ms and that would flood the log.
///
/// Returns `code`, or success after a stop signal: a unit that the operator stopped has not failed.
pub fn wait_before_retry(code: ExitCode) -> io::Result<ExitCode> {
    block_on(async {
        let stop = stop_signal()?;
        service_manager::notify(&[NotifyState::Status("failed to start and will retry; see the log for the error")]);
        let wait = retry_delay(clock::now().saturating_since(Timestamp::ZERO));
        let was_stopped = tokio::time::timeout(wait, stop).await.is_ok();
        Ok(if was_stopped { ExitCode::SUCCESS } else { code })
    })?
}

/// How long a daemon that failed to start waits before it exits. The wait lasts at least half of [`RETRY_PERIOD`], and
/// ends when the uptime is a multiple of it, so all failing daemons exit together. That matters at boot: systemd
/// finishes booting only at a moment when no unit is starting.
fn retry_delay(uptime: Duration) -> Duration {
    let period = RETRY_PERIOD.as_secs();
    let next = ((uptime + RETRY_PERIOD / 2).as_secs() / period + 1) * period;
    Duration::from_secs(next).saturating_sub(uptime)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn daemons_that_cannot_start_exit_at_the_same_moment() {
        let exits = |ms| (Duration::from_millis(ms) + retry_delay(Duration::from_millis(ms))).as_millis();
        assert_eq!([15_000, 19_999, 20_100, 24_999, 25_000].map(exits), [30_000, 30_000, 30_000, 30_000, 40_000]);
    }

    #[test]
    fn a_thread_stuck_in_io_does_not_block_a_daemons_exit() {
        let (_disk, answer) = mpsc::channel::<()>();
        let (begun, begins) = tokio::sync::oneshot::channel();
        let mut hangs = None;
        let work = async {
            hangs = Some(tokio::task::spawn_blocking(move || {
                let _ = begun.send(());
                answer.recv_timeout(Duration::from_secs(30))
            }));
            begins.await
        };
        block_on(work).unwrap().unwrap();
        assert!(!hangs.unwrap().is_finished(), "the runtime waited for the stuck thread");
    }
}
