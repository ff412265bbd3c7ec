//! The syntax of `[page]` in one configuration file.

use crate::destination::Destination;
use serde::Deserialize;
use toml::Spanned;
use zeta_bft_settings::duration::Length;
use zeta_bft_settings::toml_source::Written;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PageFragment {
    pub(super) alertmanager: Written<Urls>,
    pub(super) webhook: Written<String>,
    pub(super) webhook_digest: Written<bool>,
    pub(super) ntfy: Written<String>,
    pub(super) slack: Written<String>,
    pub(super) discord: Written<String>,
    pub(super) telegram: Written<String>,
    pub(super) pagerduty: Written<String>,
    pub(super) heartbeat: Written<String>,
    pub(super) heartbeat_interval: Written<Length>,
    pub(super) ca: Written<String>,
    pub(super) command: Written<Vec<String>>,
    pub(super) command_resolved: Written<bool>,
    pub(super) command_digest: Written<bool>,
    pub(super) limit: Written<Length>,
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
