//! Follows k3s's log file. With `--log FILE`, k3s logs there instead of to the journal.

use crate::log::fatal::read_bounded_line;
use crate::log::{ErrorTally, RunLog};
use crate::settings::pods::PodSettings;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_host::{clock, files};
use zeta_bft_untrusted::strip_controls;

/// Maximum bytes of existing content that are read when the collector starts.
const BACKLOG_BYTES: u64 = 256 * 1024;
/// Maximum bytes of one read: enough for the goroutine stacks after a panic.
const MAX_READ_BYTES: u64 = 8 * 1024 * 1024;

pub(super) struct LogFileFollower {
    path: PathBuf,
    /// The inode and the offset of the first unread byte.
    position: Option<(u64, u64)>,
    tally: ErrorTally,
}

impl LogFileFollower {
    pub(super) fn new(path: PathBuf, pods: PodSettings) -> Self {
        Self { path, position: None, tally: ErrorTally::new(pods) }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Starts a new tally, because k3s has been started again.
    pub(super) fn begin_run(&mut self) {
        self.tally.begin_run();
    }

    /// Adds the file's new lines to the tally, dated by its modification time, and returns the summary of this run's
    /// log. Refuses a symbolic link, because error lines from the link's target would end up in the world-readable
    /// report.
    pub(super) fn read_new_lines(&mut self, uptime: Duration) -> io::Result<RunLog> {
        let mut file = files::open_no_follow(&self.path)?;
        let metadata = file.metadata()?;
        let inode = metadata.ino();
        let size = metadata.len();

        let first_unread = match self.position {
            Some((known_inode, offset)) if known_inode == inode && offset <= size => offset,
            // The file was rotated or truncated, so read it from the start.
            Some(_) => 0,
            None => size.saturating_sub(BACKLOG_BYTES),
        };
        let start = first_unread.max(size.saturating_sub(MAX_READ_BYTES));
        let mut is_fragment = start > 0 && self.position != Some((inode, start));
        let modified = Duration::from_secs(metadata.mtime().try_into().unwrap_or_default());
        let written_at = uptime.saturating_sub(clock::since_unix_epoch().saturating_sub(modified));

        file.seek(SeekFrom::Start(start))?;
        let mut reader = BufReader::new(file.take(size - start));
        let mut line = Vec::new();
        let mut end = size;
        while let Some(is_untruncated) = read_bounded_line(&mut reader, &mut line)? {
            if is_untruncated && !line.ends_with(b"\n") {
                // k3s is still writing this line, so leave it for the next read.
                end -= line.len() as u64;
            } else if is_fragment {
                // Skip the first line, because the read may have begun in its middle.
                is_fragment = false;
            } else {
                let text = strip_controls(&String::from_utf8_lossy(&line));
                self.tally.add_line(text.split(['\n', '\r']).next().unwrap_or_default(), written_at, None);
            }
        }

        self.position = Some((inode, end));
        Ok(self.tally.summary(uptime))
    }
}
