//! Tells when the configuration may have changed. It compares metadata only, because an idle daemon asks all the time.

use crate::clock;
use crate::paths::{Paths, last_valid_config, root_policy};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;
use zeta_bft_policy::types::Timestamp;

pub const POLL: Duration = Duration::from_secs(4);
/// How long a stamp lasts. The files' metadata does not show everything, such as the mode of a parent directory.
const MAX_AGE: Duration = Duration::from_secs(30);

/// The files that decide which configuration is in force, sorted.
pub fn inputs(paths: &Paths) -> Vec<PathBuf> {
    let mut inputs = vec![paths.roster(), last_valid_config(paths), paths.conf_d(), PathBuf::from("/etc/passwd")];
    for directory in [paths.config(), &paths.conf_d()] {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        inputs.extend(entries.filter(|path| path.extension().is_some_and(|extension| extension == "toml")));
    }
    inputs.sort();
    inputs
}

/// Equal stamps mean that nothing has changed. Take one before reading the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    files: u64,
    expires: Timestamp,
}

impl Stamp {
    /// Reads the disk, so it may block.
    pub fn take(paths: &Paths) -> Self {
        let files = inputs(paths).into_iter().chain([paths.config().to_owned(), root_policy(paths)]);
        Self { files: crate::files::stamp(files), expires: clock::now().next_multiple_of(MAX_AGE) }
    }
}

/// Reports possible changes. One thread polls for them, which takes a single wake-up each time.
#[derive(Debug)]
pub struct Changes(mpsc::Receiver<()>);

impl Changes {
    pub fn watch(paths: Paths) -> Self {
        let (sender, receiver) = mpsc::channel(1);
        let poll = move || {
            let mut last = None;
            while !sender.is_closed() {
                std::thread::sleep(POLL);
                let stamp = Stamp::take(&paths);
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

    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            tokio::time::sleep(POLL).await;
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
            let before = Stamp::take(&paths);
            fs::write(file, text).unwrap();
            Stamp::take(&paths).files != before.files
        };

        assert!(changes_stamp(paths.node_toml(), "f = 1"));
        assert!(changes_stamp(paths.node_toml(), "f = 10"));
        assert!(changes_stamp(paths.conf_d().join("new.toml"), ""));
        assert!(!changes_stamp(dir.path().join("other"), ""));
    }
}
