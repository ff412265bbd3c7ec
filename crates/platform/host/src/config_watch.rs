//! Detects that the configuration may have changed. It compares only metadata, because even an idle daemon polls.

use crate::clock;
use crate::paths::{Paths, last_valid_config_path, root_policy_path};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;
use zeta_bft_policy::types::Timestamp;

pub const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// How long a stamp lasts. The files' metadata does not show everything, such as the mode of a parent directory.
const MAX_AGE: Duration = Duration::from_secs(30);

/// The files that decide which configuration is in force, sorted.
pub fn input_files(paths: &Paths) -> Vec<PathBuf> {
    let mut inputs = vec![paths.roster(), last_valid_config_path(paths), paths.conf_d(), PathBuf::from("/etc/passwd")];
    for directory in [paths.config(), &paths.conf_d()] {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        inputs.extend(entries.filter(|path| path.extension().is_some_and(|extension| extension == "toml")));
    }
    inputs.sort();
    inputs
}

/// A fingerprint of the configuration files' metadata. Equal stamps mean that nothing has changed. Take a stamp before
/// reading the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigStamp {
    metadata_hash: u64,
    expires: Timestamp,
}

impl ConfigStamp {
    /// Takes a stamp of the files as they are now. It reads the disk, so it may block.
    pub fn capture(paths: &Paths) -> Self {
        let files = input_files(paths).into_iter().chain([paths.config().to_owned(), root_policy_path(paths)]);
        Self { metadata_hash: crate::files::metadata_hash(files), expires: clock::now().next_multiple_of(MAX_AGE) }
    }
}

/// Reports possible changes. One thread polls for them, which takes a single wake-up each time.
#[derive(Debug)]
pub struct ConfigChanges(mpsc::Receiver<()>);

impl ConfigChanges {
    /// Starts a thread that takes a stamp of the configuration files every [`POLL_INTERVAL`], and reports each stamp
    /// that differs from the previous one.
    pub fn watch(paths: Paths) -> Self {
        let (sender, receiver) = mpsc::channel(1);
        let poll = move || {
            let mut last = None;
            while !sender.is_closed() {
                std::thread::sleep(POLL_INTERVAL);
                let stamp = ConfigStamp::capture(&paths);
                if last.replace(stamp) != Some(stamp) {
                    // If the channel is full, a change is waiting already.
                    let _ = sender.try_send(());
                }
            }
        };

        // Without the thread, `next` reports a change at every poll.
        let _ = std::thread::Builder::new().name("config".into()).spawn(poll);
        Self(receiver)
    }

    /// Waits until the configuration may have changed.
    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_stamp_follows_edits_and_new_files_but_not_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        fs::create_dir_all(paths.conf_d()).unwrap();
        let changes_stamp = |file: PathBuf, text| {
            let before = ConfigStamp::capture(&paths);
            fs::write(file, text).unwrap();
            ConfigStamp::capture(&paths).metadata_hash != before.metadata_hash
        };

        assert!(changes_stamp(paths.node_toml(), "f = 1"));
        assert!(changes_stamp(paths.node_toml(), "f = 10"));
        assert!(changes_stamp(paths.conf_d().join("new.toml"), ""));
        assert!(!changes_stamp(dir.path().join("other"), ""));
    }
}
