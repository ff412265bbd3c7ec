//! The `[page]` table: where pages are sent.

mod checks;
mod fragment;

pub use checks::{from_table, parse_digest_time};
pub use fragment::PageFragment;

use crate::destination::Destination;
use crate::url::Url;
use jiff::civil::Time;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The value in `node.toml` that means "read this URL from its secret file".
pub(crate) const SECRET: &str = "secret";

#[derive(Clone, Debug, Default)]
pub struct PageSettings {
    /// The address of each HTTP page destination, and of the heartbeat monitor.
    pub addresses: BTreeMap<Destination, DestinationAddress>,
    /// The time between requests to the heartbeat URL, which tell an external monitor that this node is alive. `None`
    /// if no such URL is configured.
    pub heartbeat_interval: Option<Duration>,
    /// A file of CA certificates to trust in addition to the system's.
    pub ca: Option<PathBuf>,
    pub http_timeout: Duration,
    pub command: Option<CommandSettings>,
    /// Whether the page command also runs when a problem is resolved.
    pub runs_command_when_resolved: bool,
    /// Whether pages have the severity of their cause. Otherwise all are critical.
    pub has_severities: bool,
    /// The local time of the daily digest.
    pub digest_time: Option<Time>,
    pub sends_digest_to_webhook: bool,
    pub sends_digest_to_command: bool,
}

impl PageSettings {
    /// The destinations that receive pages. The heartbeat monitor is not one of them.
    pub fn destinations(&self) -> Vec<Destination> {
        let http = self.addresses.keys().copied().filter(|to| *to != Destination::Heartbeat);
        http.chain(self.command.as_ref().map(|_| Destination::Program)).collect()
    }

    /// The destinations of the daily digest. None of them opens an incident for it.
    pub fn digest_destinations(&self) -> Vec<Destination> {
        let takes_digest = |to: &Destination| match to {
            Destination::Ntfy | Destination::Slack | Destination::Discord | Destination::Telegram => true,
            Destination::Webhook => self.sends_digest_to_webhook,
            Destination::Program => self.sends_digest_to_command,
            Destination::Alertmanager(_) | Destination::PagerDuty | Destination::Heartbeat => false,
        };
        self.destinations().into_iter().filter(takes_digest).collect()
    }

    pub fn routes(&self) -> PageRoutes {
        let all = self.destinations();
        let resolving =
            all.iter().copied().filter(|to| *to != Destination::Program || self.runs_command_when_resolved).collect();
        PageRoutes { all, resolving, has_severities: self.has_severities }
    }
}

#[derive(Clone, Debug)]
pub enum DestinationAddress {
    Public(Url),
    /// The URL is on line `line` (from 0) of a secret file that holds `lines` URLs. The file is read at each delivery.
    Secret {
        line: usize,
        lines: usize,
    },
}

/// Which destinations get which notices.
#[derive(Clone, Debug, Default)]
pub struct PageRoutes {
    pub all: Vec<Destination>,
    /// The destinations that are also notified when the cause of a page has ended.
    pub resolving: Vec<Destination>,
    /// Whether pages have the severity of their cause. Otherwise all are critical.
    pub has_severities: bool,
}

/// A command with its time limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandSettings {
    /// The program and its arguments. No shell is involved.
    pub argv: Vec<String>,
    pub limit: Duration,
}
