//! Reads and updates `state.json`, which the guard post processes share. It uses no lock, because a hung process could
//! hold one forever.
//!
//! An update takes four steps:
//!
//! 1. create a draft file with a unique name;
//! 2. delete every other draft;
//! 3. read the state, change it and write the result to the draft;
//! 4. rename the draft to `state.json`.
//!
//! When two updates overlap, the later one either reads the earlier one's result or deletes its draft. In the second
//! case the earlier update's rename fails, and that update is retried. No update is lost, and a hung writer delays the
//! others only once, by [`WRITER_WAIT`].

use super::state::PostsState;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_host::{backoff, clock, files};

const FORMAT_VERSION: u32 = 1;
const DRAFT_PREFIX: &str = "draft-";
/// How long a writer waits for a concurrent update to finish, before cancelling it by deleting its temporary (draft)
/// file. To allow for slow disks, the wait doubles with each retry, up to 16 times this value.
const WRITER_WAIT: Duration = Duration::from_millis(200);
const MAX_UPDATE_ATTEMPTS: u32 = 12;
const MAX_BYTES: u64 = 4 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct VersionedState<S> {
    format: u32,
    state: S,
}

#[derive(Debug)]
pub(crate) enum LoadedState {
    /// The state, or an empty one on first use.
    Intact(Box<PostsState>),
    /// The file was damaged or deleted. Holds the reason.
    Lost(String),
}

#[derive(Clone, Debug)]
pub(crate) struct StateStore {
    dir: PathBuf,
}

impl StateStore {
    pub(crate) fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    pub(crate) fn state_file(&self) -> PathBuf {
        self.dir.join("state.json")
    }

    /// The path of a marker file that the first update creates. If it exists, a missing `state.json` means that the
    /// state was lost.
    fn marker_file(&self) -> PathBuf {
        self.dir.join("initialised")
    }

    /// Reads the state file. A damaged or deleted file is reported as lost, not as an error.
    pub(crate) fn load(&self) -> io::Result<LoadedState> {
        let was_used = self.marker_file().exists();
        let mut bytes = Vec::new();
        match files::open_no_follow(&self.state_file()) {
            Ok(file) => file.take(MAX_BYTES).read_to_end(&mut bytes)?,
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Err(_) if was_used => return Ok(LoadedState::Lost("the file is missing".to_owned())),
            Err(_) => return Ok(LoadedState::Intact(Box::default())),
        };

        Ok(match serde_json::from_slice::<VersionedState<Box<PostsState>>>(&bytes) {
            Ok(VersionedState { format: FORMAT_VERSION, state }) => LoadedState::Intact(state),
            Ok(VersionedState { format, .. }) => LoadedState::Lost(format!("format {format} is not supported")),
            Err(error) => LoadedState::Lost(error.to_string()),
        })
    }

    /// Replaces the state with the one that `change` returns. `change` may be called more than once. Blocks the calling
    /// thread.
    pub(crate) fn update<T>(
        &self,
        mut change: impl FnMut(LoadedState) -> (PostsState, T),
    ) -> io::Result<(PostsState, T)> {
        files::create_directories(&self.dir, 0o700)?;
        for attempt in 0..MAX_UPDATE_ATTEMPTS {
            self.wait_for_other_writers(backoff::exponential_delay(WRITER_WAIT, attempt, 16 * WRITER_WAIT))?;
            let draft = self.dir.join(format!("{DRAFT_PREFIX}{}", unique_id()?));
            let committed = self.try_update(&draft, &mut change);
            files::remove(&draft)?;
            if let Some(result) = committed? {
                return Ok(result);
            }

            // Another writer deleted this draft. Wait a random time before retrying, so that the two do not collide
            // again.
            let jitter_ms = getrandom::u32().unwrap_or(0) % (8 << attempt.min(5));
            std::thread::sleep(Duration::from_millis(u64::from(jitter_ms)));
        }
        Err(io::Error::new(ErrorKind::TimedOut, "other posts kept interrupting the update"))
    }

    /// Makes one attempt at an update, through the file `draft`. Returns `None` if another writer deleted the draft.
    fn try_update<T>(
        &self,
        draft: &Path,
        change: &mut impl FnMut(LoadedState) -> (PostsState, T),
    ) -> io::Result<Option<(PostsState, T)>> {
        let mut file = files::create_fresh(draft, 0o600)?;
        self.list_drafts()?.iter().filter(|other| *other != draft).try_for_each(|other| files::remove(other))?;

        let loaded = self.load()?;
        if matches!(loaded, LoadedState::Lost(_)) {
            // Keep a copy of the damaged file, if it exists, for the operator.
            let _ = files::read_regular(&self.state_file(), MAX_BYTES)
                .and_then(|bytes| files::replace(&self.dir.join("state.json.damaged"), &bytes, 0o600));
        }

        let (state, result) = change(loaded);
        file.write_all(&serde_json::to_vec(&VersionedState { format: FORMAT_VERSION, state: &state })?)?;
        file.sync_all()?;
        match std::fs::rename(draft, self.state_file()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            renamed => renamed?,
        }

        if !self.marker_file().exists() {
            File::create(self.marker_file())?;
        }
        files::sync_parent(&self.state_file())?;
        Ok(Some((state, result)))
    }

    /// Waits until no other writer has a draft, or until the drafts have stayed the same for `patience`.
    fn wait_for_other_writers(&self, patience: Duration) -> io::Result<()> {
        let mut waiting_for = Vec::new();
        let mut since = clock::now();
        loop {
            let drafts = self.list_drafts()?;
            if drafts != waiting_for {
                waiting_for = drafts;
                since = clock::now();
            }
            if waiting_for.is_empty() || clock::now().saturating_since(since) >= patience {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn list_drafts(&self) -> io::Result<Vec<PathBuf>> {
        let entries = std::fs::read_dir(&self.dir)?.collect::<io::Result<Vec<_>>>()?;
        let drafts = entries.iter().filter(|entry| entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX));
        Ok(drafts.map(std::fs::DirEntry::path).collect())
    }
}

/// 16 random hexadecimal digits.
pub(crate) fn unique_id() -> io::Result<String> {
    getrandom::u64().map(|id| format!("{id:016x}")).map_err(io::Error::other)
}
