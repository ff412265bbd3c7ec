//! The directory that a wrapper creates for one tick. It stays after the wrapper exits, so killing the wrapper loses
//! nothing that the tick wrote.
//!
//! ```text
//! memory/         ZETA_BFT_MEMORY
//! brief.md        ZETA_BFT_BRIEF
//! diagnosis.md    ZETA_BFT_DIAGNOSIS, written by the tick
//! base.json       digests of the memory as it was handed over
//! boot            the ID of the boot in which the tick ran
//! ```

use super::{
    MAX_FILE_BYTES, MAX_FILES, MAX_NOTES, MAX_TOTAL_BYTES, MemoryFiles, MemoryRefusal, digest, validate_memory_path,
};
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_host::{clock, files};
use zeta_bft_net::v1::MemoryChange;

/// The maximum number of entries scanned in the memory directory after a tick.
const MAX_ENTRIES: usize = 1024;
/// The kernel's page size, used to spot truncated files. A power cut truncates an unsynced file to a multiple of this
/// size, usually to zero.
const PAGE_BYTES: usize = 4096;

#[derive(Clone, Debug)]
pub struct TickWorkspace {
    pub dir: PathBuf,
}

/// The changes that a tick made in its memory directory.
#[derive(Debug, Default)]
pub struct WorkspaceChanges {
    pub changes: Vec<MemoryChange>,
    /// One message for each file that was left out of `changes`.
    pub notes: Vec<String>,
}

impl TickWorkspace {
    pub fn memory_dir(&self) -> PathBuf {
        self.dir.join("memory")
    }

    pub fn brief_file(&self) -> PathBuf {
        self.dir.join("brief.md")
    }

    pub fn diagnosis_file(&self) -> PathBuf {
        self.dir.join("diagnosis.md")
    }

    fn base_digests_file(&self) -> PathBuf {
        self.dir.join("base.json")
    }

    fn boot_id_file(&self) -> PathBuf {
        self.dir.join("boot")
    }

    /// Creates the tick's directory. Fails if the directory exists, so that no tick runs twice.
    pub fn create(&self, memory: &MemoryFiles, brief: &str) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(&self.dir)?;
        std::fs::create_dir(self.memory_dir())?;
        for (path, text) in memory {
            validate_memory_path(path).map_err(|refusal| io::Error::other(refusal.message_for(path)))?;
            let file = self.memory_dir().join(path);
            if let Some(parent) = file.parent() {
                std::fs::create_dir_all(parent)?;
            }
            std::fs::write(file, text)?;
        }
        std::fs::write(self.brief_file(), brief)?;
        std::fs::write(self.boot_id_file(), clock::boot_id()?.to_string())?;

        // base.json holds the files' digests, which later show what the tick edited. Sync the files before writing it,
        // or a file truncated by a kill or power cut would look like an edit.
        for path in memory.keys() {
            std::fs::File::open(self.memory_dir().join(path))?.sync_all()?;
        }
        let base: BTreeMap<_, _> = memory.iter().map(|(path, text)| (path, digest(text))).collect();
        std::fs::write(self.base_digests_file(), serde_json::to_vec(&base)?)
    }

    /// Finds the tick's changes to the persona's memory files, by comparing them with the files that it started with.
    pub fn find_changes(&self) -> WorkspaceChanges {
        let mut found = WorkspaceChanges::default();
        let base = read_tick_file(&self.base_digests_file()).ok().and_then(|text| serde_json::from_str(&text).ok());
        let Some(base): Option<BTreeMap<String, String>> = base else { return found };
        if !self.memory_dir().symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
            found.notes.push("the memory directory was removed or replaced; the previous memory is kept".to_owned());
            return found;
        }

        let has_rebooted =
            clock::boot_id().is_ok_and(|boot| read_tick_file(&self.boot_id_file()) != Ok(boot.to_string()));
        let mut bytes = 0;
        for (path, text) in self.read_memory_files() {
            match text {
                Ok(text) if base.get(&path) == Some(&digest(&text)) => {}
                Ok(text) if found.changes.len() >= MAX_FILES || bytes + text.len() > MAX_TOTAL_BYTES => {
                    found.notes.push(MemoryRefusal::Full.message_for(&path));
                }
                Ok(text) => {
                    bytes += text.len();
                    // A power cut can truncate a file to a whole number of pages, so distrust such a size after a
                    // reboot. Drop `base` (the version that was edited), so that the change is stored as a conflict
                    // copy and does not replace the saved text.
                    let may_be_truncated = has_rebooted && text.len().is_multiple_of(PAGE_BYTES);
                    let base = if may_be_truncated { None } else { base.get(&path).cloned() };
                    found.changes.push(MemoryChange { base, path, text: Some(text) });
                }
                Err(refusal) => found.notes.push(refusal.message_for(&path)),
            }
        }
        found.notes.truncate(MAX_NOTES);

        let is_gone = |path: &str| {
            let meta = self.memory_dir().join(path).symlink_metadata();
            meta.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let deleted = base.into_iter().filter(|(path, _)| is_gone(path)).take(2 * MAX_FILES);
        found.changes.extend(deleted.map(|(path, base)| MemoryChange { path, text: None, base: Some(base) }));
        found
    }

    /// Every file below the memory directory, read on demand. Links are not followed.
    fn read_memory_files(&self) -> impl Iterator<Item = (String, Result<String, MemoryRefusal>)> {
        let root = self.memory_dir();
        let mut paths = Vec::new();
        let mut dirs = vec![String::new()];
        let mut budget = MAX_ENTRIES;
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(root.join(&dir)).into_iter().flatten().flatten().take(budget) {
                budget -= 1;
                let path = format!("{dir}{}", entry.file_name().to_string_lossy());
                if validate_memory_path(&path).is_ok() && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    dirs.push(path + "/");
                } else {
                    paths.push(path);
                }
            }
        }

        paths.sort();
        paths.into_iter().map(move |path| {
            let text = validate_memory_path(&path).and_then(|()| read_tick_file(&root.join(&path)));
            (path, text)
        })
    }
}

/// Reads a file that a tick may have written. Refuses links, executables, special files, and anything too large or not
/// UTF-8.
pub fn read_tick_file(path: &Path) -> Result<String, MemoryRefusal> {
    let meta = path.symlink_metadata().map_err(|_| MemoryRefusal::Unreadable)?;
    if !meta.is_file() || meta.nlink() > 1 || meta.mode() & 0o111 != 0 {
        return Err(MemoryRefusal::NotRegular);
    }

    let bytes = match files::open_no_follow(path).and_then(|file| files::read_limited(file, MAX_FILE_BYTES as u64)) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => return Err(MemoryRefusal::TooLarge),
        read => read.map_err(|_| MemoryRefusal::Unreadable)?,
    };
    String::from_utf8(bytes).map_err(|_| MemoryRefusal::NotText)
}
