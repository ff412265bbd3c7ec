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
use std::process::{Command, Stdio};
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

/// An alert for the operator.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Page {
    /// The name of the cause, such as `ladder_spent`.
    pub cause: String,
    /// The affected subject's name, or `node` if the page concerns the whole node.
    pub subject: String,
    pub text: String,
}

impl Page {
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts are JSON")
    }

    /// Reads a page file that the warden wrote.
    ///
    /// # Errors
    /// An I/O error, or `InvalidData` if the file is too long or is not a page.
    pub fn read(path: &Path) -> io::Result<Self> {
        serde_json::from_slice(&read_page_bytes(path)?)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// Builds the page command. Cause, subject and text are in its environment, and the text is also its last argument.
    /// Returns `None` if `argv` is empty.
    pub fn command(&self, settings: &CommandSettings) -> Option<Command> {
        let (program, args) = settings.argv.split_first()?;
        let mut command = Command::new(program);
        command.args(args).arg(&self.text).stdin(Stdio::null()).stdout(Stdio::null());
        command.env("ZETA_BFT_PAGE_CAUSE", &self.cause).env("ZETA_BFT_PAGE_SUBJECT", &self.subject);
        command.env("ZETA_BFT_PAGE_TEXT", &self.text);
        Some(command)
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_round_trips_and_malformed_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("1");
        let page = Page { cause: "ladder_spent".into(), subject: "otto".into(), text: "one \"line\"\nand more".into() };
        std::fs::write(&file, page.to_bytes()).unwrap();
        assert_eq!(Page::read(&file).unwrap(), page);
        for bad in ["", "{}", "{\"cause\":\"a\",\"subject\":\"b\",\"text\":\"c\",\"argv\":[]}"] {
            std::fs::write(&file, bad).unwrap();
            assert_eq!(Page::read(&file).unwrap_err().kind(), io::ErrorKind::InvalidData, "{bad}");
        }
        std::fs::write(&file, vec![b' '; 20_000]).unwrap();
        assert!(Page::read(&file).unwrap_err().to_string().contains("16384"));
    }
}
