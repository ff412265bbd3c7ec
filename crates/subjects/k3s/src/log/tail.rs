//! Reads the end of a log file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

/// The last `limit` bytes of `file`, and whether any precede them.
pub(crate) fn read_last_bytes(mut file: &File, limit: u64) -> io::Result<(Vec<u8>, bool)> {
    let start = file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(limit)))?;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok((bytes, start > 0))
}

/// The last `limit` bytes of `file`. A first line that is cut off is left empty, because it could start in the middle
/// of a secret.
pub fn read_last_lines(file: &File, limit: u64) -> io::Result<Vec<u8>> {
    let (bytes, is_cut) = read_last_bytes(file, limit)?;
    Ok(bytes.into_iter().skip_while(|byte| is_cut && *byte != b'\n').collect())
}
