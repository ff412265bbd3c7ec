//! Connects the tick loop to the settings' trial. File access runs on another thread, so a slow disk delays no ping.

use super::state::{DIRECTORY, Period, Restore, State, blame_of};
use super::trial::{Fingerprint, Snapshot, Tick, Trial};
use super::watched::Files;
use super::{git, notes, restore};
use crate::error::RollbackError;
use crate::target::{Members, Target};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_judge::{Attempt, Blame, SettingsFacts, TickResult, Verdict};
use zeta_bft_published::settings_note::{Damage, Exposure, SettingsNote};

/// The longest that reading or saving the files may delay a tick.
const LIMIT: Duration = Duration::from_secs(30);

/// Keeps the copies of a persona's settings up to date. `SettingsKeeper::default()` does nothing.
#[derive(Debug, Default)]
pub struct SettingsKeeper {
    trial: Option<Arc<Trial>>,
    /// Whether the `rollback` step needs the operator's approval. Such a restore is never undone automatically.
    needs_approval: bool,
    /// Whether no model may start while damage keeps a restriction out of force.
    pub halts: bool,
    /// Whether the CLI gave no answer when it was last asked about changed settings.
    pub lacks_validation: bool,
    /// The stored state, as last read.
    state: State,
    /// The settings files and hook scripts that differ from their copies.
    changed: Vec<PathBuf>,
    before: Option<Snapshot>,
    /// The tick that awaits its verdict. `None` if a restore came during it, so that it says nothing about the files.
    last_tick: Option<Arc<Tick>>,
    last_error: Option<String>,
}

impl SettingsKeeper {
    pub(crate) fn new(target: &Target, members: Members<'_>, persona: &PersonaId, needs_approval: bool) -> Self {
        let Some(files) = Files::of(members, persona) else { return Self::default() };
        Self { needs_approval, ..Self::of(Trial { dir: target.store.join(DIRECTORY), files }) }
    }

    pub(super) fn of(trial: Trial) -> Self {
        Self { trial: Some(Arc::new(trial)), ..Self::default() }
    }

    /// Reads the files with which the next tick begins, looks for damage in them, and learns of any restore.
    pub async fn before_tick(&mut self) {
        self.before = self.update(Trial::check).await;
    }

    /// Whether a changed `settings.json` or the like looks sound, and the CLI has not been asked about it.
    pub fn needs_validation(&self) -> bool {
        let is_settings = |path: &&PathBuf| path.ends_with("settings.json") || path.ends_with("settings.local.json");
        let mut changed = self.changed.iter().filter(is_settings).filter_map(|path| self.state.files.get(path));
        changed.any(|tracked| !tracked.is_validated && tracked.finding.is_none())
    }

    /// Records the CLI's lines about the files that it ignores, and checks the files again.
    pub async fn set_ignored(&mut self, lines: Vec<String>) {
        let record = move |trial: &Trial, state: &mut State| {
            for (path, tracked) in &mut state.files {
                let prefixes = [Some(path.clone()), path.canonicalize().ok()];
                let is_about =
                    |line: &&String| prefixes.iter().flatten().any(|it| line.starts_with(&*it.to_string_lossy()));
                tracked.is_validated = true;
                tracked.ignored_for = lines.iter().find(is_about).cloned();
            }
            trial.check(state)
        };
        self.before = self.update(record).await;
    }

    /// Records that a model runs, so that a crash of the wrapper does not make its changes the operator's.
    /// Also asks git about the files, because the model may check out another commit before they are copied.
    pub async fn begin_run(&mut self) {
        let open = |_: &Trial, state: &mut State| {
            state.period = Period::Interrupted;
            for (path, tracked) in state.files.iter_mut().filter(|(path, _)| path.exists()) {
                tracked.was_in_git = git::is_tracked(path);
            }
            Ok(())
        };
        self.update(open).await;
    }

    pub(crate) async fn fingerprints(&mut self) -> Option<Vec<Fingerprint>> {
        self.update(|trial, state| Ok(trial.fingerprints(state))).await
    }

    /// What is known before a tick.
    pub fn facts(&self) -> SettingsFacts {
        let is_restorable = blame_of(self.state.findings().filter(|it| it.needs_no_tick())) == Some(Blame::Restorable);
        self.complete(SettingsFacts { damage: is_restorable.then_some(Blame::Restorable), ..SettingsFacts::default() })
    }

    /// Reads the files after a tick, and returns what the judge needs.
    pub async fn after_tick(&mut self, result: TickResult) -> SettingsFacts {
        self.last_tick = None;
        let Some(before) = self.before.take() else { return SettingsFacts::default() };
        let tick = Arc::new(Tick { before, result });

        let inspected = Arc::clone(&tick);
        let Some(found) = self.update(move |trial, state| trial.inspect(state, &inspected)).await else {
            return SettingsFacts::default();
        };
        self.last_tick = (!tick.is_overtaken(&self.state)).then_some(tick);
        self.complete(found)
    }

    /// Adds the facts that need no tick to those that were `found`.
    fn complete(&self, found: SettingsFacts) -> SettingsFacts {
        let note = self.damage_note();
        let kind = note.as_ref().map(|note| note.damage);

        SettingsFacts {
            note: note.map(|note| note.to_string()),
            has_broken_hook: kind == Some(Damage::Hook),
            excuses_update: found.damage.is_some() && kind != Some(Damage::Rejected),
            is_exposed: self.is_exposed(),
            is_halted: self.is_exposed() && self.halts,
            has_changed: self.has_changed(),
            lacks_validation: self.lacks_validation,
            ..found
        }
    }

    /// How the ticks before the last one have fared since the latest restore.
    pub fn history(&self) -> Option<Attempt> {
        self.last_tick.as_ref().and(self.state.restore.as_ref()).map(Restore::attempt)
    }

    /// Carries out the verdict on the last tick. `attempt` replaces [`Self::history`].
    pub async fn store(&mut self, attempt: Option<Attempt>, verdict: &Verdict) {
        let Some(tick) = self.last_tick.take() else { return };
        let verdict = verdict.clone();
        self.update(move |trial, state| trial.settle(state, &tick, attempt, &verdict)).await;
    }

    /// Whether settings or hook scripts have changed since the last working tick began, and may be why ticks fail.
    pub const fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Whether damage keeps a restriction of a good copy out of force.
    pub fn is_exposed(&self) -> bool {
        self.state.is_exposed()
    }

    /// Whether `error` names a file whose damage is already reported.
    pub fn explains(&self, error: &str) -> bool {
        let words = error.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c));
        let words = words.map(|word| word.trim_start_matches("./")).filter(|word| !word.is_empty());
        let is_named =
            |path: &Path| error.contains(&*path.to_string_lossy()) || words.clone().any(|word| path.ends_with(word));

        let mut damaged = self.state.damaged_files().into_iter();
        damaged.any(|(path, _, finding)| is_named(path) || finding.missing.iter().any(|script| is_named(script.path())))
    }

    pub fn runs_exposed(&self) -> bool {
        self.is_exposed() && !self.halts
    }

    pub fn wants_rejected_back(&self) -> bool {
        let has_failed = |restore: &Restore| {
            restore.attempt().has_failed() && restore.files.iter().any(|file| file.replaceable.is_some())
        };
        !self.needs_approval && self.state.restore.as_ref().is_some_and(has_failed)
    }

    pub async fn put_rejected_back(&mut self) {
        self.update(|trial, state| restore::put_back(&trial.dir, state)).await;
    }

    /// Whether ticks fail until the operator corrects a file or approves its restore.
    pub fn needs_operator(&self) -> bool {
        let blame = blame_of(self.state.findings());
        blame == Some(Blame::NeedsOperator) || (blame.is_none() && self.is_exposed() && self.halts)
    }

    /// What the persona is told about a restore, until one of its ticks has succeeded.
    pub fn notice(&self) -> Option<String> {
        let note = self.restore_note(self.state.restore.as_ref().filter(|restore| !restore.has_helped)?)?;
        Some(format!("zeta-bft repaired your CLI's settings: {note}. Do not repeat that edit."))
    }

    /// The current damage, a recent restore that the operator did not run, and a lost restriction.
    pub fn notes(&self) -> Vec<SettingsNote> {
        let restore = self.state.restore.as_ref().filter(|restore| restore.is_listed());

        let of_restore = restore.and_then(|restore| self.restore_note(restore));
        [self.damage_note(), of_restore, notes::of_loosening(&self.state)].into_iter().flatten().collect()
    }

    fn damage_note(&self) -> Option<SettingsNote> {
        let note = notes::of_damage(&self.state, &self.trial.as_ref()?.dir)?;
        let exposure = if self.halts { Exposure::Halted } else { Exposure::Running };
        Some(SettingsNote { exposure: self.is_exposed().then_some(exposure), ..note })
    }

    fn restore_note(&self, restore: &Restore) -> Option<SettingsNote> {
        notes::of_restore(&self.trial.as_ref()?.dir, restore)
    }

    /// Runs `job` on the stored state. `None` if it times out, or if an earlier job still runs.
    async fn update<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&Trial, &mut State) -> Result<T, RollbackError> + Send + 'static,
    ) -> Option<T> {
        let trial = Arc::clone(self.trial.as_ref().filter(|trial| Arc::strong_count(trial) == 1)?);
        let task = tokio::task::spawn_blocking(move || {
            let mut seen = None;
            let result = State::update(&trial.dir, |state| {
                if let Some(restore) = &mut state.restore {
                    restore.noticed_ms.get_or_insert_with(clock::unix_ms);
                }
                let value = job(&trial, state);
                seen = Some((trial.changed_settings(state).into_iter().cloned().collect(), state.clone()));
                value
            });
            (result, seen)
        });

        let (result, seen) = tokio::time::timeout(LIMIT, task).await.ok()?.ok()?;
        let error = result.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.last_error {
            tracing::warn!(error, "cannot keep a copy of the CLI's settings");
        }
        self.last_error = error;

        // Damage counts even if it cannot be saved. A full disk is a likely cause of a truncated file.
        if let Some(seen) = seen {
            (self.changed, self.state) = seen;
        }
        result.ok()
    }
}
