//! What the wrapper, the agents, systemd and the journal say about a subject. The warden reads none of it, so it cannot
//! influence a vote. All text is masked, and safe to show.

use serde::{Deserialize, Serialize};
use zeta_bft_core::protocol::evidence::LastExit;
use zeta_bft_core::wire::v1::HistoryEntry;
use zeta_bft_published::wrapper_notes::WrapperNotes;

/// What the sources other than the warden say about a subject. A source that was not asked, or did not answer, is left
/// at its default.
#[derive(Clone, Debug, Default)]
pub struct SubjectDetails {
    pub ticks: Option<TickDetails>,
    pub notes: WrapperNotes,
    /// The advice for a tick's error that logging in again does not fix.
    pub login_advice: Option<&'static str>,
    /// The shell command that logs the persona's CLI in. It comes from the configuration.
    pub login_command: Option<String>,
    /// A line of the persona's environment file that systemd drops.
    pub environment_fault: Option<String>,
    /// The advice for the damaged settings in `notes`.
    pub settings_advice: Option<String>,
    /// How the unit ended, according to its service manager.
    pub last_exit: Option<LastExit>,
    /// The unit's run, if it is down. Otherwise its last run that failed.
    pub failed_run: Option<RunDetails>,
    /// The run of a service whose probe fails.
    pub probed_run: Option<RunDetails>,
    /// The shell command that repeats that probe, if it is an HTTP request. It comes from the configuration.
    pub probe_command: Option<String>,
    /// Whether a source of the error line has missed its time limit.
    pub has_error_read_timed_out: bool,
    /// Whether the reader is root. To another user, the journal may only seem empty.
    pub is_root: bool,
    pub is_frozen: bool,
    /// When a stopped or held unit stopped being active, in Unix milliseconds.
    pub down_since_ms: Option<u64>,
    pub finding: Option<QuorumFinding>,
    /// Whether a quorum finds that every probe of k3s passes. It counts as crash-looping for some minutes more.
    pub do_k3s_probes_pass: bool,
    /// Whether a quorum reports a damaged datastore. It still does after k3s was stopped for that.
    pub is_datastore_damaged: bool,
    pub change: Option<K3sChange>,
    /// The subject's recent receipts, oldest first.
    pub receipts: Option<Vec<HistoryEntry>>,
}

impl SubjectDetails {
    pub(super) fn unwritable_disk(&self) -> Option<&UnwritableDisk> {
        self.probed_run.as_ref()?.disk.as_ref()
    }
}

/// A persona's ticks. Ages are in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct TickDetails {
    pub last_good_age_ms: Option<u64>,
    pub running_age_ms: Option<u64>,
    /// `None` until a tick has finished.
    pub has_last_failed: Option<bool>,
    /// The last tick, if it failed.
    pub failure: Option<RunDetails>,
}

/// How a tick or a run of a unit ended, and what it logged. The crash reader sends it to the pager as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunDetails {
    pub exit_code: Option<i32>,
    pub signal: Option<i32>,
    /// When its process failed, in Unix milliseconds.
    #[serde(rename = "at_ms")]
    pub ended_ms: Option<u64>,
    pub error_line: Option<String>,
    #[serde(rename = "quoted")]
    pub error_line_kind: QuotedLineKind,
    /// Such as `8080 is held by node (pid 7, shop.service)`.
    pub port_holder: Option<String>,
    /// What the unit's probe got, masked with the unit's secrets.
    pub probe_line: Option<String>,
    pub disk: Option<UnwritableDisk>,
    /// The end of its log. The crash reader never sends it, so only a user who can read the journal has it.
    #[serde(skip)]
    pub last_lines: Vec<String>,
}

impl RunDetails {
    /// The error line, if it identifies the fault, so that a different line would mean a different fault. The last line
    /// of a killed process does not, because it can be anything.
    pub fn cause_line(&self) -> Option<&str> {
        let identifies_fault = match self.error_line_kind {
            QuotedLineKind::Error => true,
            QuotedLineKind::LastLine => self.exit_code.is_some(),
            QuotedLineKind::UsualLine => false,
        };
        if identifies_fault { self.error_line.as_deref() } else { None }
    }
}

/// A full or read-only disk on which a running service has a file open for writing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnwritableDisk {
    /// Such as `/srv is full`.
    pub text: String,
    pub next_step: String,
}

/// What the error line of a run is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotedLineKind {
    #[default]
    Error,
    /// The run logged nothing that reads as an error. If it still runs, this is the last of its most repeated lines.
    LastLine,
    /// The last line of a run that logged only what it also logs when it works.
    UsualLine,
}

/// What a quorum of agents finds when it checks k3s or probes a service.
#[derive(Clone, Debug, Default)]
pub struct QuorumFinding {
    /// What the agents observe, as a sentence without its full stop.
    pub cause: String,
    pub advice: Option<String>,
    /// The log line or the answer on which it rests.
    pub evidence_line: Option<String>,
    /// Whether a check has run and failed, even if its failures do not count yet.
    pub is_fault: bool,
    /// False if no rule of k3s matches.
    pub has_rule: bool,
}

/// What has changed in k3s since it was last stable, if undoing that could help.
#[derive(Clone, Debug)]
pub struct K3sChange {
    pub what: String,
    pub way_back: String,
}
