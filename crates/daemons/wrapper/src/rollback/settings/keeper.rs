//! Connects the tick loop to the settings' trial. File access runs on another thread, so a slow disk delays no ping.

use super::changes::Changes;
use super::content::checksum;
use super::state::{DIRECTORY, Restore, State};
use super::trial::{Blame, FAILS_TOO, Fingerprint, Period, Snapshot, Tick, TickResult, Trial};
use super::watched::Files;
use super::{notes, restore};
use crate::rollback::error::RollbackError;
use crate::rollback::target::{Members, Target};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::ToolUse;
use zeta_bft_host::clock;
use zeta_bft_published::settings_note::SettingsNote;

/// The longest that reading or saving the files may delay a tick.
const LIMIT: Duration = Duration::from_secs(30);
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
    changes: Changes,
    before: Option<Snapshot>,
    /// The tool calls of the tick that is about to be recorded.
    tools: ToolUse,
    last_tick: Option<Arc<Tick>>,
    last_error: Option<String>,
}

impl SettingsKeeper {
    pub(in crate::rollback) fn new(
        target: &Target,
        members: Members<'_>,
        persona: &PersonaId,
        needs_approval: bool,
    ) -> Self {
        let Some(files) = Files::of(members, persona) else { return Self::default() };
        let command = checksum(members.personas[persona].command.join("\0").as_bytes());
        Self { needs_approval, ..Self::of(Trial { dir: target.store.join(DIRECTORY), files, command }) }
    }

    pub(super) fn of(trial: Trial) -> Self {
        Self { trial: Some(Arc::new(trial)), ..Self::default() }
    }

    /// Reads the files with which the next tick begins, and learns of any restore.
    pub async fn before_tick(&mut self) {
        self.last_tick = None;
        self.before = self.update(|trial, state| trial.observe(state, Period::BetweenTicks)).await;
    }

    pub(in crate::rollback) async fn fingerprints(&mut self) -> Option<Vec<Fingerprint>> {
        self.update(|trial, _| Ok(trial.fingerprints())).await
    }

    /// Records a tick's tool calls. Call this before [`Self::after_tick`].
    pub fn note_tools(&mut self, tools: ToolUse) {
        self.tools = tools;
    }

    /// Records a tick's result. Returns how damage that is certain changes that result, if it does.
    pub async fn after_tick(&mut self, result: TickResult) -> Option<Blame> {
        let tools = std::mem::take(&mut self.tools);
        let tick = Arc::new(Tick { before: self.before.take()?, result, tools });
        self.last_tick = Some(Arc::clone(&tick));
        self.update(move |trial, state| trial.count(state, &tick)).await?
    }

    /// Counts a failed tick that neither certain damage nor an update of the CLI explains. Returns whether a change that
    /// the persona made to its settings is suspected.
    pub async fn blame_own_changes(&mut self) -> Option<Blame> {
        let tick = self.last_tick.take()?;
        self.update(move |trial, state| trial.count_unexplained(state, &tick)).await?
    }

    /// Whether settings or hook scripts have changed since the last working tick began, and may be why ticks fail.
    pub fn has_changed(&self) -> bool {
        !self.changes.settings.is_empty()
    }

    /// Names those files, and any changed shell start-up files and instruction files.
    pub fn changed_files(&self) -> Option<String> {
        self.changes.describe()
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
        Blame::of(self.state.findings()) == Some(Blame::NeedsOperator)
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

    pub fn damage_note(&self) -> Option<SettingsNote> {
        notes::of_damage(&self.state, &self.trial.as_ref()?.dir)
    }

    fn restore_note(&self, restore: &Restore) -> Option<SettingsNote> {
        notes::of_restore(&self.trial.as_ref()?.dir, restore)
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
                Ok((job(&trial, state)?, trial.changes(state), state.clone()))
            })
        });

        let result = tokio::time::timeout(LIMIT, task).await.ok()?.ok()?;
        let error = result.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.last_error {
            tracing::warn!(error, "cannot keep a copy of the CLI's settings");
        }
        self.last_error = error;

        let (value, changes, state) = result.ok()?;
        self.changes = changes;
        self.state = state;
        Some(value)
    }
}
