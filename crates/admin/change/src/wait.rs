//! Waiting with a time limit.

use super::Failure;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::problems::slowness;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Returns `limit`, or five times as much while the agents report that the node is too slow.
pub(super) fn extend_timeout_if_slow(paths: &Paths, limit: Duration) -> Duration {
    if slowness::is_slow_node_reported(paths.run()) { limit * 5 } else { limit }
}

/// Runs one request on a runtime of its own. `None` if it takes longer than `limit`.
pub(super) fn block_on_with_timeout<T>(limit: Duration, request: impl Future<Output = T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(limit, request).await.ok() })
}

/// Polls `done` until it returns true, and returns whether that happened within `limit`. The pause between polls grows
/// with the time waited.
pub(super) fn wait_until(limit: Duration, mut done: impl FnMut() -> Result<bool, Failure>) -> Result<bool, Failure> {
    let began = clock::now();
    let mut polled = began;
    while !done()? {
        let waited = clock::now().saturating_since(began);
        if waited >= limit {
            return Ok(false);
        }
        // Pause longer after a slow check, so that polling does not starve the daemons that it waits for.
        let after_slow_check = (clock::now().saturating_since(polled) * 3).min(MAX_POLL_INTERVAL);
        std::thread::sleep((waited / 50).clamp(MIN_POLL_INTERVAL, 5 * MIN_POLL_INTERVAL).max(after_slow_check));
        polled = clock::now();
    }
    Ok(true)
}

/// Polls `done` until it returns true, and returns whether that happened in time. The time is `limit`, extended by
/// [`extend_timeout_if_slow`] if the node is slow at any poll before `limit`.
pub(super) fn wait_for_daemons(
    paths: &Paths,
    limit: Duration,
    mut done: impl FnMut() -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    let mut extended_limit = limit;
    let is_done = wait_until(limit, || {
        let is_done = done();
        extended_limit = extended_limit.max(extend_timeout_if_slow(paths, limit));
        is_done
    })?;
    if is_done || extended_limit <= limit {
        return Ok(is_done);
    }
    wait_until(extended_limit - limit, done)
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
                slowness::simulate_slow_node(&paths, lateness).unwrap();
                Ok(clock::now() >= ready_at)
            };
            wait_for_daemons(&paths, limit, done).unwrap()
        };
        assert!(!succeeds(None));
        assert!(succeeds(Some(Duration::from_secs(1))));
    }
}
