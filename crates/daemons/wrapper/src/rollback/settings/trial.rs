//! Follows the settings files from tick to tick: who changed them, whether they work, and whether a restore helped.

use super::changes::{self, Changes, Stamps};
use super::content::{checksum, read_settings};
use super::diagnosis::{Baseline, Diagnosis};
use super::document::Format;
use super::remedy;
use super::state::{Finding, Remedy, State, Suspicion, Tracked, Version};
use super::watched::{Files, Role, Watched};
use crate::rollback::error::RollbackError;
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeta_bft_harness::ToolUse;
use zeta_bft_published::settings_note::Damage;

/// A restore has not helped if this many ticks fail before one succeeds.
pub(super) const FAILS_TOO: u32 = 2;

/// What a tick's result says about the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TickResult {
    Good,
    /// The CLI ran to its end, but did no work. A hook or a deny rule can cause that.
    NoWork,
    /// The CLI failed in a way that settings can cause. Holds its error output.
    Failed(String),
    /// The tick was interrupted, or failed for a reason such as a quota.
    Unrelated,
}

/// How damaged settings change a tick's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The tick is BROKEN, and asks for a rollback.
    Restorable,
    /// The tick is blocked until the operator acts.
    NeedsOperator,
}

impl Blame {
    pub(super) fn of<'a>(mut findings: impl Iterator<Item = &'a Finding> + Clone) -> Option<Self> {
        if findings.clone().any(|finding| finding.remedy == Remedy::Votes) {
            return Some(Self::Restorable);
        }
        findings.any(|finding| finding.fails_ticks).then_some(Self::NeedsOperator)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Period {
    OwnTick,
    BetweenTicks,
}

/// The readable files at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    watched: Vec<Watched>,
    contents: BTreeMap<PathBuf, Vec<u8>>,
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
    pub tools: ToolUse,
}

/// Changes whenever a settings file needs a tick to test it.
#[derive(Debug, PartialEq)]
pub(crate) struct Fingerprint {
    /// `None` for a state file, which the CLI rewrites in every run.
    checksum: Option<String>,
    /// This also reveals that a hook's script is gone.
    is_damaged: bool,
}

#[derive(Debug)]
pub(super) struct Trial {
    pub dir: PathBuf,
    pub files: Files,
    /// The checksum of the persona's command, which includes its prompt.
    pub command: String,
}

impl Trial {
    /// Reads the files, and records that any change was made in `period`.
    pub fn observe(&self, state: &mut State, period: Period) -> Result<Snapshot, RollbackError> {
        let watched = self.files.watched(&self.dir);
        for path in state.files.keys().filter(|path| watched.iter().all(|it| it.file.path != **path)) {
            Version::remove_all(&self.dir, path)?;
        }

        let read = |it: &Watched| Some((it.file.path.clone(), read_settings(&it.file.path)?));
        let contents: BTreeMap<_, _> = watched.iter().filter_map(read).collect();
        state.files.retain(|path, _| contents.contains_key(path));

        for (path, content) in &contents {
            let seen = checksum(content);
            let known = state.files.get(path);
            if known.is_some_and(|tracked| tracked.seen == seen) {
                continue;
            }

            if Format::of(path).parse(content).is_some() {
                Version::Latest.write(&self.dir, path, content)?;
            }
            let was_edited_outside = period == Period::BetweenTicks || known.is_none_or(|it| it.was_edited_outside);
            state.files.insert(path.clone(), Tracked { seen, was_edited_outside, ..Tracked::default() });
        }
        self.include_loosened_files(state, &watched)?;

        let others = changes::stamps(&self.files.others);
        let restore = state.restore.as_ref().map(|last| last.slot);
        Ok(Snapshot { watched, contents, others, restore, blame: Blame::of(state.findings()) })
    }

    /// Records the end of a tick. The result blames only damage that is certain.
    pub fn count(&self, state: &mut State, tick: &Tick) -> Result<Option<Blame>, RollbackError> {
        let after = self.observe(state, Period::OwnTick)?;
        if tick.result == TickResult::Unrelated {
            return Ok(None);
        }
        if after.restore != tick.before.restore {
            // The tick began with the rejected files, so it says nothing about the restored ones.
            return Ok(tick.before.blame.filter(|_| tick.result != TickResult::Good));
        }

        let is_good = tick.result == TickResult::Good;
        let worked = state.tools_worked(&self.command);
        worked.add(tick.tools);
        let tools_fail = worked.fail_in(tick.tools);
        let has_worked = is_good && !tools_fail && (worked.is_empty() || tick.tools.all.any_worked());

        for watched in &after.watched {
            self.count_file(state, watched, tick, &after, has_worked)?;
        }
        self.include_loosened_files(state, &after.watched)?;

        if has_worked {
            state.others = Some(tick.before.others.clone());
        }
        if let Some(restore) = state.restore.as_mut().filter(|_| is_good && !tools_fail) {
            restore.has_helped = true;
        }
        Ok(Blame::of(state.findings().filter(|finding| finding.suspicion.is_none())))
    }

    fn count_file(
        &self,
        state: &mut State,
        watched: &Watched,
        Tick { before, result, .. }: &Tick,
        after: &Snapshot,
        has_worked: bool,
    ) -> Result<(), RollbackError> {
        let file = &watched.file;
        let contents = before.contents.get(&file.path).zip(after.contents.get(&file.path));
        let Some(((began, ended), tracked)) = contents.zip(state.files.get_mut(&file.path)) else { return Ok(()) };

        let is_good = *result == TickResult::Good;
        tracked.has_answered |= is_good && began == ended;
        tracked.finding.take_if(|finding| match finding.suspicion {
            None => true,
            Some(Suspicion::FailedTicks) => is_good,
            Some(Suspicion::FailedTools) => has_worked,
        });

        // A tick can succeed with a damaged file, for example if it calls no tool and so runs no hook.
        let began_sound = match watched.role {
            Role::Settings => is_good && self.diagnose(watched, began, "").is_none(),
            Role::Script(_) | Role::UnusedScript => is_good && !began.is_empty(),
        };
        if began_sound {
            if has_worked {
                Version::Good.write(&self.dir, &file.path, began)?;
                tracked.was_edited_outside = false;
                tracked.was_put_back = false;
            }
            return Ok(());
        }

        let error = if let TickResult::Failed(error) = result { error.as_str() } else { "" };
        let Some(diagnosis) = self.diagnose(watched, ended, error) else { return Ok(()) };
        let blocks_tools = matches!(diagnosis.damage, Damage::Hook | Damage::Script) && *result == TickResult::NoWork;
        let fails_ticks = diagnosis.is_named || blocks_tools;
        let mut finding = Finding { fails_ticks, ..self.prepare(watched, tracked, diagnosis)? };

        // If the CLI damages its restored state before any tick succeeds, the CLI itself may be at fault.
        let mut unproven = state.restore.iter().filter(|last| !last.has_helped).flat_map(|last| &last.files);
        if file.is_state && !tracked.was_put_back && unproven.any(|restored| restored.path == file.path) {
            finding.remedy = finding.remedy.max(Remedy::Approval);
            finding.fails_ticks = false;
        }
        tracked.finding = Some(finding);
        Ok(())
    }

    /// Records a failed tick that nothing else explains. It counts against a recent restore. If there is none, the
    /// changes that the persona's own ticks have made are suspected.
    pub fn count_unexplained(&self, state: &mut State, tick: &Tick) -> Result<Option<Blame>, RollbackError> {
        if state.restore.as_ref().map(|last| last.slot) != tick.before.restore {
            return Ok(tick.before.blame);
        }
        if let Some(restore) = state.restore.as_mut().filter(|it| !it.has_helped && it.failures < FAILS_TOO) {
            restore.failures += 1;
            return Ok(None);
        }

        let tools_fail = tick.result == TickResult::NoWork || state.tools_worked(&self.command).fail_in(tick.tools);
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
                let finding = self.prepare(watched, tracked, diagnosis)?;
                tracked.finding = Some(Finding { fails_ticks: true, suspicion: Some(suspicion), ..finding });
            }
        }
        self.include_loosened_files(state, &tick.before.watched)?;
        Ok(Blame::of(state.findings()))
    }

    pub fn fingerprints(&self) -> Vec<Fingerprint> {
        let fingerprint = |watched: &Watched| {
            let content = read_settings(&watched.file.path);
            let diagnosis = content.as_ref().and_then(|content| self.diagnose(watched, content, ""));
            let checksum = content.filter(|_| !watched.file.is_state).map(|content| checksum(&content));
            Fingerprint { checksum, is_damaged: diagnosis.is_some() }
        };
        self.files.watched(&self.dir).iter().map(fingerprint).collect()
    }

    pub fn changes(&self, state: &State) -> Changes {
        let is_state = |path: &PathBuf| self.files.settings.iter().any(|file| file.is_state && file.path == *path);
        let differs = |(path, tracked): &(&PathBuf, &Tracked)| {
            Version::Good.read(&self.dir, path).is_ok_and(|good| checksum(&good) != tracked.seen)
        };

        let candidates = state.files.iter().filter(|(path, tracked)| !is_state(path) && !tracked.was_put_back);
        let settings = candidates.filter(differs).map(|(path, _)| path.clone()).collect();
        Changes::new(settings, &self.files.others, state.others.as_ref())
    }

    /// Looks for certain damage. `error` is the error of a tick that settings could have failed, or else empty.
    fn diagnose(&self, watched: &Watched, content: &[u8], error: &str) -> Option<Diagnosis> {
        let baseline = self.baseline(watched)?;
        match &watched.role {
            Role::Settings if watched.file.path.exists() => baseline.diagnose(content, error),
            Role::Script(script) => script.diagnose(&baseline.good),
            Role::Settings | Role::UnusedScript => None,
        }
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

    /// Stores the repaired file, and decides who may install it.
    pub(super) fn prepare(
        &self,
        watched: &Watched,
        tracked: &Tracked,
        diagnosis: Diagnosis,
    ) -> Result<Finding, RollbackError> {
        if let Some(repaired) = &diagnosis.repaired {
            Version::Repaired.write(&self.dir, &watched.file.path, repaired)?;
        }

        let has_hooks = matches!(watched.role, Role::Settings) && !watched.file.is_state;
        let may_loosen = diagnosis.may_loosen || (has_hooks && self.files.has_changed_guard(&watched.file, &self.dir));
        let diagnosis = Diagnosis { may_loosen, ..diagnosis };

        let (remedy, caution) = remedy::of(&watched.file, tracked, &diagnosis);
        Ok(Finding {
            damage: diagnosis.damage,
            remedy,
            caution,
            suspicion: None,
            fails_ticks: false,
            may_drop_denial: diagnosis.may_drop_denial,
            lacks_restriction: diagnosis.lacks_restriction,
            is_only_loosened: false,
            missing: diagnosis.missing,
        })
    }
}

/// The file's content, if it differs from the good copy and has not changed again since it was last observed.
pub(super) fn changed_content(watched: &Watched, tracked: &Tracked, baseline: &Baseline<'_>) -> Option<Vec<u8>> {
    read_settings(&watched.file.path).filter(|content| *content != baseline.good && checksum(content) == tracked.seen)
}
