//! Waiting with a time limit.

use super::Failure;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::problems::slowness;

const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// Returns `limit`, or five times as much while the agents report that the node is too slow.
pub(super) fn extend_if_slow(paths: &Paths, limit: Duration) -> Duration {
    if slowness::is_reported(paths.run()) { limit * 5 } else { limit }
}

/// Runs one request on a runtime of its own. `None` if it takes longer than `limit`.
pub(super) fn block_on_with_timeout<T>(limit: Duration, request: impl Future<Output = T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(limit, request).await.ok() })
}

/// Polls until `done` returns true, or returns false after `limit`.
pub(super) fn wait_until(limit: Duration, mut done: impl FnMut() -> Result<bool, Failure>) -> Result<bool, Failure> {
    let began = clock::now();
    let mut polled = began;
    while !done()? {
        let waited = clock::now().saturating_since(began);
        if waited >= limit {
            return Ok(false);
        }
        // Pause longer after a slow check, so that polling does not starve the daemons that it waits for.
        let after_slow_check = (clock::now().saturating_since(polled) * 3).min(MAX_PAUSE);
        std::thread::sleep((waited / 50).clamp(MIN_PAUSE, 5 * MIN_PAUSE).max(after_slow_check));
        polled = clock::now();
    }
    Ok(true)
}

/// Like [`wait_until`], but waits as long as [`extend_if_slow`] allows if the node is slow at any time before `limit`.
pub(super) fn wait_for_daemons(
    paths: &Paths,
    limit: Duration,
    mut done: impl FnMut() -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    let mut longest = limit;
    let is_done = wait_until(limit, || {
        let is_done = done();
        longest = longest.max(extend_if_slow(paths, limit));
        is_done
    })?;
    if is_done || longest <= limit {
        return Ok(is_done);
    }
    wait_until(longest - limit, done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_extended_only_if_the_node_becomes_slow_during_it() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        let limit = Duration::from_secs(2);
        let succeeds = |lateness| {
            let ready_at = clock::now() + limit * 4;
            let done = || {
                slowness::simulate(&paths, lateness).unwrap();
                Ok(clock::now() >= ready_at)
            };
            wait_for_daemons(&paths, limit, done).unwrap()
        };
        assert!(!succeeds(None));
        assert!(succeeds(Some(Duration::from_secs(1))));
    }
}
