//! The destinations to which pages (alerts for the operator) can be sent.

use std::fmt;

/// Maximum number of `alertmanager` URLs.
pub(crate) const MAX_ALERTMANAGERS: u8 = 8;

/// A page destination, serialised and displayed as its key in `[page]`. Alertmanagers after the first are numbered:
/// `alertmanager-2`, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Destination {
    /// The Alertmanager at this index in the configured list, from 0.
    Alertmanager(u8),
    Webhook,
    Ntfy,
    Slack,
    Discord,
    Telegram,
    PagerDuty,
    /// The program that `command` in `[page]` names.
    Program,
    /// An external monitor that alerts when the warden's heartbeats stop (a dead man's switch). It gets no pages.
    Heartbeat,
}

impl Destination {
    /// Whether the destination keeps a record of each alert. If so, each alert needs its own resolved notice, and an
    /// update must repeat the whole page, because it may replace the text. The other destinations are read by people.
    pub(crate) fn tracks_alerts(self) -> bool {
        matches!(self, Self::Alertmanager(_) | Self::PagerDuty | Self::Webhook)
    }

    /// Whether it shows a page to a person, in lines. The others get one line, which programs parse.
    pub(crate) const fn takes_multiline_text(self) -> bool {
        matches!(self, Self::Ntfy | Self::Slack | Self::Discord | Self::Telegram)
    }

    /// Whether pages are acknowledged there, so that `zeta-bft ack` leaves it alone.
    pub(crate) const fn has_own_ack(self) -> bool {
        matches!(self, Self::Alertmanager(_) | Self::PagerDuty)
    }

    /// The destination's key in `[page]`.
    pub const fn config_key(self) -> &'static str {
        match self {
            Self::Alertmanager(_) => "alertmanager",
            Self::Webhook => "webhook",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Telegram => "telegram",
            Self::PagerDuty => "pagerduty",
            Self::Program => "command",
            Self::Heartbeat => "heartbeat",
        }
    }

    pub fn all() -> impl Iterator<Item = Self> {
        use Destination::{Discord, Heartbeat, Ntfy, PagerDuty, Program, Slack, Telegram, Webhook};
        let others = [Webhook, Ntfy, Slack, Discord, Telegram, PagerDuty, Program, Heartbeat];
        (0..MAX_ALERTMANAGERS).map(Self::Alertmanager).chain(others)
    }

    /// Whether the destination's URL contains its credential.
    pub(crate) const fn has_secret_url(self) -> bool {
        matches!(self, Self::Slack | Self::Discord | Self::Telegram)
    }

    /// Whether the destination uses a token from the file `page-KEY-token`, where `KEY` is its key in `[page]`.
    pub const fn takes_token(self) -> bool {
        !self.has_secret_url() && !matches!(self, Self::Heartbeat)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Alertmanager(position @ 1..) => write!(f, "{}-{}", self.config_key(), u16::from(*position) + 1),
            _ => f.write_str(self.config_key()),
        }
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

impl TryFrom<String> for Destination {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        Self::all().find(|known| known.to_string() == name).ok_or_else(|| format!("unknown destination `{name}`"))
    }
}
