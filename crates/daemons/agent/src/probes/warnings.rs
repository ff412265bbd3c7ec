//! Publishes a warning for each unit whose probe cannot run.

use super::ProbeResults;
use super::streak::ProbeStatus;
use std::time::Duration;
use tracing::warn;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_host::clock;
use zeta_bft_published::warnings::{Warning, WarningBoard};
use zeta_bft_settings::platform::current_platform;

const POLL: Duration = Duration::from_secs(5);

/// Keeps `board` up to date for the units in `subjects`. Never returns.
pub(crate) async fn keep_published(board: WarningBoard, subjects: Vec<SubjectName>, results: ProbeResults) {
    loop {
        // Wait first, so that a restarted agent does not end a warning before it has probed.
        tokio::time::sleep(POLL).await;

        let warnings = subjects.iter().filter_map(|subject| cannot_run_warning(subject, &results));
        board.set(PageCause::CheckFails, Some(warnings.collect()));
        if let Some(write) = board.take_pending_write(clock::now()) {
            tokio::task::spawn_blocking(|| write().inspect_err(|error| warn!(%error, "cannot publish the warnings")));
        }
    }
}

fn cannot_run_warning(subject: &SubjectName, results: &ProbeResults) -> Option<Warning> {
    let results = results.lock_latest();
    let (_, observation) = results.get(subject)?;
    let view = &observation.finding;
    if view.row != ProbeStatus::Unable.rule_name() {
        return None;
    }

    Some(Warning {
        key: subject.to_string(),
        text: format!("the agents cannot run the probe of {subject}, so a hang would go unnoticed").into(),
        next_step: format!(
            "Fix what the error names, or correct `probe` in {} and {}.",
            current_platform().table_name(&format!("subjects.{subject}")),
            current_platform().apply_config_advice()
        ),
        error: Some(view.seen.clone()),
        page: true,
        ..Warning::default()
    })
}
