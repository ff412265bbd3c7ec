//! A fleet-wide switch: the hold, or the circuit breaker.
//!
//! Turning a switch off writes a record too, and every record has a higher serial than the one before. A node can
//! therefore tell whether the operator released a hold or etcd lost it.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub serial: u64,
    pub on: bool,
    /// The node on which the switch was set.
    pub by: String,
    pub reason: String,
    pub at_ms: u64,
    pub until_ms: Option<u64>,
}

impl Switch {
    /// Parses a stored record. An unreadable record counts as "on".
    pub fn parse(bytes: &[u8]) -> Self {
        serde_json::from_slice(bytes).unwrap_or_else(|_| Self {
            on: true,
            by: "unknown".to_owned(),
            reason: "its record in etcd is unreadable".to_owned(),
            ..Self::default()
        })
    }

    /// Builds the next record. Serials are based on the clock, so they still rise after etcd is restored from a backup.
    pub fn next(&self, on: bool, by: &str, reason: &str, now_ms: u64) -> Self {
        let serial = self.serial.saturating_add(1).max(now_ms);
        Self { serial, on, by: by.to_owned(), reason: reason.to_owned(), at_ms: now_ms, until_ms: None }
    }

    pub fn is_on(&self, now_ms: u64) -> bool {
        self.on && self.until_ms.is_none_or(|until| now_ms < until)
    }

    /// Whether this record must be written back to etcd, because etcd has lost it and holds the older record `stored`.
    pub fn supersedes(&self, stored: &Self) -> bool {
        // If `stored` was unreadable, its serial is unknown and it may be newer than this record. Overwrite it only
        // with a record that is on and never expires, so that a hold is not lifted by mistake.
        let is_unreadable = stored.on && stored.serial == 0;
        let may_replace = if is_unreadable { self.on && self.until_ms.is_none() } else { self.on || stored.on };
        self.serial > stored.serial && may_replace
    }
}
