//! Connects the record of a CLI's releases to the judge's history, and describes a recent update. No I/O.

use super::record::{LastRollback, ReleaseRecord};
use zeta_bft_judge::{CliHistory, GOOD_TICKS};
use zeta_bft_published::wrapper_notes::{CliChange, CliChangeStage};

/// How the installed CLI relates to its saved copy, and how many good ticks it has had.
#[derive(Clone, Debug, Default)]
pub(super) struct CliTrial {
    /// The id of the installed CLI.
    pub installed_id: String,
    /// The id of the CLI's saved last-known-good copy, if there is one.
    pub saved_id: Option<String>,
    pub record: ReleaseRecord,
    good_ticks: u32,
}

impl CliTrial {
    /// Records a scan of the installation. If the installation has changed, its count of good ticks starts again.
    pub(crate) fn record_scan(&mut self, installed: String, saved: Option<String>, record: ReleaseRecord) {
        let good_ticks = if installed == self.installed_id { self.good_ticks } else { 0 };
        *self = Self { installed_id: installed, saved_id: saved, record, good_ticks };
    }

    /// The trial in the form that the judge takes.
    pub fn history(&self) -> CliHistory {
        CliHistory {
            installed: self.installed_id.clone(),
            is_update: self.saved_id.is_some() && !self.is_saved_copy_installed(),
            is_cleared: self
                .exonerated_update_id()
                .is_some_and(|cleared| self.record.is_same_release(cleared, &self.installed_id)),
            good_ticks: self.good_ticks,
            is_failing: self.record.failing.as_ref() == Some(&self.installed_id),
            earlier_failure: self.record.earlier_failure.clone(),
            update_failure: self.record.update_failure.clone(),
            rollback: self.rollback_in_effect().map(|rollback| rollback.attempt),
        }
    }

    /// Takes over the history that the judge has returned.
    pub(crate) fn set_history(&mut self, history: CliHistory) {
        self.good_ticks = history.good_ticks;
        self.record.failing = history.is_failing.then_some(history.installed);
        self.record.earlier_failure = history.earlier_failure;
        self.record.update_failure = history.update_failure;
        if let Some(rollback) = &mut self.record.rollback
            && let Some(attempt) = history.rollback
        {
            rollback.attempt = attempt;
        }
    }

    fn is_saved_copy_installed(&self) -> bool {
        self.saved_id.as_ref() == Some(&self.installed_id)
    }

    /// The last rollback, if the copy that it has restored is still installed.
    fn rollback_in_effect(&self) -> Option<&LastRollback> {
        if self.is_saved_copy_installed() { self.record.rollback.as_ref() } else { None }
    }

    /// The id of the update that was last rolled back, if it is able to start and the restored version fails too.
    fn exonerated_update_id(&self) -> Option<&str> {
        let rollback = self.record.rollback.as_ref()?;
        let can_start = self.record.release(&rollback.replaced).is_none_or(|release| release.starts);
        if rollback.attempt.has_failed() && can_start { Some(rollback.replaced.as_str()) } else { None }
    }

    /// Whether a CLI update that was rolled back should be installed again, because the old version fails too.
    pub fn should_undo_rollback(&self) -> bool {
        self.is_saved_copy_installed() && self.exonerated_update_id().is_some()
    }

    /// What `status` shows about an update that is on trial or was rolled back.
    pub fn status_note(&self, has_update_switch: bool) -> Option<CliChange> {
        let saved = self.saved_id.as_ref()?;
        let cli = self.history();
        let (new, stage) = if cli.is_on_trial() {
            (&self.installed_id, trial_stage(&cli))
        } else {
            let rollback = self.rollback_in_effect()?;
            (&rollback.replaced, self.rollback_stage(rollback, has_update_switch))
        };

        let (new_version, old_version) = self.record.display_names(new, saved);
        Some(CliChange { stage, new_version, old_version })
    }

    /// The stage of an update that was rolled back.
    fn rollback_stage(&self, rollback: &LastRollback, has_update_switch: bool) -> CliChangeStage {
        if rollback.attempt.has_failed() {
            return CliChangeStage::OldFailsToo { runs_new: false };
        }

        let held_until_ms = if has_update_switch { self.record.updates_held_until() } else { None };
        CliChangeStage::RolledBack { held_until: held_until_ms.map(|ms| ms / 1000) }
    }
}

/// The stage of an update that is on trial.
fn trial_stage(cli: &CliHistory) -> CliChangeStage {
    if cli.good_ticks == 0 && cli.is_cleared {
        CliChangeStage::OldFailsToo { runs_new: true }
    } else if cli.is_failing {
        CliChangeStage::FailsOnTrial
    } else {
        CliChangeStage::OnTrial { good_ticks: cli.good_ticks, needed: GOOD_TICKS }
    }
}
