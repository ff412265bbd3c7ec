//! Writes several files so that an interrupted change can be completed, and locks out a second change.
//!
//! The new contents are first saved in `keys/pending-change.json`, which is private because it may hold a new key. Each
//! file is then replaced atomically. After that, `pending-change.json` is stripped of the contents but kept until the
//! daemons have been restarted.

use super::{Failure, io_failure, refusal};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::fs::{File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_config::roster;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::files;
use zeta_bft_host::lock::FileLock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;

const MAX_RECORD_BYTES: u64 = 64 * 1024 * 1024;

/// The new content of one file.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FileWrite {
    pub(super) description: String,
    path: PathBuf,
    mode: u32,
    /// The digest of the file's previous content; `None` if there was no file.
    replaces: Option<String>,
    base64: String,
}

impl FileWrite {
    /// Plans a write of `bytes` to `path`, following symbolic links. If `mode` is world-readable, an existing file
    /// keeps its own mode. A more private `mode` is always applied.
    pub(super) fn new(path: &Path, bytes: &[u8], mode: u32, description: String) -> Result<Self, Failure> {
        let path = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(io_failure("find", path))?;
        let is_public = mode & 0o004 != 0;
        let mode = match path.metadata() {
            Ok(existing) if is_public => existing.mode() & 0o777,
            _ => mode,
        };

        let directory = path.parent().unwrap_or(&path);
        rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)
            .map_err(|error| io_failure("write", &path)(error.into()))?;

        let replaces = read_file_digest(&path)?;
        Ok(Self { description, path, mode, replaces, base64: BASE64.encode(bytes) })
    }
}

/// The digest of a file's content, or `None` if the file does not exist.
fn read_file_digest(path: &Path) -> Result<Option<String>, Failure> {
    match files::read_regular(path, MAX_RECORD_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => Ok(Some(Digest::sha256(&read.map_err(io_failure("read", path))?).to_string())),
    }
}

/// The on-disk record of a change in progress.
#[derive(Serialize, Deserialize)]
pub(super) struct ChangeTransaction {
    /// The command without its flags, such as `rotate-key vera`.
    pub(super) command: String,
    /// The digest of the roster after the change.
    roster: String,
    writes: Vec<FileWrite>,
}

fn pending_change_file(paths: &Paths) -> StoredFile<ChangeTransaction> {
    StoredFile::new(paths.keys().join("pending-change.json")).with_max_bytes(MAX_RECORD_BYTES)
}

/// The file that keeps the warden's old key until the warden runs with the new key.
pub(super) fn previous_warden_key_path(paths: &Paths) -> PathBuf {
    paths.keys().join("warden.pem.previous")
}

/// Takes the lock that allows only one change at a time, until the result is dropped. The lock is on the keys
/// directory, because other users cannot open it and so cannot block a change.
pub fn lock_for_change(paths: &Paths) -> Result<FileLock, Failure> {
    let path = paths.keys();
    let flags = rustix::fs::OFlags::DIRECTORY | rustix::fs::OFlags::CLOEXEC;
    let opened = rustix::fs::open(&path, flags, rustix::fs::Mode::empty());
    let directory = File::from(opened.map_err(|error| io_failure("open", &path)(error.into()))?);
    match FileLock::try_acquire(directory) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(refusal(
            "another zeta-bft command is changing this node",
            "wait for it to finish, or stop it with Ctrl-C; then run this command again",
        )),
        Err(TryLockError::Error(error)) => Err(io_failure("lock", &path)(error)),
    }
}

/// The command of a change that is running or was interrupted, such as `rotate-key vera`.
pub fn unfinished_command(paths: &Paths) -> Result<Option<String>, Failure> {
    Ok(ChangeTransaction::load_interrupted(paths)?.map(|change| change.command))
}

impl ChangeTransaction {
    /// The change that an earlier run left unfinished, unless the operator has replaced the roster since.
    pub(super) fn load_interrupted(paths: &Paths) -> Result<Option<Self>, Failure> {
        let file = pending_change_file(paths);
        let found = match file.read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let problem = format!("{} is damaged: {error}", file.path().display());
                return Err(refusal(problem, "move it aside, then run `zeta-bft apply`"));
            }
            read => read.map_err(io_failure("read", file.path()))?,
        };
        let superseded =
            found.is_written() && roster::read_envelope(&paths.roster())?.digest().to_string() != found.roster;
        Ok(if superseded { None } else { Some(found) })
    }

    /// Whether all files have been written, so that only restarts may remain.
    pub(super) fn is_written(&self) -> bool {
        self.writes.is_empty()
    }

    /// Saves the record of a new change. Refuses if a file has changed since its write was planned.
    pub(super) fn begin(paths: &Paths, command: String, writes: &[FileWrite], roster: Digest) -> Result<Self, Failure> {
        let transaction = Self { command, roster: roster.to_string(), writes: writes.to_vec() };
        let unchanged = |write: &FileWrite| read_file_digest(&write.path).is_ok_and(|found| found == write.replaces);
        if let Some(write) = writes.iter().find(|write| !unchanged(write)) {
            let problem = format!("{} changed while this command was running", write.path.display());
            return Err(refusal(problem, "run the command again"));
        }
        transaction.save(paths)?;
        Ok(transaction)
    }

    fn save(&self, paths: &Paths) -> Result<(), Failure> {
        let file = pending_change_file(paths);
        file.write(self).map_err(io_failure("write", file.path()))
    }

    /// Writes the files that are not written yet. Never overwrites a file that was edited since the change began.
    pub(super) fn write_files(&self, paths: &Paths, print_line: &dyn Fn(&str)) -> Result<(), Failure> {
        let mut remaining = Vec::new();
        for write in &self.writes {
            let bytes = BASE64.decode(write.base64.as_bytes())?;
            let found = read_file_digest(&write.path)?;
            if found == write.replaces {
                remaining.push((write, bytes));
            } else if found != Some(Digest::sha256(&bytes).to_string()) {
                return Err(refusal(
                    format!("{} was edited after `zeta-bft {}` began", write.path.display(), self.command),
                    format!(
                        "to keep the edit, move {} aside and run `zeta-bft apply`",
                        pending_change_file(paths).path().display()
                    ),
                ));
            }
        }

        for (FileWrite { description, path, mode, .. }, bytes) in remaining {
            print_line(description);
            files::replace(path, &bytes, *mode)
                .and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(*mode)))
                .map_err(|error| {
                    let problem = format!("cannot write {}: {error}", path.display());
                    refusal(problem, "fix the cause, then run the same command again to finish the change")
                })?;
        }

        if self.is_written() {
            return Ok(());
        }
        Self { command: self.command.clone(), roster: self.roster.clone(), writes: Vec::new() }.save(paths)
    }

    /// Deletes the record of the change, which marks it as complete.
    pub(super) fn end(paths: &Paths) -> Result<(), Failure> {
        let file = pending_change_file(paths);
        files::remove(file.path()).map_err(io_failure("remove", file.path()))
    }
}
