//! Connects the tick loop to the settings' trial. File access runs on another thread, so a slow disk delays no ping.

use super::state::{ChangePeriod, LastRestore, SETTINGS_STORE, SettingsState, remedy_for_findings};
use super::trial::{ObservedTick, SettingsFingerprint, SettingsSnapshot, SettingsTracker};
use super::watched::PersonaFiles;
use super::{git, notes, restore};
use crate::error::RollbackError;
use crate::target::{NodePersonas, RollbackTarget};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_judge::{CliSettingsState, RepairAttempt, SettingsEvidence, SettingsRemedy, TickVerdict};
use zeta_bft_published::settings_note::{RestrictionExposure, SettingsDamage, SettingsNote};

/// The longest that reading or saving the files may delay a tick.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps the copies of a persona's settings up to date. `SettingsKeeper::default()` does nothing.
#[derive(Debug, Default)]
pub struct SettingsKeeper {
    tracker: Option<Arc<SettingsTracker>>,
    /// Whether the `rollback` step needs the operator's approval. Such a restore is never undone automatically.
    needs_approval: bool,
    /// Whether no model may start while damage keeps a restriction out of force.
    pub halts_when_exposed: bool,
    /// Whether the CLI gave no answer when it was last asked about changed settings.
    pub lacks_validation: bool,
    /// The stored state, as last read.
    state: SettingsState,
    /// The settings files and hook scripts that differ from their copies.
    changed_files: Vec<PathBuf>,
    /// The files with which the next or the running tick begins.
    snapshot_before_tick: Option<SettingsSnapshot>,
    /// The tick that awaits its verdict. `None` if a restore came during it, so that it says nothing about the files.
    last_tick: Option<Arc<ObservedTick>>,
    last_error: Option<String>,
}

impl SettingsKeeper {
    pub(crate) fn new(
        target: &RollbackTarget,
        node: NodePersonas<'_>,
        persona: &PersonaId,
        needs_approval: bool,
    ) -> Self {
        let Some(files) = PersonaFiles::for_persona(node, persona) else { return Self::default() };
        Self {
            needs_approval,
            ..Self::from_tracker(SettingsTracker { store_dir: target.store.join(SETTINGS_STORE), files })
        }
    }

    pub(super) fn from_tracker(tracker: SettingsTracker) -> Self {
        Self { tracker: Some(Arc::new(tracker)), ..Self::default() }
    }

    /// Reads the files with which the next tick begins, looks for damage in them, and learns of any restore.
    pub async fn before_tick(&mut self) {
        self.snapshot_before_tick = self.update_state(SettingsTracker::check_between_ticks).await;
    }

    /// Whether a changed `settings.json` or the like looks sound, and the CLI has not been asked about it.
    pub fn needs_validation(&self) -> bool {
        let is_settings = |path: &&PathBuf| path.ends_with("settings.json") || path.ends_with("settings.local.json");
        let mut changed = self.changed_files.iter().filter(is_settings).filter_map(|path| self.state.files.get(path));
        changed.any(|tracked| !tracked.is_validated && tracked.finding.is_none())
    }

    /// Records the CLI's lines about the files that it ignores, and checks the files again.
    pub async fn record_ignored_files(&mut self, lines: Vec<String>) {
        let record = move |tracker: &SettingsTracker, state: &mut SettingsState| {
            for (path, tracked) in &mut state.files {
                let prefixes = [Some(path.clone()), path.canonicalize().ok()];
                let is_about = |line: &&String| {
                    prefixes.iter().flatten().any(|prefix| line.starts_with(&*prefix.to_string_lossy()))
                };
                tracked.is_validated = true;
                tracked.ignored_for = lines.iter().find(is_about).cloned();
            }
            tracker.check_between_ticks(state)
        };
        self.snapshot_before_tick = self.update_state(record).await;
    }

    /// Records that a model runs, so that a crash of the wrapper does not make its changes the operator's.
    /// Also asks git about the files, because the model may check out another commit before they are copied.
    pub async fn begin_run(&mut self) {
        let mark_run_started = |_: &SettingsTracker, state: &mut SettingsState| {
            state.period = ChangePeriod::Interrupted;
            for (path, tracked) in state.files.iter_mut().filter(|(path, _)| path.exists()) {
                tracked.was_in_git = git::is_tracked(path);
            }
            Ok(())
        };
        self.update_state(mark_run_started).await;
    }

    pub(crate) async fn fingerprints(&mut self) -> Option<Vec<SettingsFingerprint>> {
        self.update_state(|tracker, state| Ok(tracker.fingerprints(state))).await
    }

    /// What the judge can know about the settings without a tick.
    pub fn facts_without_tick(&self) -> CliSettingsState {
        let is_restorable =
            remedy_for_findings(self.state.findings().filter(|finding| finding.is_evident_without_tick()))
                == Some(SettingsRemedy::Restorable);
        self.add_facts_from_state(CliSettingsState {
            damage: is_restorable.then_some(SettingsRemedy::Restorable),
            ..CliSettingsState::default()
        })
    }

    /// Reads the files after a tick, and returns what the judge needs.
    pub async fn after_tick(&mut self, result: SettingsEvidence) -> CliSettingsState {
        self.last_tick = None;
        let Some(before) = self.snapshot_before_tick.take() else { return CliSettingsState::default() };
        let tick = Arc::new(ObservedTick { before, result });

        let inspected = Arc::clone(&tick);
        let Some(found) = self.update_state(move |tracker, state| tracker.inspect_after_tick(state, &inspected)).await
        else {
            return CliSettingsState::default();
        };
        if !tick.is_overtaken_by_restore(&self.state) {
            self.last_tick = Some(tick);
        }
        self.add_facts_from_state(found)
    }

    /// Adds the facts that need no tick to those that were `found`.
    fn add_facts_from_state(&self, found: CliSettingsState) -> CliSettingsState {
        let note = self.damage_note();
        let kind = note.as_ref().map(|note| note.damage);

        CliSettingsState {
            damage_description: note.map(|note| note.to_string()),
            has_broken_hook: kind == Some(SettingsDamage::Hook),
            excuses_update: found.damage.is_some() && kind != Some(SettingsDamage::Rejected),
            weakens_restrictions: self.has_lost_restriction_to_damage(),
            blocks_model_start: self.has_lost_restriction_to_damage() && self.halts_when_exposed,
            has_changed: self.has_changed(),
            lacks_validation: self.lacks_validation,
            ..found
        }
    }

    /// Whether the latest restore has helped, and how many ticks have failed since then, not counting the last tick.
    /// `None` if there was no restore, or if no tick awaits its verdict.
    pub fn restore_attempt(&self) -> Option<RepairAttempt> {
        match (&self.last_tick, &self.state.restore) {
            (Some(_), Some(restore)) => Some(restore.attempt()),
            _ => None,
        }
    }

    /// Carries out the verdict on the last tick. `attempt` replaces [`Self::restore_attempt`].
    pub async fn apply_verdict(&mut self, attempt: Option<RepairAttempt>, verdict: &TickVerdict) {
        let Some(tick) = self.last_tick.take() else { return };
        let verdict = verdict.clone();
        self.update_state(move |tracker, state| tracker.apply_verdict(state, &tick, attempt, &verdict)).await;
    }

    /// Whether settings or hook scripts have changed since the last working tick began, and may be why ticks fail.
    pub const fn has_changed(&self) -> bool {
        !self.changed_files.is_empty()
    }

    /// Whether damage keeps a restriction of a good copy out of force.
    pub fn has_lost_restriction_to_damage(&self) -> bool {
        self.state.has_lost_restriction_to_damage()
    }

    /// Whether `error` names a file whose damage is already reported.
    pub fn error_names_damaged_file(&self, error: &str) -> bool {
        let words = error.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c));
        let words = words.map(|word| word.trim_start_matches("./")).filter(|word| !word.is_empty());
        let is_named =
            |path: &Path| error.contains(&*path.to_string_lossy()) || words.clone().any(|word| path.ends_with(word));

        let mut damaged = self.state.damaged_files().into_iter();
        damaged.any(|(path, _, finding)| is_named(path) || finding.missing.iter().any(|script| is_named(script.path())))
    }

    /// Whether the model is still run although damage keeps a restriction out of force.
    pub fn runs_without_restriction(&self) -> bool {
        self.has_lost_restriction_to_damage() && !self.halts_when_exposed
    }

    /// Whether the last restore should be undone, because ticks fail with the restored files too.
    pub fn should_undo_restore(&self) -> bool {
        let has_failed = |restore: &LastRestore| {
            restore.attempt().has_failed() && restore.files.iter().any(|file| file.replaceable.is_some())
        };
        !self.needs_approval && self.state.restore.as_ref().is_some_and(has_failed)
    }

    /// Puts back the files that the last restore has replaced.
    pub async fn undo_restore(&mut self) {
        self.update_state(|tracker, state| restore::undo_last_restore(&tracker.store_dir, state)).await;
    }

    /// Whether ticks fail until the operator corrects a file or approves its restore.
    pub fn needs_operator(&self) -> bool {
        match remedy_for_findings(self.state.findings()) {
            Some(remedy) => remedy == SettingsRemedy::NeedsOperator,
            None => self.has_lost_restriction_to_damage() && self.halts_when_exposed,
        }
    }

    /// What the persona is told about a restore, until one of its ticks has succeeded.
    pub fn restore_notice(&self) -> Option<String> {
        let restore = self.state.restore.as_ref()?;
        if restore.has_helped {
            return None;
        }

        let note = self.restore_note(restore)?;
        Some(format!("zeta-bft repaired your CLI's settings: {note}. Do not repeat that edit."))
    }

    /// The notes on current damage, on a recent restore that the operator did not run, and on a lost restriction.
    pub fn notes(&self) -> Vec<SettingsNote> {
        let restore = self.state.restore.as_ref().filter(|restore| restore.is_in_problem_list());

        let restored = restore.and_then(|restore| self.restore_note(restore));
        [self.damage_note(), restored, notes::loosening_note(&self.state)].into_iter().flatten().collect()
    }

    /// The note on the damaged files. If a restriction is out of force, it also says whether the persona is halted.
    fn damage_note(&self) -> Option<SettingsNote> {
        let note = notes::damage_note(&self.state, &self.tracker.as_ref()?.store_dir)?;
        let exposure = if self.halts_when_exposed { RestrictionExposure::Halted } else { RestrictionExposure::Running };
        Some(SettingsNote { exposure: self.has_lost_restriction_to_damage().then_some(exposure), ..note })
    }

    fn restore_note(&self, restore: &LastRestore) -> Option<SettingsNote> {
        notes::restore_note(&self.tracker.as_ref()?.store_dir, restore)
    }

    /// Runs `job` on the stored state on another thread, and then refreshes this keeper's copy of that state. `None` if
    /// the job fails or times out, or if an earlier job still runs.
    async fn update_state<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&SettingsTracker, &mut SettingsState) -> Result<T, RollbackError> + Send + 'static,
    ) -> Option<T> {
        let tracker = self.tracker.as_ref()?;
        let is_job_running = Arc::strong_count(tracker) > 1;
        if is_job_running {
            return None;
        }

        let tracker = Arc::clone(tracker);
        let task = tokio::task::spawn_blocking(move || {
            let mut refreshed = None;
            let result = SettingsState::update(&tracker.store_dir, |state| {
                if let Some(restore) = &mut state.restore {
                    restore.noticed_ms.get_or_insert_with(clock::unix_ms);
                }
                let value = job(&tracker, state);
                refreshed = Some((tracker.changed_settings(state).into_iter().cloned().collect(), state.clone()));
                value
            });
            (result, refreshed)
        });

        let (result, refreshed) = tokio::time::timeout(TIMEOUT, task).await.ok()?.ok()?;
        let error = result.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.last_error {
            tracing::warn!(error, "cannot keep a copy of the CLI's settings");
        }
        self.last_error = error;

        // Damage counts even if it cannot be saved. A full disk is a likely cause of a truncated file.
        if let Some((changed_files, state)) = refreshed {
            self.changed_files = changed_files;
            self.state = state;
        }
        result.ok()
    }
}
