//! Connects the record of a CLI's releases to the judge's history, and describes a recent update. No I/O.

use super::record::Record;
use zeta_bft_judge::{CliHistory, GOOD_TICKS};
use zeta_bft_published::wrapper_notes::{CliChange, Stage};

#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    pub installed: String,
    /// The id of the CLI's saved last-known-good copy, if there is one.
    pub saved: Option<String>,
    pub record: Record,
    good_ticks: u32,
}

impl Trial {
    /// Records a scan of the installation. If the installation has changed, its count of good ticks starts again.
    pub fn observe(&mut self, installed: String, saved: Option<String>, record: Record) {
        let good_ticks = if installed == self.installed { self.good_ticks } else { 0 };
        *self = Self { installed, saved, record, good_ticks };
    }

    pub fn history(&self) -> CliHistory {
        CliHistory {
            installed: self.installed.clone(),
            is_update: self.saved.is_some() && !self.is_saved(),
            is_cleared: self.cleared().is_some_and(|cleared| self.record.is_same_release(cleared, &self.installed)),
            good_ticks: self.good_ticks,
            is_failing: self.record.failing.as_ref() == Some(&self.installed),
            earlier_failure: self.record.earlier_failure.clone(),
            update_failure: self.record.update_failure.clone(),
            rollback: self.record.rollback.as_ref().filter(|_| self.is_saved()).map(|rollback| rollback.attempt),
        }
    }

    pub fn store(&mut self, history: CliHistory) {
        self.good_ticks = history.good_ticks;
        self.record.failing = history.is_failing.then_some(history.installed);
        self.record.earlier_failure = history.earlier_failure;
        self.record.update_failure = history.update_failure;
        if let Some((rollback, attempt)) = self.record.rollback.as_mut().zip(history.rollback) {
            rollback.attempt = attempt;
        }
    }

    fn is_saved(&self) -> bool {
        self.saved.as_ref() == Some(&self.installed)
    }

    /// The id of the update that was last rolled back, if it is able to start and the restored version fails too.
    fn cleared(&self) -> Option<&str> {
        let replaced = &self.record.rollback.as_ref().filter(|rollback| rollback.attempt.has_failed())?.replaced;
        self.record.release(replaced).is_none_or(|release| release.starts).then_some(replaced)
    }

    /// Whether a CLI update that was rolled back should be installed again, because the old version fails too.
    pub fn wants_update_back(&self) -> bool {
        self.is_saved() && self.cleared().is_some()
    }

    pub fn note(&self, has_update_switch: bool) -> Option<CliChange> {
        let saved = self.saved.as_ref()?;
        let cli = self.history();
        let on_trial = cli.is_on_trial();
        let (new, stage) = match &self.record.rollback {
            _ if on_trial && cli.good_ticks == 0 && cli.is_cleared => {
                (&self.installed, Stage::OldFailsToo { runs_new: true })
            }
            _ if on_trial && cli.is_failing => (&self.installed, Stage::FailsOnTrial),
            _ if on_trial => (&self.installed, Stage::OnTrial { good_ticks: cli.good_ticks, needed: GOOD_TICKS }),
            Some(rollback) if self.is_saved() && rollback.attempt.has_failed() => {
                (&rollback.replaced, Stage::OldFailsToo { runs_new: false })
            }
            Some(rollback) if self.is_saved() => {
                let held_until = self.record.updates_held_until().filter(|_| has_update_switch).map(|ms| ms / 1000);
                (&rollback.replaced, Stage::RolledBack { held_until })
            }
            _ => return None,
        };
        let (new_version, old_version) = self.record.names(new, saved);
        Some(CliChange { stage, new_version, old_version })
    }
}
