//! The journal's disk interface. It is small so that tests can inject a failure or a torn write at every call.

use super::JournalError;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_host::lock::FileLock;

/// A journal file, and a temporary file that can replace the journal. The `*_beside` methods act on the temporary file.
pub trait Disk {
    /// Reads the whole file.
    fn read(&mut self) -> io::Result<Vec<u8>>;
    /// The file's size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Writes within or at the end of the file. The data is durable only after [`Disk::sync`].
    fn write_at(&mut self, at: u64, bytes: &[u8]) -> io::Result<()>;
    /// Extends the file to `len` bytes with allocated zeros. May stop part-way on a full disk.
    fn extend(&mut self, len: u64) -> io::Result<()>;
    /// Makes everything written durable.
    fn sync(&mut self) -> io::Result<()>;
    /// Creates the temporary file with `bytes`, padded to `len`. Removes the file on failure.
    fn write_beside(&mut self, bytes: &[u8], len: u64) -> io::Result<()>;
    /// Syncs the temporary file to disk.
    fn sync_beside(&mut self) -> io::Result<()>;
    /// Renames the temporary file over the journal.
    fn rename_beside(&mut self) -> io::Result<()>;
    /// Syncs the directory, which makes the rename durable.
    fn sync_folder(&mut self) -> io::Result<()>;
}

/// A journal on a real disk, locked through a separate `.lock` file that survives compaction. Symlinks are not
/// followed: the warden's user owns the directory and could plant a symlink to redirect the writes of `init`, which
/// runs as root.
#[derive(Debug)]
pub struct FileDisk {
    path: PathBuf,
    file: Option<File>,
    temp_file: Option<File>,
    _lock: FileLock,
}

impl FileDisk {
    /// Takes the lock, or fails with [`JournalError::InUse`]. The journal file need not exist.
    pub(super) fn lock(path: &Path) -> Result<Self, JournalError> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = files::open_no_follow_with(&mut options, &path.with_added_extension("lock"))
            .map_err(super::io_error("lock"))?;
        match FileLock::try_acquire(file) {
            Ok(lock) => Ok(Self { path: path.to_owned(), file: None, temp_file: None, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(JournalError::InUse { path: path.to_owned() }),
            Err(TryLockError::Error(source)) => Err(JournalError::Io { doing: "lock", source }),
        }
    }

    pub(super) fn duplicate_descriptor(&self) -> Option<File> {
        self.file.as_ref()?.try_clone().ok()
    }

    pub(super) fn exists(&self) -> Result<bool, JournalError> {
        self.path.try_exists().map_err(super::io_error("look for"))
    }

    /// Tests for free space by creating and removing a file of `len` bytes.
    pub(super) fn probe_free_space(&mut self, len: u64) -> io::Result<()> {
        self.write_beside(&[], len)?;
        self.temp_file = None;
        std::fs::remove_file(self.path.with_added_extension("new"))
    }

    fn open_if_needed(&mut self) -> io::Result<&mut File> {
        if self.file.is_none() {
            self.file = Some(files::open_no_follow_with(OpenOptions::new().read(true).write(true), &self.path)?);
        }
        self.file.as_mut().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for FileDisk {
    fn read(&mut self) -> io::Result<Vec<u8>> {
        let file = self.open_if_needed()?;
        let mut bytes = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn size(&self) -> io::Result<u64> {
        match &self.file {
            Some(file) => Ok(file.metadata()?.len()),
            None => Ok(self.path.metadata()?.len()),
        }
    }

    fn write_at(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.open_if_needed()?.write_all_at(bytes, at)
    }

    fn extend(&mut self, len: u64) -> io::Result<()> {
        grow_with_zeros(self.open_if_needed()?, len)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.open_if_needed()?.sync_data()
    }

    fn write_beside(&mut self, bytes: &[u8], len: u64) -> io::Result<()> {
        let path = self.path.with_added_extension("new");
        let file = files::create_fresh(&path, 0o600)?;
        disable_copy_on_write(&file);
        let written = file.write_all_at(bytes, 0).and_then(|()| grow_with_zeros(&file, len));
        if let Err(error) = written {
            // Free the space that the partial file took.
            let _ = std::fs::remove_file(&path);
            return Err(error);
        }
        self.temp_file = Some(file);
        Ok(())
    }

    fn sync_beside(&mut self) -> io::Result<()> {
        self.temp_file.as_ref().ok_or(io::ErrorKind::NotFound)?.sync_data()
    }

    fn rename_beside(&mut self) -> io::Result<()> {
        std::fs::rename(self.path.with_added_extension("new"), &self.path)?;
        self.file = self.temp_file.take();
        Ok(())
    }

    fn sync_folder(&mut self) -> io::Result<()> {
        files::sync_parent(&self.path)
    }
}

/// Grows the file to `len` bytes by allocating blocks and writing zeros to them. Appending a record then only
/// overwrites existing blocks and needs no metadata update, so syncs are fast and cannot fail for lack of space.
fn grow_with_zeros(file: &File, len: u64) -> io::Result<()> {
    let mut offset = file.metadata()?.len();
    if offset >= len {
        return Ok(());
    }
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, offset, len - offset) {
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
        Err(error) => return Err(error.into()),
    }
    let zeros = [0; 64 * 1024];
    while offset < len {
        let chunk_len = zeros.len().min(usize::try_from(len - offset).unwrap_or(usize::MAX));
        file.write_all_at(&zeros[..chunk_len], offset)?;
        offset += chunk_len as u64;
    }
    Ok(())
}

/// Disables copy-on-write for `file`, which must be empty. Otherwise btrfs would need new blocks for every overwrite,
/// and fail on a full disk. Errors are ignored, because other file systems lack this flag.
fn disable_copy_on_write(file: &File) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
}
