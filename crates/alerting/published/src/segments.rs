//! A log of JSON lines that forgets its oldest part, by age and by size.
//!
//! It is a directory of *segments*, each named after the Unix millisecond at which it was begun. Nothing is synced. Each
//! record begins with a line break, so one that was cut short spoils no other.

use serde::Serialize;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use zeta_bft_core::protocol::types::DAY;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_host::{clock, files};

pub const RETENTION: Duration = Duration::from_hours(7 * 24);
/// A segment of this size gets no further record.
const FULL_BYTES: u64 = 256 * 1024;
const MAX_SEGMENT_BYTES: u64 = 4 * 1024 * 1024;
/// Another user writes the directory, so a reader looks at no more files than this.
const MAX_SEGMENTS: usize = 512;

#[derive(Debug)]
pub(crate) struct SegmentLog {
    pub dir: PathBuf,
    pub max_bytes: u64,
    /// A reader ignores the files of any other user.
    pub owner: Option<u32>,
}

impl SegmentLog {
    fn segment_path(&self, begun_ms: u64) -> PathBuf {
        self.dir.join(format!("{begun_ms}.jsonl"))
    }

    /// When each segment was begun, newest first.
    fn list_segments(&self) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.take(MAX_SEGMENTS).flatten(),
        };
        let begun_ms = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_suffix(".jsonl")?.parse().ok();

        let mut segments: Vec<u64> = entries.filter_map(begun_ms).collect();
        segments.sort_by(|a, b| b.cmp(a));
        Ok(segments)
    }

    pub fn append(&self, record: &impl Serialize) -> io::Result<()> {
        files::create_directories(&self.dir, 0o700)?;
        let now_ms = clock::unix_ms();
        let has_room = |begun_ms| fs::metadata(self.segment_path(begun_ms)).is_ok_and(|file| file.len() < FULL_BYTES);

        let begun_ms = match self.list_segments()?.first() {
            Some(&newest) if has_room(newest) && Duration::from_millis(now_ms.saturating_sub(newest)) < DAY => newest,
            // The order of the names must hold even if the clock was set back.
            Some(&newest) => now_ms.max(newest.saturating_add(1)),
            None => now_ms,
        };
        let path = self.segment_path(begun_ms);
        if !path.exists() {
            self.prune()?;
        }

        let mut file = files::open_no_follow_with(OpenOptions::new().append(true).create(true).mode(0o600), &path)?;
        file.write_all(format!("\n{}", serde_json::to_string(record)?).as_bytes())
    }

    /// Deletes the segments that are too old, or that leave no room for a new one.
    pub fn prune(&self) -> io::Result<()> {
        let mut total = FULL_BYTES;
        for path in self.list_segments()?.into_iter().map(|begun_ms| self.segment_path(begun_ms)) {
            let file = fs::symlink_metadata(&path)?;
            total += file.len();
            if total > self.max_bytes || is_expired(&file) {
                files::remove(&path)?;
            }
        }
        Ok(())
    }

    /// The records' lines, newest first. A segment is read only once the iterator reaches it.
    pub fn read_lines(&self) -> io::Result<impl Iterator<Item = String>> {
        let read = |begun_ms| {
            let mut file = PolledFile::<()>::new(self.segment_path(begun_ms), MAX_SEGMENT_BYTES);
            if let Some(uid) = self.owner {
                file = file.owned_by(uid);
            }
            file.read_bytes().unwrap_or_default()
        };
        let within_limit = self.list_segments()?.into_iter().map(read).scan(0, |total, bytes| {
            *total += bytes.len() as u64;
            (*total <= self.max_bytes + MAX_SEGMENT_BYTES).then_some(bytes)
        });
        Ok(within_limit
            .flat_map(|bytes| Vec::from_iter(String::from_utf8_lossy(&bytes).lines().rev().map(str::to_owned))))
    }
}

/// Whether all that `file` holds is older than [`RETENTION`].
pub(crate) fn is_expired(file: &fs::Metadata) -> bool {
    file.modified().is_ok_and(|modified| modified + RETENTION < UNIX_EPOCH + clock::since_unix_epoch())
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::types::millis;

    fn numbers(log: &SegmentLog) -> Vec<usize> {
        let parse = |line: String| serde_json::from_str::<(usize, String)>(&line).ok();
        log.read_lines().unwrap().filter_map(parse).map(|(number, _)| number).collect()
    }

    #[test]
    fn the_oldest_records_go_when_the_log_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let log = SegmentLog { dir: dir.path().into(), max_bytes: 4 * FULL_BYTES, owner: None };
        (0..2000).for_each(|number| log.append(&(number, "x".repeat(1000))).unwrap());

        let kept = numbers(&log);
        assert!((500..1050).contains(&kept.len()), "{}", kept.len());
        assert!(kept.iter().copied().eq((2000 - kept.len()..2000).rev()));
    }

    #[test]
    fn a_segment_goes_a_week_after_its_last_record() {
        let dir = tempfile::tempdir().unwrap();
        let log = SegmentLog { dir: dir.path().into(), max_bytes: 4 * FULL_BYTES, owner: None };
        for days in [8, 6] {
            let written_ms = clock::unix_ms() - millis(days * DAY);
            fs::write(log.segment_path(written_ms), format!("[{days},\"\"]")).unwrap();
            let file = fs::File::open(log.segment_path(written_ms)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_millis(written_ms)).unwrap();
        }

        log.append(&(0, "")).unwrap();
        assert_eq!(numbers(&log), [0, 6]);
    }

    #[test]
    fn a_record_that_was_cut_short_spoils_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let log = SegmentLog { dir: dir.path().into(), max_bytes: 4 * FULL_BYTES, owner: None };
        fs::write(log.segment_path(clock::unix_ms()), b"\n[1,\"\"]\n[2,\"\xc3").unwrap();

        log.append(&(3, "")).unwrap();
        assert_eq!(numbers(&log), [3, 1]);
    }
}
