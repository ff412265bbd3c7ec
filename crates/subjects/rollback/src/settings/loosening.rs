//! Notices a tick that removes a restriction from a file that still works. That is no damage, so it is only reported.

use super::changes::join_first_few;
use super::guard_rails;
use super::state::{LoosenedFile, SettingsState, StoredVersion};
use super::trial::{SettingsSnapshot, SettingsTracker};
use super::watched::{FileRole, WatchedFile};
use crate::error::{AtPath as _, RollbackError};
use zeta_bft_host::{clock, files};

/// How long a lost restriction is reported.
const REPORTED_MS: u64 = 24 * 3600 * 1000;

impl SettingsTracker {
    /// Keeps the earlier version of each file that lost a restriction during a tick.
    pub(super) fn record_loosened_files(
        &self,
        state: &mut SettingsState,
        before: &SettingsSnapshot,
        after: &SettingsSnapshot,
    ) -> Result<(), RollbackError> {
        for watched in after.watched.iter().filter(|watched| !watched.file.is_cli_state) {
            let path = &watched.file.path;
            let Some(began) = before.contents.get(path) else { continue };
            let Some(ended) = after.contents.get(path) else { continue };

            if began != ended
                && !state.loosened.contains_key(path)
                && !lost_restrictions(watched, began, ended).is_empty()
            {
                StoredVersion::Stricter.write(&self.store_dir, path, began)?;
                state.loosened.insert(path.clone(), LoosenedFile { at_ms: clock::unix_ms(), keys: String::new() });
            }
        }
        self.update_loosened_files(state, after)
    }

    /// Updates which restrictions each loosened file still lacks. A file is forgotten once it lacks none, or has been
    /// reported for [`REPORTED_MS`].
    pub(super) fn update_loosened_files(
        &self,
        state: &mut SettingsState,
        now: &SettingsSnapshot,
    ) -> Result<(), RollbackError> {
        for (path, LoosenedFile { at_ms, .. }) in std::mem::take(&mut state.loosened) {
            let watched = now.watched.iter().find(|watched| watched.file.path == path);
            let stricter = StoredVersion::Stricter.read(&self.store_dir, &path);
            let keys = match (watched, stricter, now.contents.get(&path)) {
                (Some(watched), Ok(stricter), Some(content)) => lost_restrictions(watched, &stricter, content),
                _ => Vec::new(),
            };

            if !keys.is_empty() && clock::unix_ms().abs_diff(at_ms) < REPORTED_MS {
                state.loosened.insert(path, LoosenedFile { at_ms, keys: join_first_few(keys) });
            } else {
                let copy = StoredVersion::Stricter.path(&self.store_dir, &path);
                files::remove(&copy).at(&copy)?;
            }
        }
        Ok(())
    }
}

/// Names the restrictions that the version `old` of a watched file has, and that `new` lacks.
fn lost_restrictions(watched: &WatchedFile, old: &[u8], new: &[u8]) -> Vec<String> {
    match &watched.role {
        FileRole::Settings => guard_rails::find_lost(&watched.file.path, old, new),
        // A guard's changed script may be looser. If it has a syntax error, it is instead suspected once calls fail.
        FileRole::Script(script)
            if script.runs_before_tool && old != new && !old.is_empty() && !script.has_syntax_error(new) =>
        {
            vec!["the script of a hook".to_owned()]
        }
        FileRole::Script(_) | FileRole::UnusedScript => Vec::new(),
    }
}
