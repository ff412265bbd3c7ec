//! Reads the end of a log file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

/// The end of a file.
pub(crate) struct FileTail {
    pub(crate) bytes: Vec<u8>,
    /// Whether the file has more bytes before these.
    is_cut: bool,
}

/// Reads the last `max_bytes` of `file`.
pub(crate) fn read_last_bytes(mut file: &File, max_bytes: u64) -> io::Result<FileTail> {
    let start = file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(max_bytes)))?;
    let mut bytes = Vec::new();
    file.take(max_bytes).read_to_end(&mut bytes)?;
    Ok(FileTail { bytes, is_cut: start > 0 })
}

/// Reads the last `max_bytes` of `file`. A first line that is cut off is left empty, because it could start in the
/// middle of a secret.
pub fn read_last_lines(file: &File, max_bytes: u64) -> io::Result<Vec<u8>> {
    let FileTail { bytes, is_cut } = read_last_bytes(file, max_bytes)?;
    Ok(bytes.into_iter().skip_while(|byte| is_cut && *byte != b'\n').collect())
}
