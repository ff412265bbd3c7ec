//! A bounded listing of files, directories and symbolic links that can be hashed and copied. Links are never followed.

use super::error::{AtPath as _, RollbackError};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use zeta_bft_harness::preset;
use zeta_bft_host::files;
use zeta_bft_host::lock::FileLock;

pub(super) const BYTES_MAX: u64 = 2 << 30;
const ENTRIES_MAX: u64 = 200_000;
/// Disk use is estimated in blocks of this size.
const BLOCK_BYTES: u64 = 4096;
/// How much of a program that rewrites itself is read in each scan.
const START_BYTES: u64 = 1 << 20;

/// Names of credential files and directories, which are never copied. Each CLI adds its own.
const CREDENTIALS: &[&str] = &[".aws", ".env", ".git-credentials", ".netrc", ".npmrc", ".ssh"];
/// File names that probably hold credentials, and so are left out of the CLI's saved copy. The exception is below
/// `node_modules`, where packages ship ordinary data under such names.
const LIKELY_CREDENTIALS: &[&str] = &["auth.json", "credentials", "credentials.json"];

#[derive(Debug)]
enum TreeEntry {
    Directory,
    Link(PathBuf),
    File {
        source: PathBuf,
        mode: u32,
        size: u64,
        device: u64,
        inode: u64,
        /// The change time. The modification time alone would not do, because installers set it to a fixed date.
        ctime: (i64, i64),
        /// `None` if the file system keeps no birth time.
        origin: Option<FileOrigin>,
    },
}

impl TreeEntry {
    /// The entry's metadata as text for [`FileTree::fingerprint`]. For a file, this includes the change time.
    fn fingerprint(&self) -> String {
        match self {
            Self::Directory => "\0d".to_owned(),
            Self::Link(to) => format!("\0l{}\0", to.display()),
            Self::File { mode, size, inode, ctime, .. } => format!("\0f{mode} {size} {inode} {ctime:?}\0"),
        }
    }

    /// The entry's metadata as text for [`FileTree::identity`]. If a file's birth time is known, its origin replaces
    /// the change time.
    fn identity(&self) -> String {
        match self {
            Self::File { mode, size, inode, origin: Some(FileOrigin { created, modified, uid, gid }), .. } => {
                format!("\0f{mode} {size} {inode} {created} {modified} {uid} {gid}\0")
            }
            _ => self.fingerprint(),
        }
    }

    /// The entry's metadata as text for [`FileTree::stamp`]: like [`Self::identity`], but never with a change time.
    fn stamp(&self) -> String {
        match self {
            Self::File { mode, size, inode, origin: None, .. } => format!("\0f{mode} {size} {inode}\0"),
            _ => self.identity(),
        }
    }
}

/// What a hash of a tree covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HashScope {
    /// Names, modes and sizes.
    Outline,
    /// The files' contents too.
    Contents,
}

/// When a file was made and last written, in nanoseconds since 1970, and who owns it.
#[derive(Debug)]
struct FileOrigin {
    created: u128,
    modified: u128,
    uid: u32,
    gid: u32,
}

impl FileOrigin {
    fn from_metadata(meta: &fs::Metadata) -> Option<Self> {
        let created = meta.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos();
        let modified = meta.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos();
        if created == 0 {
            return None;
        }
        Some(Self { created, modified, uid: meta.uid(), gid: meta.gid() })
    }
}

/// A listing of a file tree, keyed by relative path, parents first. The root has the empty path, and may be a single
/// file or link.
#[derive(Debug, Default)]
pub(super) struct FileTree {
    entries: BTreeMap<PathBuf, TreeEntry>,
    bytes: u64,
    /// The device and inode of each file that has several names. npm installs claude's binary under two.
    hard_linked_files: BTreeSet<(u64, u64)>,
    skips_credentials: bool,
    /// The entries that the CLI rewrites in each run, each with what stands for its metadata. `None` leaves it out.
    rewritten_entries: BTreeMap<PathBuf, Option<String>>,
}

impl FileTree {
    /// Lists the files at `root`, one of the paths that make up an installed CLI. Credential files are skipped.
    pub(crate) fn scan_installed(root: &Path) -> Result<Self, RollbackError> {
        let mut tree = Self { skips_credentials: true, ..Self::default() };
        tree.add(root, Path::new(""))?;
        Ok(tree)
    }

    /// Lists every file of a saved copy. Unlike `scan_installed`, this does not skip credential files.
    pub(crate) fn scan_copy(root: &Path) -> Result<Self, RollbackError> {
        let mut tree = Self::default();
        tree.add(root, Path::new(""))?;
        Ok(tree)
    }

    /// Adds `source` and everything below it as `name`. Sockets, pipes and devices are left out.
    pub fn add(&mut self, source: &Path, name: &Path) -> Result<(), RollbackError> {
        self.add_parents(name);
        let mut pending = vec![(source.to_owned(), name.to_owned())];
        while let Some((source, name)) = pending.pop() {
            let meta = source.symlink_metadata().at(&source)?;
            let entry = if meta.is_dir() {
                for child in source.read_dir().at(&source)? {
                    let child = child.at(&source)?;
                    if !(self.skips_credentials && is_credential(&child.path())) {
                        pending.push((child.path(), name.join(child.file_name())));
                    }
                }
                TreeEntry::Directory
            } else if meta.is_symlink() {
                TreeEntry::Link(source.read_link().at(&source)?)
            } else if meta.is_file() {
                let ctime = (meta.ctime(), meta.ctime_nsec());
                TreeEntry::File {
                    source,
                    mode: meta.mode() & 0o777,
                    size: meta.len(),
                    device: meta.dev(),
                    inode: meta.ino(),
                    ctime,
                    origin: FileOrigin::from_metadata(&meta),
                }
            } else {
                continue;
            };

            self.entries.insert(name, entry);

            let has_several_names = meta.is_file() && meta.nlink() > 1;
            let is_already_counted = has_several_names && !self.hard_linked_files.insert((meta.dev(), meta.ino()));
            if !is_already_counted {
                self.bytes += meta.len().next_multiple_of(BLOCK_BYTES);
            }
            checked_disk_usage([&*self])?;
        }
        Ok(())
    }

    pub(crate) fn add_link_if_absent(&mut self, name: &Path, destination: PathBuf) {
        self.add_parents(name);
        self.entries.entry(name.to_owned()).or_insert(TreeEntry::Link(destination));
    }

    fn add_parents(&mut self, name: &Path) {
        for parent in name.ancestors().skip(1) {
            self.entries.insert(parent.to_owned(), TreeEntry::Directory);
        }
    }

    /// Marks the entries that the CLI rewrites in each run, so that they no longer change the tree's fingerprint,
    /// identity and stamp. A program or a `package.json` tells releases apart, so its content still counts.
    pub(crate) fn mark_rewritten(&mut self, is_rewritten: impl Fn(&Path) -> bool) {
        for (name, entry) in self.entries.iter().filter(|(name, _)| is_rewritten(name)) {
            let content = match entry {
                TreeEntry::Link(_) => continue,
                TreeEntry::File { source, mode, size, .. } if mode & 0o111 != 0 || name.ends_with("package.json") => {
                    let mut start = Vec::new();
                    let _ =
                        files::open_no_follow(source).and_then(|file| file.take(START_BYTES).read_to_end(&mut start));
                    Some(format!("\0f{mode} {size} {}\0", data_encoding::HEXLOWER.encode(&Sha256::digest(start))))
                }
                _ => None,
            };
            self.rewritten_entries.insert(name.clone(), content);
        }
    }

    /// The entries that count towards the tree's hashes: all but those that [`Self::mark_rewritten`] has left out.
    fn compared_entries(&self) -> impl Iterator<Item = (&PathBuf, &TreeEntry)> {
        self.entries.iter().filter(|(name, _)| self.rewritten_entries.get(*name) != Some(&None))
    }

    /// Every name, with a number that changes whenever its entry is written.
    pub(crate) fn write_stamps(&self) -> impl Iterator<Item = (&PathBuf, u64)> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        self.entries.iter().map(move |(name, entry)| (name, hasher.hash_one((name, entry.identity()))))
    }

    /// A hash of the metadata, which changes with every write. Reads no file contents.
    pub fn fingerprint(&self) -> String {
        self.hash_metadata(TreeEntry::fingerprint)
    }

    /// A hash of the metadata that stays the same after a `chmod` or `chown` that changes nothing, or a new hard link.
    /// On a file system without birth times, it equals [`Self::fingerprint`].
    pub fn identity(&self) -> String {
        self.hash_metadata(TreeEntry::identity)
    }

    /// A hash of the metadata that, unlike [`Self::identity`], stays the same after a new hard link on any file system.
    pub fn stamp(&self) -> String {
        self.hash_metadata(TreeEntry::stamp)
    }

    /// Hashes each entry's name and its metadata as `describe` gives it. A rewritten entry has a stand-in instead.
    fn hash_metadata(&self, describe: fn(&TreeEntry) -> String) -> String {
        let mut hash = Sha256::new();
        for (name, entry) in self.compared_entries() {
            hash.update(name.as_os_str().as_encoded_bytes());
            match self.rewritten_entries.get(name) {
                Some(Some(stand_in)) => hash.update(stand_in),
                _ => hash.update(describe(entry)),
            }
        }
        data_encoding::HEXLOWER.encode(&hash.finalize())
    }

    /// A hash of names, file modes and contents. A tree and its copy have the same checksum.
    pub fn checksum(&self) -> Result<String, RollbackError> {
        Self::hash_entries(self.entries.iter(), HashScope::Contents)
    }

    /// A hash of names, file modes and sizes.
    pub(crate) fn outline_hash(&self) -> Result<String, RollbackError> {
        Self::hash_entries(self.entries.iter(), HashScope::Outline)
    }

    /// Whether both trees have the same files, apart from rewritten ones. Files are read only if the names, modes and
    /// sizes agree, and only up to the first difference.
    pub(crate) fn has_same_files(&self, other: &Self) -> bool {
        let our_outline = Self::hash_entries(self.compared_entries(), HashScope::Outline).ok();
        let their_outline = Self::hash_entries(other.compared_entries(), HashScope::Outline).ok();
        if our_outline != their_outline {
            return false;
        }

        // Files with several names are compared only once.
        let mut compared_inodes = BTreeSet::new();
        for ((_, ours), (_, theirs)) in self.compared_entries().zip(other.compared_entries()) {
            if let TreeEntry::File { source: our_path, inode: our_inode, .. } = ours
                && let TreeEntry::File { source: their_path, inode: their_inode, .. } = theirs
                && compared_inodes.insert((*our_inode, *their_inode))
                && !have_same_bytes(our_path, their_path).unwrap_or(false)
            {
                return false;
            }
        }
        true
    }

    /// Hashes the entries' names, modes and sizes, and also their contents if `scope` says so.
    fn hash_entries<'a>(
        entries: impl Iterator<Item = (&'a PathBuf, &'a TreeEntry)>,
        scope: HashScope,
    ) -> Result<String, RollbackError> {
        let mut hash = Sha256::new();
        let mut buffer = vec![0; 1 << 16];
        for (name, entry) in entries {
            hash.update(name.as_os_str().as_encoded_bytes());
            match entry {
                TreeEntry::Directory => hash.update(b"\0d"),
                TreeEntry::Link(to) => hash.update([b"\0l", to.as_os_str().as_encoded_bytes(), b"\0"].concat()),
                TreeEntry::File { source, mode, size, .. } => {
                    hash.update(format!("\0f{mode} {size}\0"));
                    if scope == HashScope::Outline {
                        continue;
                    }
                    let mut file = files::open_no_follow(source).at(source)?.take(*size);
                    while let read @ 1.. = file.read(&mut buffer).at(source)? {
                        hash.update(&buffer[..read]);
                    }
                }
            }
        }
        Ok(data_encoding::HEXLOWER.encode(&hash.finalize()))
    }

    /// Writes a durable copy at `root`, which must not exist. Hard links within the tree stay hard links. None leads to
    /// the original, because an in-place update would change the copy too.
    pub(super) fn copy_to(&self, root: &Path) -> Result<(), RollbackError> {
        let may_link = false;
        self.write_to(root, may_link)
    }

    /// Like [`Self::copy_to`], but links to the original files where it can. Use it for files that are about to go.
    pub(super) fn hard_link_to(&self, root: &Path) -> Result<(), RollbackError> {
        let may_link = true;
        self.write_to(root, may_link)
    }

    /// Writes the tree at `root` and syncs it. With `may_link`, files are hard links to the originals where possible.
    fn write_to(&self, root: &Path, may_link: bool) -> Result<(), RollbackError> {
        let mut copies = BTreeMap::new();
        for (name, entry) in &self.entries {
            // The tree's root entry has an empty `name`, for which `root.join(name)` would add a trailing slash.
            let path: PathBuf = root.iter().chain(name).collect();
            match entry {
                TreeEntry::Directory => fs::DirBuilder::new().mode(0o755).create(&path).at(&path)?,
                TreeEntry::Link(to) => std::os::unix::fs::symlink(to, &path).at(&path)?,
                TreeEntry::File { source, .. } if may_link && fs::hard_link(source, &path).is_ok() => {}
                TreeEntry::File { source, mode, size, device, inode, .. } => {
                    if self.hard_linked_files.contains(&(*device, *inode))
                        && let Some(twin) = copies.insert((device, inode), path.clone())
                        && fs::hard_link(twin, &path).is_ok()
                    {
                        continue;
                    }

                    let mut from = files::open_no_follow(source).at(source)?.take(*size);
                    let mut to = File::create_new(&path).at(&path)?;
                    to.set_permissions(Permissions::from_mode(*mode)).at(&path)?;
                    io::copy(&mut from, &mut to).at(&path)?;
                }
            }
        }
        // Sync the file system once, instead of each of tens of thousands of files.
        let parent = root.parent().unwrap_or(root);
        rustix::fs::syncfs(File::open(parent).at(parent)?).at(parent)
    }
}

fn have_same_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    let mut one = files::open_no_follow(one)?;
    let mut other = files::open_no_follow(other)?;
    let mut ours = vec![0; 1 << 16];
    let mut theirs = ours.clone();

    while let read @ 1.. = one.read(&mut ours)? {
        other.read_exact(&mut theirs[..read])?;
        if ours[..read] != theirs[..read] {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The disk space that copies of these trees would take. Fails if the trees exceed the size limits.
pub(super) fn checked_disk_usage<'a>(trees: impl IntoIterator<Item = &'a FileTree>) -> Result<u64, RollbackError> {
    let mut bytes = 0;
    let mut entries = 0;
    for tree in trees {
        bytes += tree.bytes;
        entries += tree.entries.len() as u64;
    }

    for (used, limit, unit) in [(bytes, BYTES_MAX, "bytes"), (entries, ENTRIES_MAX, "files")] {
        if used > limit {
            return Err(RollbackError::TooLarge { limit, unit });
        }
    }
    Ok(bytes)
}

/// Whether the file or directory has the name of one that holds credentials, such as `.ssh` or a CLI's login.
pub(super) fn is_credential(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    CREDENTIALS.contains(&name)
        || preset::adapters().any(|adapter| adapter.installation.credential_files.contains(&name))
        || name.starts_with(".env.")
        || (LIKELY_CREDENTIALS.contains(&name) && !path.iter().any(|part| part == "node_modules"))
}

/// Removes a file, a link or a whole directory. A missing one is no error.
pub(super) fn remove(path: &Path) -> Result<(), RollbackError> {
    let is_dir = path.symlink_metadata().is_ok_and(|meta| meta.is_dir());
    if !is_dir {
        return files::remove(path).at(path);
    }
    crate::access::grant_access_to_tree(path);
    fs::remove_dir_all(path).at(path)
}

/// Creates the private directory `dir` if needed, and waits for its lock.
pub(super) fn lock(dir: &Path) -> Result<FileLock, RollbackError> {
    FileLock::acquire(open_lock(dir)?).at(dir)
}

/// Creates the private directory `dir` if needed, and takes its lock. Fails if another process has that.
pub(super) fn try_lock(dir: &Path) -> Result<FileLock, RollbackError> {
    FileLock::try_acquire(open_lock(dir)?).at(dir)
}

fn open_lock(dir: &Path) -> Result<File, RollbackError> {
    files::create_directories(dir, 0o700).at(dir)?;
    let path = dir.join("lock");
    files::open_no_follow_with(File::options().create(true).append(true), &path).at(&path)
}
