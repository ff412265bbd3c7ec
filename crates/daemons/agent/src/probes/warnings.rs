//! Publishes a warning for each unit whose probe cannot run, or whose job is no longer run.

use super::ProbeResults;
use super::skipped_jobs::SkipWatch;
use super::streak::ProbeStatus;
use crate::units::KnownUnits;
use std::time::Duration;
use tracing::warn;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::clock;
use zeta_bft_published::warnings::{Warning, WarningBoard};
use zeta_bft_settings::platform::current_platform;

const POLL: Duration = Duration::from_secs(5);

/// Keeps `board` up to date for the units of `watches`. Never returns.
pub(crate) async fn keep_published(
    board: WarningBoard,
    mut watches: Vec<SkipWatch>,
    units: KnownUnits,
    results: ProbeResults,
) {
    loop {
        // Wait first, so that a restarted agent does not end a warning before it has probed.
        tokio::time::sleep(POLL).await;

        let now_ms = clock::unix_ms();
        for save in watches.iter_mut().filter_map(|watch| watch.observe(&units.context(&watch.subject), now_ms)) {
            tokio::task::spawn_blocking(|| save().inspect_err(|error| warn!(%error, "cannot record a job's turn")));
        }

        // A job that has failed, or that the operator has switched off, is reported as that.
        let is_down = |subject| units.state(subject).is_some_and(|unit| !unit.is_running() || unit.stop_requested);
        let warnings = watches.iter().filter_map(|watch| {
            let of_job = || watch.warning(now_ms).filter(|_| !is_down(&watch.subject));
            cannot_run_warning(&watch.subject, &results).or_else(of_job)
        });
        board.set(Cause::CheckFails, Some(warnings.collect()));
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
