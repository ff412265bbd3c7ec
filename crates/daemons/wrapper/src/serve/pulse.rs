//! Writes the wrapper's heartbeat file, called its pulse, from the thread that answers pings.

use crate::publish::progress::TickProgress;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_host::clock;
use zeta_bft_net::pulse::PulseWriter;

/// Writes the wrapper's pulse once per `ping_interval`. Each write comes just before the agents read the pulse to
/// decide whether they need to send a ping.
pub(crate) async fn keep_writing(socket: PathBuf, ping_interval: Duration, progress: TickProgress) -> ! {
    let lead = ping_interval / 50;
    // Wait first, so that creating the file does not slow the wrapper's start.
    tokio::time::sleep(ping_interval).await;
    let Some(writer) = PulseWriter::create(&socket) else { std::future::pending::<!>().await };
    let mut alarm = Alarm::new();
    loop {
        alarm.sleep_until((clock::now() + lead).next_multiple_of(ping_interval) - lead).await;
        writer.write(clock::now(), progress.change_count(), &[]);
    }
}
