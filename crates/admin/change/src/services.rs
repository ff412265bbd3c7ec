//! Reads, restarts, starts and stops daemons, through systemd or through a running `up`.

use super::wait::block_on_with_timeout;
use super::{Failure, io_failure, refusal};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_config::loaded::Daemon;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_policy::steps::STEP_UNIT_PATTERNS;
use zeta_bft_posts::layout;
use zeta_bft_runbooks::collector as runbook_collector;
use zeta_bft_setup::systemctl::{self, UnitStatus};
use zeta_bft_setup::{activation, outside};
use zeta_bft_up::control::{self, ControlRequest};

const COLLECTOR_UNIT: &str = "zeta-bft-lookout.service";
const EXECUTOR_SOCKET: &str = "zeta-bft-hand.socket";
const UP_REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of a daemon's unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DaemonState {
    Running {
        pid: u32,
    },
    /// The unit is starting, stopping, or waiting for an automatic restart.
    StartingOrStopping,
    Stopped,
    /// The unit is running but must not be restarted, for the given reason.
    Protected(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunningServiceManager {
    Systemd,
    Up,
    /// Neither systemd nor `up` is running, so only files change.
    Absent,
}

/// Controls the daemons through whichever service manager runs them.
pub(super) struct DaemonControl {
    pub(super) manager: RunningServiceManager,
    paths: Paths,
    policy: Arc<Policy>,
    needs_runbook_collector: bool,
}

impl DaemonControl {
    /// Detects whether systemd, `zeta-bft up` or neither manages the daemons.
    pub(super) fn detect(paths: &Paths, settings: &Settings) -> Result<Self, Failure> {
        let manager = match paths.dir() {
            None if systemctl::is_systemd_running() => RunningServiceManager::Systemd,
            Some(_) if try_send_to_up(paths, &ControlRequest::List)?.is_some() => RunningServiceManager::Up,
            _ => RunningServiceManager::Absent,
        };
        let needs_runbook_collector = settings.needs_checks_service();
        Ok(Self { manager, paths: paths.clone(), policy: Arc::clone(&settings.policy), needs_runbook_collector })
    }

    /// The unit name by which the service manager knows the daemon.
    pub(super) fn unit_name(&self, daemon: &Daemon) -> String {
        let (subject, default) = match daemon {
            Daemon::Warden if self.manager == RunningServiceManager::Up => return "warden".into(),
            Daemon::Fleet if self.manager == RunningServiceManager::Up => return zeta_bft_fleet::settings::USER.into(),
            Daemon::Warden => return "zeta-bft-warden.service".into(),
            Daemon::Executor => return "zeta-bft-hand.service".into(),
            Daemon::Fleet => return zeta_bft_fleet::settings::UNIT.into(),
            Daemon::Agent(persona) => (SubjectName::agent(persona), format!("zeta-bft-agent@{persona}.service")),
            Daemon::Wrapper(persona) => (SubjectName::wrapper(persona), format!("zeta-{persona}.service")),
            Daemon::Post(number) => (layout::post_subject(*number), layout::post_unit(*number)),
        };
        match self.manager {
            RunningServiceManager::Up => subject.to_string(),
            _ => self.policy.subject(&subject).map_or(default, |subject| subject.unit.clone()),
        }
    }

    /// Where to find a daemon's log, for error hints.
    pub(super) fn log_location(&self, daemon: &Daemon) -> String {
        match self.manager {
            RunningServiceManager::Up => "the output of `zeta-bft up`".to_owned(),
            _ => format!("`journalctl -u {}`", self.unit_name(daemon)),
        }
    }

    /// Lists the units of the running `zeta-bft up`.
    pub(super) fn list_up_units(&self) -> Result<Vec<control::ListedUnit>, Failure> {
        self.send_to_up(&ControlRequest::List)
    }

    /// Sends `request` to `zeta-bft up` and returns the units in its reply. Fails if `up` is not running.
    fn send_to_up(&self, request: &ControlRequest) -> Result<Vec<control::ListedUnit>, Failure> {
        try_send_to_up(&self.paths, request)?
            .ok_or_else(|| refusal("`zeta-bft up` has stopped", "run the same command again, then start `up`"))
    }

    /// Asks the service manager whether `daemon` runs, and whether it may be restarted.
    pub(super) fn read_state(&self, daemon: &Daemon) -> Result<DaemonState, Failure> {
        let unit = self.unit_name(daemon);
        Ok(match self.manager {
            RunningServiceManager::Absent => DaemonState::Stopped,
            RunningServiceManager::Up => match self.list_up_units()?.into_iter().find(|found| found.name == unit) {
                Some(control::ListedUnit { changing: true, .. }) => DaemonState::StartingOrStopping,
                Some(control::ListedUnit { pid: Some(pid), .. }) => DaemonState::Running { pid },
                _ => DaemonState::Stopped,
            },
            RunningServiceManager::Systemd => {
                let status = UnitStatus::read(&unit)?;
                if status.is_starting_or_stopping() {
                    return Ok(DaemonState::StartingOrStopping);
                }
                match status.main_pid() {
                    None => DaemonState::Stopped,
                    Some(_) if status.is_masked() => DaemonState::Protected("it is masked"),
                    Some(_) if status.is_frozen() => DaemonState::Protected("it is frozen"),
                    Some(_) if matches!(daemon, Daemon::Wrapper(_)) && status.runs_wrapper() != Some(true) => {
                        DaemonState::Protected("its unit does not run `zeta-bft wrap`; see `zeta-bft adopt`")
                    }
                    Some(_) if *daemon == Daemon::Executor && !UnitStatus::read(EXECUTOR_SOCKET)?.is_started() => {
                        DaemonState::Protected("zeta-bft-hand.socket is stopped, and it cannot start without that")
                    }
                    Some(pid) => DaemonState::Running { pid },
                }
            }
        })
    }

    /// Whether a configuration file changed after the executor started.
    pub(super) fn executor_is_older_than_files(&self) -> Result<bool, Failure> {
        let started_monotonic = UnitStatus::read(&self.unit_name(&Daemon::Executor))?.started_at();
        // Convert to wall-clock time, which the files' change times use.
        let started = clock::since_unix_epoch().saturating_sub(clock::monotonic().saturating_since(started_monotonic));

        let files = config::read_sources(&self.paths)?.into_iter().map(|source| source.name.into());
        let changed = files.chain([self.paths.conf_d()]).filter_map(|path| {
            let meta = path.metadata().ok()?;
            Some(Duration::new(meta.ctime().try_into().ok()?, meta.ctime_nsec().try_into().ok()?))
        });
        Ok(changed.max().is_none_or(|changed| changed >= started))
    }

    /// Whether a repair step is running in its own unit. The executor must keep running until that step ends.
    pub(super) fn is_repair_step_running(&self) -> bool {
        let list = ["list-units", "--plain", "--no-legend", "--state=activating,active"];
        let list = [&list[..], &STEP_UNIT_PATTERNS].concat();
        self.manager == RunningServiceManager::Systemd
            && systemctl::run(&list).is_ok_and(|units| !units.trim().is_empty())
    }

    pub(super) fn reload_unit_files(&self) -> Result<(), Failure> {
        if self.manager == RunningServiceManager::Systemd {
            systemctl::run(&["daemon-reload"])?;
        }
        Ok(())
    }

    /// Restarts a daemon if it is running, without starting its unit's dependencies. Under systemd, restarting the
    /// warden also restarts the collector and the evidence service.
    pub(super) fn restart(&self, daemon: &Daemon) -> Result<(), Failure> {
        let unit = self.unit_name(daemon);
        if self.manager == RunningServiceManager::Up {
            return self.send_to_up(&ControlRequest::Restart(unit)).map(drop);
        }

        let mut command = vec!["try-restart", "--no-block", "--job-mode=ignore-requirements", &unit];
        if *daemon == Daemon::Warden {
            let collector = UnitStatus::read(COLLECTOR_UNIT)?;
            if collector.is_started() && !collector.is_masked() && !collector.is_frozen() {
                command.push(COLLECTOR_UNIT);
            }
            self.restart_runbook_collector()?;
        }
        systemctl::run(&command)?;
        Ok(())
    }

    /// Restarts the evidence service if it is running. If it never ran, or exited because no runbook needed it, starts
    /// it only if one needs it now. A collector that the operator stopped stays stopped.
    fn restart_runbook_collector(&self) -> Result<(), Failure> {
        let unit = UnitStatus::read(runbook_collector::UNIT)?;
        let was_unused = unit.exited_with(runbook_collector::NOTHING_TO_DO) || unit.started_at() == Timestamp::ZERO;
        let is_wanted = unit.is_started() || (self.needs_runbook_collector && was_unused);
        if is_wanted && !unit.is_masked() && !unit.is_frozen() {
            systemctl::run(&["restart", "--no-block", "--job-mode=ignore-requirements", runbook_collector::UNIT])?;
        }
        Ok(())
    }

    /// The units that zeta-bft must not enable automatically: those it has enabled before, or deliberately left
    /// disabled. If one is disabled now, the operator may want it that way.
    pub(super) fn known_units(&self) -> Result<BTreeSet<String>, Failure> {
        activation::load_known_units(&self.paths, &self.policy, &outside::enabled_units())
            .map_err(io_failure("read", &activation::known_units_file(&self.paths)))
    }

    /// Adds `unit` to the stored list of [`Self::known_units`], so that no later change enables it automatically.
    pub(super) fn remember_unit(&self, unit: &str) -> Result<(), Failure> {
        let mut known = self.known_units()?;
        known.insert(unit.to_owned());
        self.save_known_units(&known)
    }

    /// Removes `unit` from the stored list of [`Self::known_units`], so that a later change may enable it.
    fn forget_unit(&self, unit: &str) -> Result<(), Failure> {
        let mut known = self.known_units()?;
        known.remove(unit);
        self.save_known_units(&known)
    }

    fn save_known_units(&self, known: &BTreeSet<String>) -> Result<(), Failure> {
        activation::save_known_units(&self.paths, known)
            .map_err(io_failure("write", &activation::known_units_file(&self.paths)))
    }

    /// Starts a new unit (if `start` is set), then enables it. In the reverse order, an interruption would leave the
    /// unit enabled but stopped, which looks as if the operator had stopped it.
    pub(super) fn enable_new_unit(&self, unit: &str, start: bool) -> Result<(), Failure> {
        if self.manager == RunningServiceManager::Up {
            return self.send_to_up(&ControlRequest::Add(unit.to_owned())).map(drop);
        }
        self.forget_unit(unit)?;
        if start {
            systemctl::run(&["start", unit])?;
        }
        systemctl::run(&["enable", unit])?;
        self.remember_unit(unit)
    }

    /// Stops and disables the unit of a daemon that is no longer configured.
    pub(super) fn stop_and_disable(&self, daemon: &Daemon) -> Result<(), Failure> {
        let unit = self.unit_name(daemon);
        if self.manager == RunningServiceManager::Up {
            return self.send_to_up(&ControlRequest::Remove(unit)).map(drop);
        }
        if UnitStatus::read(&unit)?.is_enabled() {
            self.forget_unit(&unit)?;
            systemctl::run(&["disable", &unit])?;
        }
        systemctl::run(&["stop", &unit])?;
        Ok(())
    }
}

/// Sends `request` to `zeta-bft up` and returns the units in its reply, or `None` if no `up` is listening.
fn try_send_to_up(paths: &Paths, request: &ControlRequest) -> Result<Option<Vec<control::ListedUnit>>, Failure> {
    let failed = |problem| refusal(problem, "check the output of `zeta-bft up`, then run the same command again");
    let reply = block_on_with_timeout(UP_REPLY_TIMEOUT, control::send_request(paths, request));
    let reply =
        reply.ok_or_else(|| failed(format!("`zeta-bft up` did not answer within {} s", UP_REPLY_TIMEOUT.as_secs())))?;
    let reply = reply.map_err(|error| failed(format!("cannot reach `zeta-bft up`: {error}")))?;
    reply.transpose().map_err(|error| failed(format!("`zeta-bft up` reports: {error}")))
}
