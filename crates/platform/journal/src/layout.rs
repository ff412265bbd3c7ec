//! The journal's byte layout and its parser. Nothing here does I/O, and no input can make it panic.

use super::salt::{CHECKSUM_LEN, MARK_LEN, Salt, truncated_sha256};
use super::{JournalDamage, MAX_PAYLOAD, StoredRecord};
use std::ops::Range;
use zeta_bft_core::protocol::record::chain_hash;
use zeta_bft_core::protocol::statement::JournalHead;
use zeta_bft_core::protocol::types::Digest;

/// The first bytes of a journal file.
pub const MAGIC: &[u8; 8] = b"zbftjrnl";
/// The only supported format version. Version 1 had no per-file [`Salt`].
const VERSION: u32 = 2;
pub(super) const FILE_HEADER_LEN: usize = 36;
pub(super) const RECORD_HEADER_LEN: usize = MARK_LEN + 53;
/// Size of the largest possible record, in bytes.
pub(super) const LARGEST_RECORD: u64 = (RECORD_HEADER_LEN + MAX_PAYLOAD + CHECKSUM_LEN) as u64;

/// The result of [`scan`].
#[derive(Clone, Debug, Default)]
pub struct Scan {
    /// All records before the first invalid one.
    pub records: Vec<StoredRecord>,
    /// Offset of the end of the last valid record.
    pub end: u64,
    /// Offset after the last non-zero byte. Any bytes between [`Scan::end`] and this offset are a torn write or damage.
    pub written: u64,
    /// Set if a synced record is invalid, or if the file is not a journal.
    pub damage: Option<JournalDamage>,
    /// The file's salt. `None` if the file header is invalid.
    pub(super) salt: Option<Salt>,
}

impl Scan {
    /// The sequence number and hash of the last valid record.
    pub fn head(&self) -> JournalHead {
        self.records.last().map_or_else(JournalHead::default, |last| JournalHead { seq: last.seq, hash: last.hash })
    }
}

/// Parses a journal. It never fails: problems are reported in [`Scan::damage`].
pub fn scan(bytes: &[u8]) -> Scan {
    let damaged = |at: usize, why: String| Some(JournalDamage { at: at as u64, why });
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut scan = Scan { written: written as u64, ..Scan::default() };

    let salt = match parse_file_header(bytes) {
        Ok(salt) => salt,
        Err(why) => {
            scan.damage = damaged(0, why);
            return scan;
        }
    };
    scan.salt = Some(salt);

    let mut at = FILE_HEADER_LEN;
    while at < written {
        let previous = scan.records.last().map(|last| JournalHead { seq: last.seq, hash: last.hash });
        match parse_chained_record(bytes, at, &salt, previous) {
            Ok((record, next)) => {
                scan.records.push(record);
                at = next;
            }
            Err(why) => {
                let expected = previous.map_or(1, |head| head.seq.saturating_add(1));
                let witness = find_sync_witness(bytes, at..written, &salt, expected);
                scan.damage = damage_reason(witness, expected, why).and_then(|why| damaged(at, why));
                break;
            }
        }
    }

    scan.end = at as u64;
    scan
}

/// Describes the damage if `witness`, evidence from later in the file, shows that the unreadable record `lost_seq` had
/// been synced. Without evidence this returns `None`, because a crash may just have interrupted the write.
pub(super) fn damage_reason(witness: SyncWitness, lost_seq: u64, problem: &str) -> Option<String> {
    match witness {
        SyncWitness::None => None,
        SyncWitness::Record(seq) => {
            Some(format!("record {lost_seq} {problem}, though record {seq} was written after it"))
        }
        SyncWitness::TooMany => {
            Some(format!("record {lost_seq} {problem}, and the data after it looks like further records"))
        }
    }
}

/// Size of the record that starts with this header; `None` if the header is short or states an impossible length.
pub(super) fn record_len(header: &[u8]) -> Option<usize> {
    let payload = u32_at(header.get(..RECORD_HEADER_LEN)?, MARK_LEN + 1) as usize;
    if payload > MAX_PAYLOAD {
        return None;
    }
    Some(RECORD_HEADER_LEN + payload + CHECKSUM_LEN)
}

/// Evidence from later records that an unreadable record had been synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncWitness {
    /// No later record shows that the unreadable one was synced.
    None,
    /// The record with this number was written after the unreadable one was synced.
    Record(u64),
    /// The search for a later record gave up, because too many offsets look like the start of one.
    TooMany,
}

/// Tells damage from a torn write. The unreadable record `lost_seq` is damaged if it had been synced. The proof is a
/// later record whose `durable` field is at least `lost_seq`. That record must start at one of the `offsets`, but may
/// end beyond them, because its checksum can end in zeros that look like unused space.
///
/// Gives up once the total length of the candidate records exceeds the file's size. The candidates then overlap, which
/// real records never do, so some are forged.
pub(super) fn find_sync_witness(bytes: &[u8], offsets: Range<usize>, salt: &Salt, lost_seq: u64) -> SyncWitness {
    let mut budget = bytes.len();
    for at in offsets.filter(|at| bytes[*at..].starts_with(salt.mark())) {
        let Ok(header) = parse_record_header(bytes, at, salt) else { continue };
        if header.seq <= lost_seq || header.durable < lost_seq {
            continue;
        }
        let Some(left) = budget.checked_sub(RECORD_HEADER_LEN + header.length + CHECKSUM_LEN) else {
            return SyncWitness::TooMany;
        };
        budget = left;
        if parse_record(bytes, at, salt).is_ok() {
            return SyncWitness::Record(header.seq);
        }
    }
    SyncWitness::None
}

/// Whether a record was appended to this file, or copied from an older file by a compaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordOrigin {
    Appended = 1,
    Carried = 2,
}

pub(super) fn encode_file_header(salt: &Salt) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(&salt.0);
    bytes.extend_from_slice(&truncated_sha256(&bytes));
    bytes
}

/// Checks the header at the start of a journal file, and returns the file's salt.
pub(super) fn parse_file_header(bytes: &[u8]) -> Result<Salt, String> {
    let header =
        bytes.get(..FILE_HEADER_LEN).ok_or_else(|| format!("{} bytes is too short for a journal", bytes.len()))?;
    if &header[..8] != MAGIC {
        return Err("not a journal file (wrong magic number)".into());
    }
    // Check the version first: another version may keep its checksum elsewhere.
    let version = u32_at(header, 8);
    if version != VERSION {
        return Err(format!(
            "unsupported journal version {version} (expected {VERSION}); use the zeta-bft release that wrote it, or \
             start a new journal"
        ));
    }

    let (summed, checksum) = header.split_at(FILE_HEADER_LEN - CHECKSUM_LEN);
    if checksum != truncated_sha256(summed) {
        return Err(format!("the {FILE_HEADER_LEN}-byte file header is damaged"));
    }

    let mut salt = Salt([0; 16]);
    salt.0.copy_from_slice(&summed[12..]);
    Ok(salt)
}

/// Encodes one record in the layout that the crate's doc shows. `durable_seq` is the number of the last synced record,
/// and `previous_hash` is the chain hash of the record before this one.
pub(super) fn encode_record(
    salt: &Salt,
    origin: RecordOrigin,
    seq: u64,
    durable_seq: u64,
    previous_hash: &Digest,
    payload: &[u8],
) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(RECORD_HEADER_LEN + payload.len() + CHECKSUM_LEN);
    bytes.extend_from_slice(salt.mark());
    bytes.push(origin as u8);
    bytes.extend_from_slice(&u32::try_from(payload.len()).expect("the payload's length was checked").to_be_bytes());
    bytes.extend_from_slice(&seq.to_be_bytes());
    bytes.extend_from_slice(&durable_seq.to_be_bytes());
    bytes.extend_from_slice(&previous_hash.0);
    bytes.extend_from_slice(payload);
    bytes.extend_from_slice(&salt.salted_checksum(&bytes));
    bytes
}

struct RecordHeader {
    kind: RecordOrigin,
    length: usize,
    seq: u64,
    durable: u64,
    previous: Digest,
}

/// Parses the header of the record at offset `at`, and checks that `bytes` has room for the whole record. An error is a
/// phrase that follows "record N".
fn parse_record_header(bytes: &[u8], at: usize, salt: &Salt) -> Result<RecordHeader, &'static str> {
    let rest = bytes.get(at..).ok_or("is truncated")?;
    let header = rest.get(..RECORD_HEADER_LEN).ok_or("is truncated")?;
    let (mark, header) = header.split_at(MARK_LEN);
    let kind = match (mark == salt.mark(), header[0]) {
        (true, 1) => RecordOrigin::Appended,
        (true, 2) => RecordOrigin::Carried,
        _ => return Err("has an invalid header"),
    };
    let length = u32_at(header, 1) as usize;
    if length > MAX_PAYLOAD {
        return Err("has an invalid length");
    }
    if rest.len() < RECORD_HEADER_LEN + length + CHECKSUM_LEN {
        return Err("is truncated");
    }
    let previous = Digest::from_slice(&header[21..]).ok_or("is truncated")?;
    Ok(RecordHeader { kind, length, seq: u64_at(header, 5), durable: u64_at(header, 13), previous })
}

/// The header and payload of a record with a valid checksum. It is not yet checked against its predecessor.
fn parse_record<'a>(bytes: &'a [u8], at: usize, salt: &Salt) -> Result<(RecordHeader, &'a [u8]), &'static str> {
    let header = parse_record_header(bytes, at, salt)?;
    let (record, rest) = bytes[at..].split_at(RECORD_HEADER_LEN + header.length);
    if rest[..CHECKSUM_LEN] != salt.salted_checksum(record) {
        return Err("has a wrong checksum");
    }
    Ok((header, &record[RECORD_HEADER_LEN..]))
}

/// Parses the record at offset `at`, and checks that it continues the chain from `previous_head`, if that is given.
/// Returns the record and the offset of the next one.
pub(super) fn parse_chained_record(
    bytes: &[u8],
    at: usize,
    salt: &Salt,
    previous_head: Option<JournalHead>,
) -> Result<(StoredRecord, usize), &'static str> {
    let (RecordHeader { kind, length, seq, previous, .. }, payload) = parse_record(bytes, at, salt)?;
    if let Some(head) = previous_head {
        if Some(seq) != head.seq.checked_add(1) {
            return Err("has a wrong sequence number");
        }
        if previous != head.hash {
            return Err("does not chain to the previous record");
        }
    }

    let hash = chain_hash(&previous, seq, payload);
    let carried = kind == RecordOrigin::Carried;
    let record = StoredRecord { seq, previous, hash, carried, encoded: payload.to_vec(), at: at as u64 };
    Ok((record, at + RECORD_HEADER_LEN + length + CHECKSUM_LEN))
}

/// Reads a big-endian `u32` at offset `at`.
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..at + 4].iter().fold(0, |n, byte| n << 8 | u32::from(*byte))
}

/// Reads a big-endian `u64` at offset `at`.
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes[at..at + 8].iter().fold(0, |n, byte| n << 8 | u64::from(*byte))
}
