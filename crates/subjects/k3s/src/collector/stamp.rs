//! Detects changes to files.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A file's timestamps, identity and size. It changes when the file is written or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileStamp([i64; 4], [u64; 3]);

impl FileStamp {
    /// Reads a file's stamp, following symbolic links.
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        let m = std::fs::metadata(path)?;
        Ok(Self([m.mtime(), m.mtime_nsec(), m.ctime(), m.ctime_nsec()], [m.dev(), m.ino(), m.size()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_host::files::read_regular;

    #[test]
    fn replacing_a_file_is_detected_through_a_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let link = dir.path().join("link");
        std::fs::write(&file, "one").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let before = FileStamp::read(&link).unwrap();
        assert_eq!(before, FileStamp::read(&file).unwrap());
        let other = dir.path().join("other");
        std::fs::write(&other, "two").unwrap();
        std::fs::rename(&other, &file).unwrap();
        assert_ne!(before, FileStamp::read(&link).unwrap());
        assert_eq!(read_regular(&link, 3).unwrap(), b"two");
    }

    #[test]
    fn oversized_and_special_files_are_refused_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        for refused in [&pipe, Path::new("/dev/zero"), dir.path(), Path::new("/proc/self/status")] {
            assert!(read_regular(refused, 16).is_err(), "{}", refused.display());
        }
    }
}
