//! JSON files that one daemon publishes in its runtime directory, and that other processes poll.
//!
//! The writer may be faulty or gone, so every reader applies the same rules:
//!
//! * **Type.** Only a regular file is read. A symbolic link is not followed, and a pipe does not block.
//! * **Size.** A file above its limit is rejected whole.
//! * **Owner.** Only the daemon's user can write to its runtime directory, and the content deserves no more trust than
//!   that user. With [`PolledFile::owned_by`], the file's own owner and mode are checked too.
//! * **Age.** [`Dated`] content is rejected once it is too old, and while it is dated in the future.

use crate::{clock, files};
use rustix::fs::XattrFlags;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io::{self, ErrorKind, Write as _};
use std::marker::PhantomData;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_policy::types::Timestamp;

const PUBLIC_MODE: u32 = 0o644;
const PRIVATE_MODE: u32 = 0o600;

/// Why a reader ignores a file.
#[derive(Debug)]
pub enum PolledFileError {
    Missing,
    Unreadable(io::Error),
    WrongOwner { uid: u32 },
    WritableByOthers { mode: u32 },
    TooLarge,
    Malformed(serde_json::Error),
    Stale { age: Duration },
    InFuture { ahead: Duration },
}

impl From<io::Error> for PolledFileError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Self::Missing,
            ErrorKind::FileTooLarge => Self::TooLarge,
            _ => Self::Unreadable(error),
        }
    }
}

/// Content that expires unless its writer renews it.
pub trait Dated {
    const MAX_AGE: Duration;

    /// When the content was produced, on `CLOCK_BOOTTIME`.
    fn date(&self) -> Timestamp;

    /// Checks the content's age at `now`, which must be read from the clock after the content was read.
    fn check_age(&self, now: Timestamp) -> Result<(), PolledFileError> {
        match self.date().age_at(now) {
            Some(age) if age <= Self::MAX_AGE => Ok(()),
            Some(age) => Err(PolledFileError::Stale { age }),
            None => Err(PolledFileError::InFuture { ahead: self.date().saturating_since(now) }),
        }
    }
}

/// The path and limits of a file that holds one `T`. All reads and writes are synchronous.
#[derive(Clone, Debug)]
pub struct PolledFile<T> {
    path: PathBuf,
    max_bytes: u64,
    owner: Option<u32>,
    mode: u32,
    /// The users who may read the file although its mode forbids that.
    readers: BTreeSet<u32>,
    content: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> PolledFile<T> {
    pub fn new(path: impl Into<PathBuf>, max_bytes: u64) -> Self {
        Self {
            path: path.into(),
            max_bytes,
            owner: None,
            mode: PUBLIC_MODE,
            readers: BTreeSet::new(),
            content: PhantomData,
        }
    }

    /// Accepts the file only if `uid` owns it and no other user can write it.
    #[must_use]
    pub fn owned_by(self, uid: u32) -> Self {
        Self { owner: Some(uid), ..self }
    }

    /// Lets only the writer's user and root read the file.
    #[must_use]
    pub fn private(self) -> Self {
        Self { mode: PRIVATE_MODE, ..self }
    }

    /// Lets only the writer's user, root and `uids` read the file. This needs a file system with ACLs, such as tmpfs.
    #[must_use]
    pub fn with_extra_readers(self, uids: impl IntoIterator<Item = u32>) -> Self {
        Self { readers: uids.into_iter().collect(), ..self.private() }
    }

    /// Writes `public`, and beside it the `whole` content for `readers`, if that differs.
    pub fn write_with_private_copy(&self, public: &T, whole: &T, readers: Vec<u32>) -> io::Result<()>
    where
        T: PartialEq,
    {
        let copy = self.private_copy().with_extra_readers(readers);
        if public == whole || copy.write(whole).is_err() {
            copy.remove()?;
        }
        self.write(public)
    }

    /// Reads the private copy if there is one that this user may read, or else the public file.
    pub fn read_fullest(&self) -> Result<T, PolledFileError> {
        self.private_copy().read().or_else(|_| self.read())
    }

    fn private_copy(&self) -> Self {
        Self { owner: self.owner, ..Self::new(self.path.with_added_extension("private"), self.max_bytes) }
    }

    /// Replaces the file atomically. It is not synced to disk, because it is useless after a reboot.
    pub fn write(&self, content: &T) -> io::Result<()> {
        let bytes = serde_json::to_vec(content)?;
        let temporary = self.path.with_added_extension("new");

        let written = self.write_new_file(&temporary, &bytes).and_then(|()| std::fs::rename(&temporary, &self.path));
        if written.is_err() {
            // Do not leave a partial file on a full disk.
            let _ = files::remove(&temporary);
        }
        written
    }

    /// Removes the file. A missing file is not an error.
    pub fn remove(&self) -> io::Result<()> {
        files::remove(&self.path)
    }

    /// Removes what [`Self::write_with_private_copy`] has written.
    pub fn remove_with_private_copy(&self) -> io::Result<()> {
        self.private_copy().remove().and(self.remove())
    }

    /// Reads the content, whatever its age.
    pub fn read(&self) -> Result<T, PolledFileError> {
        serde_json::from_slice(&self.read_bytes()?).map_err(PolledFileError::Malformed)
    }

    /// Reads the content, and checks its age.
    pub fn read_fresh(&self) -> Result<T, PolledFileError>
    where
        T: Dated,
    {
        let content = self.read()?;
        content.check_age(clock::now())?;
        Ok(content)
    }

    /// Reads the file after checking its type, owner and size. The caller parses the bytes.
    pub fn read_bytes(&self) -> Result<Vec<u8>, PolledFileError> {
        let file = files::open_no_follow(&self.path)?;

        if let Some(owner) = self.owner {
            let metadata = file.metadata()?;
            if metadata.uid() != owner {
                return Err(PolledFileError::WrongOwner { uid: metadata.uid() });
            }
            if metadata.mode() & 0o022 != 0 {
                return Err(PolledFileError::WritableByOthers { mode: metadata.mode() & 0o7777 });
            }
        }

        Ok(files::read_limited(file, self.max_bytes)?)
    }

    /// Creates `path` with this file's mode, lets the extra readers read it, and writes `bytes`.
    fn write_new_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut file = files::create_fresh(path, self.mode)?;
        // A unit that the operator wrote may have a strict umask, and the readers are other users.
        file.set_permissions(Permissions::from_mode(self.mode))?;
        if !self.readers.is_empty() {
            rustix::fs::fsetxattr(
                &file,
                "system.posix_acl_access",
                &acl_for_readers(&self.readers),
                XattrFlags::empty(),
            )?;
        }
        file.write_all(bytes)
    }
}

/// Encodes the ACL `u::rw,u:UID:r,g::-,m::r,o::-` in the format of Linux's `posix_acl_xattr.h`. An ACL is needed
/// because a writer without privileges cannot give its file to another user's group.
fn acl_for_readers(uids: &BTreeSet<u32>) -> Vec<u8> {
    const VERSION: u32 = 2;
    const NO_ID: u32 = u32::MAX;
    // Each entry has a tag, permissions and an id: the owner, the readers, the group, the mask and the others.
    let readers = uids.iter().map(|uid| (2_u16, 4_u16, *uid));
    let entries = [(1, 6, NO_ID)].into_iter().chain(readers).chain([(4, 0, NO_ID), (16, 4, NO_ID), (32, 0, NO_ID)]);

    let mut acl = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        acl.extend(tag.to_le_bytes());
        acl.extend(permissions.to_le_bytes());
        acl.extend(id.to_le_bytes());
    }
    acl
}

#[cfg(test)]
mod tests;
