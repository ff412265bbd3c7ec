//! The file in which the page unit leaves a digest of each failing subject's error line for the warden.
//!
//! The warden thus sees no log text and opens no connection. The operator's page command can write the file too, but
//! the worst it could do is to cause the few pages that are allowed when an error line changes.

pub use zeta_bft_alerter::ErrorDigest;

use std::collections::BTreeMap;
use std::io;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;

const MAX_BYTES: u64 = 64 * 1024;

fn digests_file(paths: &Paths) -> StoredFile<BTreeMap<String, ErrorDigest>> {
    StoredFile::new(paths.run().join("page/error-digests.json")).with_max_bytes(MAX_BYTES).no_follow().public()
}

/// The latest digest of each subject. Empty if the file is missing or invalid.
pub(crate) fn load(paths: &Paths) -> BTreeMap<String, ErrorDigest> {
    digests_file(paths).read().unwrap_or_default()
}

/// Replaces one subject's digest. One of two concurrent writes may be lost. That digest is written again when its
/// subject's log is next read.
pub fn save(paths: &Paths, subject: &str, digest: ErrorDigest) -> io::Result<()> {
    let mut all = load(paths);
    all.insert(subject.to_owned(), digest);

    // Under `up`, nothing else makes this directory.
    std::fs::create_dir_all(paths.run().join("page"))?;
    digests_file(paths).write(&all)
}
