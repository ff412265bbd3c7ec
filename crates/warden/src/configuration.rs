//! Sends a single page if the configuration files stay invalid, and resolves it once they are valid again. This check
//! never affects votes or repairs.

use super::pager::{Event, Pager};
use super::settings::{ConfigFault, Settings};
use std::time::Duration;
use zeta_bft_backend::notice::Topic;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::{clock, files};
use zeta_bft_status::problems::Problem;

const CAUSE: &str = "config_invalid";
/// How long to keep telling the pager that the configuration is valid again. The message is repeated because the pager
/// may still be loading the previous warden's alerts.
const RESOLVING: Duration = Duration::from_secs(60);

/// How long the configuration files must stay invalid before the operator is paged.
const fn grace(fault: &ConfigFault) -> Duration {
    Duration::from_secs(if fault.awaits_apply { 600 } else { 10 })
}

#[derive(Default)]
pub(super) struct ConfigCheck {
    paged: bool,
    /// `None` before the first check.
    was_invalid: Option<bool>,
    /// When `was_invalid` last changed.
    since: Timestamp,
}

impl ConfigCheck {
    /// Checks the configuration files, and pages if they have stayed invalid. Returns their problem, if any. May block.
    pub(super) fn run(&mut self, settings: &Settings, pager: &Pager) -> Option<Problem> {
        let fault = (settings.sources.config_fault)(&settings.paths);
        if self.was_invalid != Some(fault.is_some()) {
            *self = Self { paged: false, was_invalid: Some(fault.is_some()), since: clock::now() };
            fault.iter().for_each(|fault| tracing::warn!("{}", fault.problem.text));
        }
        let lasted = clock::now().saturating_since(self.since);
        // This marker file records that the page was sent, so a restart or a reboot does not page again.
        let marker = settings.paths.state().join("warden/config-paged");
        let Some(fault) = fault else {
            let _ = files::remove(&marker);
            if lasted < RESOLVING {
                pager.send(Event::Ended(Topic::of_node(CAUSE)));
            }
            return None;
        };
        if lasted >= grace(&fault) && !self.paged && !marker.exists() {
            let _ = std::fs::write(marker, "");
            let Problem { text, next_step, .. } = &fault.problem;
            pager.raise(Topic::of_node(CAUSE), format!("{text}. {}", next_step.as_deref().unwrap_or_default()));
            self.paged = true;
        }
        Some(fault.problem)
    }
}
