//! The file in which the page unit leaves a digest of each failing subject's error line for the warden.
//!
//! The warden thus sees no log text and opens no connection. The page command can write the file too, but could cause
//! only the few pages that a changed line may.

pub use zeta_bft_alerter::ErrorDigest;

use std::collections::BTreeMap;
use std::io;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;

const MAX_BYTES: u64 = 64 * 1024;

fn file(paths: &Paths) -> StoredFile<BTreeMap<String, ErrorDigest>> {
    StoredFile::new(paths.run().join("page/error-digests.json")).max_bytes(MAX_BYTES).no_follow().public()
}

/// The latest digest of each subject. Empty if the file is missing or invalid.
pub(crate) fn load(paths: &Paths) -> BTreeMap<String, ErrorDigest> {
    file(paths).read().unwrap_or_default()
}

/// Replaces one subject's digest. Of two concurrent writes one may be lost, which the subject's next read makes up for.
pub fn save(paths: &Paths, subject: &str, digest: ErrorDigest) -> io::Result<()> {
    let mut all = load(paths);
    all.insert(subject.to_owned(), digest);

    // Under `up`, nothing else makes this directory.
    std::fs::create_dir_all(paths.run().join("page"))?;
    file(paths).write(&all)
}
