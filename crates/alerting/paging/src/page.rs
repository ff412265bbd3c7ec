//! A page: an alert for the operator, delivered by the `[page]` command.
//!
//! Under systemd the warden has no network access. It writes the page to a file and starts `zeta-bft-page@NUMBER.service`,
//! which reads the file and runs the command with the cause, subject and text.

use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The name of the log event that records a page.
pub const LOG_EVENT: &str = "page";

/// Maximum size of a page file, in bytes.
const MAX_BYTES: u64 = 16 * 1024;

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
        let mut bytes = Vec::new();
        zeta_bft_host::files::open_plain(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > MAX_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("page file exceeds {MAX_BYTES} bytes")));
        }
        serde_json::from_slice(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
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

/// A command with its time limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandSettings {
    /// The program and its arguments. No shell is involved.
    pub argv: Vec<String>,
    pub limit: Duration,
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
