//! The settings store on disk: `state.json`, the versions of each file, and the rejected files.

use super::changes::ChangeStamps;
use super::content::{checksum, read_stored_copy};
use super::git;
use super::hooks::ScriptFile;
use crate::error::{AtPath as _, RollbackError};
use crate::tree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_host::{clock, files};
use zeta_bft_judge::{RepairAttempt, SettingsRemedy};
use zeta_bft_published::settings_note::SettingsDamage;

/// The store's name in the persona's rollback directory.
pub(super) const SETTINGS_STORE: &str = "settings";
pub(super) const PRIVATE_MODE: u32 = 0o600;
const STATE_FILE: &str = "state.json";
/// How long a restore stays in the problem list, and so how long its page is open.
const LISTED_MS: u64 = 3600 * 1000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SettingsState {
    pub files: BTreeMap<PathBuf, TrackedFile>,
    pub restore: Option<LastRestore>,
    /// The files without a copy, as they were when the last working tick began.
    pub others: Option<ChangeStamps>,
    /// The period to which the next change that is found is attributed, unless a tick ends first.
    pub period: ChangePeriod,
    /// The files from which a tick has removed a restriction.
    pub loosened: BTreeMap<PathBuf, LoosenedFile>,
}

/// When a file was changed. That tells whether the persona or the operator may have changed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ChangePeriod {
    #[default]
    BetweenTicks,
    Tick,
    /// During or after a tick whose end the wrapper did not see.
    Interrupted,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LoosenedFile {
    /// Unix milliseconds.
    pub at_ms: u64,
    /// The names of the lost restrictions, as they are shown.
    pub keys: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrackedFile {
    /// The checksum of the file when it was last read.
    pub seen: String,
    /// Whether the file has changed outside the persona's own ticks since its copy was saved.
    pub was_edited_outside: bool,
    pub was_put_back: bool,
    /// Whether a tick has deleted the file.
    pub is_lost: bool,
    /// Whether a tick has emptied a file of rules, or cut a deny rule off its end.
    pub is_cut: bool,
    pub run_bit: RunBit,
    /// Whether git tracked the file when a model last started with it.
    pub was_in_git: bool,
    /// Whether the CLI was asked if it loads the version `seen`.
    pub is_validated: bool,
    /// The CLI's error, if it does not load that version.
    pub ignored_for: Option<String>,
    /// Whether a tick has succeeded with the version `seen`, even if it called no tool.
    pub has_answered: bool,
    /// The damage in the version `seen`.
    pub finding: Option<DamageFinding>,
}

impl TrackedFile {
    /// Whether the file at `path` came from git, and equals its version in HEAD. Such a file never halts the persona.
    pub fn is_committed(&self, path: &Path) -> bool {
        self.was_in_git && git::matches_head(path)
    }
}

/// Whether the script of a hook that runs before a tool is executable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RunBit {
    /// The file needs none, or has never had one.
    #[default]
    Unseen,
    Set,
    Lost,
}

/// The damage that was found in a file, and what it takes to repair it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct DamageFinding {
    pub damage: SettingsDamage,
    pub remedy: Remedy,
    pub caution: Option<ApprovalReason>,
    /// `None` if the damage is certain.
    pub suspicion: Option<Suspicion>,
    /// Whether the damage explains a failed tick.
    pub fails_ticks: bool,
    pub may_drop_denial: bool,
    /// Whether putting the damaged file back might drop a restriction.
    #[serde(default)]
    pub lacks_restriction: bool,
    /// Whether the file only lacks a restriction, which the restore of a damaged file must bring back.
    #[serde(default)]
    pub is_only_loosened: bool,
    /// Whether a restriction of the good copy is out of force while the file stays as it is.
    #[serde(default)]
    pub exposes: bool,
    pub missing: Vec<ScriptFile>,
    /// The repaired file, until [`SettingsState::update`] has stored it.
    #[serde(skip)]
    pub repaired: Option<Vec<u8>>,
}

impl DamageFinding {
    /// Whether the files alone show the damage.
    pub(crate) const fn is_evident_without_tick(&self) -> bool {
        self.suspicion.is_none()
            && !self.is_only_loosened
            && !matches!(self.damage, SettingsDamage::Rejected | SettingsDamage::McpServer)
    }
}

/// Sums up the findings for the judge: `Restorable` if the votes alone may restore some file, or else `NeedsOperator`
/// if some damage makes ticks fail.
pub(super) fn remedy_for_findings<'a>(
    mut findings: impl Iterator<Item = &'a DamageFinding> + Clone,
) -> Option<SettingsRemedy> {
    if findings.clone().any(|finding| finding.remedy == Remedy::Votes) {
        Some(SettingsRemedy::Restorable)
    } else if findings.any(|finding| finding.fails_ticks) {
        Some(SettingsRemedy::NeedsOperator)
    } else {
        None
    }
}

/// Why a restore needs approval even if the persona itself made the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ApprovalReason {
    MayLoosen,
    Shared,
    OtherFileLoosened,
}

/// Why a change that shows no damage is suspected: the failures that began after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Suspicion {
    FailedTicks,
    FailedTools,
}

/// What it takes to repair a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Remedy {
    Votes,
    Approval,
    Edit,
}

/// The latest restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LastRestore {
    /// The number of the directory with the rejected files.
    pub slot: u8,
    pub files: Vec<RestoredFile>,
    pub was_approved: bool,
    /// Whether a restriction was out of force before this restore, or before a listed one that it has replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_exposed: bool,
    /// When the wrapper learned of the restore, in Unix milliseconds.
    pub noticed_ms: Option<u64>,
    /// Failed ticks since then that have no other explanation.
    pub failures: u32,
    pub has_helped: bool,
}

impl LastRestore {
    /// Whether the restore is shown in the problem list: it is recent, and the operator did not run it.
    pub(crate) fn is_in_problem_list(&self) -> bool {
        !self.was_approved && self.noticed_ms.is_some_and(|at| clock::unix_ms().abs_diff(at) < LISTED_MS)
    }

    pub const fn attempt(&self) -> RepairAttempt {
        RepairAttempt { failures: self.failures, helped: self.has_helped }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct RestoredFile {
    pub path: PathBuf,
    pub rejected: PathBuf,
    pub damage: SettingsDamage,
    /// The checksum of the restored file, while the rejected one may still be put back over it.
    pub replaceable: Option<String>,
    /// Whether the rejected file was put back. Unlike [`TrackedFile::was_put_back`], this outlasts an edit of the file
    /// and a working tick.
    #[serde(default)]
    pub was_undone: bool,
}

impl SettingsState {
    /// The files that have a finding. Those that are only loosened come last, because the first one names the damage.
    pub(crate) fn damaged_files(&self) -> Vec<(&PathBuf, &TrackedFile, &DamageFinding)> {
        let mut files: Vec<_> =
            self.files.iter().filter_map(|(path, tracked)| Some((path, tracked, tracked.finding.as_ref()?))).collect();
        files.sort_by_key(|(.., finding)| finding.is_only_loosened);
        files
    }

    /// Runs `change` under the store's lock. The state is saved even if that fails, since it may have changed files.
    pub fn update<T>(
        dir: &Path,
        change: impl FnOnce(&mut Self) -> Result<T, RollbackError>,
    ) -> Result<T, RollbackError> {
        let _lock = tree::lock(dir)?;
        let file = StoredFile::new(dir.join(STATE_FILE)).pretty();
        let before: Self = file.read().unwrap_or_default();

        let mut state = before.clone();
        let result = change(&mut state);
        for (path, tracked) in &mut state.files {
            if let Some(repaired) = tracked.finding.as_mut().and_then(|finding| finding.repaired.take()) {
                StoredVersion::Repaired.write(dir, path, &repaired)?;
            }
        }
        if state != before {
            file.write(&state).at(file.path())?;
        }
        result
    }

    /// Whether damage keeps a restriction of a good copy out of force. An edit of the files can always end that.
    pub fn has_lost_restriction_to_damage(&self) -> bool {
        self.findings().any(DamageFinding::is_evident_without_tick) && self.findings().any(|finding| finding.exposes)
    }

    pub fn findings(&self) -> impl Iterator<Item = &DamageFinding> + Clone {
        self.files.values().filter_map(|tracked| tracked.finding.as_ref())
    }
}

closed_set!(
    /// A stored version of a settings file. Its name begins the name of the copy.
    StoredVersion {
        /// The last working tick began with it.
        Good = "good",
        /// The latest that could be parsed.
        Latest = "latest",
        /// A restore would install it.
        Repaired = "repaired",
        /// It had a restriction that a tick removed.
        Stricter = "stricter",
    }
);

impl StoredVersion {
    pub fn path(self, dir: &Path, file: &Path) -> PathBuf {
        dir.join(format!("{self}-{}", stored_name(file)))
    }

    pub fn read(self, dir: &Path, file: &Path) -> Result<Vec<u8>, RollbackError> {
        read_stored_copy(&self.path(dir, file))
    }

    /// Stores `content` as this version of `file`, unless it is stored already.
    pub fn write(self, dir: &Path, file: &Path, content: &[u8]) -> Result<(), RollbackError> {
        if self.read(dir, file).is_ok_and(|stored| stored == content) {
            return Ok(());
        }

        let path = self.path(dir, file);
        files::replace(&path, content, PRIVATE_MODE).at(&path)
    }

    pub(crate) fn remove_all(dir: &Path, file: &Path) -> Result<(), RollbackError> {
        Self::ALL.iter().map(|version| version.path(dir, file)).try_for_each(|path| files::remove(&path).at(&path))
    }
}

/// The name under which `file` is stored. It includes a digest of the path, because settings files share names.
pub(super) fn stored_name(file: &Path) -> String {
    let id = checksum(file.as_os_str().as_encoded_bytes());
    format!("{}-{}", &id[..6], file.file_name().unwrap_or_default().display())
}

/// The directory in which the restore with this `slot` keeps the damaged files that it has replaced.
pub(super) fn rejected_dir(dir: &Path, slot: u8) -> PathBuf {
    dir.join(format!("rejected-{slot}"))
}
