//! Atomic, durable file writes, and reads that cannot block or exhaust memory.
//!
//! * A write goes to a temporary file, which is synced and renamed; then the directory is synced.
//! * The temporary file is always created fresh, so a symbolic link in its place is never followed.
//! * Use [`open_no_follow`] for a path that another user can replace.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Atomically creates a file. Fails with `AlreadyExists` if the path is taken.
pub fn create(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = write_temporary(path, bytes, mode)?;
    // Use a hard link because it fails if `path` exists, whereas a rename would replace the file.
    let linked = std::fs::hard_link(&temporary, path);
    std::fs::remove_file(&temporary)?;
    linked?;
    sync_parent(path)
}

/// Atomically creates or replaces a file. If the write fails, the old file is unchanged.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    std::fs::rename(write_temporary(path, bytes, mode)?, path)?;
    sync_parent(path)
}

/// Like [`replace`], but first creates any missing parent directories.
pub fn replace_with_parents(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    replace(path, bytes, mode)
}

/// Creates a directory and its missing parents with `mode`, less the umask. An existing directory keeps its mode.
pub fn create_directories(path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(mode).create(path)
}

/// Removes a file. A missing file is not an error.
pub fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

/// Opens a regular file for reading, at a path that another user may control.
///
/// # Errors
/// `ELOOP` for a symlink as the last component; `Other` for a pipe, device or directory. Opening a pipe does not block.
pub fn open_no_follow(path: &Path) -> io::Result<File> {
    open_no_follow_with(OpenOptions::new().read(true), path)
}

/// Opens a regular file with `options`. Refuses a symlink as the last component, a pipe, a device or a directory, and
/// never blocks.
pub fn open_no_follow_with(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let flags = rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOFOLLOW;
    let flags = i32::try_from(flags.bits()).map_err(io::Error::other)?;
    let file = options.custom_flags(flags).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("not a regular file")) }
}

/// Reads a regular file of at most `max_bytes`, following symbolic links. Pipes and devices are refused.
pub fn read_regular(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let file = open_nonblocking(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    read_limited(file, max_bytes)
}

/// Reads a regular file as trimmed text, and replaces invalid UTF-8. The error names the file. The size limit is large
/// enough for the socket tables of a busy node.
pub fn read_trimmed(path: impl AsRef<Path>) -> Result<String, String> {
    let path = path.as_ref();
    let bytes = read_regular(path, 16 * 1024 * 1024).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

/// The default size limit, for state files, unit files and other small files.
pub const SMALL_FILE: u64 = 1024 * 1024;

/// Reads a regular file of at most `max_bytes` as UTF-8 text, following symbolic links.
pub fn read_text(path: &Path, max_bytes: u64) -> io::Result<String> {
    String::from_utf8(read_regular(path, max_bytes)?)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "not UTF-8 text"))
}

/// Reads a regular file, or a pipe as in `/dev/stdin` or `<(command)`, of at most `max_bytes`. A pipe that
/// gives no data is an error.
pub fn read_regular_or_pipe(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    if path.metadata()?.is_file() {
        return read_regular(path, max_bytes);
    }
    let bytes = read_limited(open_regular_or_pipe(path)?, max_bytes)?;
    if bytes.is_empty() { Err(io::Error::other("nothing was written to this pipe")) } else { Ok(bytes) }
}

/// Opens a regular file or a pipe, and refuses a device. Opening never blocks; reading blocks only while the pipe has a
/// writer.
pub fn open_regular_or_pipe(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::FileTypeExt as _;
    let file = open_nonblocking(path)?;
    let kind = file.metadata()?.file_type();
    if !kind.is_file() && !kind.is_fifo() {
        return Err(io::Error::other("not a regular file"));
    }
    rustix::fs::fcntl_setfl(&file, rustix::fs::OFlags::empty())?;
    Ok(file)
}

fn open_nonblocking(path: &Path) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Reads a whole file. Fails with [`ErrorKind::FileTooLarge`] above `max_bytes`, instead of truncating.
pub fn read_limited(file: File, max_bytes: u64) -> io::Result<Vec<u8>> {
    use std::io::Read as _;
    let size = file.metadata()?.len();
    let mut bytes = Vec::with_capacity(size.min(64 * 1024) as usize);
    // The size check rejects a huge file without reading it. The limited read covers pipes and growing files.
    if size > max_bytes || file.take(max_bytes + 1).read_to_end(&mut bytes)? as u64 > max_bytes {
        return Err(io::Error::new(
            ErrorKind::FileTooLarge,
            format!("it is larger than the limit of {max_bytes} bytes"),
        ));
    }
    Ok(bytes)
}

/// Syncs the parent directory of `path`, which makes the file's name durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(directory)?.sync_all()
}

/// Creates an empty file, first removing any leftover or symlink at that path.
pub fn create_fresh(path: &Path, mode: u32) -> io::Result<File> {
    remove(path)?;
    OpenOptions::new().read(true).write(true).create_new(true).mode(mode).open(path)
}

/// Writes and syncs `<path>.new`, and returns its path.
fn write_temporary(path: &Path, bytes: &[u8], mode: u32) -> io::Result<PathBuf> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);

    let mut file = create_fresh(&temporary, mode)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if let Err(error) = written {
        // Do not leave a partial file on a full disk.
        let _ = std::fs::remove_file(&temporary);
        return Err(error);
    }
    Ok(temporary)
}

/// Whether the file extension marks a key, a certificate or a kubeconfig. zeta-bft reports an empty file, or moves it
/// aside in a repair, only if it is one of these.
pub fn is_key_or_certificate(path: &Path) -> bool {
    ["crt", "key", "kubeconfig"].iter().any(|wanted| path.extension() == Some(wanted.as_ref()))
}

/// Whether a small file is empty or has only zeros, as a power cut can leave it. Of a valid key, only one byte is read.
pub fn is_empty_or_zeroed(mut file: File) -> bool {
    let mut first = [0];

    io::Read::read(&mut file, &mut first).is_ok()
        && first == [0]
        && read_limited(file, SMALL_FILE).is_ok_and(|rest| rest.iter().all(|byte| *byte == 0))
}

/// Hashes the files' metadata. The hash changes when a file is written, replaced, created or removed, or gets another
/// owner or mode. Symbolic links are followed. The hash is valid only in this process.
pub fn metadata_hash(paths: impl IntoIterator<Item = std::path::PathBuf>) -> u64 {
    use std::hash::{DefaultHasher, Hash as _, Hasher as _};
    use std::os::unix::fs::MetadataExt as _;

    let mut hasher = DefaultHasher::new();
    for path in paths {
        let version = path.metadata().ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
        (path, version).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        (dir, path)
    }

    #[test]
    fn create_never_overwrites_an_existing_file() {
        let (dir, path) = place();
        std::fs::write(dir.path().join("file.new"), "what an interrupted attempt left").unwrap();
        create(&path, b"first", 0o600).unwrap();
        assert_eq!(create(&path, b"second", 0o600).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"first");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn a_symlink_at_the_temporary_path_is_not_followed() {
        let (dir, path) = place();
        let precious = dir.path().join("precious");
        std::fs::write(&precious, "untouched").unwrap();
        for write in [create, replace] {
            std::os::unix::fs::symlink(&precious, dir.path().join("file.new")).unwrap();
            write(&path, b"text", 0o644).unwrap();
            assert!(std::fs::symlink_metadata(&path).unwrap().is_file());
        }
        assert_eq!(std::fs::read(&precious).unwrap(), b"untouched");
    }

    #[test]
    fn open_plain_refuses_anything_but_a_regular_file_without_blocking() {
        let (dir, path) = place();
        std::fs::write(&path, "text").unwrap();
        assert!(open_no_follow(&path).is_ok());
        let link = dir.path().join("link");
        let pipe = dir.path().join("pipe");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        for refused in [&link, &pipe, Path::new("/dev/zero"), dir.path()] {
            assert!(open_no_follow(refused).is_err(), "{}", refused.display());
        }
    }

    #[test]
    fn a_failed_replace_keeps_the_old_file() {
        let (dir, path) = place();
        replace(&path, b"older", 0o644).unwrap();
        std::fs::create_dir(dir.path().join("file.new")).unwrap();
        assert!(replace(&path, b"newer", 0o644).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"older");
    }
}
