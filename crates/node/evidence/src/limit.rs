//! Limits on a source's time and output.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_host::tools::Limits;

pub(crate) const SOURCE_LIMIT: Duration = Duration::from_secs(5);
const MAX_OUTPUT: u64 = 8 * 1024 * 1024;

/// The threads that missed their limit, by source. A read from a hung mount cannot be cancelled.
static STUCK: Mutex<Vec<(String, JoinHandle<()>)>> = Mutex::new(Vec::new());

/// The limits for a system tool of which this many lines are wanted.
pub(crate) const fn lines(lines: usize) -> Limits {
    Limits { lines, bytes: MAX_OUTPUT, time: SOURCE_LIMIT }
}

pub(crate) async fn within<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(SOURCE_LIMIT, work).await.map_err(|_| timed_out())?
}

/// Runs `read` on its own thread. While an earlier read of `source` is stuck, no further thread is started for it.
pub(crate) async fn blocking<T: Send + 'static>(
    source: &str,
    read: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    if stuck().iter().any(|(name, _)| name == source) {
        return Err("an earlier read still hangs".to_owned());
    }

    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().spawn(move || drop(sender.send(read())));
    let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;

    let Ok(result) = tokio::time::timeout(SOURCE_LIMIT, result).await else {
        stuck().push((source.to_owned(), thread));
        return Err(timed_out());
    };
    result.map_err(|_| "the reader panicked".to_owned())?
}

pub(crate) fn stuck_threads() -> usize {
    stuck().len()
}

fn stuck() -> MutexGuard<'static, Vec<(String, JoinHandle<()>)>> {
    let mut stuck = STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    stuck.retain(|(_, thread)| !thread.is_finished());
    stuck
}

fn timed_out() -> String {
    format!("no answer within {} s", SOURCE_LIMIT.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hung_source_times_out_keeps_one_thread_and_blocks_no_other() {
        let (_release, hang) = std::sync::mpsc::channel::<()>();

        assert_eq!(blocking("hung", move || Ok(hang.recv())).await, Err(timed_out()));
        assert_eq!(blocking("hung", || Ok(1)).await, Err("an earlier read still hangs".to_owned()));
        assert_eq!(blocking("other", || Ok(1)).await, Ok(1));
    }
}
