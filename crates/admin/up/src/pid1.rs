//! The supervisor that stands in for systemd under `zeta-bft up`. It starts, reaps and restarts units, and kills the
//! processes that an exited unit leaves behind.
//!
//! * One reaper handles all children (`waitpid(-1)` after SIGCHLD). Starting and reaping share a lock, so no exit is
//!   missed.
//! * Each start of a unit gets a random [`InvocationId`]. A repair names the invocation that was voted on, and is
//!   refused if the unit has restarted since (rule S3 in docs/protocol.md).
//! * The warden and agents restart automatically after [`RESTART_WAIT`]. The delay grows to [`RESTART_WAIT_MAX`] while
//!   they exit within [`SHORT_LIFE`]. Wrappers and guard posts restart only on request.
//! * This process is a subreaper, so orphans become its children. Before a unit restarts, all orphans are killed,
//!   except those whose [`tree::INVOCATION_ENV`] names a live invocation.

mod command;
mod ending;
mod error;

pub(super) use ending::StopMode;
pub use error::SupervisorError;

use super::{parent_guard, tree};
use command::StartedCommand;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{broadcast, oneshot, watch};
use zeta_bft_core::protocol::evidence::{Activity, LastExit, UnitState};
use zeta_bft_core::protocol::types::{BootId, Incarnation, InvocationId, SubjectName};
use zeta_bft_core::protocol::warden::PeerUnit;
use zeta_bft_host::clock;

/// The initial delay before an automatic restart.
pub(crate) const RESTART_WAIT: Duration = Duration::from_millis(100);
/// The maximum delay before an automatic restart. The delay doubles while the unit keeps exiting within [`SHORT_LIFE`].
pub(crate) const RESTART_WAIT_MAX: Duration = Duration::from_secs(2);
/// A unit that exits sooner than this counts as failing at start-up.
pub(crate) const SHORT_LIFE: Duration = Duration::from_secs(1);
/// The wait after SIGTERM before sending SIGKILL, and the wait for the exit after SIGKILL.
pub const STOP_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for killing the orphans of exited units.
const ORPHAN_KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// The exit status of a unit that could not be started, as in systemd.
const EXIT_EXEC: i32 = 203;
/// Keeps the heap from fragmenting, as in `zeta-bft-warden.service`.
const WARDEN_ALLOCATOR: (&str, &str) = ("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0:glibc.malloc.mxfast=0");

/// Identifies a process that `up` supervises.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UnitName {
    /// The warden is not a subject: agents do not vote on it.
    Warden,
    Pager,
    /// A wrapper, an agent, a guard post or the fleet process.
    Subject(SubjectName),
}

impl fmt::Display for UnitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Warden => f.write_str("warden"),
            Self::Pager => f.write_str("pager"),
            Self::Subject(subject) => write!(f, "{subject}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    /// Restart automatically after every exit.
    Always,
    /// Restart only on request, from the warden or a command such as `zeta-bft apply`.
    OnWord,
}

/// A unit's command and its restart and stop settings.
#[derive(Clone, Debug)]
pub struct UnitSpec {
    pub program: PathBuf,
    pub args: Vec<OsString>,
    pub restart: RestartPolicy,
    /// Units are stopped in this order, lowest first.
    pub stop_order: u8,
}

#[derive(Clone, Debug)]
pub enum SupervisorEvent {
    Unit(UnitName, UnitState),
    /// Everything is being stopped.
    Stopping,
}

/// The process supervisor that stands in for systemd under `zeta-bft up`. Clones share one state.
#[derive(Clone)]
pub struct UnitSupervisor {
    shared: Arc<SupervisorState>,
}

struct SupervisorState {
    program: PathBuf,
    boot: BootId,
    table: Mutex<ProcessTable>,
    changes: broadcast::Sender<SupervisorEvent>,
    /// Counts the reaped children, so that a task can wait for the next exit.
    reaped_count: watch::Sender<u64>,
}

#[derive(Default)]
struct ProcessTable {
    units: BTreeMap<UnitName, SupervisedUnit>,
    /// The running one-off commands (`run` steps, runbook commands and pages), by pid.
    commands: BTreeMap<u32, RunningCommand>,
    /// The children that this process already had when it was started with `exec`. They are reaped but never killed.
    inherited_pids: BTreeSet<u32>,
    is_stopping: bool,
}

struct SupervisedUnit {
    spec: UnitSpec,
    state: UnitState,
    /// The delay of the last scheduled automatic restart. It doubles if the unit exits quickly again.
    restart_delay: Duration,
    /// Incremented by every start, exit and stop, which invalidates any pending restart timer.
    generation: u64,
    /// An action is in progress.
    is_claimed: bool,
}

impl SupervisedUnit {
    fn restarts_automatically(&self) -> bool {
        self.spec.restart == RestartPolicy::Always && !self.state.stop_requested
    }

    /// Keeps the unit down, and cancels its automatic restart.
    fn request_stop(&mut self) {
        self.state.stop_requested = true;
        self.generation += 1;
        if matches!(self.state.activity, Activity::AutoRestart { .. }) {
            self.state.activity = Activity::Inactive;
        }
    }
}

/// A pending automatic restart. It is skipped if the unit has started, exited or been stopped in the meantime, which
/// shows as a different `generation`.
struct PlannedRestart {
    delay: Duration,
    generation: u64,
}

struct RunningCommand {
    invocation: InvocationId,
    exit_sender: oneshot::Sender<WaitStatus>,
}

/// Exclusive access to one unit for the duration of an action.
pub(super) struct UnitClaim {
    supervisor: UnitSupervisor,
    pub(super) unit: UnitName,
}

impl Drop for UnitClaim {
    fn drop(&mut self) {
        self.supervisor.release_claim(&self.unit);
    }
}

impl UnitSupervisor {
    /// Makes this process a subreaper and starts reaping. Needs a tokio runtime. Create only one per process, because
    /// it reaps every child. `program` is the zeta-bft binary, which runs commands under [`super::parent_guard`].
    pub fn new(program: &Path) -> Result<Self, SupervisorError> {
        let boot = clock::boot_id().map_err(SupervisorError::kernel("cannot read the boot id"))?;
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))
            .map_err(SupervisorError::kernel("cannot become a child subreaper"))?;
        let mut child_exits = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::child())
            .map_err(SupervisorError::kernel("cannot install the SIGCHLD handler"))?;

        let changes = broadcast::Sender::new(1024);
        let reaps = watch::Sender::new(0);
        let inherited = tree::live_children(std::process::id())
            .map_err(SupervisorError::kernel("cannot list processes in /proc"))?;
        let table =
            Mutex::new(ProcessTable { inherited_pids: inherited.into_iter().collect(), ..ProcessTable::default() });
        let supervisor = Self {
            shared: Arc::new(SupervisorState {
                program: program.to_owned(),
                boot,
                table,
                changes,
                reaped_count: reaps,
            }),
        };

        let reaper = supervisor.clone();
        tokio::spawn(async move {
            while child_exits.recv().await.is_some() {
                reaper.reap_children();
            }
        });
        Ok(supervisor)
    }

    /// Adds a unit without starting it.
    pub fn add(&self, unit: UnitName, spec: UnitSpec) {
        let incarnation = Incarnation { boot: self.shared.boot, invocation: InvocationId::default() };
        let state = UnitState::never_started(incarnation);
        let unit_entry = SupervisedUnit { spec, state, restart_delay: RESTART_WAIT, generation: 0, is_claimed: false };
        self.lock_table().units.insert(unit, unit_entry);
    }

    /// Starts a unit for the first time. Fails while everything is being stopped.
    pub fn start(&self, unit: &UnitName) -> Result<(), SupervisorError> {
        self.start_unless_superseded(unit, None)
    }

    pub fn state(&self, unit: &UnitName) -> Option<UnitState> {
        self.lock_table().units.get(unit).map(|unit| unit.state)
    }

    pub(super) fn units(&self) -> Vec<(UnitName, UnitState)> {
        self.lock_table().units.iter().map(|(name, unit)| (name.clone(), unit.state)).collect()
    }

    /// Forgets earlier quick exits, so that each unit's next restart has a short delay again.
    pub(super) fn reset_restart_delays(&self) {
        self.lock_table().units.values_mut().for_each(|unit| unit.restart_delay = RESTART_WAIT);
    }

    pub(super) fn remove_unit(&self, unit: &UnitName) {
        self.lock_table().units.remove(unit);
    }

    /// Every subject's state, and a receiver for all later changes.
    pub fn watch(&self) -> (Vec<(SubjectName, UnitState)>, broadcast::Receiver<SupervisorEvent>) {
        let table = self.lock_table();
        let subject = |(name, unit): (&UnitName, &SupervisedUnit)| match name {
            UnitName::Warden | UnitName::Pager => None,
            UnitName::Subject(subject) => Some((subject.clone(), unit.state)),
        };
        // Take the snapshot and subscribe while holding the table lock. Changes are sent under the same lock, so none
        // is missed or duplicated.
        (table.units.iter().filter_map(subject).collect(), self.shared.changes.subscribe())
    }

    pub fn is_stopping(&self) -> bool {
        self.lock_table().is_stopping
    }

    /// The subject whose main process is `pid` or an ancestor of `pid`.
    pub fn unit_of(&self, pid: u32) -> Option<PeerUnit> {
        let table = self.lock_table();
        table.units.iter().find_map(|(name, unit)| match (name, unit.state.main_pid) {
            (UnitName::Subject(subject), Some(main_pid)) if tree::descends_from(pid, main_pid) => {
                Some(PeerUnit { subject: subject.clone(), main_pid, invocation: unit.state.incarnation.invocation })
            }
            _ => None,
        })
    }

    /// Whether `pid` is the warden that this supervisor started.
    pub(crate) fn is_the_warden(&self, pid: u32) -> bool {
        self.state(&UnitName::Warden).is_some_and(|state| state.main_pid == Some(pid))
    }

    /// Locks a unit for an action. Fails if it is already locked, or its incarnation is no longer `wanted`. Until the
    /// [`UnitClaim`] is dropped, the unit's state shows a pending job, so that a restarted warden can see that the
    /// action has begun.
    pub(super) fn claim_unit(&self, unit: UnitName, wanted: Incarnation) -> Result<UnitClaim, SupervisorError> {
        let mut table = self.lock_table_unless_stopping()?;
        let entry = table.units.get_mut(&unit).ok_or_else(|| SupervisorError::NoSuchUnit(unit.to_string()))?;
        if entry.is_claimed {
            return Err(SupervisorError::Busy(unit));
        }
        let current = entry.state.incarnation;
        if current != wanted {
            return Err(SupervisorError::OtherRun { unit, current, wanted });
        }

        entry.is_claimed = true;
        entry.state.job_pending = true;
        self.broadcast_state(&unit, entry.state);
        Ok(UnitClaim { supervisor: self.clone(), unit })
    }

    /// Starts a unit. An automatic restart passes `generation`, the unit's change counter at the time it was scheduled.
    /// The restart is skipped if the unit has started, exited or been stopped since then.
    fn start_unless_superseded(&self, name: &UnitName, generation: Option<u64>) -> Result<(), SupervisorError> {
        let mut table = self.lock_table_unless_stopping()?;
        let unit = table.units.get_mut(name).ok_or_else(|| SupervisorError::NoSuchUnit(name.to_string()))?;
        if generation.is_some_and(|generation| generation != unit.generation) {
            return Ok(());
        }

        let invocation = random_invocation_id()?;
        let mut command = Command::new(&unit.spec.program);
        command.args(&unit.spec.args).env(tree::INVOCATION_ENV, invocation.to_string());
        // Remove `NOTIFY_SOCKET`, so that if `up` itself runs as a systemd service, its children cannot send
        // notifications on its behalf.
        command.env_remove("NOTIFY_SOCKET");
        if *name == UnitName::Warden {
            command.envs([WARDEN_ALLOCATOR]);
        }
        let spawned = command.stdin(Stdio::null()).process_group(0).spawn();

        let restarts = if generation.is_some() { unit.state.restarts + 1 } else { 0 };
        unit.state =
            UnitState { restarts, ..UnitState::never_started(Incarnation { boot: self.shared.boot, invocation }) };
        let started = match spawned {
            Ok(child) => {
                unit.generation += 1;
                unit.state.activity = Activity::Active;
                unit.state.main_pid = Some(child.id());
                unit.state.active_since = Some(clock::now());
                unit.state.began_at = unit.state.active_since;
                tracing::info!(unit = %name, pid = child.id(), invocation = %invocation, "started");
                Ok(())
            }
            Err(source) => {
                unit.state.activity = Activity::Failed;
                unit.state.last_exit = LastExit::Code(EXIT_EXEC);
                Err(SupervisorError::Start { program: unit.spec.program.display().to_string(), source })
            }
        };

        self.broadcast_state(name, unit.state);
        started
    }

    /// Starts a command in its own process group, wrapped by `parent_guard` so that it is killed if `up` dies.
    pub(super) fn start_command(
        &self,
        command: &Command,
        stdout: Stdio,
        stderr: Stdio,
    ) -> Result<StartedCommand, SupervisorError> {
        let mut table = self.lock_table_unless_stopping()?;
        let invocation = random_invocation_id()?;
        let program = command.get_program().to_string_lossy().into_owned();
        let mut command = parent_guard::guarded_command(&self.shared.program, command);
        command.env(tree::INVOCATION_ENV, invocation.to_string()).process_group(0);
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);
        let pid = command.spawn().map_err(|source| SupervisorError::Start { program, source })?.id();

        let (exit_sender, exit_receiver) = oneshot::channel();
        table.commands.insert(pid, RunningCommand { invocation, exit_sender });
        Ok(StartedCommand { supervisor: self.clone(), pid, exit_receiver })
    }

    /// The zeta-bft executable.
    pub(super) fn program(&self) -> &std::path::Path {
        &self.shared.program
    }

    /// Reaps every child that has exited, and passes its exit status to the command or unit that it belonged to.
    fn reap_children(&self) {
        let mut table = self.lock_table();
        let mut reaped = 0;
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            reaped += 1;
            let pid = pid.as_raw_pid().unsigned_abs();
            if table.inherited_pids.remove(&pid) {
                continue;
            }
            if let Some(command) = table.commands.remove(&pid) {
                let _ = command.exit_sender.send(status);
            } else if let Some((name, unit)) = table.units.iter_mut().find(|(_, unit)| unit.state.main_pid == Some(pid))
            {
                self.record_exit(name, unit, status);
            }
        }
        drop(table);

        if reaped > 0 {
            self.shared.reaped_count.send_modify(|count| *count += reaped);
        }
    }

    /// Records that a unit's main process has exited. Then kills its orphans, and restarts it if its policy says so.
    fn record_exit(&self, name: &UnitName, unit: &mut SupervisedUnit, status: WaitStatus) {
        let now = clock::now();
        let exit = to_last_exit(status);
        let lived = unit.state.active_since.map_or(Duration::ZERO, |since| now.saturating_since(since));
        tracing::info!(unit = %name, pid = unit.state.main_pid, exit = ?exit, lived_ms = lived.as_millis(), "ended");
        unit.state.main_pid = None;
        unit.state.active_since = None;
        unit.state.began_at = None;
        unit.state.last_exit = exit;
        unit.state.activity = if exit == LastExit::Code(0) { Activity::Inactive } else { Activity::Failed };
        unit.generation += 1;

        // If a repair action has locked this unit, leave it to that action to kill the orphans and restart the unit.
        if unit.is_claimed {
            return self.broadcast_state(name, unit.state);
        }

        let planned = if unit.restarts_automatically() {
            let is_crash_looping = lived < SHORT_LIFE && unit.state.restarts > 0;
            let wait = if is_crash_looping { (unit.restart_delay * 2).min(RESTART_WAIT_MAX) } else { RESTART_WAIT };
            Some(self.schedule_restart(name, unit, wait))
        } else {
            self.broadcast_state(name, unit.state);
            None
        };
        tokio::spawn(self.clone().clean_up_and_restart(name.clone(), planned));
    }

    /// Kills the orphans of an exited unit, then restarts it if a restart is planned. If the start fails, retries with
    /// the longest delay, until it succeeds, the unit changes otherwise, or `up` stops.
    async fn clean_up_and_restart(self, name: UnitName, mut restart: Option<PlannedRestart>) {
        if let Err(error) = self.kill_orphans().await {
            tracing::error!(unit = %name, error = %error, "cannot kill the remaining processes of an exited unit");
        }
        while let Some(planned) = restart {
            tokio::time::sleep(planned.delay).await;
            let started =
                self.kill_orphans().await.and_then(|()| self.start_unless_superseded(&name, Some(planned.generation)));
            let error = match started {
                Ok(()) | Err(SupervisorError::Stopping) => return,
                Err(error) => error,
            };
            tracing::error!(unit = %name, error = %error, "cannot restart the unit");

            let mut table = self.lock_table();
            let stopping = table.is_stopping;
            restart = match table.units.get_mut(&name) {
                Some(unit) if !stopping && unit.generation == planned.generation => {
                    Some(self.schedule_restart(&name, unit, RESTART_WAIT_MAX))
                }
                _ => None,
            };
        }
    }

    /// Unlocks a unit after an action. Schedules a restart if the action left a [`RestartPolicy::Always`] unit down.
    fn release_claim(&self, name: &UnitName) {
        let mut table = self.lock_table();
        let stopping = table.is_stopping;
        let Some(unit) = table.units.get_mut(name) else { return };
        unit.is_claimed = false;
        unit.state.job_pending = false;

        let is_down = matches!(unit.state.activity, Activity::Failed | Activity::Inactive);
        if is_down && unit.restarts_automatically() && !stopping {
            let planned = self.schedule_restart(name, unit, RESTART_WAIT_MAX);
            tokio::spawn(self.clone().clean_up_and_restart(name.clone(), Some(planned)));
        } else {
            self.broadcast_state(name, unit.state);
        }
    }

    /// Marks the unit as due to restart after `wait`, and broadcasts that. The caller carries out the returned restart.
    fn schedule_restart(&self, name: &UnitName, unit: &mut SupervisedUnit, wait: Duration) -> PlannedRestart {
        unit.generation += 1;
        unit.restart_delay = wait;
        unit.state.activity = Activity::AutoRestart { due: clock::now() + wait, wait };
        self.broadcast_state(name, unit.state);
        PlannedRestart { delay: wait, generation: unit.generation }
    }

    /// Applies `change` to a unit, and broadcasts the unit's state if it has changed.
    fn update_unit(&self, name: &UnitName, change: impl FnOnce(&mut SupervisedUnit)) {
        let mut table = self.lock_table();
        if let Some(unit) = table.units.get_mut(name) {
            let before = unit.state;
            change(unit);
            if unit.state != before {
                self.broadcast_state(name, unit.state);
            }
        }
    }

    /// Broadcasts a unit's new state. Call it with the table locked, so that changes are sent in order.
    fn broadcast_state(&self, name: &UnitName, state: UnitState) {
        let _ = self.shared.changes.send(SupervisorEvent::Unit(name.clone(), state));
    }

    fn lock_table(&self) -> MutexGuard<'_, ProcessTable> {
        self.shared.table.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn lock_table_unless_stopping(&self) -> Result<MutexGuard<'_, ProcessTable>, SupervisorError> {
        let table = self.lock_table();
        if table.is_stopping {
            return Err(SupervisorError::Stopping);
        }
        Ok(table)
    }
}

impl ProcessTable {
    /// Kills the command `pid` and its process group, unless the command has already been reaped.
    fn kill_command(&mut self, pid: u32) {
        if let Some(target) = to_rustix_pid(pid)
            && self.commands.remove(&pid).is_some()
        {
            let _ = rustix::process::kill_process_group(target, Signal::KILL);
            let _ = rustix::process::kill_process(target, Signal::KILL);
        }
    }
}

fn to_rustix_pid(pid: u32) -> Option<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw)
}

fn random_invocation_id() -> Result<InvocationId, SupervisorError> {
    let mut bytes = [0; 16];
    let failed = SupervisorError::kernel("cannot get random bytes for an invocation id");
    getrandom::fill(&mut bytes).map_err(|error| failed(std::io::Error::other(error.to_string())))?;
    Ok(InvocationId(bytes))
}

fn to_last_exit(status: WaitStatus) -> LastExit {
    match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => LastExit::Code(code),
        (None, Some(signal)) => LastExit::Signal(signal),
        (None, None) => LastExit::None,
    }
}
