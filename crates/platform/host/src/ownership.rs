//! Finds out whether a user other than root can modify a file or replace it through a parent directory.
//!
//! Repair steps and `doctor` both use [`weaknesses`], so they agree on which programs are safe to run as root.
//!
//! * Files are only read, through a [`FileSystemView`], whose root directory tests can replace with a fake one.
//! * Symbolic links are resolved one component at a time, because every directory and link on the path matters.
//! * "Permission denied" ([`FileReadError::Denied`]) is never reported as "not found" ([`FileReadError::Absent`]).

#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;

use crate::files;
use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};
use uzers::os::unix::UserExt as _;

/// At most this many bytes of a file are read.
const MAX_READ_BYTES: u64 = 4 * 1024 * 1024;
/// The kernel's limit on symlinks in one path.
const MAX_SYMLINKS: usize = 40;

/// Directories whose contents normally belong to root.
const SYSTEM_DIRS: &[&str] = &["/bin", "/etc", "/lib", "/nix", "/opt", "/run/systemd", "/sbin", "/usr"];

/// Why a file could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileReadError {
    #[error("not found")]
    Absent,
    #[error("permission denied; run this command as root")]
    Denied,
    #[error("{0}")]
    Other(String),
}

impl From<io::Error> for FileReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Self::Absent,
            io::ErrorKind::PermissionDenied => Self::Denied,
            _ => Self::Other(error.to_string()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Folder,
    File,
    Link,
    Socket,
    /// A device or a pipe.
    Other,
}

/// The metadata of one file, without following a symlink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    /// The absolute path on the node.
    pub path: PathBuf,
    pub kind: FileKind,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits, including setuid, setgid and sticky.
    pub mode: u32,
    /// Size in bytes.
    pub size: u64,
}

/// The non-root users that can write to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NonRootWriter {
    /// The file's owner.
    User(u32),
    /// The file's group. This also covers users with write access through an ACL, because the ACL's mask appears in the
    /// group permission bits.
    Group(u32),
    /// All users.
    Everybody,
}

/// A path component through which a non-root user can modify or replace the target file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Weakness {
    /// The directory, link or file.
    pub path: PathBuf,
    pub writer: NonRootWriter,
}

impl Weakness {
    /// The advice that removes this weakness.
    pub fn fix(&self) -> String {
        let place = self.path.display();
        let change =
            |command: &str| crate::permissions::change_advice(&self.path, "only root needs to change it", &[command]);
        match self.writer {
            NonRootWriter::User(_) if is_legitimately_owned(self) => {
                format!(
                    "leave {place} as it is; review the file, install a root-owned copy under /usr/local, and use that"
                )
            }
            // `-h` changes a symlink itself, not its target.
            NonRootWriter::User(_) => change("chown -h root"),
            NonRootWriter::Group(_) => change("chmod g-w"),
            NonRootWriter::Everybody => change("chmod o-w"),
        }
    }
}

/// Whether a non-root user legitimately owns the path, as with a home directory. A `chown` to root would lock that
/// user out.
pub fn is_legitimately_owned(weakness: &Weakness) -> bool {
    let NonRootWriter::User(uid) = weakness.writer else { return false };
    let is_system = weakness.path == Path::new("/") || SYSTEM_DIRS.iter().any(|dir| weakness.path.starts_with(dir));
    // Require that the user owns the home directory, because system accounts often have `/`, `/bin` or `/usr/sbin`
    // as a placeholder home.
    let is_in_home = |user: uzers::User| {
        let home = user.home_dir();
        weakness.path.starts_with(home) && home.metadata().is_ok_and(|meta| meta.uid() == uid)
    };
    !is_system || uzers::get_user_by_uid(uid).is_some_and(is_in_home)
}

/// A read-only view of the node's file system, or of a fake one in tests.
#[derive(Clone, Debug)]
pub struct FileSystemView {
    root: PathBuf,
    /// Files owned by this user are reported as root's.
    root_uid: u32,
    /// Fake owners and groups, because unprivileged tests cannot `chown`.
    owner_overrides: BTreeMap<PathBuf, (u32, u32)>,
}

impl FileSystemView {
    /// A view of this machine's real file system.
    pub fn this() -> Self {
        Self { root: PathBuf::from("/"), root_uid: 0, owner_overrides: BTreeMap::new() }
    }

    /// Treats the directory `root` as `/`, and this process's user as the superuser.
    pub fn below(root: &Path) -> Self {
        let root_uid = rustix::process::geteuid().as_raw();
        Self { root: root.to_owned(), root_uid, owner_overrides: BTreeMap::new() }
    }

    /// Pretends that `uid` and `gid` own `path`. The file itself is not changed.
    #[must_use]
    pub fn owned(mut self, path: &str, uid: u32, gid: u32) -> Self {
        self.owner_overrides.insert(path.into(), (uid, gid));
        self
    }

    /// Whether this view is of the real file system instead of a test directory.
    pub fn is_this(&self) -> bool {
        self.root == Path::new("/")
    }

    /// Prefixes `path` with this view's root, which is `/` except in tests. Symlinks are not resolved.
    pub fn real(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Resolves a path. Returns the metadata of every directory and symlink on the way, and finally of the target.
    pub fn steps(&self, path: &Path) -> Result<Vec<FileInfo>, FileReadError> {
        let parts = |path: &Path| path.components().map(|part| part.as_os_str().to_owned()).collect::<Vec<OsString>>();
        let mut todo: VecDeque<_> = parts(path).into();
        let mut resolved = PathBuf::from("/");
        let mut steps = vec![self.stat(&resolved)?];
        let mut links = 0;

        while let Some(part) = todo.pop_front() {
            match Path::new(&part).components().next() {
                Some(Component::RootDir) => resolved = PathBuf::from("/"),
                Some(Component::ParentDir) => {
                    resolved.pop();
                }
                Some(Component::Normal(name)) => {
                    let next = resolved.join(name);
                    let entry = self.stat(&next)?;
                    if entry.kind == FileKind::Link {
                        links += 1;
                        if links > MAX_SYMLINKS {
                            return Err(FileReadError::Other(format!(
                                "{}: too many levels of symbolic links",
                                path.display()
                            )));
                        }
                        let target = std::fs::read_link(self.real(&next))?;
                        parts(&target).into_iter().rev().for_each(|part| todo.push_front(part));
                    } else {
                        resolved = next;
                    }
                    steps.push(entry);
                }
                _ => {}
            }
        }

        Ok(steps)
    }

    /// The metadata of a path's target, following symlinks.
    pub fn look(&self, path: &Path) -> Result<FileInfo, FileReadError> {
        // `steps` lists each entry visited while resolving the path. A symlink is followed by its target, so the last
        // entry is the one wanted.
        self.steps(path)?.pop().ok_or(FileReadError::Absent)
    }

    /// Reads the metadata of `path` without following a symlink. In a fake file system, the test's user and group are
    /// reported as root's, unless the test has set another owner.
    fn stat(&self, path: &Path) -> Result<FileInfo, FileReadError> {
        let meta = std::fs::symlink_metadata(self.real(path))?;

        let uid = if meta.uid() == self.root_uid { 0 } else { meta.uid() };
        let gid = if self.is_this() { meta.gid() } else { 0 };
        let (uid, gid) = self.owner_overrides.get(path).copied().unwrap_or((uid, gid));

        let kind = match meta.file_type() {
            kind if kind.is_symlink() => FileKind::Link,
            kind if kind.is_dir() => FileKind::Folder,
            kind if kind.is_file() => FileKind::File,
            kind if kind.is_socket() => FileKind::Socket,
            _ => FileKind::Other,
        };
        Ok(FileInfo { path: path.to_owned(), kind, uid, gid, mode: meta.mode() & 0o7777, size: meta.len() })
    }

    /// Reads the first 4 MiB of a regular file, replacing invalid UTF-8.
    pub fn read(&self, path: impl AsRef<Path>) -> Result<String, FileReadError> {
        let target = self.look(path.as_ref())?;
        if target.kind != FileKind::File {
            return Err(FileReadError::Other("not a regular file".into()));
        }
        // The file may have been replaced since the check above, so use `open_no_follow`, which refuses symbolic links
        // and special files.
        let mut bytes = Vec::new();
        files::open_no_follow(&self.real(&target.path))?.take(MAX_READ_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The names in a directory, sorted.
    pub fn names(&self, dir: impl AsRef<Path>) -> Result<Vec<String>, FileReadError> {
        let target = self.look(dir.as_ref())?;
        let mut names = Vec::new();
        for entry in std::fs::read_dir(self.real(&target.path))? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }
}

/// The components of a resolved path (see [`FileSystemView::steps`]) that let a non-root user modify or replace its
/// target.
pub fn weaknesses(components: &[FileInfo]) -> Vec<Weakness> {
    let mut found = Vec::new();
    let mut parent_is_sticky = false;
    for component in components {
        let mut add_weakness = |writer| found.push(Weakness { path: component.path.clone(), writer });

        // A symlink's mode has no effect. Its owner matters only in a sticky directory, where owning an entry allows
        // replacing it.
        let is_link = component.kind == FileKind::Link;
        if component.uid != 0 && (!is_link || parent_is_sticky) {
            add_weakness(NonRootWriter::User(component.uid));
        }

        // Write permission on a sticky directory is not a weakness, because users cannot replace each other's files
        // there.
        let is_sticky_dir = component.kind == FileKind::Folder && component.mode & 0o1000 != 0;
        if !is_link && !is_sticky_dir {
            if component.mode & 0o020 != 0 && component.gid != 0 {
                add_weakness(NonRootWriter::Group(component.gid));
            }
            if component.mode & 0o002 != 0 {
                add_weakness(NonRootWriter::Everybody);
            }
        }
        if !is_link {
            parent_is_sticky = is_sticky_dir;
        }
    }

    found
}

/// Selects the [`weaknesses`] to report. If the path leads through a non-root user's own directory, such as a home
/// directory, only that one is reported. The fix is then to move the file out, so the others do not matter.
pub fn weaknesses_to_report(components: &[FileInfo]) -> Vec<Weakness> {
    let all = weaknesses(components);
    if let Some(users_own) = all.iter().find(|weakness| is_legitimately_owned(weakness)) {
        return vec![users_own.clone()];
    }
    all
}

#[cfg(test)]
mod tests {
    use super::fixture::Tree;
    use super::*;

    #[test]
    fn resolving_a_path_lists_its_symlinks_and_stays_inside_the_fake_root() {
        let tree = Tree::new().file("/opt/cli/bin.js", "x").link("/usr/bin/cli", "/opt/cli/bin.js");
        let steps = tree.node().steps(Path::new("/usr/bin/cli")).unwrap();
        let paths: Vec<_> = steps.iter().map(|step| step.path.to_str().unwrap()).collect();
        assert_eq!(paths, ["/", "/usr", "/usr/bin", "/usr/bin/cli", "/opt", "/opt/cli", "/opt/cli/bin.js"]);
        assert_eq!(tree.node().read("/usr/bin/cli").unwrap(), "x");
    }

    #[test]
    fn a_symlink_loop_is_an_error() {
        let tree = Tree::new().link("/a", "/b").link("/b", "../../a");
        assert!(matches!(tree.node().look(Path::new("/a")), Err(FileReadError::Other(_))));
    }

    #[test]
    fn reading_a_missing_file_reports_absent_and_reading_a_directory_fails() {
        let tree = Tree::new().file("/etc/passwd", "");
        assert_eq!(tree.node().read("/etc/group"), Err(FileReadError::Absent));
        assert_eq!(tree.node().read("/etc/passwd/below"), Err(FileReadError::Absent));
        assert!(matches!(tree.node().read("/etc"), Err(FileReadError::Other(_))));
    }

    #[test]
    fn a_file_in_a_world_writable_directory_is_reported_as_unsafe() {
        let tree = Tree::new().file("/opt/rung", "x").mode("/opt", 0o777);
        let found = weaknesses(&tree.node().steps(Path::new("/opt/rung")).unwrap());
        assert_eq!(found, [Weakness { path: "/opt".into(), writer: NonRootWriter::Everybody }]);
        let tree = tree.mode("/opt", 0o755);
        assert_eq!(weaknesses(&tree.node().steps(Path::new("/opt/rung")).unwrap()), []);
    }

    #[test]
    fn a_sticky_directory_protects_only_files_owned_by_root() {
        let tree = Tree::new().file("/tmp/rung", "x").mode("/tmp", 0o1777);
        assert_eq!(weaknesses(&tree.node().steps(Path::new("/tmp/rung")).unwrap()), []);
        let node = tree.node().owned("/tmp/rung", 1001, 1001);
        let found = weaknesses(&node.steps(Path::new("/tmp/rung")).unwrap());
        assert_eq!(found, [Weakness { path: "/tmp/rung".into(), writer: NonRootWriter::User(1001) }]);
    }

    #[test]
    fn a_file_that_a_non_root_user_or_group_can_write_is_reported_as_unsafe() {
        let tree = Tree::new().file("/opt/rung", "x").mode("/opt/rung", 0o775);
        let node = tree.node().owned("/opt/rung", 1001, 50);
        let found = weaknesses(&node.steps(Path::new("/opt/rung")).unwrap());
        assert_eq!(
            found.iter().map(|weak| weak.writer).collect::<Vec<_>>(),
            [NonRootWriter::User(1001), NonRootWriter::Group(50)]
        );
    }

    #[test]
    fn the_suggested_chown_for_a_symlink_changes_the_link_and_not_its_target() {
        let tree = Tree::new().file("/usr/bin/tar", "x").link("/opt/tar", "/usr/bin/tar").mode("/opt", 0o1777);
        let node = tree.node().owned("/opt/tar", 1001, 1001);
        let found = weaknesses(&node.steps(Path::new("/opt/tar")).unwrap());
        assert!(matches!(&found[..], [only] if only.fix().ends_with("`chown -h root /opt/tar`")), "{found:?}");
    }
}
