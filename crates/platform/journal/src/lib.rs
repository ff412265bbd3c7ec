//! The warden's journal: an append-only, hash-chained file of its decisions.
//!
//! Format version 2, with sizes in bytes and all numbers big-endian:
//! ```text
//! file    "zbftjrnl" (8)  version (4)  salt (16)  SHA-256 of these 28 bytes (its first 8)
//! record  mark (8)  type (1)  length (4)  seq (8)  durable (8)  previous (32)  payload (length)  SHA-256 of the salt
//!         and all before it (its first 8)
//! ```
//! Zeros follow the last record, because the file is preallocated; no record is all zeros. `mark` is the first half of
//! the salt, a random secret stored in the file header.
//!
//! * `previous` is the [`chain_hash`] of the preceding record, so records cannot be removed, inserted or reordered.
//!   Compaction flags the records that it copies. Before them it writes the signed sequence number and hash of the old
//!   file's last record, which links the old and new chains.
//! * Only [`Journal::create`] creates a file, atomically. One process holds it at a time ([`JournalError::InUse`]).
//! * [`Journal::sync`] returns once all earlier records are on disk. A failed write or sync poisons the journal: every
//!   later call fails, nothing is retried, and the process must exit.
//! * Space for further records is preallocated ([`RESERVE`]), so that a full disk does not stop a repair.
//! * Each file has its own [`Salt`], readable only by the warden and root. Without the salt, an agent cannot put bytes
//!   in a vote that pass as a record. A file of another version is treated as damaged and is not written to.
//! * `durable` is the `seq` of the last record that had been synced when this record was written. An invalid record
//!   that was once synced is damage, and the journal opens read-only. An invalid record that may never have been synced
//!   is a torn write. The torn record and all later ones are erased, since no action depended on them.
//!
//! The warden archives and compacts the journal when it starts with over 16 MiB of records, and restarts to do so after
//! it has written 64 MiB. An archived file is named after its last record's number and hash. Once the reserve is used
//! up on a full disk, the oldest archived file is deleted. If the archive cannot be written, a journal of over 128 MiB
//! is compacted anyway.

pub mod archive;
mod disk;
mod layout;
pub mod reader;
mod recovery;
pub mod rotation;
mod salt;

pub use disk::{Disk, FileDisk};
pub use layout::{MAGIC, Scan, scan};
pub use recovery::{compact, last_roster, recover};
pub use salt::Salt;

use layout::{FILE_HEADER_LEN, LARGEST_RECORD, RecordOrigin, encode_file_header, encode_record};
use std::io;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::record::chain_hash;
use zeta_bft_core::protocol::statement::JournalHead;
use zeta_bft_core::protocol::types::Digest;

/// Largest payload of a record, in bytes.
pub const MAX_PAYLOAD: usize = 256 * 1024;
/// The largest journal that can be opened, in bytes. The warden compacts the journal long before it reaches this size.
pub const MAX_FILE: u64 = 256 * 1024 * 1024;
/// Bytes preallocated after the last record, so that repairs can still be recorded on a full disk. This is enough for
/// all the records of about 200 repairs.
pub const RESERVE: u64 = 1024 * 1024;
/// Extra bytes allocated whenever the file grows, so that it need not grow for every record.
const GROWTH_CHUNK: u64 = 256 * 1024;

/// Why a journal operation failed.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error(
        "the journal {} is missing; restore it from a backup, or run `zeta-bft init` on a new node",
        path.display()
    )]
    Missing { path: PathBuf },
    #[error("the journal {} already exists", path.display())]
    Exists { path: PathBuf },
    #[error("the journal {} is locked by another warden", path.display())]
    InUse { path: PathBuf },
    #[error("the journal is too large: {len} bytes, limit {MAX_FILE}")]
    TooLarge { len: u64 },
    #[error("cannot write to the journal: it is damaged {0}")]
    Damaged(JournalDamage),
    #[error("cannot write to the journal after an earlier failure ({why})")]
    Poisoned { why: String },
    #[error("record {seq} does not follow record {head}")]
    OutOfOrder {
        seq: u64,
        /// The sequence number of the last record.
        head: u64,
    },
    #[error("record {seq} does not chain to the journal's last record")]
    WrongPrevious { seq: u64 },
    #[error("record too large: {len} bytes, limit {MAX_PAYLOAD}")]
    RecordTooLarge { len: usize },
    #[error("not enough disk space to compact the journal; it is unchanged")]
    NoSpace,
    /// A system call failed.
    #[error("cannot {doing} the journal: {source}")]
    Io {
        /// The failed operation, as a verb for the error message.
        doing: &'static str,
        source: io::Error,
    },
}

impl JournalError {
    /// Whether the error is caused by a full disk. If so, a restarted warden can continue once space is freed.
    pub fn is_for_room(&self) -> bool {
        match self {
            Self::Io { source, .. } => is_disk_full(source),
            error => matches!(error, Self::NoSpace),
        }
    }
}

/// Where and how a journal is damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at byte {at}: {why}")]
pub struct JournalDamage {
    /// Offset in the file.
    pub at: u64,
    /// A description for the operator.
    pub why: String,
}

/// One record as stored in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    pub seq: u64,
    /// The previous record's `hash`, which covers all records up to that one.
    pub previous: Digest,
    /// Chain hash up to and including this record.
    pub hash: Digest,
    /// Whether a compaction copied this record from an older file. A copied receipt still contains its old sequence
    /// number.
    pub carried: bool,
    /// The encoded record.
    pub encoded: Vec<u8>,
    /// The record's offset in the file.
    pub at: u64,
}

/// An opened journal and its contents.
#[derive(Debug)]
pub struct OpenedJournal<D = FileDisk> {
    /// The open journal. It refuses writes if `damage` is set.
    pub journal: Journal<D>,
    /// All valid records, in order.
    pub records: Vec<StoredRecord>,
    /// How many bytes of a torn write were erased.
    pub erased: u64,
    /// Why the journal is read-only, if it is.
    pub damage: Option<JournalDamage>,
}

/// An open journal file, to which records are appended.
#[derive(Debug)]
pub struct Journal<D = FileDisk> {
    disk: D,
    salt: Salt,
    head: JournalHead,
    /// Offset of the next record.
    end_offset: u64,
    /// File size, including preallocated space.
    file_len: u64,
    /// Sequence number of the last synced record.
    durable_seq: u64,
    /// The last attempt to preallocate failed because the disk is full.
    low_on_space: bool,
    damage: Option<JournalDamage>,
    poison_reason: Option<String>,
}

/// A second descriptor of the file to which `journal` appends. It does not hold the journal's lock.
pub fn duplicate_file(journal: &Journal) -> Option<std::fs::File> {
    journal.disk.duplicate_descriptor()
}

impl Journal<FileDisk> {
    /// Atomically creates an empty journal. Fails if it exists or is locked.
    pub fn create(path: &Path, salt: Salt) -> Result<Self, JournalError> {
        let disk = FileDisk::lock(path)?;
        if disk.exists()? {
            return Err(JournalError::Exists { path: path.to_owned() });
        }
        Self::create_on(disk, salt)
    }

    /// Whether the disk has space for a copy of the journal plus [`RESERVE`]. Finds out by allocating a test file,
    /// because the reported free space ignores some quotas. Also returns false if the journal's lock cannot be taken.
    pub fn has_room(path: &Path) -> bool {
        // The space needed includes the journal's current size. Opening the journal rewrites it, which takes new blocks
        // on a copy-on-write file system.
        let len = std::fs::metadata(path).map_or(0, |file| file.len());
        FileDisk::lock(path).is_ok_and(|mut disk| disk.probe_free_space(len + RESERVE + GROWTH_CHUNK).is_ok())
    }

    /// Locks and opens the journal. Damage is not an error: the valid records are returned, with
    /// [`OpenedJournal::damage`] set.
    pub fn open(path: &Path) -> Result<OpenedJournal, JournalError> {
        let disk = FileDisk::lock(path)?;
        if !disk.exists()? {
            return Err(JournalError::Missing { path: path.to_owned() });
        }
        Self::open_on(disk)
    }
}

impl<D: Disk> Journal<D> {
    /// Atomically creates an empty journal on `disk`, with preallocated space.
    pub fn create_on(mut disk: D, salt: Salt) -> Result<Self, JournalError> {
        let header = encode_file_header(&salt);
        let len = header.len() as u64 + RESERVE + GROWTH_CHUNK;
        disk.write_beside(&header, len).map_err(io_error("write a copy of"))?;
        commit_temp_file(&mut disk).map_err(|(doing, source)| JournalError::Io { doing, source })?;
        let head = JournalHead::default();
        let end = FILE_HEADER_LEN as u64;
        Ok(Self {
            disk,
            salt,
            head,
            end_offset: end,
            file_len: len,
            durable_seq: 0,
            low_on_space: false,
            damage: None,
            poison_reason: None,
        })
    }

    /// Opens the journal on `disk`, reads its valid records and erases a torn write after them. A damaged journal is
    /// opened read-only, with [`OpenedJournal::damage`] set.
    pub fn open_on(mut disk: D) -> Result<OpenedJournal<D>, JournalError> {
        let len = disk.size().map_err(io_error("measure"))?;
        if len > MAX_FILE {
            return Err(JournalError::TooLarge { len });
        }

        let bytes = disk.read().map_err(io_error("read"))?;
        let scan = scan(&bytes);
        let head = scan.head();
        let damage = scan.damage.clone();
        let erased = if damage.is_some() { 0 } else { scan.written.saturating_sub(scan.end) };

        if damage.is_none() {
            let end = usize::try_from(scan.end).unwrap_or(bytes.len()).min(bytes.len());
            if erased > 0 {
                disk.write_at(scan.end, &vec![0; erased as usize]).map_err(io_error("mend"))?;
            }

            // Rewrite and sync the valid records. If an earlier sync failed, they may exist only in the page cache,
            // because the kernel does not retry the write. Also zero the space for the next record to allocate its
            // blocks, which a file restored from a backup may lack.
            let rewrite_len = end.saturating_add(LARGEST_RECORD as usize).min(bytes.len());
            let mut valid = bytes;
            valid[end..rewrite_len].fill(0);
            disk.write_at(0, &valid[..rewrite_len]).map_err(io_error("rewrite"))?;
            disk.sync().map_err(io_error("sync"))?;
        }

        // A file without a salt is damaged and read-only, so the all-zero placeholder is never used for a write.
        let salt = scan.salt.unwrap_or(Salt::new([0; 16]));
        let mut journal = Self {
            disk,
            salt,
            head,
            end_offset: scan.end,
            file_len: len,
            durable_seq: head.seq,
            low_on_space: false,
            damage,
            poison_reason: None,
        };
        journal.preallocate(0)?;
        Ok(OpenedJournal { damage: journal.damage.clone(), journal, records: scan.records, erased })
    }

    /// The sequence number and hash of the last appended record, which may not be synced yet.
    pub fn head(&self) -> JournalHead {
        self.head
    }

    /// Bytes in use.
    pub fn size(&self) -> u64 {
        self.end_offset
    }

    /// Whether the disk is full and the preallocated space is being used up. The caller should alert the operator.
    pub fn is_short_of_space(&self) -> bool {
        self.low_on_space
    }

    /// Whether the disk is full and the next record may not fit. This stays true after reopening, until space is freed.
    pub fn is_full(&self) -> bool {
        self.low_on_space && self.file_len.saturating_sub(self.end_offset) < LARGEST_RECORD
    }

    /// Writes a record, which is durable only after [`Journal::sync`].
    ///
    /// # Errors
    /// A record that does not follow [`Journal::head`], or is too large, is refused and nothing is written. After a
    /// failed write, every later call fails.
    pub fn append(&mut self, seq: u64, previous: Digest, encoded: &[u8]) -> Result<JournalHead, JournalError> {
        self.check_writable()?;
        if Some(seq) != self.head.seq.checked_add(1) {
            return Err(JournalError::OutOfOrder { seq, head: self.head.seq });
        }
        if previous != self.head.hash {
            return Err(JournalError::WrongPrevious { seq });
        }
        if encoded.len() > MAX_PAYLOAD {
            return Err(JournalError::RecordTooLarge { len: encoded.len() });
        }

        let bytes = encode_record(&self.salt, RecordOrigin::Appended, seq, self.durable_seq, &previous, encoded);
        self.preallocate(bytes.len() as u64)?;
        if let Err(source) = self.disk.write_at(self.end_offset, &bytes) {
            return Err(self.poison("write", source));
        }

        self.end_offset += bytes.len() as u64;
        self.file_len = self.file_len.max(self.end_offset);
        self.head = JournalHead { seq, hash: chain_hash(&previous, seq, encoded) };
        Ok(self.head)
    }

    /// Syncs all appended records and returns the last record's position. After a failure, every later call fails.
    pub fn sync(&mut self) -> Result<JournalHead, JournalError> {
        self.check_writable()?;
        if self.durable_seq != self.head.seq {
            if let Err(source) = self.disk.sync() {
                return Err(self.poison("sync", source));
            }
            self.durable_seq = self.head.seq;
        }
        Ok(self.head)
    }

    /// Atomically replaces the journal file with a new file that has a new salt. The new file holds `head_record` (the
    /// signed position and hash of the last old record), then the records in `carried`. The hash chain continues: the
    /// next record must follow the returned position.
    ///
    /// # Errors
    /// [`JournalError::NoSpace`] changes nothing; an I/O failure poisons the journal.
    pub fn compact(
        &mut self,
        salt: Salt,
        head_record: &[u8],
        carried: &[Vec<u8>],
    ) -> Result<JournalHead, JournalError> {
        self.check_writable()?;
        self.sync()?;

        let mut head = self.head;
        let mut bytes = encode_file_header(&salt);
        let carried_records = carried.iter().map(|record| (RecordOrigin::Carried, &record[..]));
        let records = std::iter::once((RecordOrigin::Appended, head_record)).chain(carried_records);
        for (kind, encoded) in records {
            if encoded.len() > MAX_PAYLOAD {
                return Err(JournalError::RecordTooLarge { len: encoded.len() });
            }
            let seq = head.seq.checked_add(1).ok_or(JournalError::OutOfOrder { seq: head.seq, head: head.seq })?;
            // Each record stores the number of the last record known to be on disk. Claiming `seq - 1` is safe here,
            // because the whole file is synced before it replaces the journal.
            bytes.extend_from_slice(&encode_record(&salt, kind, seq, seq - 1, &head.hash, encoded));
            head = JournalHead { seq, hash: chain_hash(&head.hash, seq, encoded) };
        }

        let len = bytes.len() as u64 + RESERVE + GROWTH_CHUNK;
        match self.disk.write_beside(&bytes, len) {
            Ok(()) => {}
            Err(source) if is_disk_full(&source) => return Err(JournalError::NoSpace),
            Err(source) => return Err(self.poison("write a copy of", source)),
        }
        commit_temp_file(&mut self.disk).map_err(|(doing, source)| self.poison(doing, source))?;

        self.salt = salt;
        self.head = head;
        self.durable_seq = head.seq;
        self.end_offset = bytes.len() as u64;
        self.file_len = len;
        self.low_on_space = false;
        Ok(head)
    }

    fn check_writable(&self) -> Result<(), JournalError> {
        match (&self.poison_reason, &self.damage) {
            (Some(why), _) => Err(JournalError::Poisoned { why: why.clone() }),
            (None, Some(damage)) => Err(JournalError::Damaged(damage.clone())),
            (None, None) => Ok(()),
        }
    }

    /// Makes every later write fail, and returns the error for the failure that caused this.
    fn poison(&mut self, operation: &'static str, source: io::Error) -> JournalError {
        self.poison_reason = Some(format!("cannot {operation} it: {source}"));
        JournalError::Io { doing: operation, source }
    }

    /// Keeps [`RESERVE`] bytes allocated beyond the next `record_len` bytes. A full disk is not an error here: it only
    /// sets `low_on_space`, and writes then use up the reserve.
    fn preallocate(&mut self, record_len: u64) -> Result<(), JournalError> {
        if self.damage.is_some() || self.end_offset + record_len + RESERVE <= self.file_len {
            return Ok(());
        }
        match self.disk.extend(self.end_offset + record_len + RESERVE + GROWTH_CHUNK) {
            Ok(()) => self.low_on_space = false,
            Err(error) if is_disk_full(&error) => self.low_on_space = true,
            Err(source) => return Err(self.poison("extend", source)),
        }
        match self.disk.size() {
            Ok(len) => self.file_len = len,
            Err(source) => return Err(self.poison("measure", source)),
        }
        Ok(())
    }
}

/// Syncs the replacement file and renames it over the journal. An error comes with the operation that failed, as a
/// verb.
fn commit_temp_file<D: Disk>(disk: &mut D) -> Result<(), (&'static str, io::Error)> {
    disk.sync_beside().map_err(|error| ("sync a copy of", error))?;
    disk.rename_beside().map_err(|error| ("rename", error))?;
    disk.sync_folder().map_err(|error| ("sync the directory of", error))
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns a function for `map_err` that wraps an I/O error. `doing` is the failed operation, as a verb.
fn io_error(doing: &'static str) -> impl Fn(io::Error) -> JournalError {
    move |source| JournalError::Io { doing, source }
}

#[cfg(test)]
mod tests;
