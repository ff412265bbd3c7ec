//! An exclusive file lock that ends when it is dropped.

use std::fs::{File, TryLockError};

/// A flock(2) lock on a file or directory.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks `file`, and waits while the lock is taken.
    pub fn acquire(file: File) -> std::io::Result<Self> {
        file.lock()?;
        Ok(Self(file))
    }

    /// Locks `file` without waiting.
    ///
    /// # Errors
    /// `WouldBlock` if the lock is taken.
    #[expect(clippy::disallowed_methods, reason = "`drop` unlocks the file")]
    pub fn try_acquire(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for FileLock {
    /// Unlocks the file. Closing it is not enough: a child process that has not yet called `exec` shares it.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
