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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_a_child_process_still_shares_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let open = || File::open(dir.path()).unwrap();
        let file = open();
        let _inherited = file.try_clone().unwrap();

        let lock = FileLock::acquire(file).unwrap();
        assert!(matches!(FileLock::try_acquire(open()), Err(TryLockError::WouldBlock)));
        drop(lock);
        FileLock::try_acquire(open()).unwrap();
    }
}
