//! Warns of a timer's job that used to run, and that its own condition now skips at every turn.
//!
//! The record survives a reboot, because that is when a disk or a file that a job needs often goes missing.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::UnitContext;
use zeta_bft_core::protocol::types::{DAY, PersonaId, SubjectName, Timestamp};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::warnings::Warning;

const MIN_TURNS: u32 = 3;

/// What is stored about a job, once it has succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SkipRecord {
    /// When the first turn since its last success was skipped, in Unix milliseconds.
    since_ms: Option<u64>,
    /// The skipped turns since then, up to [`MIN_TURNS`].
    turns: u32,
    /// The last turn that is counted, in nanoseconds since its boot.
    last_turn_ns: Option<u64>,
}

/// Follows the turns of one subject.
pub(crate) struct SkipWatch {
    pub(super) subject: SubjectName,
    unit: String,
    file: PathBuf,
    record: Option<SkipRecord>,
}

impl SkipWatch {
    pub(crate) fn open(paths: &Paths, agent: &PersonaId, subject: &SubjectName, unit: &str) -> Self {
        let file = paths.state().join(format!("agent-{agent}/skipped-{}.json", subject.as_str().replace('/', "@")));
        let stored = files::read_regular(&file, files::SMALL_FILE).ok();
        let record = stored.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { subject: subject.clone(), unit: unit.to_owned(), file, record }
    }

    /// Counts the job's last turn. If the record has changed, returns a blocking function that saves it.
    pub(super) fn observe(
        &mut self,
        context: &UnitContext,
        now_ms: u64,
    ) -> Option<impl FnOnce() -> std::io::Result<()> + use<>> {
        let before = self.record;
        let turn_ns = context.skipped_at.map(Timestamp::as_nanos);
        if turn_ns.is_none() && context.is_job && context.has_succeeded {
            self.record = Some(SkipRecord::default());
        }
        if let Some(record) = &mut self.record
            && turn_ns.is_some()
            && turn_ns != record.last_turn_ns
            && record.turns < MIN_TURNS
        {
            *record = SkipRecord {
                since_ms: record.since_ms.or(Some(now_ms)),
                turns: record.turns + 1,
                last_turn_ns: turn_ns,
            };
        }

        let changed = self.record.filter(|_| self.record != before)?;
        let file = self.file.clone();
        Some(move || zeta_bft_host::files::replace_with_parents(&file, &serde_json::to_vec(&changed)?, 0o600))
    }

    pub(super) fn warning(&self, now_ms: u64) -> Option<Warning> {
        let Self { subject, unit, .. } = self;
        let record = self.record.filter(|record| record.turns >= MIN_TURNS)?;
        record.since_ms.filter(|since_ms| Duration::from_millis(now_ms.saturating_sub(*since_ms)) >= DAY)?;

        Some(Warning {
            key: subject.to_string(),
            text: format!("{subject}'s job used to run, but its condition has skipped every turn for over a day")
                .into(),
            next_step: format!("This ends once a run succeeds. To find the condition, run `systemctl status {unit}`."),
            page: true,
            ..Warning::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const HOUR_MS: u64 = 3600 * 1000;

    /// Each turn is its hour, and whether the job ran. The agent restarts three times after each.
    fn warns_after(turns: &[(u64, bool)]) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let paths = Paths::below(directory.path());
        let open =
            || SkipWatch::open(&paths, &PersonaId::new("otto").unwrap(), &SubjectName::new("job").unwrap(), "job");

        for &(hour, has_run) in turns {
            let skipped_at = (!has_run).then_some(Timestamp::ZERO + Duration::from_hours(hour));
            let context = UnitContext { is_job: true, has_succeeded: has_run, skipped_at, ..UnitContext::default() };
            for _ in 0..3 {
                open().observe(&context, hour * HOUR_MS).into_iter().for_each(|save| save().unwrap());
            }
        }
        open().warning(turns.last().unwrap().0 * HOUR_MS).is_some()
    }

    #[test]
    fn only_a_job_that_used_to_run_and_is_skipped_for_a_day_and_three_turns_gets_a_warning() {
        assert!(warns_after(&[(0, true), (1, false), (2, false), (25, false)]));
        assert!(!warns_after(&[(1, false), (2, false), (25, false)]), "it never ran");
        assert!(!warns_after(&[(0, true), (1, false), (2, false), (24, false)]), "less than a day");
        assert!(!warns_after(&[(0, true), (24, false), (72, false)]), "two turns");
        assert!(!warns_after(&[(0, true), (1, false), (2, false), (25, false), (26, true)]), "it runs again");
    }
}
