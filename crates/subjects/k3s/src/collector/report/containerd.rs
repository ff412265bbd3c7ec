//! The state of the containerd that k3s starts, and a scanner that finds failures in its log.
//!
//! Damage to containerd's database shows in one of two ways. With a damaged header, containerd runs without its CRI
//! service, and k3s waits for ever. With damaged database pages, containerd panics, and k3s exits with it.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;
use zeta_bft_untrusted as untrusted;

/// The result of asking containerd's CRI service for its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerdState {
    Ready,
    /// No process listens on the socket.
    Absent,
    TimedOut,
    /// containerd answers with this error: its CRI service is missing or still starting, or its snapshots are lost.
    NotReady(String),
    /// The probe could not run, for this reason.
    Unknown(String),
}

impl ContainerdState {
    /// Whether containerd passed the probe; `None` if the probe could not run.
    pub const fn passes(&self) -> Option<bool> {
        match self {
            Self::Ready => Some(true),
            Self::Absent | Self::TimedOut | Self::NotReady(_) => Some(false),
            Self::Unknown(_) => None,
        }
    }
}

impl fmt::Display for ContainerdState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready => f.write_str("containerd answers"),
            Self::Absent => f.write_str("containerd is not running"),
            Self::TimedOut => f.write_str("containerd times out"),
            Self::NotReady(error) => write!(f, "containerd's CRI service is not ready: {error}"),
            Self::Unknown(why) => write!(f, "containerd cannot be probed: {why}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerdFault {
    /// `io.containerd.metadata.v1.bolt/meta.db` is damaged.
    MetadataDamaged,
    /// The snapshotter's `metadata.db` is damaged.
    SnapshotsDamaged,
    #[serde(other)]
    Other,
}

/// Why containerd exited, or runs without its CRI service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerdFailure {
    pub fault: ContainerdFault,
    /// The line in containerd's log that reports the failure. It is untrusted text, with secrets masked.
    pub line: String,
}

/// The facts about containerd during one run of k3s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerdFacts {
    pub state: ContainerdState,
    /// Whether containerd has been ready at any time since k3s started.
    pub was_ready: bool,
    /// How long probes have been failing without interruption.
    pub failing_for: Duration,
    /// The failure that containerd logged since k3s started. `None` while containerd is ready.
    pub failure: Option<ContainerdFailure>,
    /// The name of the pause image, if containerd does not have it and could not pull it.
    pub missing_pause_image: Option<String>,
}

/// bbolt's errors for a file whose header is damaged or cut off.
pub(crate) const DAMAGED_HEADER_ERRORS: [&str; 4] =
    ["invalid database", "checksum error", "version mismatch", "file size too small"];

/// Where the scanner is in the report of a Go panic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PanicPosition {
    #[default]
    Outside,
    /// In the panic message, before the stack trace of the goroutine that panicked.
    Message,
    /// In the panicking goroutine's stack, where all frames so far belong to Go's runtime.
    InRuntimeFrames,
    /// Further down the stack of a panic that began in bbolt, containerd's database library: the first frame outside
    /// Go's runtime was bbolt's.
    BelowBolt,
}

/// Finds the failure of containerd's latest start in its log, line by line.
#[derive(Debug, Default)]
pub(crate) struct ContainerdLogScanner {
    pub(crate) failure: Option<ContainerdFailure>,
    panic: PanicPosition,
}

/// If `line` is a logrus entry at `level`, returns its message and fields. Parsing starts at the beginning of the line,
/// so an entry quoted inside another line cannot match.
fn logrus_message<'a>(line: &'a str, level: &str) -> Option<&'a str> {
    let (_, rest) = line.strip_prefix("time=\"")?.split_once("\" level=")?;
    rest.strip_prefix(level)?.strip_prefix(" msg=\"")
}

fn is_start_line(line: &str) -> bool {
    logrus_message(line, "info").is_some_and(|message| message.starts_with("starting containerd\""))
}

/// Whether `line` is containerd's own fatal error. k3s's report of containerd's exit status or signal does not count.
fn is_exit_line(line: &str) -> bool {
    line.strip_prefix("containerd: ").is_some_and(|why| !why.starts_with("exit status") && !why.starts_with("signal"))
}

impl ContainerdLogScanner {
    /// Whether `line` can be the first line of a containerd run: its start message or its exit error. The exit error
    /// counts because containerd logs nothing else if its configuration is invalid.
    pub(crate) fn can_begin_run(line: &str) -> bool {
        is_start_line(line) || is_exit_line(line)
    }

    /// Scans the next line of the log. A new start of containerd clears the failure that was found before.
    pub(crate) fn scan_line(&mut self, line: &str) {
        let failure = |fault| Some(ContainerdFailure { fault, line: untrusted::safe_line(line) });

        if is_start_line(line) {
            *self = Self::default();
        } else if let Some(plugin) =
            logrus_message(line, "warning").and_then(|text| text.strip_prefix("failed to load plugin"))
        {
            let is_metadata_plugin = plugin.contains("io.containerd.metadata.v1");
            let is_cri_plugin = plugin.contains("io.containerd.grpc.v1") && plugin.contains("cri");
            if is_metadata_plugin && DAMAGED_HEADER_ERRORS.iter().any(|error| plugin.contains(error)) {
                self.failure = failure(ContainerdFault::MetadataDamaged);
            } else if is_cri_plugin && self.failure.is_none() {
                self.failure = failure(ContainerdFault::Other);
            }
        } else if line.starts_with("panic: ") || line.starts_with("fatal error: ") {
            self.failure = failure(ContainerdFault::Other);
            self.panic = PanicPosition::Message;
        } else if is_exit_line(line) || logrus_message(line, "fatal").is_some() {
            // Keep a database failure that was already found. Newer containerd versions repeat the failed plugin's
            // error as they exit, which would otherwise replace it with `ContainerdFault::Other`.
            let is_damage = DAMAGED_HEADER_ERRORS.iter().any(|error| line.contains(error));
            if !is_damage || self.failure.is_none() {
                self.failure = failure(ContainerdFault::Other);
            }
        } else if !line.is_empty() && !line.starts_with(char::is_whitespace) {
            self.scan_stack_line(line);
        }
    }

    /// Parses one line of a Go panic's stack trace, to detect damage to containerd's bbolt database. Only a panic
    /// raised by bbolt itself counts, so the first non-runtime frame must be in bbolt. Deeper bbolt frames appear in
    /// any panic during a transaction.
    fn scan_stack_line(&mut self, line: &str) {
        let Some(failure) = &mut self.failure else { return };
        self.panic = match self.panic {
            PanicPosition::Message if line.starts_with("goroutine ") => PanicPosition::InRuntimeFrames,
            PanicPosition::InRuntimeFrames if line.starts_with("runtime.") || line.starts_with("panic(") => {
                PanicPosition::InRuntimeFrames
            }
            PanicPosition::InRuntimeFrames if line.contains("go.etcd.io/bbolt") => {
                failure.fault = ContainerdFault::MetadataDamaged;
                PanicPosition::BelowBolt
            }
            PanicPosition::BelowBolt if line.contains("/snapshots/storage.") => {
                failure.fault = ContainerdFault::SnapshotsDamaged;
                PanicPosition::Outside
            }
            PanicPosition::BelowBolt if !line.starts_with("goroutine ") => PanicPosition::BelowBolt,
            PanicPosition::Message => PanicPosition::Message,
            PanicPosition::Outside | PanicPosition::InRuntimeFrames | PanicPosition::BelowBolt => {
                PanicPosition::Outside
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    macro_rules! recorded {
        ($name:literal) => {
            include_str!(concat!("../../../../../../tests/fixtures/k3s/containerd/", $name, ".log"))
        };
    }

    fn scan(logs: &[&str]) -> Option<ContainerdFailure> {
        let mut scanner = ContainerdLogScanner::default();
        logs.iter().flat_map(|log| log.lines()).for_each(|line| scanner.scan_line(line));
        scanner.failure
    }

    #[test]
    fn each_recorded_failure_is_found_until_a_later_start_succeeds() {
        for (log, fault, quoted) in [
            (recorded!("header-zeroed"), ContainerdFault::MetadataDamaged, "invalid database"),
            (recorded!("pages-random"), ContainerdFault::MetadataDamaged, "index out of range"),
            (recorded!("truncated"), ContainerdFault::MetadataDamaged, "invalid freelist page"),
            (recorded!("invalid-toml"), ContainerdFault::Other, "failed to load TOML"),
            (recorded!("unknown-snapshotter"), ContainerdFault::Other, "failed to find snapshotter"),
        ] {
            let found = scan(&[recorded!("healthy"), log]).expect(quoted);
            assert!(found.fault == fault && found.line.contains(quoted), "{found:?}");
            assert_eq!(scan(&[log, recorded!("healthy")]), None);
        }
    }

    #[test]
    fn only_a_panic_inside_bbolt_counts_as_damage() {
        let fault = |frames: &str| scan(&["panic: x\n\ngoroutine 1 [running]:", frames]).unwrap().fault;
        let bolt = "go.etcd.io/bbolt.(*DB).View()\n\tdb.go:1\n";
        let other = "github.com/containerd/containerd/metadata.f()\n";
        assert_eq!(fault(&format!("{other}{bolt}")), ContainerdFault::Other);
        assert_eq!(fault(&format!("runtime.throw()\n{bolt}{other}")), ContainerdFault::MetadataDamaged);
        assert_eq!(fault(&format!("{bolt}containerd/snapshots/storage.GetInfo()")), ContainerdFault::SnapshotsDamaged);
    }

    #[test]
    fn text_that_a_line_only_quotes_is_ignored() {
        let quoted = r#"time="x" level=error msg="pull" level=warning msg="failed to load plugin io.containerd.metadata.v1.bolt invalid database""#;
        assert_eq!(scan(&[quoted]), None);
    }
}
