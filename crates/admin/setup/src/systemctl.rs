//! Runs `systemctl` with a time limit, for the commands that set up or change a node.

pub use zeta_bft_cli::tools::{CommandError, run_tool_blocking};

use std::time::Duration;
use zeta_bft_backend::systemd::wrapper::ServiceDefinition;
use zeta_bft_cli::tools::{block_on, read_unit_properties};
use zeta_bft_core::protocol::evidence::ActiveState;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::tools::systemctl::ShownProperties;

const PROPERTIES: &str = "LoadState,ActiveState,UnitFileState,FreezerState,MainPID,ExecStart,PartOf,\
                          DropInPaths,Job,ExecMainStatus,ExecMainStartTimestampMonotonic,ActiveEnterTimestamp";

/// Whether systemd is the service manager (`sd_booted(3)`).
pub fn is_systemd_running() -> bool {
    std::path::Path::new(super::outside::SYSTEMD_RUNTIME_DIRECTORY).is_dir()
}

/// Runs `systemctl` without letting it ask for a password, and returns its output.
pub fn run(args: &[&str]) -> Result<String, CommandError> {
    run_tool_blocking("systemctl", &[args, &["--no-ask-password"]].concat())
}

/// What `systemctl show` reports about one unit.
#[derive(Clone, Debug, Default)]
pub struct UnitStatus(ShownProperties);

impl UnitStatus {
    pub fn read(unit: &str) -> Result<Self, CommandError> {
        block_on("systemctl", read_unit_properties(unit, PROPERTIES)).map(Self)
    }

    #[cfg(test)]
    pub(crate) fn parse(text: &str) -> Self {
        Self(text.into())
    }

    fn property(&self, name: &str) -> &str {
        self.0.get(name).unwrap_or_default()
    }

    pub fn is_missing(&self) -> bool {
        self.property("LoadState") == "not-found"
    }

    pub fn is_masked(&self) -> bool {
        self.property("LoadState") == "masked" || self.property("UnitFileState").starts_with("masked")
    }

    pub fn is_enabled(&self) -> bool {
        self.property("UnitFileState").starts_with("enabled")
    }

    /// Whether the unit is running, starting, or waiting for systemd to restart it.
    pub fn is_started(&self) -> bool {
        ActiveState::from_word(self.property("ActiveState")).is_some_and(ActiveState::is_started)
    }

    /// Whether the unit has a pending job, or is starting or stopping.
    pub fn is_starting_or_stopping(&self) -> bool {
        !matches!(self.property("Job"), "" | "0")
            || matches!(self.property("ActiveState"), "activating" | "deactivating")
    }

    pub fn main_pid(&self) -> Option<u32> {
        self.property("MainPID").parse().ok().filter(|pid| *pid != 0)
    }

    /// When the main process started, on `CLOCK_MONOTONIC`.
    pub fn started_at(&self) -> Timestamp {
        let micros: u64 = self.property("ExecMainStartTimestampMonotonic").parse().unwrap_or(0);
        Timestamp::from_nanos(micros.saturating_mul(1000))
    }

    /// Whether the main process last ended with this exit status.
    pub fn exited_with(&self, status: u8) -> bool {
        self.property("ExecMainStatus").parse() == Ok(status)
    }

    pub fn is_failed(&self) -> bool {
        self.property("ActiveState") == "failed"
    }

    /// Whether the cgroup freezer holds the unit (`systemctl freeze`), or is freezing or thawing it.
    pub fn is_frozen(&self) -> bool {
        !matches!(self.property("FreezerState"), "" | "running")
    }

    /// Whether `ExecStart=` names the wrapper of `persona`.
    pub fn exec_start_names_wrapper(&self, persona: &str) -> bool {
        ServiceDefinition::from_exec_start(self.property("ExecStart")).starts_wrapper_for(persona)
    }

    /// How long the unit has been active at the Unix time `now`; `None` if it is not active.
    pub(crate) fn active_for(&self, now: Duration) -> Option<Duration> {
        if self.property("ActiveState") != "active" {
            return None;
        }
        let since = self.0.unix_ms("ActiveEnterTimestamp")?;
        Some(now.saturating_sub(Duration::from_millis(since)))
    }

    /// Whether the main process is the wrapper; `None` if there is no main process.
    pub fn runs_wrapper(&self) -> Option<bool> {
        ServiceDefinition::from_exec_start(self.property("ExecStart")).is_wrapper_process(self.main_pid()?)
    }

    /// Whether `word` is an item of the list property `name`.
    pub(crate) fn property_contains(&self, name: &str, word: &str) -> bool {
        self.property(name).split_whitespace().any(|item| item == word)
    }
}
