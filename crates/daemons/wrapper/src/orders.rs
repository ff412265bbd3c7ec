//! Follows root's orders for a persona's ticks. A command that has changed them wakes the wrapper, which reads them
//! itself.

use crate::job::TickJob;
use std::sync::Arc;
use tokio::sync::watch;
use zeta_bft_host::clock;
use zeta_bft_published::pause::TickOrders;

/// Completes once the orders pass `test`. It tests them now, after each wake, and when a pause ends by itself.
pub(crate) async fn wait_for(wakes: &mut watch::Receiver<()>, job: &TickJob, test: impl Fn(&TickOrders) -> bool) {
    loop {
        wakes.mark_unchanged();
        let orders = read(job).await;
        if test(&orders) {
            return;
        }

        // A pause is read again at each interval, because the wall clock can step, and a wake can be lost.
        let next_read = orders.pause.map(|pause| {
            let left_ms = pause.until_ms.map_or(u64::MAX, |until| until.saturating_sub(clock::unix_ms()));
            job.wrapper.settings.tick_interval.min(std::time::Duration::from_millis(left_ms))
        });
        tokio::select! {
            _ = wakes.changed() => {}
            () = tokio::time::sleep(next_read.unwrap_or_default()), if next_read.is_some() => {}
        }
    }
}

/// The orders for the job's persona.
pub(crate) async fn read(job: &TickJob) -> TickOrders {
    let wrapper = Arc::clone(&job.wrapper);
    let persona = job.persona.clone();
    let reading = tokio::task::spawn_blocking(move || TickOrders::read(&wrapper.paths, persona.as_str()));
    // It fails only while the runtime shuts down.
    reading.await.unwrap_or_default()
}
