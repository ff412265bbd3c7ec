//! Moves or copies a file or directory to a new name beside it, without following symbolic links.
//!
//! * Nothing is deleted or overwritten: the new name ends in `.aside-` and a timestamp.
//! * The resolved path must pass the same checks as a path in the configuration (module [`mod@never`]).
//! * Given k3s's `agent` directory, a move renames only the empty keys, certificates and kubeconfigs in it
//!   ([`directory`]).
//! * A directory's copy lacks links and special files, and only root can read it. A failed copy is removed.

use super::RungError;
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, ResolveFlags};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_host::clock;
use zeta_bft_policy::never::{self, AllowedDirectories, AsideMode};

mod directory;

/// Flags for opening the source. `NONBLOCK` is set because opening a FIFO put in the file's place would block forever.
const READ_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
/// Flags that create a new file, and fail if the name exists.
const CREATE_FLAGS: OFlags =
    OFlags::WRONLY.union(OFlags::CREATE).union(OFlags::EXCL).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A function that moves or copies a file within one directory. Its arguments are the directory, the old name and the
/// new name.
pub type MoveOrCopy = fn(BorrowedFd<'_>, &OsStr, &OsStr) -> io::Result<()>;

/// Renames a file or directory. Refuses a symbolic link.
pub fn move_file(directory: BorrowedFd<'_>, from: &OsStr, to: &OsStr) -> io::Result<()> {
    let stat = fs::statat(directory, from, AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(stat.st_mode).is_symlink() {
        return Err(io::Error::other("it is a symbolic link"));
    }
    // A link that is swapped in after the check is harmless, because a rename moves the link and not its target.
    Ok(fs::renameat(directory, from, directory, to)?)
}

/// Copies a regular file to a new name. Refuses other file types, and never overwrites.
pub fn copy_file(directory: BorrowedFd<'_>, from: &OsStr, to: &OsStr) -> io::Result<()> {
    let mut source = File::from(fs::openat(directory, from, READ_FLAGS, Mode::empty()).map_err(explain_open_error)?);
    let meta = source.metadata()?;
    if !meta.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mode = Mode::from_raw_mode(meta.mode() & 0o777);
    let mut target = File::from(fs::openat(directory, to, CREATE_FLAGS, mode)?);
    io::copy(&mut source, &mut target)?;
    target.sync_all()
}

/// Adds an explanation to `ELOOP`, whose standard message does not say that a symbolic link was refused.
fn explain_open_error(error: rustix::io::Errno) -> io::Error {
    match error {
        rustix::io::Errno::LOOP => io::Error::other("the path contains a symbolic link; use a bind mount instead"),
        error => error.into(),
    }
}

/// A file to move or copy, held as an open directory and a name in it.
///
/// The owner of a parent directory can swap that directory at any time. So the file's directory is opened once without
/// following links, its real path is read from the kernel, and all operations use that descriptor.
#[derive(Debug)]
pub struct AsideTarget {
    directory: OwnedFd,
    name: OsString,
    /// The resolved path.
    real: PathBuf,
}

impl AsideTarget {
    /// Opens the parent directory of `path`. `path` must resolve to a location below one of `directories`.
    ///
    /// # Errors
    /// [`RungError::Aside`] if the path cannot be opened or contains a link, or [`RungError::Outside`] if it is not
    /// below one of `directories`.
    pub fn open(directories: &[PathBuf], path: &Path) -> Result<Self, RungError> {
        Self::open_allowing_whole_directory(directories, None, path)
    }

    /// Like [`Self::open`], but also accepts a `path` that equals `whole_directory`, a directory that may itself be the
    /// target.
    fn open_allowing_whole_directory(
        directories: &[PathBuf],
        whole_directory: Option<&Path>,
        path: &Path,
    ) -> Result<Self, RungError> {
        let failed = |source| RungError::Aside { path: path.to_owned(), source };
        let outside = || {
            let allowed =
                directories.iter().map(|directory| directory.display().to_string()).collect::<Vec<_>>().join(", ");
            RungError::Outside { path: path.to_owned(), allowed }
        };
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Err(outside()) };

        let no_links = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = fs::openat2(fs::CWD, parent, flags, Mode::empty(), no_links)
            .map_err(|error| failed(explain_open_error(error)))?;
        let real = std::fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).map_err(failed)?.join(name);

        let is_below = directories.iter().any(|directory| real.starts_with(directory) && real != *directory);
        if !is_below && whole_directory != Some(&*real) {
            return Err(outside());
        }
        Ok(Self { directory, name: name.to_owned(), real })
    }

    /// The resolved path.
    pub fn real(&self) -> &Path {
        &self.real
    }

    /// Moves or copies the file to its `.aside-` name. Returns `OLD -> NEW`.
    pub fn put(&self, move_or_copy: MoveOrCopy) -> Result<String, RungError> {
        let name = unused_aside_name(&self.directory, &self.name, clock::unix_ms());
        move_or_copy(self.directory.as_fd(), &self.name, &name).map_err(|source| self.aside_error(source))?;
        Ok(format!("{} -> {}", self.real.display(), self.real.with_file_name(name).display()))
    }

    fn is_directory(&self) -> Result<bool, RungError> {
        let stat = fs::statat(&self.directory, &self.name, AtFlags::SYMLINK_NOFOLLOW);
        let stat = stat.map_err(|error| self.aside_error(error.into()))?;
        Ok(FileType::from_raw_mode(stat.st_mode).is_dir())
    }

    fn aside_error(&self, source: io::Error) -> RungError {
        RungError::Aside { path: self.real.clone(), source }
    }
}

/// Appends `.aside-` and the time to `name`. If `directory` already has that name, the next free millisecond is used.
fn unused_aside_name(directory: impl AsFd, name: &OsStr, mut unix_ms: u64) -> OsString {
    loop {
        let mut aside_name = name.to_owned();
        aside_name.push(format!(".aside-{unix_ms}"));
        if fs::statat(&directory, &aside_name, AtFlags::SYMLINK_NOFOLLOW).is_err() {
            return aside_name;
        }
        unix_ms += 1;
    }
}

/// Runs a `move-aside` or `copy-aside` step. `path` is resolved first, and the result must pass the same checks as a
/// path in the configuration. A move of a directory within k3s's `agent` directory moves only the empty credentials in
/// it.
pub(super) fn put_aside(allowed: AllowedDirectories<'_>, path: &str, mode: AsideMode) -> Result<String, RungError> {
    let target = open_allowed_target(allowed, path, mode)?;
    match (mode, target.is_directory()?) {
        (AsideMode::Copy, true) => directory::copy(&target),
        (AsideMode::Copy, false) => target.put(copy_file),
        (AsideMode::Move, true) if target.real().starts_with(allowed.whole(mode)) => {
            directory::move_empty_credentials(&target)
        }
        (AsideMode::Move, _) => target.put(move_file),
    }
}

/// Opens `path`, and checks that a step may move or copy the file that it resolves to.
fn open_allowed_target(allowed: AllowedDirectories<'_>, path: &str, mode: AsideMode) -> Result<AsideTarget, RungError> {
    let target =
        AsideTarget::open_allowing_whole_directory(&allowed.folders(mode), Some(&allowed.whole(mode)), path.as_ref())?;
    let real = target.real().to_string_lossy();
    never::check_aside_path(&real, mode, allowed).map_err(|why| RungError::Never {
        path: path.into(),
        real: real.clone().into_owned(),
        why,
    })?;
    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    /// A temporary directory with `state/sub/file` and `elsewhere/file`. Neither path contains a link.
    struct Files {
        _dir: tempfile::TempDir,
        state: PathBuf,
        elsewhere: PathBuf,
    }

    impl Files {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let real = dir.path().canonicalize().unwrap();
            let state = real.join("state");
            let elsewhere = real.join("elsewhere");
            std::fs::create_dir_all(state.join("sub")).unwrap();
            std::fs::create_dir(&elsewhere).unwrap();
            std::fs::write(state.join("sub/file"), "ours").unwrap();
            std::fs::write(elsewhere.join("file"), "not ours").unwrap();
            Self { _dir: dir, state, elsewhere }
        }

        fn aside(&self, path: &str) -> Vec<Result<String, RungError>> {
            let path = self.state.join(path).display().to_string();
            let grounds = AllowedDirectories { state: &self.state, k3s: &self.state.join("k3s") };
            [AsideMode::Copy, AsideMode::Move].map(|how| put_aside(grounds, &path, how)).into()
        }

        fn names(directory: &Path) -> Vec<String> {
            let names = std::fs::read_dir(directory).unwrap();
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
        }

        fn nothing_is_touched(&self) {
            assert_eq!(Self::names(&self.elsewhere), ["file"]);
            assert_eq!(std::fs::read(self.elsewhere.join("file")).unwrap(), b"not ours");
        }
    }

    #[test]
    fn a_name_from_the_same_millisecond_is_not_used_again() {
        let files = Files::new();
        let directory = File::open(&files.state).unwrap();

        for expected in ["key.aside-7", "key.aside-8", "key.aside-9"] {
            assert_eq!(unused_aside_name(&directory, "key".as_ref(), 7), expected);
            std::fs::write(files.state.join(expected), "").unwrap();
        }
    }

    #[test]
    fn a_file_is_copied_and_moved_within_its_directory() {
        let files = Files::new();
        let said: Vec<_> = files.aside("sub/file").into_iter().map(Result::unwrap).collect();
        assert!(said.iter().all(|said| said.contains("sub/file -> ") && said.contains("sub/file.aside-")), "{said:?}");
        assert!(!files.state.join("sub/file").exists());
    }

    #[test]
    fn a_state_directory_is_copied_and_moved_whole() {
        let files = Files::new();
        std::fs::write(files.state.join("sub/empty.key"), "").unwrap();
        let said: Vec<_> = files.aside("sub").into_iter().map(Result::unwrap).collect();
        assert!(said[0].contains("2 files"), "{said:?}");
        assert!(!files.state.join("sub").exists(), "{said:?}");
        assert_eq!(Files::names(&files.state).iter().filter(|name| name.starts_with("sub.aside-")).count(), 2);
    }

    #[test]
    fn a_top_level_directory_is_accepted_as_the_target_only_if_explicitly_allowed() {
        let files = Files::new();
        let open = |whole, path: &Path| {
            AsideTarget::open_allowing_whole_directory(std::slice::from_ref(&files.state), whole, path)
        };
        for whole in [None, Some(&*files.state)] {
            assert!(matches!(open(whole, &files.elsewhere), Err(RungError::Outside { .. })));
        }
        assert!(matches!(open(None, &files.state), Err(RungError::Outside { .. })));
        assert!(matches!(open(Some(&files.elsewhere), &files.state), Err(RungError::Outside { .. })));
        assert!(open(Some(&files.elsewhere), &files.elsewhere).unwrap().is_directory().unwrap());
        let inside = files.elsewhere.join("file");
        assert!(matches!(open(Some(&files.elsewhere), &inside), Err(RungError::Outside { .. })));
    }

    #[test]
    fn a_symlink_in_the_path_is_refused_wherever_it_points() {
        let files = Files::new();
        symlink(&files.elsewhere, files.state.join("out")).unwrap();
        symlink("sub", files.state.join("in")).unwrap();
        symlink("/proc/self/root", files.state.join("magic")).unwrap();
        for path in ["out/file".to_owned(), "in/file".into(), format!("magic{}/sub/file", files.state.display())] {
            for refused in files.aside(&path) {
                let error = refused.unwrap_err();
                assert!(
                    matches!(error, RungError::Aside { .. }) && error.to_string().contains("symbolic link"),
                    "{error}"
                );
            }
        }
        files.nothing_is_touched();
        assert_eq!(Files::names(&files.state.join("sub")), ["file"]);
    }

    #[test]
    fn a_symlink_is_neither_moved_nor_copied() {
        let files = Files::new();
        symlink(files.elsewhere.join("file"), files.state.join("sub/link")).unwrap();
        for refused in files.aside("sub/link") {
            let error = refused.unwrap_err();
            assert!(error.to_string().contains("symbolic link"), "{error}");
        }
        assert!(files.state.join("sub/link").is_symlink());
        files.nothing_is_touched();
    }

    #[test]
    fn swapping_the_directory_after_the_check_does_not_redirect_the_step() {
        for put in [copy_file as MoveOrCopy, move_file] {
            let files = Files::new();
            let path = files.state.join("sub/file");
            let place = AsideTarget::open(std::slice::from_ref(&files.state), &path).unwrap();
            std::fs::rename(files.state.join("sub"), files.state.join("away")).unwrap();
            symlink(&files.elsewhere, files.state.join("sub")).unwrap();
            place.put(put).unwrap();
            files.nothing_is_touched();
            assert!(Files::names(&files.state.join("away")).iter().any(|name| name.starts_with("file.aside-")));
        }
    }

    #[test]
    fn dot_dot_cannot_reach_a_forbidden_path() {
        let files = Files::new();
        std::fs::create_dir(files.state.join("warden")).unwrap();
        std::fs::write(files.state.join("warden/warden.journal"), "j").unwrap();
        for refused in files.aside("sub/../warden/warden.journal") {
            assert!(matches!(refused, Err(RungError::Never { .. })), "{refused:?}");
        }
        for refused in files.aside("../elsewhere/file") {
            assert!(matches!(refused, Err(RungError::Outside { .. })), "{refused:?}");
        }
        files.nothing_is_touched();
    }
}
