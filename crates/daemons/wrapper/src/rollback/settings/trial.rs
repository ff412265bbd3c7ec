//! Follows the settings files from tick to tick: who changed them, whether they work, and whether a restore helped.

use super::diagnosis::{Baseline, Diagnosis};
use super::document::Format;
use super::hooks::Directories;
use super::state::{self, Finding, Remedy, State, Tracked, Version};
use crate::rollback::error::RollbackError;
use rustix::fs::{Access, access};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_harness::settings_files::SettingsFile;
use zeta_bft_status::settings_note::Damage;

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
    pub(super) fn of(state: &State) -> Option<Self> {
        if state.findings().any(|finding| finding.remedy == Remedy::Votes) {
            return Some(Self::Restorable);
        }
        state.findings().any(|finding| finding.fails_ticks).then_some(Self::NeedsOperator)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Period {
    OwnTick,
    BetweenTicks,
}

/// The readable settings files at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    contents: BTreeMap<PathBuf, Vec<u8>>,
    /// The slot of the latest restore.
    restore: Option<u8>,
    blame: Option<Blame>,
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
    pub files: Vec<SettingsFile>,
    pub directories: Directories,
}

impl Trial {
    /// Reads the files, and records that any change was made in `period`.
    pub fn observe(&self, state: &mut State, period: Period) -> Result<Snapshot, RollbackError> {
        let read = |file: &SettingsFile| Some((file.path.clone(), state::read_settings(&file.path)?));
        let contents: BTreeMap<_, _> = self.files.iter().filter_map(read).collect();
        state.files.retain(|path, _| contents.contains_key(path));

        for (path, content) in &contents {
            let seen = state::checksum(content);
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

        Ok(Snapshot { contents, restore: state.restore.as_ref().map(|last| last.slot), blame: Blame::of(state) })
    }

    /// Records the end of a tick that began with `before`.
    pub fn count(
        &self,
        state: &mut State,
        before: &Snapshot,
        result: &TickResult,
    ) -> Result<Option<Blame>, RollbackError> {
        let after = self.observe(state, Period::OwnTick)?;
        if *result == TickResult::Unrelated {
            return Ok(None);
        }
        if after.restore != before.restore {
            // The tick began with the rejected files, so it says nothing about the restored ones.
            return Ok(before.blame.filter(|_| *result != TickResult::Good));
        }

        for file in &self.files {
            let contents = before.contents.get(&file.path).zip(after.contents.get(&file.path));
            let Some(((began, ended), tracked)) = contents.zip(state.files.get_mut(&file.path)) else { continue };
            let baseline = self.baseline(file);
            tracked.finding = None;

            // A tick can succeed with a damaged file, for example if it calls no tool and so runs no hook.
            if *result == TickResult::Good && baseline.as_ref().is_none_or(|it| it.diagnose(began, "").is_none()) {
                Version::Good.write(&self.dir, &file.path, began)?;
                tracked.was_edited_outside = false;
                tracked.was_put_back = false;
            } else if let Some(baseline) = baseline.filter(|_| file.path.exists()) {
                tracked.finding = self.find_damage(&baseline, tracked, ended, result)?;
            }

            // If the CLI damages its restored state before any tick succeeds, the CLI itself may be at fault.
            let mut unproven = state.restore.iter().filter(|last| !last.has_helped).flat_map(|last| &last.files);
            let recurs = file.is_state && !tracked.was_put_back && unproven.any(|restored| restored.path == file.path);
            if let Some(finding) = tracked.finding.as_mut().filter(|_| recurs) {
                finding.remedy = finding.remedy.max(Remedy::Approval);
                finding.fails_ticks = false;
            }
        }

        if let Some(restore) = state.restore.as_mut().filter(|_| *result == TickResult::Good) {
            restore.has_helped = true;
        }
        Ok(Blame::of(state))
    }

    pub fn fingerprint(&self, file: &SettingsFile) -> Fingerprint {
        let content = state::read_settings(&file.path);
        let diagnosis = content.as_ref().and_then(|content| self.baseline(file)?.diagnose(content, ""));
        let checksum = content.filter(|_| !file.is_state).map(|content| state::checksum(&content));
        Fingerprint { checksum, is_damaged: diagnosis.is_some() }
    }

    fn baseline<'a>(&'a self, file: &'a SettingsFile) -> Option<Baseline<'a>> {
        let good = Version::Good.read(&self.dir, &file.path).ok()?;
        let latest = Version::Latest.read(&self.dir, &file.path).unwrap_or_else(|_| good.clone());
        Some(Baseline { file, directories: &self.directories, good, latest })
    }

    /// Looks for damage in `content`, and stores the repaired file.
    fn find_damage(
        &self,
        baseline: &Baseline<'_>,
        tracked: &Tracked,
        content: &[u8],
        result: &TickResult,
    ) -> Result<Option<Finding>, RollbackError> {
        let error = if let TickResult::Failed(error) = result { error.as_str() } else { "" };
        let Some(diagnosis) = baseline.diagnose(content, error) else { return Ok(None) };
        if let Some(repaired) = &diagnosis.repaired {
            Version::Repaired.write(&self.dir, &baseline.file.path, repaired)?;
        }

        Ok(Some(Finding {
            damage: diagnosis.damage,
            remedy: remedy(baseline.file, tracked, &diagnosis),
            fails_ticks: diagnosis.is_named || (diagnosis.damage == Damage::Hook && *result == TickResult::NoWork),
            may_drop_denial: diagnosis.may_drop_denial,
            missing: diagnosis.missing,
        }))
    }
}

fn remedy(file: &SettingsFile, tracked: &Tracked, diagnosis: &Diagnosis) -> Remedy {
    let drops_rule = !file.is_state && diagnosis.may_drop_denial;
    if drops_rule || diagnosis.repaired.is_none() || !is_replaceable(&file.path) {
        return Remedy::Edit;
    }

    let may_be_deliberate = !file.is_state && tracked.was_edited_outside;
    // A symbolic link may point into a repository, whose files must not change without approval.
    if may_be_deliberate || tracked.was_put_back || file.path.is_symlink() { Remedy::Approval } else { Remedy::Votes }
}

/// Whether this user owns the file, and can write to its directory.
fn is_replaceable(path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else { return false };
    let is_own = real.metadata().is_ok_and(|meta| meta.uid() == rustix::process::geteuid().as_raw());
    is_own && real.parent().is_some_and(|dir| access(dir, Access::WRITE_OK).is_ok())
}
