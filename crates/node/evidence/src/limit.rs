//! Limits on a source's time and output.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_host::tools::OutputLimits;

pub(crate) const SOURCE_LIMIT: Duration = Duration::from_secs(5);
const MAX_OUTPUT: u64 = 8 * 1024 * 1024;

/// The threads that missed their limit, by source. A read from a hung mount cannot be cancelled.
static STUCK: Mutex<Vec<(String, JoinHandle<()>)>> = Mutex::new(Vec::new());

/// The limits for a system tool of which this many lines are wanted.
pub(crate) const fn tool_limits(lines: usize) -> OutputLimits {
    OutputLimits { lines, bytes: MAX_OUTPUT, time: SOURCE_LIMIT }
}

pub(crate) async fn with_timeout<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(SOURCE_LIMIT, work).await.map_err(|_| timeout_message())?
}

/// Runs `read` on its own thread. While an earlier read of `source` is stuck, no further thread is started for it.
pub(crate) async fn read_on_thread<T: Send + 'static>(
    source: &str,
    read: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    if lock_stuck_threads().iter().any(|(name, _)| name == source) {
        return Err("an earlier read still hangs".to_owned());
    }

    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().spawn(move || drop(sender.send(read())));
    let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;

    let Ok(result) = tokio::time::timeout(SOURCE_LIMIT, result).await else {
        lock_stuck_threads().push((source.to_owned(), thread));
        return Err(timeout_message());
    };
    result.map_err(|_| "the reader panicked".to_owned())?
}

pub(crate) fn stuck_thread_count() -> usize {
    lock_stuck_threads().len()
}

/// Locks the list of stuck threads, after removing those that have finished.
fn lock_stuck_threads() -> MutexGuard<'static, Vec<(String, JoinHandle<()>)>> {
    let mut stuck = STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    stuck.retain(|(_, thread)| !thread.is_finished());
    stuck
}

fn timeout_message() -> String {
    format!("no answer within {} s", SOURCE_LIMIT.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hung_source_times_out_keeps_one_thread_and_blocks_no_other() {
        let (_release, hang) = std::sync::mpsc::channel::<()>();

        assert_eq!(read_on_thread("hung", move || Ok(hang.recv())).await, Err(timeout_message()));
        assert_eq!(read_on_thread("hung", || Ok(1)).await, Err("an earlier read still hangs".to_owned()));
        assert_eq!(read_on_thread("other", || Ok(1)).await, Ok(1));
    }
}
