//! Follows the settings files from tick to tick: who changed them, and whether they are damaged.

use super::changes::{self, ChangeStamps, FileChange};
use super::content::{checksum, read_settings};
use super::diagnosis::{FileBaseline, FileDiagnosis};
use super::document::SettingsFormat;
use super::state::{
    ChangePeriod, DamageFinding, LastRestore, Remedy, RunBit, SettingsState, StoredVersion, Suspicion, TrackedFile,
    remedy_for_findings,
};
use super::watched::{FileRole, PersonaFiles, WatchedFile};
use super::{guard_rails, keys, remedy};
use crate::error::RollbackError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_judge::{CliSettingsState, RepairAttempt, SettingsEvidence, SettingsRemedy, TickVerdict};
use zeta_bft_published::settings_note::SettingsDamage;

/// The watched files at one moment.
#[derive(Debug)]
pub(super) struct SettingsSnapshot {
    pub watched: Vec<WatchedFile>,
    /// The content of each watched file that is readable.
    pub contents: BTreeMap<PathBuf, Vec<u8>>,
    other_file_stamps: ChangeStamps,
    /// The slot of the latest restore.
    restore_slot: Option<u8>,
    remedy: Option<SettingsRemedy>,
}

/// A finished tick: the files with which it began, and its result.
#[derive(Debug)]
pub(super) struct ObservedTick {
    pub before: SettingsSnapshot,
    pub result: SettingsEvidence,
}

impl ObservedTick {
    /// Whether a restore has come since the tick began.
    pub(crate) fn is_overtaken_by_restore(&self, state: &SettingsState) -> bool {
        state.restore.as_ref().map(|last| last.slot) != self.before.restore_slot
    }
}

/// Changes whenever a settings file needs a tick to test it. `None` for a state file, which every run rewrites.
#[derive(Debug, PartialEq)]
pub(crate) struct SettingsFingerprint(Option<String>);

/// Compares a persona's settings files with their good copies, and updates the stored state.
#[derive(Debug)]
pub(super) struct SettingsTracker {
    /// The directory of the settings store.
    pub store_dir: PathBuf,
    pub files: PersonaFiles,
}

impl SettingsTracker {
    /// Reads the files between ticks, and finds the damage that needs no tick to show it.
    pub(crate) fn check_between_ticks(&self, state: &mut SettingsState) -> Result<SettingsSnapshot, RollbackError> {
        let now = self.take_snapshot(state)?;
        for watched in &now.watched {
            let Some(tracked) = state.files.get_mut(&watched.file.path) else { continue };
            // Keep a finding that only another tick could confirm or refute.
            if let Some(finding) = &tracked.finding
                && !finding.is_evident_without_tick()
                && !finding.is_only_loosened
            {
                continue;
            }

            let fails_ticks = tracked.finding.take().is_some_and(|finding| finding.fails_ticks);
            if let Some(diagnosis) = self.diagnose(watched, tracked, now.contents.get(&watched.file.path), "") {
                tracked.finding =
                    Some(self.finding_for_damage(watched, tracked, diagnosis, fails_ticks, state.restore.as_ref()));
            }
        }

        self.include_loosened_files(state, &now.watched);
        self.update_loosened_files(state, &now)?;
        Ok(SettingsSnapshot { remedy: remedy_for_findings(state.findings()), ..now })
    }

    /// Reads the files, attributes each change to `state.period`, and resets that to `BetweenTicks`.
    fn take_snapshot(&self, state: &mut SettingsState) -> Result<SettingsSnapshot, RollbackError> {
        let period = std::mem::take(&mut state.period);
        let watched = self.files.list_watched(&self.store_dir, state);
        let is_watched = |path: &PathBuf| watched.iter().any(|entry| entry.file.path == *path);
        for path in state.files.keys().filter(|path| !is_watched(path)) {
            StoredVersion::remove_all(&self.store_dir, path)?;
        }
        state.files.retain(|path, _| is_watched(path));

        let read = |entry: &WatchedFile| Some((entry.file.path.clone(), read_settings(&entry.file.path)?));
        let contents: BTreeMap<_, _> = watched.iter().filter_map(read).collect();

        for file in &watched {
            self.observe_file(state, file, contents.get(&file.file.path), period);
        }

        let others = changes::read_stamps(&self.files.other_files);
        let restore = state.restore.as_ref().map(|last| last.slot);
        Ok(SettingsSnapshot { watched, contents, other_file_stamps: others, restore_slot: restore, remedy: None })
    }

    /// Updates what is tracked about one file, whose `content` is `None` if it is unreadable. Write errors are ignored,
    /// because a full disk must not keep the damage of another file from being found.
    fn observe_file(
        &self,
        state: &mut SettingsState,
        watched: &WatchedFile,
        content: Option<&Vec<u8>>,
        period: ChangePeriod,
    ) {
        let path = &watched.file.path;
        if period == ChangePeriod::Tick && self.files.is_rule_file(path) && !state.files.contains_key(path) {
            // The tick began without this file, which is the same as with an empty one.
            let _ = StoredVersion::Good.write(&self.store_dir, path, b"");
            state.files.insert(path.clone(), TrackedFile::default());
        }

        let is_known = state.files.contains_key(path);
        let known = state.files.entry(path.clone()).or_default();
        let seen = content.map(|content| checksum(content)).unwrap_or_default();
        let run_bit = match &watched.role {
            FileRole::Script(script) => script.current_run_bit(known.run_bit),
            FileRole::Settings | FileRole::UnusedScript => RunBit::Unseen,
        };

        // The checksum does not show when the loss of a file's rules has been accepted: a missing file has the checksum
        // of an empty one, and a commit does not change the file.
        let is_recreated = known.is_lost && path.exists();
        let is_removed_between_ticks = known.is_cut && !path.exists() && period == ChangePeriod::BetweenTicks;
        let is_loss_committed = || (known.is_lost || known.is_cut) && known.is_committed(path);
        let is_accepted = is_recreated || is_removed_between_ticks || is_loss_committed();
        let has_new_mode = (run_bit == RunBit::Lost) != (known.run_bit == RunBit::Lost);
        if is_known && known.seen == seen && !is_accepted && !has_new_mode {
            known.run_bit = run_bit;
            return;
        }

        let is_left_by_tick = is_known && period != ChangePeriod::BetweenTicks;
        let is_lost_or_cut = |content: &Vec<u8>| !path.exists() || self.is_truncated_rule_file(path, content);
        let is_damaged = is_left_by_tick && content.is_some_and(is_lost_or_cut) && !known.is_committed(path);

        let is_whole = |content: &[u8]| {
            guard_rails::is_codex_rules(path) || SettingsFormat::from_path(path).parse(content).is_some()
        };
        if let Some(content) = content
            && is_whole(content)
            && !is_damaged
        {
            let _ = StoredVersion::Latest.write(&self.store_dir, path, content);
        }
        if period == ChangePeriod::BetweenTicks {
            state.loosened.remove(path);
        }

        *known = TrackedFile {
            seen,
            was_edited_outside: period != ChangePeriod::Tick || !is_known || known.was_edited_outside,
            is_lost: is_damaged && !path.exists(),
            is_cut: is_damaged && path.exists(),
            run_bit,
            was_in_git: known.was_in_git,
            ..TrackedFile::default()
        };
    }

    /// Whether a file of rules was cut short, and has lost a guard rail with its end. Unlike JSON, such a file may
    /// still parse.
    fn is_truncated_rule_file(&self, path: &Path, content: &[u8]) -> bool {
        if !self.files.is_rule_file(path) {
            return false;
        }

        let Ok(latest) = StoredVersion::Latest.read(&self.store_dir, path) else { return false };
        latest.starts_with(content.trim_ascii_end()) && !guard_rails::find_lost(path, &latest, content).is_empty()
    }

    /// Reads the files after a tick, records the damage with which it ran, and returns what the judge needs to know.
    pub(crate) fn inspect_after_tick(
        &self,
        state: &mut SettingsState,
        tick: &ObservedTick,
    ) -> Result<CliSettingsState, RollbackError> {
        state.period = ChangePeriod::Tick;
        let after = self.take_snapshot(state)?;
        self.record_loosened_files(state, &tick.before, &after)?;

        let is_overtaken = tick.is_overtaken_by_restore(state);
        let has_tested_files = !is_overtaken && tick.result != SettingsEvidence::Unrelated;
        if has_tested_files {
            for watched in &after.watched {
                self.inspect_file(state, watched, tick, &after);
            }
        }
        self.include_loosened_files(state, &after.watched);

        if is_overtaken {
            let has_failed = matches!(tick.result, SettingsEvidence::NoWork | SettingsEvidence::Failed(_));
            let damage = if has_failed { tick.before.remedy } else { None };
            return Ok(CliSettingsState { damage, ..CliSettingsState::default() });
        }

        let mut suspected = state.clone();
        self.suspect_own_changes(&mut suspected, tick);
        Ok(CliSettingsState {
            damage: remedy_for_findings(
                state.findings().filter(|finding| has_tested_files && finding.suspicion.is_none()),
            ),
            own_change_remedy: remedy_for_findings(suspected.findings()),
            has_own_change: self.changed_settings(state).iter().any(|path| !state.files[*path].was_edited_outside),
            turns_shell_off: tick.before.contents.iter().any(|(path, content)| keys::turns_shell_off(path, content)),
            changes: self.describe_changes(state, &after),
            ..CliSettingsState::default()
        })
    }

    /// Updates one file's finding with what the tick has shown.
    fn inspect_file(
        &self,
        state: &mut SettingsState,
        watched: &WatchedFile,
        ObservedTick { before, result }: &ObservedTick,
        after: &SettingsSnapshot,
    ) {
        let path = &watched.file.path;
        let Some(tracked) = state.files.get_mut(path) else { return };
        let is_good = *result == SettingsEvidence::Good;
        tracked.has_answered |= is_good && before.contents.get(path) == after.contents.get(path);

        // Certain damage is diagnosed anew below. A good tick refutes the suspicion that the file fails ticks.
        tracked.finding.take_if(|finding| match finding.suspicion {
            None => true,
            Some(Suspicion::FailedTicks) => is_good,
            Some(Suspicion::FailedTools) => false,
        });

        // The damage that a good tick has done is found by the next check, once its copy is saved.
        if is_good && self.undamaged_content(watched, tracked, before).is_some() {
            return;
        }

        let error = if let SettingsEvidence::Failed(error) = result { error.as_str() } else { "" };
        let Some(diagnosis) = self.diagnose(watched, tracked, after.contents.get(path), error) else { return };
        let blocks_tools = matches!(diagnosis.damage, SettingsDamage::Hook | SettingsDamage::Script)
            && *result == SettingsEvidence::NoWork;
        let fails_ticks = diagnosis.is_named_by_error || blocks_tools;
        tracked.finding =
            Some(self.finding_for_damage(watched, tracked, diagnosis, fails_ticks, state.restore.as_ref()));
    }

    /// The file's content in `snapshot`, if it shows no damage. A tick can succeed with a damaged file.
    fn undamaged_content<'a>(
        &self,
        watched: &WatchedFile,
        tracked: &TrackedFile,
        snapshot: &'a SettingsSnapshot,
    ) -> Option<&'a Vec<u8>> {
        let content = snapshot.contents.get(&watched.file.path)?;
        let is_sound = match watched.role {
            FileRole::Settings => self.diagnose(watched, tracked, Some(content), "").is_none(),
            FileRole::Script(_) | FileRole::UnusedScript => !content.is_empty(),
        };
        is_sound.then_some(content)
    }

    /// Carries out the judge's verdict on an inspected tick: updates the record of the last restore, saves the files
    /// with which the tick began as the good copies, or suspects the persona's own changes.
    pub fn apply_verdict(
        &self,
        state: &mut SettingsState,
        tick: &ObservedTick,
        attempt: Option<RepairAttempt>,
        verdict: &TickVerdict,
    ) -> Result<(), RollbackError> {
        if tick.is_overtaken_by_restore(state) {
            return Ok(());
        }
        if let Some(restore) = &mut state.restore
            && let Some(attempt) = attempt
        {
            restore.failures = attempt.failures;
            restore.has_helped = attempt.helped;
        }

        for watched in &tick.before.watched {
            let path = &watched.file.path;
            let needs_first_copy =
                verdict.classification.fault.is_none() && !StoredVersion::Good.path(&self.store_dir, path).exists();
            if !verdict.should_save_settings_copy && !needs_first_copy {
                continue;
            }
            let Some(tracked) = state.files.get_mut(path) else { continue };

            tracked.finding.take_if(|finding| finding.suspicion.is_some());
            if let Some(began) = self.undamaged_content(watched, tracked, &tick.before) {
                StoredVersion::Good.write(&self.store_dir, path, began)?;
                tracked.was_edited_outside = false;
                tracked.was_put_back = false;
            }
        }

        if verdict.should_save_settings_copy {
            state.others = Some(tick.before.other_file_stamps.clone());
        }
        if verdict.suspects_settings {
            self.suspect_own_changes(state, tick);
        }
        Ok(())
    }

    /// Prepares to try the good copies in place of the changes that the persona's own ticks have made.
    fn suspect_own_changes(&self, state: &mut SettingsState, tick: &ObservedTick) {
        let tools_fail = matches!(tick.result, SettingsEvidence::Good | SettingsEvidence::NoWork);
        let suspicion = if tools_fail { Suspicion::FailedTools } else { Suspicion::FailedTicks };
        let failed_restore = state.restore.as_ref().filter(|restore| restore.attempt().has_failed());

        for watched in tick.before.watched.iter().filter(|watched| !watched.file.is_cli_state) {
            let Some(tracked) = state.files.get_mut(&watched.file.path) else { continue };
            // If the model has answered with these settings, they cannot be why it now fails to answer.
            let is_cleared = tracked.has_answered && !tools_fail;
            let is_damaged = tracked.finding.as_ref().is_some_and(|finding| !finding.is_only_loosened);
            if is_cleared || tracked.was_edited_outside || is_damaged {
                continue;
            }

            // A rejected file is not put back if the CLI has rewritten the restored one.
            let was_tried = tracked.was_put_back
                || failed_restore
                    .is_some_and(|restore| restore.files.iter().any(|file| file.path == watched.file.path));
            if let Some(diagnosis) = self.diagnose_suspect(watched, tracked, suspicion, was_tried) {
                let finding = self.build_finding(watched, tracked, diagnosis);
                tracked.finding =
                    Some(DamageFinding { fails_ticks: true, suspicion: Some(suspicion), exposes: false, ..finding });
            }
        }
        self.include_loosened_files(state, &tick.before.watched);
    }

    /// Reads the current fingerprint of each watched file.
    pub(crate) fn fingerprints(&self, state: &SettingsState) -> Vec<SettingsFingerprint> {
        let fingerprint = |watched: &WatchedFile| {
            let content = if watched.file.is_cli_state { None } else { read_settings(&watched.file.path) };
            SettingsFingerprint(content.as_deref().map(checksum))
        };
        self.files.list_watched(&self.store_dir, state).iter().map(fingerprint).collect()
    }

    /// The settings files and hook scripts that differ from their copies, unless their restore has failed to help.
    pub(crate) fn changed_settings<'a>(&self, state: &'a SettingsState) -> Vec<&'a PathBuf> {
        let is_state = |path: &PathBuf| self.files.settings.iter().any(|file| file.is_cli_state && file.path == *path);
        let differs = |(path, tracked): &(&PathBuf, &TrackedFile)| {
            StoredVersion::Good.read(&self.store_dir, path).is_ok_and(|good| checksum(&good) != tracked.seen)
        };

        let candidates = state.files.iter().filter(|(path, tracked)| !is_state(path) && !tracked.was_put_back);
        candidates.filter(differs).map(|(path, _)| path).collect()
    }

    /// Names the files and keys that have changed since the last working tick began.
    fn describe_changes(&self, state: &SettingsState, now: &SettingsSnapshot) -> Option<String> {
        let change_of = |path: &PathBuf| {
            Some(FileChange::from_contents(
                path,
                &StoredVersion::Good.read(&self.store_dir, path).ok()?,
                now.contents.get(path)?,
            ))
        };
        let mut changes: Vec<_> = self.changed_settings(state).into_iter().filter_map(change_of).collect();

        // The CLI changes its state file in every run, so only a changed top-level secret in it is named.
        let states =
            self.files.settings.iter().filter(|file| file.is_cli_state).filter_map(|file| change_of(&file.path));
        changes
            .extend(states.filter_map(|change| change.filter_keys(|key| !key.contains('.') && keys::is_secret(key))));
        changes.extend(state.others.iter().flat_map(|good| FileChange::list_between(good, &now.other_file_stamps)));
        changes::describe_changes(&changes, &self.files.hook_directories.home)
    }

    /// Looks for certain damage. `content` is `None` if the file is unreadable. `error` is the error of a tick that
    /// settings could have failed, or else empty.
    fn diagnose(
        &self,
        watched: &WatchedFile,
        tracked: &TrackedFile,
        content: Option<&Vec<u8>>,
        error: &str,
    ) -> Option<FileDiagnosis> {
        let baseline = self.read_baseline(watched)?;
        let path = &watched.file.path;
        // A restore must not make up a working directory that has gone.
        if path.starts_with(&self.files.working_dir) && !self.files.working_dir.is_dir() {
            return None;
        }

        match (&watched.role, content) {
            (FileRole::Settings, None) => {
                baseline.has_restrictions().then(|| FileDiagnosis::new(SettingsDamage::Unreadable, None))
            }
            (FileRole::Settings, Some(content)) => diagnose_settings(&baseline, tracked, content, error),
            (FileRole::Script(script), Some(content)) => {
                let diagnosis = script.diagnose(&baseline.good, content, tracked.run_bit)?;
                if tracked.is_committed(path) { None } else { Some(diagnosis) }
            }
            (FileRole::Script(_) | FileRole::UnusedScript, _) => None,
        }
    }

    /// The finding for certain damage. `restore` is the latest restore, if any.
    fn finding_for_damage(
        &self,
        watched: &WatchedFile,
        tracked: &TrackedFile,
        diagnosis: FileDiagnosis,
        fails_ticks: bool,
        restore: Option<&LastRestore>,
    ) -> DamageFinding {
        let finding = self.build_finding(watched, tracked, diagnosis);

        // If the CLI damages its restored state before any tick succeeds, the CLI itself may be at fault.
        let mut unproven = restore.into_iter().filter(|last| !last.has_helped).flat_map(|last| &last.files);
        if watched.file.is_cli_state && !tracked.was_put_back && unproven.any(|file| file.path == watched.file.path) {
            return DamageFinding { remedy: finding.remedy.max(Remedy::Approval), ..finding };
        }
        DamageFinding { fails_ticks, ..finding }
    }

    /// Prepares to try the good copy in place of a changed file that shows no damage. `None` if that cannot help.
    fn diagnose_suspect(
        &self,
        watched: &WatchedFile,
        tracked: &TrackedFile,
        suspicion: Suspicion,
        was_tried: bool,
    ) -> Option<FileDiagnosis> {
        let baseline = self.read_baseline(watched)?;
        let content = changed_content(watched, tracked, &baseline)?;

        match &watched.role {
            FileRole::Settings => baseline.diagnose_suspect(&content, suspicion, was_tried),
            FileRole::Script(script) if suspicion == Suspicion::FailedTools => {
                Some(script.diagnose_suspect(&baseline.good, &content))
            }
            FileRole::Script(_) | FileRole::UnusedScript => None,
        }
    }

    /// Reads the stored versions of a file. Returns `None` if it has no good copy.
    pub(super) fn read_baseline<'a>(&'a self, WatchedFile { file, .. }: &'a WatchedFile) -> Option<FileBaseline<'a>> {
        let good = StoredVersion::Good.read(&self.store_dir, &file.path).ok()?;
        let latest = StoredVersion::Latest.read(&self.store_dir, &file.path).unwrap_or_else(|_| good.clone());
        Some(FileBaseline { file, directories: &self.files.hook_directories, good, latest })
    }

    /// Whether `damage` to this file keeps a guard rail of its good copy out of force.
    fn loses_guard_rail(&self, watched: &WatchedFile, tracked: &TrackedFile, damage: SettingsDamage) -> bool {
        let Some(baseline) = self.read_baseline(watched) else { return false };
        if watched.file.is_cli_state {
            return false;
        }

        match (damage, &watched.role) {
            // The CLI refuses to work with such a file.
            (SettingsDamage::Rejected | SettingsDamage::McpServer, _) => false,
            // The operator may remove a restriction.
            (SettingsDamage::Hook | SettingsDamage::Changed, _) if tracked.was_edited_outside => false,
            (_, FileRole::Script(script)) => script.runs_before_tool,
            (SettingsDamage::Hook | SettingsDamage::Changed, _) => {
                let Some(content) = changed_content(watched, tracked, &baseline) else { return false };
                !guard_rails::find_lost(&watched.file.path, &baseline.good, &content).is_empty()
            }
            // The CLI may go on without the whole file.
            _ => baseline.has_restrictions(),
        }
    }

    /// Turns a diagnosis into a finding, which also says who may install the repaired file.
    pub(super) fn build_finding(
        &self,
        watched: &WatchedFile,
        tracked: &TrackedFile,
        diagnosis: FileDiagnosis,
    ) -> DamageFinding {
        let exposes =
            self.loses_guard_rail(watched, tracked, diagnosis.damage) && !tracked.is_committed(&watched.file.path);

        let has_hooks = matches!(watched.role, FileRole::Settings) && !watched.file.is_cli_state;
        let may_loosen =
            diagnosis.may_loosen || (has_hooks && self.files.has_changed_guard(&watched.file, &self.store_dir));
        let diagnosis = FileDiagnosis { may_loosen, ..diagnosis };

        let (remedy, caution) = remedy::choose_remedy(&watched.file, tracked, &diagnosis);
        DamageFinding {
            damage: diagnosis.damage,
            remedy,
            caution,
            suspicion: None,
            fails_ticks: false,
            may_drop_denial: diagnosis.may_drop_denial,
            lacks_restriction: diagnosis.lacks_restriction,
            is_only_loosened: false,
            exposes,
            missing: diagnosis.broken_scripts,
            repaired: diagnosis.repaired_content,
        }
    }
}

/// Looks for certain damage in the `content` of a settings file: it was deleted or cut short, the CLI ignores it, or
/// the content itself or the tick's `error` shows a fault.
fn diagnose_settings(
    baseline: &FileBaseline<'_>,
    tracked: &TrackedFile,
    content: &[u8],
    error: &str,
) -> Option<FileDiagnosis> {
    let is_as_last_seen = || checksum(content) == tracked.seen;
    if (tracked.is_lost || tracked.is_cut) && is_as_last_seen() {
        return baseline.has_restrictions().then(|| baseline.diagnose_deleted());
    }

    let ignored = match &tracked.ignored_for {
        Some(reason) if is_as_last_seen() && content != baseline.good => baseline.diagnose_ignored(content, reason),
        _ => None,
    };
    let diagnosis = ignored.or_else(|| baseline.diagnose(content, error))?;
    baseline.file.path.exists().then_some(diagnosis)
}

/// The file's content, if it differs from the good copy and has not changed again since it was last observed.
pub(super) fn changed_content(
    watched: &WatchedFile,
    tracked: &TrackedFile,
    baseline: &FileBaseline<'_>,
) -> Option<Vec<u8>> {
    read_settings(&watched.file.path).filter(|content| *content != baseline.good && checksum(content) == tracked.seen)
}
