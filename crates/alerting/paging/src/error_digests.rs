//! The file in which the page unit leaves a digest of each crashed unit's error line for the warden.
//!
//! The warden thus sees no log text and opens no connection. The page command can write the file too, but could cause
//! only the few pages that a changed line may.

pub use zeta_bft_alerter::ErrorDigest;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;

const MAX_BYTES: u64 = 64 * 1024;
const MODE: u32 = 0o644;

fn file(paths: &Paths) -> PathBuf {
    paths.run().join("page/error-digests.json")
}

/// The latest digest of each subject. Empty if the file is missing or invalid.
pub(crate) fn load(paths: &Paths) -> BTreeMap<String, ErrorDigest> {
    let bytes = files::open_plain(&file(paths)).and_then(|file| files::read_limited(file, MAX_BYTES));
    bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Replaces one subject's digest. Of two concurrent writes one may be lost, which the subject's next read makes up for.
pub fn save(paths: &Paths, subject: &str, digest: ErrorDigest) -> io::Result<()> {
    let mut all = load(paths);
    all.insert(subject.to_owned(), digest);

    let file = file(paths);
    files::replace(&file, &serde_json::to_vec(&all)?, MODE)?;
    // The page unit's umask would hide the file from the warden.
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(MODE))
}
