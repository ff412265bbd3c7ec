//! JSON files that hold state across restarts and reboots.
//!
//! A write is atomic and synced to disk. A read takes only a regular file, and rejects one above its size limit whole.
//! The caller decides what a missing or damaged file means. For status that other daemons read, see [`crate::polled`].

use crate::files;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::Permissions;
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The path and format of a file that holds one `T`. All reads and writes are synchronous.
#[derive(Clone, Debug)]
pub struct StoredFile<T> {
    path: PathBuf,
    max_bytes: u64,
    follows_link: bool,
    is_public: bool,
    is_pretty: bool,
    content: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> StoredFile<T> {
    /// A file of compact JSON with mode 0600, which is read up to [`files::SMALL_FILE`] bytes.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let max_bytes = files::SMALL_FILE;
        Self { path, max_bytes, follows_link: true, is_public: false, is_pretty: false, content: PhantomData }
    }

    #[must_use]
    pub fn with_max_bytes(self, max_bytes: u64) -> Self {
        Self { max_bytes, ..self }
    }

    /// Refuses to read through a symbolic link in the file's place.
    #[must_use]
    pub fn no_follow(self) -> Self {
        Self { follows_link: false, ..self }
    }

    /// Lets all users read the file, whatever the writer's umask is.
    #[must_use]
    pub fn public(self) -> Self {
        Self { is_public: true, ..self }
    }

    /// Indents the JSON.
    #[must_use]
    pub fn pretty(self) -> Self {
        Self { is_pretty: true, ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads and parses the file.
    ///
    /// # Errors
    /// `NotFound` if the file is missing, `FileTooLarge` above the limit, and `InvalidData` if it holds no `T`.
    pub fn read(&self) -> io::Result<T> {
        let bytes = if self.follows_link {
            files::read_regular(&self.path, self.max_bytes)?
        } else {
            files::read_limited(files::open_no_follow(&self.path)?, self.max_bytes)?
        };
        serde_json::from_slice(&bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }

    /// Creates or replaces the file. Its directory must exist.
    pub fn write(&self, content: &T) -> io::Result<()> {
        let bytes = if self.is_pretty { serde_json::to_vec_pretty(content)? } else { serde_json::to_vec(content)? };
        if !self.is_public {
            return files::replace(&self.path, &bytes, 0o600);
        }

        files::replace(&self.path, &bytes, 0o644)?;
        std::fs::set_permissions(&self.path, Permissions::from_mode(0o644))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn numbers(directory: &tempfile::TempDir) -> StoredFile<Vec<u8>> {
        StoredFile::new(directory.path().join("numbers.json"))
    }

    #[test]
    fn a_file_is_compact_and_private_unless_it_is_declared_otherwise() {
        let directory = tempfile::tempdir().unwrap();
        let written = |file: StoredFile<Vec<u8>>| {
            file.write(&vec![1, 2]).unwrap();
            assert_eq!(file.read().unwrap(), [1, 2]);
            (fs::read_to_string(file.path()).unwrap(), file.path().metadata().unwrap().permissions().mode() & 0o7777)
        };

        assert_eq!(written(numbers(&directory)), ("[1,2]".to_owned(), 0o600));
        assert_eq!(written(numbers(&directory).public()), ("[1,2]".to_owned(), 0o644));
        assert_eq!(written(numbers(&directory).pretty()), ("[\n  1,\n  2\n]".to_owned(), 0o600));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn missing_damaged_and_oversized_files_are_told_apart() {
        let directory = tempfile::tempdir().unwrap();
        let file = numbers(&directory).with_max_bytes(5);
        assert_eq!(file.read().unwrap_err().kind(), ErrorKind::NotFound);

        for (text, kind) in [
            ("", ErrorKind::InvalidData),
            ("[1,", ErrorKind::InvalidData),
            ("{}", ErrorKind::InvalidData),
            ("[1,22]", ErrorKind::FileTooLarge),
        ] {
            fs::write(file.path(), text).unwrap();
            assert_eq!(file.read().unwrap_err().kind(), kind, "{text}");
        }
    }

    #[test]
    fn a_link_is_followed_unless_that_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = numbers(&directory);
        fs::write(directory.path().join("target"), "[7]").unwrap();
        std::os::unix::fs::symlink("target", file.path()).unwrap();

        assert_eq!(file.read().unwrap(), [7]);
        assert!(file.no_follow().read().is_err());
    }
}
