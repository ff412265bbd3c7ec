//! Runs work that can block on a disk in a separate thread.

use std::time::Duration;
use tokio::task::JoinHandle;

/// Runs jobs on a blocking thread, and lends each job the state `W`. While one job hangs, no second one is started.
pub(crate) enum BlockingWorker<W, R> {
    Idle(Box<W>),
    /// A job is running.
    Busy(JoinHandle<(Box<W>, R)>),
    /// A job panicked, so the state `W` that it held is lost.
    Lost,
}

impl<W: Send + 'static, R: Send + 'static> BlockingWorker<W, R> {
    pub(crate) fn new(state: W) -> Self {
        Self::Idle(Box::new(state))
    }

    /// Starts `work` and waits up to `timeout` for its result. If an earlier job is still running, it waits for that
    /// job instead. `None` on a timeout or after a panic.
    pub async fn run_with_timeout(
        &mut self,
        timeout: Duration,
        work: impl FnOnce(&mut W) -> R + Send + 'static,
    ) -> Option<R> {
        *self = match std::mem::replace(self, Self::Lost) {
            Self::Idle(mut state) => Self::Busy(tokio::task::spawn_blocking(move || {
                let result = work(&mut state);
                (state, result)
            })),
            other => other,
        };

        let Self::Busy(thread) = self else { return None };
        let joined = tokio::time::timeout(timeout, thread).await.ok()?;

        // The state stays lost if the job has panicked.
        *self = Self::Lost;
        let (state, result) = joined.ok()?;
        *self = Self::Idle(state);
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    const SHORT: Duration = Duration::from_millis(20);
    const PATIENT: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn a_hung_job_blocks_new_ones_and_its_late_result_is_returned() {
        let (end, ended) = mpsc::channel::<()>();
        let mut worker = BlockingWorker::new(0);
        let hangs = move |calls: &mut i32| {
            let _ = ended.recv();
            *calls += 1;
            *calls
        };
        assert_eq!(worker.run_with_timeout(SHORT, hangs).await, None);
        for _ in 0..3 {
            assert_eq!(worker.run_with_timeout(SHORT, |_| unreachable!("a second thread")).await, None);
        }
        drop(end);
        assert_eq!(worker.run_with_timeout(PATIENT, |_| unreachable!("the first comes back now")).await, Some(1));
        assert_eq!(worker.run_with_timeout(PATIENT, |calls| *calls + 1).await, Some(2));
    }

    #[tokio::test]
    async fn a_panicking_job_does_not_panic_the_caller() {
        let mut worker = BlockingWorker::new(());
        assert_eq!(worker.run_with_timeout(PATIENT, |()| -> i32 { panic!("on purpose") }).await, None);
        assert_eq!(worker.run_with_timeout(PATIENT, |()| 1).await, None);
    }
}
