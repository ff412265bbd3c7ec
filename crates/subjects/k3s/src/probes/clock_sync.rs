//! Asks systemd's `timedate1` whether the kernel considers the clock synchronised.
//!
//! `adjtimex(2)` is not called directly: no dependency has a safe wrapper for it, and the units' system call filter
//! blocks it. `timedate1` works with timesyncd, chrony and ntpd. timesyncd's marker file under `/run` is not used
//! either, because it covers only timesyncd and remains when the clock drifts.
//!
//! Queries are kept rare, because each one starts the `timedate1` service, which runs for another 30 seconds. Each
//! query opens its own D-Bus connection.

use std::time::Duration;
use tokio::task::JoinSet;
use zbus::Variant;
use zbus::fdo::PropertiesProxy;
use zbus::proxy::CacheProperties;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

const QUERY_INTERVAL: Duration = Duration::from_mins(5);
/// How long the clock status from `timedate1` stays valid.
const MAX_AGE: Duration = Duration::from_mins(12);
/// The time limit of one query. It includes the time that systemd may need to start `timedate1`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Queries the clock status periodically in the background.
#[derive(Default)]
pub(crate) struct ClockSyncProber {
    last_query_at: Option<Timestamp>,
    /// Holds the running query, if any. Dropping the set aborts the query.
    running_query: JoinSet<Option<bool>>,
    last_answer: Option<(Timestamp, bool)>,
}

impl ClockSyncProber {
    /// Whether the system clock is synchronised, according to the latest query; `None` if there is no recent answer.
    /// Starts a new query in the background if one is due.
    pub(crate) fn poll_synchronised(&mut self) -> Option<bool> {
        let now = clock::now();
        if let Some(Ok(Some(answer))) = self.running_query.try_join_next() {
            self.last_answer = Some((now, answer));
        }

        let is_query_due = self.last_query_at.is_none_or(|asked| now.saturating_since(asked) >= QUERY_INTERVAL);
        if self.running_query.is_empty() && is_query_due {
            self.last_query_at = Some(now);
            self.running_query
                .spawn(async { tokio::time::timeout(QUERY_TIMEOUT, query_timedated()).await.ok()?.ok()? });
        }

        let (answered_at, is_synchronised) = self.last_answer?;
        (now.saturating_since(answered_at) <= MAX_AGE).then_some(is_synchronised)
    }
}

async fn query_timedated() -> zbus::Result<Option<bool>> {
    const TIMEDATE: &str = "org.freedesktop.timedate1";
    let bus = zbus::connection::Builder::system().method_timeout(QUERY_TIMEOUT).build().await?;
    let properties = PropertiesProxy::builder(&bus).destination(TIMEDATE).path("/org/freedesktop/timedate1");
    let properties = properties.cache_properties(CacheProperties::No).build().await?;
    let value = properties.get(TIMEDATE.try_into()?, "NTPSynchronized").await?;
    Ok(if let Variant::Bool(synchronised) = *value { Some(synchronised) } else { None })
}
