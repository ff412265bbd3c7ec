//! What passes between the warden and the process that delivers a page: the request, and the reason for a failure.
//!
//! Under systemd the warden has no network access. It writes the page to a file and starts
//! `zeta-bft-page@NUMBER.service`, which reads the file and runs the command with the cause, subject and text.
//!
//! On a full `/run`, the warden serves the page on a socket in the file's place. A socket takes no space there, and
//! neither does the start of a unit.

use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_untrusted as untrusted;

/// Maximum size of a page file, in bytes.
const MAX_BYTES: u64 = 16 * 1024;
/// How long the warden may take to send a page on its socket.
const SOCKET_LIMIT: Duration = Duration::from_secs(10);
/// A failed page delivery leaves its error in a file for the warden. This many files are kept, which must stay below
/// their tmpfs's limit of 64 inodes. Deleting older ones is safe, because the warden reads each as soon as the delivery
/// unit exits.
const KEPT_FAILURES: usize = 32;

/// Reads what the warden has left for a page unit, from its file or its socket.
pub fn read_page_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn io::Read> = if path.symlink_metadata()?.file_type().is_socket() {
        let warden = UnixStream::connect(path)?;
        warden.set_read_timeout(Some(SOCKET_LIMIT))?;
        Box::new(warden)
    } else {
        Box::new(files::open_no_follow(path)?)
    };

    let mut bytes = Vec::new();
    let len = source.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if len as u64 > MAX_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("page file exceeds {MAX_BYTES} bytes")));
    }
    Ok(bytes)
}

/// A command with its time limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandSettings {
    /// The program and its arguments. No shell is involved.
    pub argv: Vec<String>,
    pub limit: Duration,
}

/// Asks `zeta-bft up` to deliver a notice. It is sent on the same socket as the other requests to `up`, which replies
/// once the delivery has succeeded or failed.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub struct DeliveryRequest<N> {
    pub deliver: N,
}

fn failures_directory(paths: &Paths) -> PathBuf {
    paths.run().join("page")
}

/// Saves the reason for a failed page delivery in a file that the warden reads. This runs in the systemd unit that
/// sends pages. It also removes old failure files, because the warden has no permission to delete them.
pub fn write_failure(paths: &Paths, page_number: &str, reason: &str) -> io::Result<()> {
    let mut earlier: Vec<_> =
        std::fs::read_dir(failures_directory(paths))?.flatten().map(|entry| entry.path()).collect();
    earlier.sort();
    for old in earlier.iter().rev().skip(KEPT_FAILURES) {
        let _ = std::fs::remove_file(old);
    }

    let file = failures_directory(paths).join(page_number);
    std::fs::write(&file, reason)?;
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644))
}

/// Reads the saved failure reason. The page command can write this file too, so its content is untrusted.
pub(crate) fn read_failure(paths: &Paths, page_number: &str) -> Option<String> {
    let file = files::open_no_follow(&failures_directory(paths).join(page_number)).ok()?;
    let bytes = files::read_limited(file, 4096).ok()?;

    let reason = untrusted::safe_line(&String::from_utf8_lossy(&bytes));
    if reason.is_empty() { None } else { Some(reason) }
}
