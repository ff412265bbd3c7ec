//! Repair steps that work on a directory: moving aside the empty key files in the `agent` directory of k3s, and copying
//! a datastore.
//!
//! Every file is opened relative to an open directory and no link is followed, so a user who swaps a file during the
//! step cannot redirect root elsewhere.

use super::{AsideTarget, CREATE_FLAGS, READ_FLAGS, RungError, explain_open_error, unused_aside_name};
use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use zeta_bft_host::clock;
use zeta_bft_host::files::{is_empty_or_zeroed, is_key_or_certificate};

/// Limit on the entries in one directory, and on the files in one copy.
const MAX_ENTRIES: usize = 100_000;
/// Limit on directory nesting.
const MAX_DEPTH: usize = 32;

/// Moves aside the empty keys, certificates and kubeconfigs in a directory and its direct subdirectories, and lists
/// them. A file that has only zeros counts as empty.
///
/// After an error, files already moved stay moved, and the message lists them.
pub(super) fn move_empty_credentials(target: &AsideTarget) -> Result<String, RungError> {
    let mut moved = Vec::new();
    let result = open_directory(&target.directory, &target.name)
        .and_then(|directory| move_empty_credentials_in(&directory, &target.real, true, &mut moved));
    let moved_list = moved.join(", ");
    match result {
        Ok(()) if moved.is_empty() => {
            Ok(format!("no empty key, certificate or kubeconfig in {}", target.real.display()))
        }
        Ok(()) => Ok(moved_list),
        Err(error) if moved.is_empty() => Err(target.aside_error(error)),
        Err(error) => {
            Err(target.aside_error(io::Error::new(error.kind(), format!("{error}; already moved: {moved_list}"))))
        }
    }
}

/// Moves aside the empty or zeroed credentials in `directory`, whose path is `path`, and appends `OLD -> NEW` to
/// `moved` for each. With `recurse`, it also searches the direct subdirectories.
fn move_empty_credentials_in(
    directory: &OwnedFd,
    path: &Path,
    recurse: bool,
    moved: &mut Vec<String>,
) -> io::Result<()> {
    for name in list_names(directory)? {
        let path = path.join(&name);
        let Some(stat) = stat_entry(directory, &name)? else { continue };
        let kind = FileType::from_raw_mode(stat.st_mode);
        let is_zeroed = || {
            fs::openat(directory, &name, READ_FLAGS, Mode::empty()).is_ok_and(|file| is_empty_or_zeroed(file.into()))
        };

        if recurse && kind.is_dir() {
            move_empty_credentials_in(&open_directory(directory, &name)?, &path, false, moved)?;
        } else if kind.is_file() && is_key_or_certificate(Path::new(&name)) && (stat.st_size == 0 || is_zeroed()) {
            let to = unused_aside_name(directory, &name, clock::unix_ms());
            fs::renameat(directory, &name, directory, &to)?;
            moved.push(format!("{} -> {}", path.display(), path.with_file_name(to).display()));
        }
    }
    Ok(())
}

/// Totals for a directory tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TreeTotals {
    files: usize,
    bytes: u64,
    /// The number of symbolic links. They are not copied, although their targets may hold data.
    links: usize,
    /// The number of sockets, pipes and devices. They are not copied.
    special_files: usize,
}

/// Copies a directory tree to a new sibling directory that only root can read. Links, sockets, pipes and devices are
/// skipped.
///
/// # Errors
/// [`RungError::NoRoom`] if the parent directory's file system, which receives the copy, has less free space than twice
/// the tree's size. After any error the partial copy is removed.
pub(super) fn copy(target: &AsideTarget) -> Result<String, RungError> {
    copy_if_space_allows(target, free_bytes)
}

fn free_bytes(directory: &OwnedFd) -> io::Result<u64> {
    let stats = fs::fstatvfs(directory)?;
    Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
}

/// Opens the directory and measures its contents. Fails if a copy would use more than half of the free disk space.
fn open_if_copy_fits(
    target: &AsideTarget,
    read_free_bytes: impl Fn(&OwnedFd) -> io::Result<u64>,
) -> Result<(OwnedFd, TreeTotals), RungError> {
    let failed = |error| target.aside_error(error);
    let source = open_directory(&target.directory, &target.name).map_err(failed)?;
    let mut totals = TreeTotals::default();
    measure_tree(&source, MAX_DEPTH, &mut totals).map_err(failed)?;
    let bytes = totals.bytes;
    let free = read_free_bytes(&target.directory).map_err(failed)?;
    if free / 2 < bytes {
        return Err(RungError::NoRoom { path: target.real.clone(), bytes, free });
    }
    Ok((source, totals))
}

/// Copies the directory under a temporary name, renames the copy once it is complete, and returns a summary.
fn copy_if_space_allows(
    target: &AsideTarget,
    read_free_bytes: impl Fn(&OwnedFd) -> io::Result<u64>,
) -> Result<String, RungError> {
    let (source, totals) = open_if_copy_fits(target, read_free_bytes)?;

    let name = unused_aside_name(&target.directory, &target.name, clock::unix_ms());
    let mut unfinished = name.clone();
    unfinished.push(".unfinished");
    let copied = copy_tree(&source, &target.directory, &unfinished, MAX_DEPTH)
        .and_then(|()| Ok(fs::renameat(&target.directory, &unfinished, &target.directory, &name)?));
    if let Err(error) = copied {
        // Remove the partial copy without following symbolic links. The path goes through the parent directory's open
        // descriptor, and `remove_dir_all` does not follow links below it.
        let partial_copy = Path::new("/proc/self/fd").join(target.directory.as_raw_fd().to_string()).join(&unfinished);
        let _ = std::fs::remove_dir_all(partial_copy);
        return Err(target.aside_error(error));
    }

    let from = target.real.display();
    let to = target.real.with_file_name(name);
    let TreeTotals { files, bytes, links, special_files: others } = totals;
    let left_out = if others == 0 { String::new() } else { format!(", {others} special files skipped") };
    let incomplete = match links {
        0 => String::new(),
        _ => format!(". INCOMPLETE: {links} symbolic links and their targets were skipped"),
    };
    Ok(format!("{from} -> {} ({files} files, {bytes} bytes{left_out}){incomplete}", to.display()))
}

/// Adds the files in `directory`, and in up to `levels_left` levels below it, to `totals`.
fn measure_tree(directory: &OwnedFd, levels_left: usize, totals: &mut TreeTotals) -> io::Result<()> {
    for name in list_names(directory)? {
        let Some(stat) = stat_entry(directory, &name)? else { continue };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => measure_tree(&open_directory(directory, &name)?, descend(levels_left)?, totals)?,
            FileType::RegularFile => {
                totals.files += 1;
                totals.bytes = totals.bytes.saturating_add(u64::try_from(stat.st_size).unwrap_or_default());
            }
            FileType::Symlink => totals.links += 1,
            _ => totals.special_files += 1,
        }
        if totals.files + totals.links + totals.special_files > MAX_ENTRIES {
            return Err(too_many_files_error());
        }
    }
    Ok(())
}

/// Copies the content of `source` to the new directory `name` in `parent`.
fn copy_tree(source: &OwnedFd, parent: &OwnedFd, name: &OsStr, levels_left: usize) -> io::Result<()> {
    fs::mkdirat(parent, name, Mode::RWXU)?;
    let target = open_directory(parent, name)?;
    for name in list_names(source)? {
        let Some(stat) = stat_entry(source, &name)? else { continue };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => copy_tree(&open_directory(source, &name)?, &target, &name, descend(levels_left)?)?,
            FileType::RegularFile => copy_file(source, &target, &name)?,
            _ => {}
        }
    }
    Ok(fs::fsync(&target)?)
}

/// Copies the file `name` from the directory `source` to the directory `target`. Skips it if it is gone, or is no
/// longer a regular file.
fn copy_file(source: &OwnedFd, target: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let from = match fs::openat(source, name, READ_FLAGS, Mode::empty()) {
        Ok(file) => File::from(file),
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        Err(error) => return Err(explain_open_error(error)),
    };
    let meta = from.metadata()?;
    if !meta.is_file() {
        return Ok(());
    }
    let mut to = File::from(fs::openat(target, name, CREATE_FLAGS, Mode::RUSR | Mode::WUSR)?);
    // Copy only the size that the file had when opened, so that a growing file cannot make the copy endless.
    io::copy(&mut from.take(meta.len()), &mut to)?;
    to.sync_all()
}

fn open_directory(directory: impl AsFd, name: &OsStr) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(directory, name, flags, Mode::empty()).map_err(explain_open_error)
}

/// Reads a file's status without following a link. Returns `None` if it was deleted after the directory was listed.
fn stat_entry(directory: &OwnedFd, name: &OsStr) -> io::Result<Option<fs::Stat>> {
    match fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(rustix::io::Errno::NOENT) => Ok(None),
        stat => Ok(Some(stat?)),
    }
}

/// The sorted names in a directory.
fn list_names(directory: &OwnedFd) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            names.push(name.to_owned());
        }
        if names.len() > MAX_ENTRIES {
            return Err(too_many_files_error());
        }
    }
    names.sort();
    Ok(names)
}

/// The nesting that is still allowed one level further down. Fails if `levels_left` is used up.
fn descend(levels_left: usize) -> io::Result<usize> {
    levels_left
        .checked_sub(1)
        .ok_or_else(|| io::Error::other(format!("directories are nested more than {MAX_DEPTH} deep")))
}

fn too_many_files_error() -> io::Error {
    io::Error::other(format!("it contains more than {MAX_ENTRIES} files"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
    use std::path::PathBuf;

    /// A directory to move or copy, and a file outside it.
    struct Bench {
        _dir: tempfile::TempDir,
        directory: PathBuf,
        outside: PathBuf,
    }

    impl Bench {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let real = dir.path().canonicalize().unwrap();
            let directory = real.join("folder");
            let outside = real.join("outside");
            std::fs::create_dir(&directory).unwrap();
            std::fs::write(&outside, "not ours").unwrap();
            Self { _dir: dir, directory, outside }
        }

        fn write(&self, name: &str, text: &str) {
            let path = self.directory.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        fn place(&self) -> AsideTarget {
            AsideTarget::open(&[self.directory.parent().unwrap().into()], &self.directory).unwrap()
        }

        /// Every file below `directory`, with its content.
        fn all(directory: &Path) -> Vec<(String, String)> {
            let mut all = Vec::new();
            let mut open = vec![directory.to_owned()];
            while let Some(next) = open.pop() {
                for entry in std::fs::read_dir(next).unwrap().map(Result::unwrap) {
                    let path = entry.path();
                    let kind = entry.file_type().unwrap();
                    let name = path.strip_prefix(directory).unwrap().display().to_string();
                    match () {
                        () if kind.is_dir() => open.push(path),
                        () if kind.is_file() => all.push((name, std::fs::read_to_string(&path).unwrap())),
                        () => all.push((name, "no file".into())),
                    }
                }
            }
            all.sort();
            all
        }

        /// The copies made next to the directory.
        fn copies(&self) -> Vec<PathBuf> {
            let entries =
                std::fs::read_dir(self.directory.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
            entries.filter(|path| *path != self.directory && *path != self.outside).collect()
        }
    }

    #[test]
    fn only_empty_keys_certificates_and_kubeconfigs_are_moved() {
        let bench = Bench::new();
        for empty in ["serving-kubelet.key", "client.crt", "kubelet.kubeconfig", "etc/deeper.key"] {
            bench.write(empty, "");
        }
        for (kept, text) in
            [("full.key", "k"), ("empty.lock", ""), ("empty.db-wal", ""), ("a/b/too-deep.key", ""), ("key", "")]
        {
            bench.write(kept, text);
        }
        std::fs::create_dir(bench.directory.join("folder.key")).unwrap();
        symlink(&bench.outside, bench.directory.join("link.key")).unwrap();
        let said = move_empty_credentials(&bench.place()).unwrap();
        assert_eq!(said.matches(" -> ").count(), 4, "{said}");
        assert!(said.contains("/folder/etc/deeper.key -> "), "{said}");
        let (moved, kept): (Vec<_>, Vec<_>) =
            Bench::all(&bench.directory).into_iter().map(|(name, _)| name).partition(|name| name.contains(".aside-"));
        assert_eq!(moved.len(), 4, "{moved:?}");
        assert_eq!(kept, ["a/b/too-deep.key", "empty.db-wal", "empty.lock", "full.key", "key", "link.key"]);
        assert!(bench.directory.join("folder.key").is_dir());
    }

    #[test]
    fn a_key_is_moved_if_all_of_it_is_zeros() {
        let bench = Bench::new();
        let zeros = "\0".repeat(227);
        bench.write("zeroed.key", &zeros);
        bench.write("zeroed.db", &zeros);
        bench.write("partly.key", &format!("{zeros}k"));

        let said = move_empty_credentials(&bench.place()).unwrap();
        assert!(said.matches(" -> ").count() == 1 && said.contains("/zeroed.key -> "), "{said}");
    }

    #[test]
    fn no_file_is_moved_aside_unless_a_key_file_is_empty() {
        let bench = Bench::new();
        bench.write("full.key", "k");
        bench.write("full.crt", "c");
        let said = move_empty_credentials(&bench.place()).unwrap();
        assert!(said.starts_with("no empty key, certificate or kubeconfig in "), "{said}");
        assert_eq!(Bench::all(&bench.directory).len(), 2);
        // Add an empty key and run the step twice. The second run must not move the renamed file again.
        bench.write("client.key", "");
        assert!(move_empty_credentials(&bench.place()).unwrap().contains("client.key -> "));
        assert!(
            move_empty_credentials(&bench.place()).unwrap().starts_with("no empty key, certificate or kubeconfig in ")
        );
    }

    #[test]
    fn a_link_to_a_directory_is_not_followed() {
        let bench = Bench::new();
        let elsewhere = bench.directory.parent().unwrap().join("elsewhere");
        std::fs::create_dir(&elsewhere).unwrap();
        std::fs::write(elsewhere.join("theirs.key"), "").unwrap();
        symlink(&elsewhere, bench.directory.join("inside")).unwrap();
        assert!(
            move_empty_credentials(&bench.place()).unwrap().starts_with("no empty key, certificate or kubeconfig in ")
        );
        let link = bench.directory.parent().unwrap().join("link");
        symlink(&elsewhere, &link).unwrap();
        let place = AsideTarget::open(&[bench.directory.parent().unwrap().into()], &link).unwrap();
        for refused in [move_empty_credentials(&place), copy(&place)] {
            assert!(refused.unwrap_err().to_string().contains("link"), "the directory itself is a link");
        }
        assert_eq!(Bench::all(&elsewhere), [("theirs.key".to_owned(), String::new())]);
    }

    #[test]
    fn a_directory_copy_is_complete_and_readable_only_by_its_owner() {
        let bench = Bench::new();
        bench.write("state.db", "rows");
        bench.write("etcd/member/snap/db", "pages");
        std::fs::set_permissions(bench.directory.join("state.db"), std::fs::Permissions::from_mode(0o644)).unwrap();
        let said = copy(&bench.place()).unwrap();
        assert!(said.ends_with("(2 files, 9 bytes)"), "{said}");
        let [copied] = &bench.copies()[..] else { panic!("{:?}", bench.copies()) };
        assert_eq!(Bench::all(copied), Bench::all(&bench.directory));
        assert!(copied.file_name().unwrap().to_str().unwrap().starts_with("folder.aside-"));
        let mode = |path: &Path| path.metadata().unwrap().mode() & 0o7777;
        assert_eq!((mode(copied), mode(&copied.join("etcd/member"))), (0o700, 0o700));
        assert_eq!(mode(&copied.join("state.db")), 0o600);
    }

    #[test]
    fn links_sockets_and_pipes_are_left_out_of_a_copy() {
        let bench = Bench::new();
        bench.write("state.db", "rows");
        symlink(&bench.outside, bench.directory.join("link")).unwrap();
        symlink("/", bench.directory.join("root")).unwrap();
        let _kine = std::os::unix::net::UnixListener::bind(bench.directory.join("kine.sock")).unwrap();
        fs::mknodat(fs::CWD, bench.directory.join("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        let said = copy(&bench.place()).unwrap();
        let not_whole = "INCOMPLETE: 2 symbolic links and their targets were skipped";
        assert!(said.ends_with(&format!("(1 files, 4 bytes, 2 special files skipped). {not_whole}")), "{said}");
        assert_eq!(Bench::all(&bench.copies()[0]), [("state.db".to_owned(), "rows".to_owned())]);
    }

    #[test]
    fn a_directory_is_copied_only_if_twice_its_size_is_free() {
        let bench = Bench::new();
        bench.write("a", "12345");
        bench.write("b/c", "12345");
        let refused = copy_if_space_allows(&bench.place(), |_| Ok(19)).unwrap_err();
        assert!(matches!(refused, RungError::NoRoom { bytes: 10, free: 19, .. }), "{refused}");
        assert!(refused.to_string().contains("Free up"), "{refused}");
        assert!(bench.copies().is_empty());
        copy_if_space_allows(&bench.place(), |_| Ok(20)).unwrap();
        assert_eq!(bench.copies().len(), 1);
    }

    #[test]
    fn free_space_is_checked_at_the_destination() {
        let bench = Bench::new();
        bench.write("a", "12345");
        let beside = bench.directory.parent().unwrap().metadata().unwrap().ino();
        copy_if_space_allows(&bench.place(), |asked| {
            assert_eq!(fs::fstat(asked)?.st_ino, beside);
            Ok(u64::MAX)
        })
        .unwrap();
        // Check that the real free-space query (`fstatvfs`) works on an `O_PATH` descriptor.
        assert!(free_bytes(&bench.place().directory).unwrap() > 0);
    }

    #[test]
    fn a_partial_copy_is_removed() {
        let bench = Bench::new();
        bench.write("a-good-one", "x");
        bench.write("deep/x", "x");
        let deep = (0..MAX_DEPTH).fold(PathBuf::from("deep"), |path, _| path.join("d"));
        let place = bench.place();
        // Add too many directory levels after the tree was measured, so that the copy fails midway.
        let refused = copy_if_space_allows(&place, |_| {
            std::fs::create_dir_all(bench.directory.join(&deep))?;
            Ok(u64::MAX)
        });
        assert!(refused.unwrap_err().to_string().contains("nested more than"));
        assert_eq!(bench.copies(), Vec::<PathBuf>::new());
    }
}
