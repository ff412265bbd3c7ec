//! The syntax of `[page]` in one configuration file.

use crate::destination::Destination;
use serde::Deserialize;
use toml::Spanned;
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::toml_source::MaybeSpanned;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PageFragment {
    pub(super) alertmanager: MaybeSpanned<Urls>,
    pub(super) webhook: MaybeSpanned<String>,
    pub(super) webhook_digest: MaybeSpanned<bool>,
    pub(super) ntfy: MaybeSpanned<String>,
    pub(super) slack: MaybeSpanned<String>,
    pub(super) discord: MaybeSpanned<String>,
    pub(super) telegram: MaybeSpanned<String>,
    pub(super) pagerduty: MaybeSpanned<String>,
    pub(super) heartbeat: MaybeSpanned<String>,
    pub(super) heartbeat_interval: MaybeSpanned<ConfigDuration>,
    pub(super) ca: MaybeSpanned<String>,
    pub(super) command: MaybeSpanned<Vec<String>>,
    pub(super) command_resolved: MaybeSpanned<bool>,
    pub(super) command_digest: MaybeSpanned<bool>,
    pub(super) limit: MaybeSpanned<ConfigDuration>,
}

impl PageFragment {
    /// The URL that this file sets for `destination`. Always `None` for Alertmanager, which has a list, and the
    /// command.
    pub(super) fn url(&self, destination: Destination) -> Option<&Spanned<String>> {
        match destination {
            Destination::Webhook => self.webhook.as_ref(),
            Destination::Ntfy => self.ntfy.as_ref(),
            Destination::Slack => self.slack.as_ref(),
            Destination::Discord => self.discord.as_ref(),
            Destination::Telegram => self.telegram.as_ref(),
            Destination::PagerDuty => self.pagerduty.as_ref(),
            Destination::Heartbeat => self.heartbeat.as_ref(),
            Destination::Alertmanager(_) | Destination::Program => None,
        }
    }
}

/// One URL, or a list of them.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a URL or a list of URLs")]
pub(super) enum Urls {
    One(String),
    Many(Vec<String>),
}

impl Urls {
    pub(super) fn as_slice(&self) -> &[String] {
        match self {
            Self::One(url) => std::slice::from_ref(url),
            Self::Many(urls) => urls,
        }
    }
}
