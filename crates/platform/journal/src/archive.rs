//! Keeps the journal files that compaction replaces, in `archive/` next to the journal.
//!
//! * Each archived file is a *segment*. A segment is a hard link to the old journal, so nothing is copied. The link is
//!   synced before compaction renames the new file over the journal.
//! * A segment is named after its last record, and the file that replaces it starts with a reference to that record.
//!   Readers follow these references backwards, so a link left by an interrupted compaction is not read twice.

use super::reader::RecordReader;
use data_encoding::HEXLOWER;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::statement::JournalHead;
use zeta_bft_host::files;

/// The oldest segments are deleted when the archive is larger than this, in bytes.
pub const RETENTION: u64 = 512 * 1024 * 1024;

/// One archived journal file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    /// The number of the segment's last record, from its file name.
    pub last_seq: u64,
    pub path: PathBuf,
}

impl Segment {
    /// Reads a segment's last record number from its path. Returns `None` if the file is not named like a segment.
    fn parse(path: PathBuf) -> Option<Self> {
        let (last, hash) = path.file_name()?.to_str()?.strip_suffix(".journal")?.split_once('-')?;
        let is_well_formed = last.len() == 20 && HEXLOWER.decode(hash.as_bytes()).is_ok_and(|hash| hash.len() == 8);
        if !is_well_formed {
            return None;
        }

        let last = last.parse().ok()?;
        Some(Self { last_seq: last, path })
    }

    /// Whether `head` is this segment's last record, according to the segment's file name.
    pub fn ends_at(&self, head: JournalHead) -> bool {
        self.path.ends_with(segment_file_name(head))
    }
}

/// The archive of one journal. Only the holder of the journal's lock may change it.
pub struct Archive {
    journal: PathBuf,
    pub dir: PathBuf,
}

impl Archive {
    pub fn for_journal(journal: &Path) -> Self {
        Self { journal: journal.to_owned(), dir: journal.with_file_name("archive") }
    }

    /// Hard-links the journal into the archive directory and makes the link durable. The caller must already have
    /// synced the journal, and `head` must be its last record.
    pub fn link_journal(&self, head: JournalHead) -> io::Result<()> {
        files::create_directories(&self.dir, 0o700)?;
        files::sync_parent(&self.dir)?;
        self.remove_links_to_live_journal()?;
        let path = self.dir.join(segment_file_name(head));
        // A segment with this name may already exist, for example from a backup. It holds the same records, so
        // replacing it loses nothing.
        files::remove(&path)?;
        fs::hard_link(&self.journal, &path)?;
        files::sync_parent(&path)
    }

    /// Removes links left by unfinished compactions, then the oldest segments beyond `max_bytes`.
    pub fn prune(&self, max_bytes: u64) -> io::Result<()> {
        self.remove_links_to_live_journal()?;
        let mut total = 0;
        for segment in self.deletion_order()?.iter().rev() {
            total += fs::symlink_metadata(&segment.path)?.len();
            if total > max_bytes {
                files::remove(&segment.path)?;
                tracing::info!(path = %segment.path.display(), "deleted an archived journal: retention limit reached");
            }
        }
        Ok(())
    }

    /// Deletes the oldest segment, if any, and returns its path.
    pub(crate) fn delete_oldest(&self) -> io::Result<Option<PathBuf>> {
        self.remove_links_to_live_journal()?;
        let Some(oldest) = self.deletion_order()?.into_iter().next() else { return Ok(None) };

        files::remove(&oldest.path)?;
        Ok(Some(oldest.path))
    }

    /// Lists the archived files that precede the open journal, oldest first, by following each file's reference to its
    /// predecessor. If one is missing or unreadable, the older ones are still listed.
    pub fn segments_before(&self, journal: &File) -> io::Result<Vec<Segment>> {
        let mut candidates = self.list_segments()?;
        let mut chain = Vec::new();
        let mut predecessor = read_predecessor(journal);
        loop {
            if let Some(head) = predecessor {
                candidates.retain(|segment| segment.last_seq < head.seq || segment.ends_at(head));
            }
            let Some(segment) = candidates.pop() else { break };
            predecessor = files::open_no_follow(&segment.path).ok().as_ref().and_then(read_predecessor);
            chain.push(segment);
        }
        chain.reverse();
        Ok(chain)
    }

    /// Removes archive entries that are hard links to the live journal. An interrupted compaction leaves them behind.
    fn remove_links_to_live_journal(&self) -> io::Result<()> {
        let identity = |path: &Path| fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()));
        let live = identity(&self.journal)?;
        for segment in self.list_segments()? {
            if identity(&segment.path)? == live {
                files::remove(&segment.path)?;
            }
        }
        Ok(())
    }

    /// The archived files in deletion order. Files that do not belong to this journal's history come first. The other
    /// files follow from oldest to newest.
    fn deletion_order(&self) -> io::Result<Vec<Segment>> {
        let chain = self.segments_before(&files::open_no_follow(&self.journal)?)?;
        let mut segments = self.list_segments()?;
        segments.sort_by_key(|segment| chain.contains(segment));
        Ok(segments)
    }

    /// Lists the files in the archive directory that are named like segments, oldest first.
    fn list_segments(&self) -> io::Result<Vec<Segment>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut segments = Vec::new();
        for entry in entries {
            segments.extend(Segment::parse(entry?.path()));
        }
        segments.sort();
        Ok(segments)
    }
}

fn segment_file_name(head: JournalHead) -> String {
    format!("{:020}-{}.journal", head.seq, HEXLOWER.encode(&head.hash.0[..8]))
}

/// The position and hash of the record just before this file's first record. Returns position 0 if the journal was
/// never compacted, and `None` if the file is unreadable.
fn read_predecessor(file: &File) -> Option<JournalHead> {
    match RecordReader::new(file).next() {
        Some(Ok(first)) => Some(JournalHead { seq: first.seq.saturating_sub(1), hash: first.previous }),
        None if is_new_journal(file) => Some(JournalHead::default()),
        Some(Err(_)) | None => None,
    }
}

/// Whether a file without records is a new journal. A new journal has preallocated space; a truncated file does not.
fn is_new_journal(file: &File) -> bool {
    file.metadata().is_ok_and(|file| file.len() >= super::RESERVE)
}
