//! Notices a tick that removes a restriction from a file that still works. That is no damage, so it is only reported.

use super::changes::first_few;
use super::guard_rails;
use super::state::{Loosened, State, Version};
use super::trial::{Snapshot, Trial};
use super::watched::{Role, Watched};
use crate::error::{AtPath as _, RollbackError};
use zeta_bft_host::{clock, files};

/// How long a lost restriction is reported.
const REPORTED_MS: u64 = 24 * 3600 * 1000;

impl Trial {
    /// Keeps the earlier version of each file that lost a restriction during a tick.
    pub(super) fn note_loosening(
        &self,
        state: &mut State,
        before: &Snapshot,
        after: &Snapshot,
    ) -> Result<(), RollbackError> {
        for watched in after.watched.iter().filter(|it| !it.file.is_state) {
            let path = &watched.file.path;
            let Some((began, ended)) = before.contents.get(path).zip(after.contents.get(path)) else { continue };
            if began != ended && !state.loosened.contains_key(path) && !lost(watched, began, ended).is_empty() {
                Version::Stricter.write(&self.dir, path, began)?;
                state.loosened.insert(path.clone(), Loosened { at_ms: clock::unix_ms(), keys: String::new() });
            }
        }
        self.review_loosening(state, after)
    }

    /// Names what each of those files still lacks, and forgets the ones that lack nothing.
    pub(super) fn review_loosening(&self, state: &mut State, now: &Snapshot) -> Result<(), RollbackError> {
        for (path, Loosened { at_ms, .. }) in std::mem::take(&mut state.loosened) {
            let watched = now.watched.iter().find(|it| it.file.path == path);
            let versions = Version::Stricter.read(&self.dir, &path).ok().zip(now.contents.get(&path));
            let keys = watched.zip(versions).map(|(watched, (stricter, content))| lost(watched, &stricter, content));

            if let Some(keys) = keys.filter(|keys| !keys.is_empty() && clock::unix_ms().abs_diff(at_ms) < REPORTED_MS) {
                state.loosened.insert(path, Loosened { at_ms, keys: first_few(keys) });
            } else {
                let copy = Version::Stricter.path(&self.dir, &path);
                files::remove(&copy).at(&copy)?;
            }
        }
        Ok(())
    }
}

fn lost(watched: &Watched, old: &[u8], new: &[u8]) -> Vec<String> {
    match &watched.role {
        Role::Settings => guard_rails::lost(&watched.file.path, old, new),
        // Another script that runs may be looser. One that does not is suspected once calls fail.
        Role::Script(script) if script.is_guard && old != new && !old.is_empty() && !script.has_syntax_error(new) => {
            vec!["the script of a hook".to_owned()]
        }
        Role::Script(_) | Role::UnusedScript => Vec::new(),
    }
}
