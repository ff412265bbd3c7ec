//! Sends a single page if the configuration files stay invalid, and resolves it once they are valid again. This check
//! never affects votes or repairs.

use super::pager::{Event, Pager};
use super::settings::{ConfigFault, Settings};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_backend::notice::Topic;
use zeta_bft_host::{clock, files};

const CAUSE: &str = "config_invalid";
const POLL: Duration = Duration::from_secs(2);
/// How long to keep telling the pager that the configuration is valid again. The message is repeated because the pager
/// may still be loading the previous warden's alerts.
const RESOLVING: Duration = Duration::from_secs(60);

/// How long the configuration files must stay invalid before the operator is paged.
const fn grace(fault: &ConfigFault) -> Duration {
    Duration::from_secs(if fault.awaits_apply { 600 } else { 10 })
}

/// Polls the configuration files, and pages if they stay invalid. Runs until the task is aborted.
pub(super) async fn watch(settings: Arc<Settings>, pager: Pager) {
    let (mut paged, mut was_invalid, mut since) = (false, None, clock::now());
    let mut alarm = Alarm::new();
    loop {
        let (settings, lasted) = (Arc::clone(&settings), clock::now().saturating_since(since));
        let poll = move || {
            // This marker file records that the page was sent, so a restart or a reboot does not page again.
            let marker = settings.paths.state().join("warden/config-paged");
            let Some(fault) = (settings.sources.config_fault)(&settings.paths) else {
                let _ = files::remove(&marker);
                return None;
            };
            let is_due = was_invalid == Some(true) && lasted >= grace(&fault) && !paged && !marker.exists();
            if is_due {
                let _ = std::fs::write(marker, "");
            }
            Some((fault.problem, is_due))
        };
        let Ok(found) = tokio::task::spawn_blocking(poll).await else { return };
        if was_invalid != Some(found.is_some()) {
            (was_invalid, since, paged) = (Some(found.is_some()), clock::now(), false);
            found.iter().for_each(|(problem, _)| tracing::warn!("{}", problem.text));
        }
        match found {
            Some((problem, true)) => {
                pager.raise(
                    Topic::of_node(CAUSE),
                    format!("{}. {}", problem.text, problem.next_step.unwrap_or_default()),
                );
                paged = true;
            }
            None if clock::now().saturating_since(since) < RESOLVING => pager.send(Event::Ended(Topic::of_node(CAUSE))),
            _ => {}
        }
        alarm.next(POLL).await;
    }
}
