//! The files of the [record of outages](zeta_bft_outages).
//!
//! The warden stores it in its private state directory, and publishes a copy in its runtime directory. It holds no text
//! from a subject.

use std::io::{self, ErrorKind};
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_outages::{MAX_BYTES, OutageRecord, VERSION};

const FILE_NAME: &str = "outages.json";

pub fn stored_file(paths: &Paths) -> StoredFile<OutageRecord> {
    StoredFile::new(paths.journal().with_file_name(FILE_NAME)).with_max_bytes(MAX_BYTES)
}

pub fn published_file(paths: &Paths) -> PolledFile<OutageRecord> {
    PolledFile::new(paths.warden_socket().with_file_name(FILE_NAME), MAX_BYTES)
}

/// Reads the published copy or, without one, the stored file. The error is that of the stored file.
pub fn read(paths: &Paths) -> io::Result<OutageRecord> {
    read_published(paths).map_or_else(|| read_stored(paths), Ok)
}

pub fn read_published(paths: &Paths) -> Option<OutageRecord> {
    check_version(published_file(paths).read().ok()?).ok()
}

pub fn read_stored(paths: &Paths) -> io::Result<OutageRecord> {
    check_version(stored_file(paths).read()?)
}

fn check_version(record: OutageRecord) -> io::Result<OutageRecord> {
    if record.version != VERSION {
        let text = format!("it has format version {}, and this release reads version {VERSION}", record.version);
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    Ok(record)
}
