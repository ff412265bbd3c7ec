//! Reads a journal file one record at a time, in constant memory. It does not take the file lock that the warden holds.

use super::layout::{
    FILE_HEADER_LEN, LARGEST_RECORD, RECORD_HEADER_LEN, damage_reason, find_sync_witness, parse_chained_record,
    parse_file_header, record_len,
};
use super::{JournalDamage, Salt, StoredRecord};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use zeta_bft_core::protocol::statement::JournalHead;

/// Why the rest of a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("damaged {0}")]
    Damaged(#[from] JournalDamage),
    #[error("cannot read the file: {0}")]
    Io(#[from] io::Error),
}

/// Reads a journal one record at a time, whereas [`super::scan`] needs the whole file in memory. The file may be
/// appended to while it is read.
pub struct RecordReader<R> {
    source: BufReader<R>,
    /// `None` until the file header is read.
    salt: Option<Salt>,
    offset: u64,
    head: Option<JournalHead>,
    finished: bool,
    torn_bytes: u64,
}

impl<R: Read + Seek> RecordReader<R> {
    pub fn new(source: R) -> Self {
        Self {
            source: BufReader::with_capacity(64 * 1024, source),
            salt: None,
            offset: 0,
            head: None,
            finished: false,
            torn_bytes: 0,
        }
    }

    /// Starts again at the first record.
    pub fn rewind(&mut self) {
        self.salt = None;
        self.head = None;
        self.finished = false;
        self.torn_bytes = 0;
    }

    /// The sequence number and hash of the last record returned.
    pub fn head(&self) -> JournalHead {
        self.head.unwrap_or_default()
    }

    /// Size of a partly written last record. Known once all records are read.
    pub fn torn_bytes(&self) -> u64 {
        self.torn_bytes
    }

    /// Reads the next record. Returns `None` after the last one, even if a torn write follows it.
    fn read_next(&mut self) -> Result<Option<StoredRecord>, ReadError> {
        let salt = match self.salt {
            Some(salt) => salt,
            None => self.read_file_header()?,
        };
        let problem = match self.read_record(&salt)? {
            Ok(record) => return Ok(Some(record)),
            Err(problem) => problem,
        };
        let Some(why) = self.find_damage_in_tail(&salt, problem)? else { return Ok(None) };

        // Read the record again before reporting damage. A running warden may have finished this record and written the
        // next one since the first read.
        self.source.seek(SeekFrom::Start(self.offset))?;
        match self.read_record(&salt)? {
            Ok(record) => Ok(Some(record)),
            Err(_) => Err(ReadError::Damaged(JournalDamage { at: self.offset, why })),
        }
    }

    fn read_file_header(&mut self) -> Result<Salt, ReadError> {
        self.source.rewind()?;
        let salt = parse_file_header(&self.read_up_to(FILE_HEADER_LEN)?).map_err(|why| JournalDamage { at: 0, why })?;
        self.salt = Some(salt);
        self.offset = FILE_HEADER_LEN as u64;
        Ok(salt)
    }

    /// Reads the record at the current offset, and advances past it. The inner error says why it is not a valid record.
    fn read_record(&mut self, salt: &Salt) -> io::Result<Result<StoredRecord, &'static str>> {
        let mut bytes = self.read_up_to(RECORD_HEADER_LEN)?;
        if let Some(len) = record_len(&bytes) {
            bytes.append(&mut self.read_up_to(len - RECORD_HEADER_LEN)?);
        }
        let (record, len) = match parse_chained_record(&bytes, 0, salt, self.head) {
            Ok(parsed) => parsed,
            Err(problem) => return Ok(Err(problem)),
        };

        let record = StoredRecord { at: self.offset, ..record };
        self.offset += len as u64;
        self.head = Some(JournalHead { seq: record.seq, hash: record.hash });
        Ok(Ok(record))
    }

    /// Decides whether an unreadable record is damage or only an unfinished write, by searching the rest of the file.
    /// It is damage if a later record shows that it had been synced. Returns a description of the damage, if any.
    fn find_damage_in_tail(&mut self, salt: &Salt, problem: &str) -> io::Result<Option<String>> {
        const STEP: usize = LARGEST_RECORD as usize;
        let expected = self.head().seq.saturating_add(1);
        let zeros = vec![0; STEP];
        self.torn_bytes = 0;
        for skipped in (0..).step_by(STEP) {
            self.source.seek(SeekFrom::Start(self.offset + skipped))?;
            // The window is twice the largest record, so a record that starts in its first half fits in the window.
            let window = self.read_up_to(2 * STEP)?;
            let half = &window[..window.len().min(STEP)];
            if half.is_empty() {
                break;
            }
            if zeros.starts_with(half) {
                continue;
            }
            let written = half.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            self.torn_bytes = skipped + written as u64;
            let witness = find_sync_witness(&window, 0..half.len(), salt, expected);
            if let Some(why) = damage_reason(witness, expected, problem) {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }

    fn read_up_to(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len);
        self.source.by_ref().take(len as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

/// Iteration ends after the first error.
impl<R: Read + Seek> Iterator for RecordReader<R> {
    type Item = Result<StoredRecord, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.finished {
            return None;
        }
        let next = self.read_next().transpose();
        self.finished = !matches!(next, Some(Ok(_)));
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Journal, MAX_PAYLOAD, scan};

    #[test]
    fn streaming_agrees_with_scan_on_intact_truncated_and_corrupted_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let mut journal = Journal::create(&path, Salt::new([3; 16])).unwrap();
        for len in [10, MAX_PAYLOAD, 30] {
            journal.append(journal.head().seq + 1, journal.head().hash, &vec![7; len]).unwrap();
            journal.sync().unwrap();
        }

        let whole = std::fs::read(path).unwrap();
        let end = journal.size() as usize;
        for at in (0..200).chain(end - 120..end + 20).step_by(9) {
            let mut flipped = whole[..end + 20].to_vec();
            flipped[at] ^= 4;

            for bytes in [&whole[..at], &flipped] {
                let expected = scan(bytes);
                let mut reader = RecordReader::new(io::Cursor::new(bytes));
                let mut records = Vec::new();
                match reader.try_for_each(|record| record.map(|record| records.push(record))) {
                    Ok(()) => {
                        let torn = expected.written.saturating_sub(expected.end);
                        assert_eq!((None, reader.torn_bytes()), (expected.damage, torn), "byte {at}");
                    }
                    Err(error) => assert_eq!(error.to_string(), format!("damaged {}", expected.damage.unwrap())),
                }
                assert!(records == expected.records, "byte {at}");
            }
        }
    }
}
