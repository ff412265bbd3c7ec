//! Reads from `/proc` which files a tick's processes hold open for writing, and how much they have written.
//!
//! The processes of other users, such as those started by `sudo`, cannot be read.

use super::tree;
use procfs_core::FromRead as _;
use procfs_core::process::Io;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::disks::FileSystemId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId {
    pub device: u64,
    pub inode: u64,
}

#[derive(Clone, Debug)]
pub(super) struct OpenFile {
    /// A link in `/proc`, which also leads to a deleted file.
    pub link: PathBuf,
    pub file_system: FileSystemId,
    /// The bytes that it takes on disk. The holes of a sparse file take none.
    pub bytes: u64,
    /// `None` if the file system does not record when a file was created.
    pub age: Option<Duration>,
}

/// One sample of a tick's open files and written bytes. Its counters include children that have been reaped.
#[derive(Clone, Debug)]
pub(super) struct WriteSample {
    pub at: Timestamp,
    pub files: BTreeMap<FileId, OpenFile>,
    /// The bytes written to storage. Writes to a tmpfs do not count.
    pub bytes_to_storage: u64,
    /// The bytes written to anything, including pipes.
    pub bytes_written: u64,
}

impl WriteSample {
    /// The sample of a tick that has no process yet.
    pub fn empty(at: Timestamp) -> Self {
        Self { at, files: BTreeMap::new(), bytes_to_storage: 0, bytes_written: 0 }
    }

    /// Samples the running tick. It blocks on a hung mount.
    pub fn read() -> Self {
        let mut writes = Self::empty(clock::now());
        for pid in tree::tick_processes() {
            let process = PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero()));
            let links = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
            writes.files.extend(links.filter_map(|link| file_open_for_writing(link.path())));

            if let Ok(io) = Io::from_file(process.join("io")) {
                writes.bytes_to_storage = writes.bytes_to_storage.saturating_add(io.write_bytes);
                writes.bytes_written = writes.bytes_written.saturating_add(io.wchar);
            }
        }
        writes
    }
}

/// Describes the file behind the descriptor `link`, if it is a regular file that is open for writing.
fn file_open_for_writing(link: PathBuf) -> Option<(FileId, OpenFile)> {
    // The link's own mode shows how the file was opened: see proc_pid_fd(5).
    let is_open_for_writing = link.symlink_metadata().ok()?.mode() & 0o200 != 0;
    if !is_open_for_writing {
        return None;
    }
    let file = link.metadata().ok().filter(fs::Metadata::is_file)?;

    let age =
        file.created().ok().and_then(|created| (UNIX_EPOCH + clock::since_unix_epoch()).duration_since(created).ok());
    let id = FileId { device: file.dev(), inode: file.ino() };
    Some((
        id,
        OpenFile { file_system: FileSystemId::of(&link).ok()?, link, bytes: file.blocks().saturating_mul(512), age },
    ))
}
