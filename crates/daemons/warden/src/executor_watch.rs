//! Notices an executor that cannot start or keeps exiting. Its socket still listens then, so only systemd can tell.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_backend::{Backend, ServiceSample};

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval after a bad sample.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// The executor is failing after this many bad samples in a row. A single restart causes fewer.
const FAILING_AFTER_BAD_SAMPLES: u32 = 4;

/// Samples the executor's unit periodically, and keeps `is_failing` up to date.
pub(super) async fn run(backend: Arc<impl Backend>, is_failing: watch::Sender<bool>) {
    let mut alarm = Alarm::new();
    let mut samples = ExecutorSamples::default();

    loop {
        alarm.sleep_until_multiple(if samples.bad_in_a_row == 0 { INTERVAL } else { SHORT_INTERVAL }).await;
        if let Some(sample) = backend.sample_executor().await {
            samples.add(sample);
            is_failing.send_replace(samples.bad_in_a_row >= FAILING_AFTER_BAD_SAMPLES);
        }
    }
}

#[derive(Default)]
struct ExecutorSamples {
    last: Option<ServiceSample>,
    /// The samples since the executor last showed that it works.
    bad_in_a_row: u32,
}

impl ExecutorSamples {
    /// Counts a sample as good or bad. A new run of the executor is good only once it has lasted from one sample to the
    /// next.
    fn add(&mut self, sample: ServiceSample) {
        let last = self.last.replace(sample);
        let is_good = match sample {
            ServiceSample::Idle => true,
            ServiceSample::Running(_) => last.is_none_or(|last| last == sample),
            ServiceSample::Down => false,
        };
        self.bad_in_a_row = if is_good { 0 } else { self.bad_in_a_row.saturating_add(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::ServiceSample::{Down, Idle};
    use super::*;
    use zeta_bft_core::protocol::types::InvocationId;

    fn running(run: u8) -> ServiceSample {
        ServiceSample::Running(InvocationId([run; 16]))
    }

    fn is_failing(series: &[ServiceSample]) -> bool {
        let mut samples = ExecutorSamples::default();
        series.iter().for_each(|sample| samples.add(*sample));
        samples.bad_in_a_row >= FAILING_AFTER_BAD_SAMPLES
    }

    #[test]
    fn only_an_executor_that_never_stays_up_is_failing() {
        assert!(is_failing(&[running(1), Down, Down, Down, Down]));
        assert!(is_failing(&[running(1), running(2), Down, running(3), running(4)]));

        assert!(!is_failing(&[running(1), Down, Down, running(2)]), "one slow restart");
        assert!(!is_failing(&[Down, Down, Down, Down, running(2), running(2)]), "it is back");
        assert!(!is_failing(&[Idle; 9]), "its socket starts it on demand");
    }
}
