//! Follows the settings files from tick to tick: who changed them, and whether they are damaged.

use super::changes::{self, Change, Stamps};
use super::content::{checksum, read_settings};
use super::diagnosis::{Baseline, Diagnosis};
use super::document::Format;
use super::state::{Finding, Period, Remedy, Restore, RunBit, State, Suspicion, Tracked, Version, blame_of};
use super::watched::{Files, Role, Watched};
use super::{guard_rails, keys, remedy};
use crate::error::RollbackError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_judge::{Attempt, Blame, SettingsFacts, TickResult, Verdict};
use zeta_bft_published::settings_note::Damage;

/// The files at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub watched: Vec<Watched>,
    /// Those that are readable.
    pub contents: BTreeMap<PathBuf, Vec<u8>>,
    others: Stamps,
    /// The slot of the latest restore.
    restore: Option<u8>,
    blame: Option<Blame>,
}

/// A finished tick.
#[derive(Debug)]
pub(super) struct Tick {
    pub before: Snapshot,
    pub result: TickResult,
}

impl Tick {
    /// Whether a restore has come since the tick began.
    pub fn is_overtaken(&self, state: &State) -> bool {
        state.restore.as_ref().map(|last| last.slot) != self.before.restore
    }
}

/// Changes whenever a settings file needs a tick to test it. `None` for a state file, which every run rewrites.
#[derive(Debug, PartialEq)]
pub struct Fingerprint(Option<String>);

#[derive(Debug)]
pub(super) struct Trial {
    pub dir: PathBuf,
    pub files: Files,
}

impl Trial {
    /// Reads the files between ticks, and finds the damage that needs no tick to show it.
    pub fn check(&self, state: &mut State) -> Result<Snapshot, RollbackError> {
        let now = self.observe(state)?;
        for watched in &now.watched {
            let Some(tracked) = state.files.get_mut(&watched.file.path) else { continue };
            if tracked.finding.as_ref().is_some_and(|it| !it.needs_no_tick() && !it.is_only_loosened) {
                continue;
            }

            let fails_ticks = tracked.finding.take().is_some_and(|finding| finding.fails_ticks);
            if let Some(diagnosis) = self.diagnose(watched, tracked, now.contents.get(&watched.file.path), "") {
                tracked.finding =
                    Some(self.of_damage(watched, tracked, diagnosis, fails_ticks, state.restore.as_ref()));
            }
        }

        self.include_loosened_files(state, &now.watched);
        self.review_loosening(state, &now)?;
        Ok(Snapshot { blame: blame_of(state.findings()), ..now })
    }

    /// Reads the files, and records that any change was made in the state's period, which then ends.
    fn observe(&self, state: &mut State) -> Result<Snapshot, RollbackError> {
        let period = std::mem::take(&mut state.period);
        let watched = self.files.watched(&self.dir, state);
        let is_watched = |path: &PathBuf| watched.iter().any(|it| it.file.path == *path);
        for path in state.files.keys().filter(|path| !is_watched(path)) {
            Version::remove_all(&self.dir, path)?;
        }
        state.files.retain(|path, _| is_watched(path));

        let read = |it: &Watched| Some((it.file.path.clone(), read_settings(&it.file.path)?));
        let contents: BTreeMap<_, _> = watched.iter().filter_map(read).collect();

        for file in &watched {
            self.observe_file(state, file, contents.get(&file.file.path), period);
        }

        let others = changes::stamps(&self.files.others);
        let restore = state.restore.as_ref().map(|last| last.slot);
        Ok(Snapshot { watched, contents, others, restore, blame: None })
    }

    /// Errors of writes are ignored, because a full disk must not keep the damage of another file from being found.
    fn observe_file(&self, state: &mut State, watched: &Watched, content: Option<&Vec<u8>>, period: Period) {
        let path = &watched.file.path;
        if period == Period::Tick && self.files.is_rule_file(path) && !state.files.contains_key(path) {
            // The tick began without this file, which is the same as with an empty one.
            let _ = Version::Good.write(&self.dir, path, b"");
            state.files.insert(path.clone(), Tracked::default());
        }

        let is_known = state.files.contains_key(path);
        let known = state.files.entry(path.clone()).or_default();
        let seen = content.map(|content| checksum(content)).unwrap_or_default();
        let run_bit = match &watched.role {
            Role::Script(script) => script.run_bit(known.run_bit),
            Role::Settings | Role::UnusedScript => RunBit::Unseen,
        };

        // A missing file has the checksum of an empty one, and a commit changes none.
        let is_accepted = (known.is_lost && path.exists())
            || (known.is_cut && !path.exists() && period == Period::BetweenTicks)
            || ((known.is_lost || known.is_cut) && known.is_committed(path));
        let has_new_mode = (run_bit == RunBit::Lost) != (known.run_bit == RunBit::Lost);
        if is_known && known.seen == seen && !is_accepted && !has_new_mode {
            known.run_bit = run_bit;
            return;
        }

        let left_by_tick = content.filter(|_| is_known && period != Period::BetweenTicks);
        let is_damaged = left_by_tick.is_some_and(|content| !path.exists() || self.is_cut(path, content))
            && !known.is_committed(path);
        let is_whole =
            |content: &&Vec<u8>| guard_rails::is_codex_rules(path) || Format::of(path).parse(content).is_some();
        if let Some(content) = content.filter(is_whole).filter(|_| !is_damaged) {
            let _ = Version::Latest.write(&self.dir, path, content);
        }
        if period == Period::BetweenTicks {
            state.loosened.remove(path);
        }

        *known = Tracked {
            seen,
            was_edited_outside: period != Period::Tick || !is_known || known.was_edited_outside,
            is_lost: is_damaged && !path.exists(),
            is_cut: is_damaged && path.exists(),
            run_bit,
            was_in_git: known.was_in_git,
            ..Tracked::default()
        };
    }

    /// Whether a file of rules has lost one at its end. Unlike JSON, such a file may still parse.
    fn is_cut(&self, path: &Path, content: &[u8]) -> bool {
        self.files.is_rule_file(path)
            && Version::Latest.read(&self.dir, path).is_ok_and(|latest| {
                latest.starts_with(content.trim_ascii_end()) && !guard_rails::lost(path, &latest, content).is_empty()
            })
    }

    /// Reads the files after a tick, and finds the damage with which it ran.
    pub fn inspect(&self, state: &mut State, tick: &Tick) -> Result<SettingsFacts, RollbackError> {
        state.period = Period::Tick;
        let after = self.observe(state)?;
        self.note_loosening(state, &tick.before, &after)?;

        let is_overtaken = tick.is_overtaken(state);
        let is_telling = !is_overtaken && tick.result != TickResult::Unrelated;
        if is_telling {
            after.watched.iter().for_each(|watched| self.inspect_file(state, watched, tick, &after));
        }
        self.include_loosened_files(state, &after.watched);

        if is_overtaken {
            let has_failed = matches!(tick.result, TickResult::NoWork | TickResult::Failed(_));
            return Ok(SettingsFacts { damage: tick.before.blame.filter(|_| has_failed), ..SettingsFacts::default() });
        }

        let mut suspected = state.clone();
        self.suspect_own_changes(&mut suspected, tick);
        Ok(SettingsFacts {
            damage: blame_of(state.findings().filter(|finding| is_telling && finding.suspicion.is_none())),
            suspect: blame_of(suspected.findings()),
            has_own_change: self.changed_settings(state).iter().any(|path| !state.files[*path].was_edited_outside),
            turns_shell_off: tick.before.contents.iter().any(|(path, content)| keys::turns_shell_off(path, content)),
            changes: self.describe_changes(state, &after),
            ..SettingsFacts::default()
        })
    }

    fn inspect_file(&self, state: &mut State, watched: &Watched, Tick { before, result }: &Tick, after: &Snapshot) {
        let path = &watched.file.path;
        let Some(tracked) = state.files.get_mut(path) else { return };
        let is_good = *result == TickResult::Good;
        tracked.has_answered |= is_good && before.contents.get(path) == after.contents.get(path);
        tracked
            .finding
            .take_if(|it| it.suspicion.is_none() || (is_good && it.suspicion == Some(Suspicion::FailedTicks)));

        // The damage that a good tick has done is found by the next check, once its copy is saved.
        if is_good && self.sound_content(watched, tracked, before).is_some() {
            return;
        }

        let error = if let TickResult::Failed(error) = result { error.as_str() } else { "" };
        let Some(diagnosis) = self.diagnose(watched, tracked, after.contents.get(path), error) else { return };
        let blocks_tools = matches!(diagnosis.damage, Damage::Hook | Damage::Script) && *result == TickResult::NoWork;
        let fails_ticks = diagnosis.is_named || blocks_tools;
        tracked.finding = Some(self.of_damage(watched, tracked, diagnosis, fails_ticks, state.restore.as_ref()));
    }

    /// The file's content in `snapshot`, if it shows no damage. A tick can succeed with a damaged file.
    fn sound_content<'a>(&self, watched: &Watched, tracked: &Tracked, snapshot: &'a Snapshot) -> Option<&'a Vec<u8>> {
        snapshot.contents.get(&watched.file.path).filter(|content| match watched.role {
            Role::Settings => self.diagnose(watched, tracked, Some(content), "").is_none(),
            Role::Script(_) | Role::UnusedScript => !content.is_empty(),
        })
    }

    /// Carries out the verdict on an inspected tick.
    pub fn settle(
        &self,
        state: &mut State,
        tick: &Tick,
        attempt: Option<Attempt>,
        verdict: &Verdict,
    ) -> Result<(), RollbackError> {
        if tick.is_overtaken(state) {
            return Ok(());
        }
        if let Some((restore, attempt)) = state.restore.as_mut().zip(attempt) {
            restore.failures = attempt.failures;
            restore.has_helped = attempt.helped;
        }

        for watched in &tick.before.watched {
            let path = &watched.file.path;
            let is_first = verdict.reading.fault.is_none() && !Version::Good.path(&self.dir, path).exists();
            let Some(tracked) = state.files.get_mut(path).filter(|_| verdict.saves_settings || is_first) else {
                continue;
            };

            tracked.finding.take_if(|finding| finding.suspicion.is_some());
            if let Some(began) = self.sound_content(watched, tracked, &tick.before) {
                Version::Good.write(&self.dir, path, began)?;
                tracked.was_edited_outside = false;
                tracked.was_put_back = false;
            }
        }

        if verdict.saves_settings {
            state.others = Some(tick.before.others.clone());
        }
        if verdict.suspects_settings {
            self.suspect_own_changes(state, tick);
        }
        Ok(())
    }

    /// Prepares to try the good copies in place of the changes that the persona's own ticks have made.
    fn suspect_own_changes(&self, state: &mut State, tick: &Tick) {
        let tools_fail = matches!(tick.result, TickResult::Good | TickResult::NoWork);
        let suspicion = if tools_fail { Suspicion::FailedTools } else { Suspicion::FailedTicks };

        for watched in tick.before.watched.iter().filter(|it| !it.file.is_state) {
            let Some(tracked) = state.files.get_mut(&watched.file.path) else { continue };
            // Settings with which the model has answered cannot be why it does not.
            let is_cleared = tracked.has_answered && !tools_fail;
            let is_damaged = tracked.finding.as_ref().is_some_and(|finding| !finding.is_only_loosened);
            if is_cleared || tracked.was_edited_outside || is_damaged {
                continue;
            }

            if let Some(diagnosis) = self.suspect(watched, tracked, suspicion) {
                let finding = self.prepare(watched, tracked, diagnosis);
                tracked.finding =
                    Some(Finding { fails_ticks: true, suspicion: Some(suspicion), exposes: false, ..finding });
            }
        }
        self.include_loosened_files(state, &tick.before.watched);
    }

    pub fn fingerprints(&self, state: &State) -> Vec<Fingerprint> {
        let content = |it: &Watched| (!it.file.is_state).then(|| read_settings(&it.file.path)).flatten();
        self.files
            .watched(&self.dir, state)
            .iter()
            .map(|it| Fingerprint(content(it).as_deref().map(checksum)))
            .collect()
    }

    /// The settings files and hook scripts that differ from their copies, unless their restore has failed to help.
    pub fn changed_settings<'a>(&self, state: &'a State) -> Vec<&'a PathBuf> {
        let is_state = |path: &PathBuf| self.files.settings.iter().any(|file| file.is_state && file.path == *path);
        let differs = |(path, tracked): &(&PathBuf, &Tracked)| {
            Version::Good.read(&self.dir, path).is_ok_and(|good| checksum(&good) != tracked.seen)
        };

        let candidates = state.files.iter().filter(|(path, tracked)| !is_state(path) && !tracked.was_put_back);
        candidates.filter(differs).map(|(path, _)| path).collect()
    }

    fn describe_changes(&self, state: &State, now: &Snapshot) -> Option<String> {
        let change_of = |path: &PathBuf| {
            Some(Change::of_settings(path, &Version::Good.read(&self.dir, path).ok()?, now.contents.get(path)?))
        };
        let mut changes: Vec<_> = self.changed_settings(state).into_iter().filter_map(change_of).collect();

        // The CLI changes its state in every run, so only a key in it is named.
        let states = self.files.settings.iter().filter(|file| file.is_state).filter_map(|file| change_of(&file.path));
        changes.extend(states.filter_map(|change| change.only(|key| !key.contains('.') && keys::is_secret(key))));
        changes.extend(state.others.iter().flat_map(|good| Change::between(good, &now.others)));
        changes::describe(&changes, &self.files.directories.home)
    }

    /// Looks for certain damage. `content` is `None` if the file is unreadable. `error` is the error of a tick that
    /// settings could have failed, or else empty.
    fn diagnose(
        &self,
        watched: &Watched,
        tracked: &Tracked,
        content: Option<&Vec<u8>>,
        error: &str,
    ) -> Option<Diagnosis> {
        let baseline = self.baseline(watched)?;
        let path = &watched.file.path;
        // A restore must not make up a working directory that has gone.
        if path.starts_with(&self.files.working_dir) && !self.files.working_dir.is_dir() {
            return None;
        }

        match (&watched.role, content) {
            (Role::Settings, None) => baseline.has_restrictions().then(|| Diagnosis::new(Damage::Unreadable, None)),
            (Role::Settings, Some(content))
                if (tracked.is_lost || tracked.is_cut) && checksum(content) == tracked.seen =>
            {
                baseline.has_restrictions().then(|| baseline.of_deleted())
            }
            (Role::Settings, Some(content)) => {
                let ignored_for = tracked
                    .ignored_for
                    .as_ref()
                    .filter(|_| checksum(content) == tracked.seen && *content != baseline.good);
                let ignored = ignored_for.and_then(|error| baseline.of_ignored(content, error));
                ignored.or_else(|| baseline.diagnose(content, error)).filter(|_| path.exists())
            }
            (Role::Script(script), Some(content)) => {
                script.diagnose(&baseline.good, content, tracked.run_bit).filter(|_| !tracked.is_committed(path))
            }
            (Role::Script(_) | Role::UnusedScript, _) => None,
        }
    }

    fn of_damage(
        &self,
        watched: &Watched,
        tracked: &Tracked,
        diagnosis: Diagnosis,
        fails_ticks: bool,
        restore: Option<&Restore>,
    ) -> Finding {
        let finding = self.prepare(watched, tracked, diagnosis);

        // If the CLI damages its restored state before any tick succeeds, the CLI itself may be at fault.
        let mut unproven = restore.into_iter().filter(|last| !last.has_helped).flat_map(|last| &last.files);
        if watched.file.is_state && !tracked.was_put_back && unproven.any(|file| file.path == watched.file.path) {
            return Finding { remedy: finding.remedy.max(Remedy::Approval), ..finding };
        }
        Finding { fails_ticks, ..finding }
    }

    fn suspect(&self, watched: &Watched, tracked: &Tracked, suspicion: Suspicion) -> Option<Diagnosis> {
        let baseline = self.baseline(watched)?;
        let content = changed_content(watched, tracked, &baseline)?;

        match &watched.role {
            Role::Settings => baseline.suspect(&content, suspicion, tracked.was_put_back),
            Role::Script(script) if suspicion == Suspicion::FailedTools => {
                Some(script.suspect(&baseline.good, &content))
            }
            Role::Script(_) | Role::UnusedScript => None,
        }
    }

    pub(super) fn baseline<'a>(&'a self, Watched { file, .. }: &'a Watched) -> Option<Baseline<'a>> {
        let good = Version::Good.read(&self.dir, &file.path).ok()?;
        let latest = Version::Latest.read(&self.dir, &file.path).unwrap_or_else(|_| good.clone());
        Some(Baseline { file, directories: &self.files.directories, good, latest })
    }

    fn loses_guard_rail(&self, watched: &Watched, tracked: &Tracked, damage: Damage) -> bool {
        let Some(baseline) = self.baseline(watched).filter(|_| !watched.file.is_state) else { return false };

        match (damage, &watched.role) {
            // The CLI refuses to work with such a file.
            (Damage::Rejected | Damage::McpServer, _) => false,
            // The operator may remove a restriction.
            (Damage::Hook | Damage::Changed, _) if tracked.was_edited_outside => false,
            (_, Role::Script(script)) => script.is_guard,
            (Damage::Hook | Damage::Changed, _) => changed_content(watched, tracked, &baseline)
                .is_some_and(|content| !guard_rails::lost(&watched.file.path, &baseline.good, &content).is_empty()),
            // The CLI may go on without the whole file.
            _ => baseline.has_restrictions(),
        }
    }

    /// Decides who may install the repaired file.
    pub(super) fn prepare(&self, watched: &Watched, tracked: &Tracked, diagnosis: Diagnosis) -> Finding {
        let exposes =
            self.loses_guard_rail(watched, tracked, diagnosis.damage) && !tracked.is_committed(&watched.file.path);

        let has_hooks = matches!(watched.role, Role::Settings) && !watched.file.is_state;
        let may_loosen = diagnosis.may_loosen || (has_hooks && self.files.has_changed_guard(&watched.file, &self.dir));
        let diagnosis = Diagnosis { may_loosen, ..diagnosis };

        let (remedy, caution) = remedy::of(&watched.file, tracked, &diagnosis);
        Finding {
            damage: diagnosis.damage,
            remedy,
            caution,
            suspicion: None,
            fails_ticks: false,
            may_drop_denial: diagnosis.may_drop_denial,
            lacks_restriction: diagnosis.lacks_restriction,
            is_only_loosened: false,
            exposes,
            missing: diagnosis.missing,
            repaired: diagnosis.repaired,
        }
    }
}

/// The file's content, if it differs from the good copy and has not changed again since it was last observed.
pub(super) fn changed_content(watched: &Watched, tracked: &Tracked, baseline: &Baseline<'_>) -> Option<Vec<u8>> {
    read_settings(&watched.file.path).filter(|content| *content != baseline.good && checksum(content) == tracked.seen)
}
