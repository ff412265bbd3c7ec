//! Connects the tick loop to the settings' trial. File access runs on another thread, so a slow disk delays no ping.

use super::hooks::Directories;
use super::restore;
use super::state::{self, DIRECTORY, Remedy, Restore, State, Version};
use super::trial::{Blame, Fingerprint, Period, Snapshot, TickResult, Trial};
use crate::rollback::error::RollbackError;
use crate::rollback::target::Target;
use crate::rollback::tree;
use std::env;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::{self, SettingsFile};
use zeta_bft_harness::{Harness, preset};
use zeta_bft_host::clock;
use zeta_bft_status::settings_note::{SettingsNote, SettingsStage};

/// The longest that reading or saving the files may delay a tick.
const LIMIT: Duration = Duration::from_secs(30);
/// A restore has not helped if this many ticks fail before one succeeds.
const FAILS_TOO: u32 = 2;
/// How long a restore stays in the problem list, and so how long its page is open.
const LISTED_MS: u64 = 3600 * 1000;

/// Keeps the copies of a persona's settings up to date. `SettingsKeeper::default()` does nothing.
#[derive(Debug, Default)]
pub(crate) struct SettingsKeeper {
    trial: Option<Arc<Trial>>,
    /// Whether the `rollback` step needs the operator's approval. Such a restore is never undone automatically.
    needs_approval: bool,
    /// The stored state, as last read.
    state: State,
    before: Option<Snapshot>,
    last_error: Option<String>,
}

impl SettingsKeeper {
    pub(in crate::rollback) fn new(target: &Target, persona: &PersonaSettings, needs_approval: bool) -> Self {
        let Some(home) = env::home_dir() else { return Self::default() };
        let working = persona.working_dir.clone().or_else(|| env::current_dir().ok()).unwrap_or_else(|| home.clone());
        let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);

        let harness = persona.cli().or_else(|| preset::of_vendor(persona.vendor.as_str()));
        let mut files = harness.map(|it| settings_files::of(it, &home, &working, variable)).unwrap_or_default();
        for path in &persona.settings_files {
            if files.iter().any(|file| file.path == *path) {
                continue;
            }
            if path.ancestors().any(tree::is_credential) || path.is_dir() {
                tracing::warn!(?path, "ignoring an entry of `settings_files` that is a login or a directory");
            } else {
                files.push(SettingsFile::edited(path.clone()));
            }
        }

        let runs_cli = Harness::of_command(&persona.command).is_some();
        let directories = Directories { home, working: runs_cli.then_some(working) };
        Self { needs_approval, ..Self::of(Trial { dir: target.store.join(DIRECTORY), files, directories }) }
    }

    pub(super) fn of(trial: Trial) -> Self {
        Self { trial: Some(Arc::new(trial)), ..Self::default() }
    }

    /// Reads the files with which the next tick begins, and learns of any restore.
    pub async fn before_tick(&mut self) {
        self.before = self.update(|trial, state| trial.observe(state, Period::BetweenTicks)).await;
    }

    pub(in crate::rollback) async fn fingerprints(&mut self) -> Option<Vec<Fingerprint>> {
        self.update(|trial, _| Ok(trial.files.iter().map(|file| trial.fingerprint(file)).collect())).await
    }

    /// Records a tick's result. Returns how damaged settings change that result, if they do.
    pub async fn after_tick(&mut self, result: TickResult) -> Option<Blame> {
        let before = self.before.take()?;
        self.update(move |trial, state| trial.count(state, &before, &result)).await?
    }

    /// Counts a failed tick that neither damaged settings nor an update of the CLI explain.
    pub async fn count_unexplained_failure(&mut self) {
        let count = |_: &Trial, state: &mut State| {
            if let Some(restore) = state.restore.as_mut().filter(|it| !it.has_helped && it.failures < FAILS_TOO) {
                restore.failures += 1;
            }
            Ok(())
        };
        self.update(count).await;
    }

    pub fn wants_rejected_back(&self) -> bool {
        let has_failed = |restore: &Restore| {
            restore.failures >= FAILS_TOO && restore.files.iter().any(|file| file.replaceable.is_some())
        };
        !self.needs_approval && self.unproven_restore().is_some_and(has_failed)
    }

    pub async fn put_rejected_back(&mut self) {
        self.update(|_, state| restore::put_back(state)).await;
    }

    /// Whether ticks fail until the operator corrects a file or approves its restore.
    pub fn needs_operator(&self) -> bool {
        Blame::of(&self.state) == Some(Blame::NeedsOperator)
    }

    /// What the persona is told about a restore, until one of its ticks has succeeded.
    pub fn notice(&self) -> Option<String> {
        let note = self.restore_note(self.unproven_restore()?)?;
        Some(format!("zeta-bft repaired your CLI's settings: {note}. Do not repeat that edit."))
    }

    /// The current damage, and a recent restore that the operator did not run.
    pub fn notes(&self) -> Vec<SettingsNote> {
        let is_recent =
            |restore: &&Restore| restore.noticed_ms.is_some_and(|at| clock::unix_ms().abs_diff(at) < LISTED_MS);
        let restore = self.state.restore.as_ref().filter(is_recent).filter(|restore| !restore.was_approved);
        self.damage_note().into_iter().chain(restore.and_then(|restore| self.restore_note(restore))).collect()
    }

    /// Describes the damaged files that are easiest to repair. Any others follow once these are repaired.
    pub fn damage_note(&self) -> Option<SettingsNote> {
        let remedy = self.state.findings().map(|finding| finding.remedy).min()?;
        let files = self.state.files.iter().filter(|(_, it)| it.finding.as_ref().is_some_and(|it| it.remedy == remedy));
        let (path, first) = files.clone().next()?;

        let stage = match remedy {
            Remedy::Votes => SettingsStage::AwaitsVotes,
            Remedy::Approval if first.was_put_back => SettingsStage::PutBack,
            Remedy::Approval => SettingsStage::AwaitsApproval,
            Remedy::Edit if first.finding.as_ref()?.may_drop_denial => SettingsStage::HasMistypedRule,
            Remedy::Edit => {
                SettingsStage::AwaitsEdit { copy: list([&Version::Good.path(&self.trial.as_ref()?.dir, path)]) }
            }
        };
        Some(SettingsNote { files: list(files.map(|(path, _)| path)), damage: first.finding.as_ref()?.damage, stage })
    }

    fn restore_note(&self, Restore { slot, files, .. }: &Restore) -> Option<SettingsNote> {
        let kept_in = list([&state::rejected_dir(&self.trial.as_ref()?.dir, *slot)]);
        let files = files.iter().filter(|file| self.state.files.get(&file.path).is_none_or(|it| !it.was_put_back));

        Some(SettingsNote {
            damage: files.clone().next()?.damage,
            files: list(files.map(|file| &file.path)),
            stage: SettingsStage::Restored { kept_in, slot: *slot },
        })
    }

    fn unproven_restore(&self) -> Option<&Restore> {
        self.state.restore.as_ref().filter(|restore| !restore.has_helped)
    }

    /// Runs `job` on the stored state. `None` if it fails or times out, or if an earlier job still runs.
    async fn update<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&Trial, &mut State) -> Result<T, RollbackError> + Send + 'static,
    ) -> Option<T> {
        let trial = Arc::clone(self.trial.as_ref().filter(|trial| Arc::strong_count(trial) == 1)?);
        let task = tokio::task::spawn_blocking(move || {
            State::update(&trial.dir, |state| {
                if let Some(restore) = &mut state.restore {
                    restore.noticed_ms.get_or_insert_with(clock::unix_ms);
                }
                Ok((job(&trial, state)?, state.clone()))
            })
        });

        let result = tokio::time::timeout(LIMIT, task).await.ok()?.ok()?;
        let error = result.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.last_error {
            tracing::warn!(error, "cannot keep a copy of the CLI's settings");
        }
        self.last_error = error;

        let (value, state) = result.ok()?;
        self.state = state;
        Some(value)
    }
}

fn list<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> String {
    let paths: Vec<_> = paths.into_iter().map(|path| path.to_string_lossy()).collect();
    zeta_bft_untrusted::line(&paths.join(", "))
}
