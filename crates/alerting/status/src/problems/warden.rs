//! The problem of a warden that is down, and the error with which it last exited. The warden leaves that in a file,
//! because the process that pages for it may not read the system's log.

use super::{Problem, Severity, journal};
use serde::{Deserialize, Serialize};
use zeta_bft_causes::Cause;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::polled::PolledFile;
use zeta_bft_settings::manual;
use zeta_bft_untrusted as untrusted;

/// The next step while no configuration can be loaded.
const CHECK_CONFIG: &str = "Run `zeta-bft check-config` and fix the error.";

/// Why a request to the warden failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WardenAbsence {
    /// `start_step` says how to start it, if the caller has asked systemd about its units.
    NotRunning {
        start_step: Option<String>,
    },
    NoAnswer,
}

impl WardenAbsence {
    /// The problem of a warden that is down. `config_error` says why no configuration can be loaded, if the caller
    /// knows that.
    pub fn into_problem(self, paths: &Paths, config_error: Option<String>) -> Problem {
        let state = if self == Self::NoAnswer { "does not answer" } else { "is not running" };
        let next_step = if config_error.is_some() { CHECK_CONFIG.to_owned() } else { self.into_next_step(paths) };

        let text = format!("the warden {state}, so nothing is repaired");
        let error = config_error.or_else(|| WardenExitError::read(paths).map(|error| error.line));
        Problem { error, ..Problem::new(Cause::WardenDown, Severity::Error, text, next_step) }
    }

    /// Tells the operator how to get the warden back.
    fn into_next_step(self, paths: &Paths) -> String {
        const START: &str =
            "See why with `systemctl status zeta-bft-warden`, then run `systemctl start zeta-bft-warden.service`.";

        match (self, ServiceManager::for_paths(paths)) {
            (Self::NotRunning { .. }, ServiceManager::Up) => {
                "Start `zeta-bft up`, with the same --dir if any.".to_owned()
            }
            (Self::NotRunning { start_step }, ServiceManager::Systemd) => match WardenFault::detect(paths) {
                Some(fault) => fault.next_step(paths),
                None => start_step.unwrap_or_else(|| START.to_owned()),
            },
            (Self::NoAnswer, ServiceManager::Up) => {
                "See the output of `zeta-bft up`, and restart it if this lasts.".to_owned()
            }
            (Self::NoAnswer, ServiceManager::Systemd) => {
                "See `journalctl -u zeta-bft-warden`. If this lasts, run `systemctl restart zeta-bft-warden`."
                    .to_owned()
            }
        }
    }
}

/// What the operator must fix before the warden can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WardenFault {
    Key,
    JournalMissing,
    #[serde(other)]
    Other,
}

/// The error with which the warden last exited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WardenExitError {
    pub fault: WardenFault,
    pub line: String,
}

fn last_error_file(paths: &Paths) -> PolledFile<WardenExitError> {
    PolledFile::new(paths.run().join("warden/last-error.json"), files::SMALL_FILE)
}

impl WardenExitError {
    /// Writes the error to its file. Every user can read that, so the line is masked. A failure to write is ignored,
    /// because the log has the error too.
    pub fn publish(&self, paths: &Paths) {
        let _ = last_error_file(paths).write(&self.masked());
    }

    pub fn clear(paths: &Paths) {
        let _ = last_error_file(paths).remove();
    }

    pub fn read(paths: &Paths) -> Option<Self> {
        last_error_file(paths).read().ok().as_ref().map(Self::masked)
    }

    fn masked(&self) -> Self {
        Self { fault: self.fault, line: untrusted::safe_line(&self.line) }
    }
}

impl WardenFault {
    /// Finds the fault that keeps the warden from starting, as far as this user can tell.
    pub fn detect(paths: &Paths) -> Option<Self> {
        let lacks_journal = paths.roster().exists() && paths.journal().try_exists().is_ok_and(|exists| !exists);
        match WardenExitError::read(paths) {
            Some(error) => Some(error.fault),
            None if lacks_journal => Some(Self::JournalMissing),
            None => None,
        }
    }

    pub fn next_step(self, paths: &Paths) -> String {
        match (self, ServiceManager::for_paths(paths)) {
            (Self::JournalMissing, _) => journal::missing_journal_advice(paths),
            (Self::Key, _) => format!(
                "Restore {} from a backup; the warden then starts by itself. Without one, start a new journal; see {}.",
                paths.warden_key().display(),
                manual::page_path("recovery.md")
            ),
            (Self::Other, ServiceManager::Systemd) => {
                "Fix the cause (see `journalctl -u zeta-bft-warden`), then run `systemctl restart zeta-bft-warden`."
                    .to_owned()
            }
            (Self::Other, ServiceManager::Up) => {
                "Fix the cause (see the output of `zeta-bft up`), then restart it.".to_owned()
            }
        }
    }
}
