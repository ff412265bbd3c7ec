//! A simulated systemd: units, their runs, automatic restarts, and operator commands.
//!
//! This module only holds state. `World` schedules the resulting events, such as a start completing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::cpu::{CpuReading, SchedulerState};
use zeta_bft_core::protocol::evidence::{Activity, Enablement, LastExit, UnitState};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::{BootId, Incarnation, InvocationId, Nonce, SubjectName, Timestamp};

/// Whether a unit's running process can respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Responsiveness {
    Well,
    /// Stopped by a signal, or stuck.
    Silent,
    /// The process is runnable but gets no CPU. As in the kernel, the wait appears in the scheduler statistics only
    /// after it ends.
    Starved,
    /// In uninterruptible sleep, waiting for the disk.
    Blocked,
}

/// How a unit will behave after its next starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Well,
    /// The unit crashes soon after starting, this many times in a row.
    CrashLoop(u32),
    /// The unit hangs soon after it starts. The number says how many more starts are affected.
    Hangs(u32),
}

/// The cause of a fault that lasts until it is removed, however often the unit is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Each process exits this long after its start, as with a bad release or a missing dependency.
    Exits { after: Duration },
    /// Each process hangs this long after its start.
    Hangs { after: Duration },
    /// A dependency is away. The process runs, but its ticks or probes fail.
    FailsWork,
    /// A persona's quota is used up, or a service's disk is full.
    Exhausted,
    /// A service answers its probe with 503.
    Unavailable,
}

/// systemd's reaction when a unit's process exits by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExit {
    Fail,
    Restart { wait: Duration },
}

#[derive(Clone, Debug)]
pub struct Unit {
    pub kind: SubjectKind,
    pub state: UnitState,
    pub breath: Responsiveness,
    pub fate: Fate,
    pub on_exit: OnExit,
    pub causes: Vec<Cause>,
    /// The invocation that last failed a probe, and when, in simulated time.
    pub failed_probe: Option<(Incarnation, u64)>,
    /// The agents keep this on disk.
    pub has_passed_probe: bool,
    /// Incremented by every job, start and crash, to cancel earlier scheduled events.
    pub job: u64,
    /// When the unit became active, in simulated time.
    pub active_from: Option<u64>,
    /// When the process was last unresponsive, in simulated time.
    pub last_silent: Option<u64>,
    pub starved_since: Option<u64>,
    /// The total time of completed waits for a CPU.
    pub waited: Duration,
    /// A challenge that the process has not read yet: the number of the warden process that sent it, and the nonce.
    pub unread: Option<(u32, Nonce)>,
    /// When the process finishes answering a challenge that was queued while it hung, on the world's clock.
    pub answers_until: u64,
    /// When the answer to the latest challenge reaches the warden, on the simulation's global clock.
    pub answer_due: u64,
}

impl Unit {
    /// Whether a probe would pass now. A service answers until it exits or hangs, but k3s is too slow to get ready first.
    pub fn passes_probe(&self) -> bool {
        let fails = |cause: &Cause| {
            self.kind == SubjectKind::K3s || matches!(cause, Cause::FailsWork | Cause::Exhausted | Cause::Unavailable)
        };
        self.state.main_pid.is_some() && self.breath == Responsiveness::Well && !self.causes.iter().any(fails)
    }

    pub fn failed_probe_since(&self, run: Incarnation, since: u64) -> bool {
        self.failed_probe.is_some_and(|(failed, at)| failed == run && at >= since)
    }

    /// The process's scheduler statistics.
    pub fn cpu(&self, world: u64) -> CpuReading {
        let standing = match self.breath {
            Responsiveness::Well if world < self.answers_until => SchedulerState::Runnable,
            Responsiveness::Well | Responsiveness::Silent => SchedulerState::Still,
            Responsiveness::Starved => SchedulerState::Runnable,
            Responsiveness::Blocked => SchedulerState::Blocked,
        };
        CpuReading { standing, ran: Duration::ZERO, waited: self.waited }
    }
}

pub struct Systemd {
    pub boot: BootId,
    pub units: BTreeMap<SubjectName, Unit>,
    /// The unit invocations that have ended. An ended invocation never becomes active again.
    pub ended: BTreeSet<Incarnation>,
    next_pid: u32,
}

impl Systemd {
    pub fn new(boot: BootId) -> Self {
        Self { boot, units: BTreeMap::new(), ended: BTreeSet::new(), next_pid: 100 }
    }

    pub fn add(&mut self, subject: SubjectName, kind: SubjectKind, on_exit: OnExit) {
        let state = UnitState::never_started(Incarnation { boot: self.boot, invocation: InvocationId::default() });
        let unit = Unit {
            kind,
            state,
            breath: Responsiveness::Well,
            fate: Fate::Well,
            on_exit,
            causes: Vec::new(),
            failed_probe: None,
            has_passed_probe: false,
            job: 0,
            active_from: None,
            last_silent: None,
            starved_since: None,
            waited: Duration::ZERO,
            unread: None,
            answers_until: 0,
            answer_due: 0,
        };
        self.units.insert(subject, unit);
    }

    pub fn unit(&self, subject: &SubjectName) -> &Unit {
        &self.units[subject]
    }

    pub fn unit_mut(&mut self, subject: &SubjectName) -> &mut Unit {
        self.units.get_mut(subject).expect("the schedule names units that exist")
    }

    pub fn subject_of(&self, pid: u32) -> Option<&SubjectName> {
        self.units.iter().find(|(_, unit)| unit.state.main_pid == Some(pid)).map(|(subject, _)| subject)
    }

    pub fn end_process(&mut self, subject: &SubjectName) {
        let unit = self.units.get_mut(subject).expect("the schedule names units that exist");
        unit.job += 1;
        if unit.state.main_pid.take().is_some() {
            self.ended.insert(unit.state.incarnation);
        }
        unit.state.active_since = None;
        unit.active_from = None;
        unit.breath = Responsiveness::Well;
        unit.starved_since = None;
        unit.last_silent = None;
        unit.waited = Duration::ZERO;
        unit.unread = None;
        unit.answers_until = 0;
        unit.answer_due = 0;
    }

    /// Begins a start job, which creates a new invocation that has no process yet. Returns the job number.
    pub fn begin_start(&mut self, rng: &mut Rng, subject: &SubjectName) -> u64 {
        self.end_process(subject);
        let boot = self.boot;
        let unit = self.unit_mut(subject);
        unit.state.incarnation = Incarnation { boot, invocation: InvocationId(rng.bytes()) };
        unit.state.activity = Activity::Activating;
        unit.state.job_pending = true;
        unit.state.stop_requested = false;
        unit.job
    }

    /// Completes the start job, and returns the new pid.
    pub fn finish_start(&mut self, subject: &SubjectName, world: u64, now: Timestamp) -> u32 {
        self.next_pid += 1;
        let pid = self.next_pid;
        let unit = self.unit_mut(subject);
        unit.state.activity = Activity::Active;
        unit.state.main_pid = Some(pid);
        unit.state.job_pending = false;
        unit.state.active_since = Some(now);
        unit.state.last_exit = LastExit::None;
        unit.active_from = Some(world);
        pid
    }

    /// Simulates the exit of a unit's process. Returns the job number and delay if systemd will restart the unit.
    pub fn crash(&mut self, subject: &SubjectName, exit: LastExit, now: Timestamp) -> Option<(u64, Duration)> {
        self.end_process(subject);
        let unit = self.unit_mut(subject);
        unit.state.last_exit = exit;
        unit.state.job_pending = false;
        match unit.on_exit {
            OnExit::Restart { wait } => {
                unit.state.activity = Activity::AutoRestart { due: now + wait, wait };
                unit.state.restarts += 1;
                Some((unit.job, wait))
            }
            OnExit::Fail => {
                unit.state.activity = if exit == LastExit::Code(0) { Activity::Inactive } else { Activity::Failed };
                None
            }
        }
    }

    /// Stops a unit, as the operator would.
    pub fn stop(&mut self, subject: &SubjectName, requested: bool) {
        self.end_process(subject);
        let unit = self.unit_mut(subject);
        unit.state.activity = Activity::Inactive;
        unit.state.last_exit = LastExit::Code(0);
        unit.state.stop_requested = requested;
        unit.state.job_pending = false;
    }

    pub fn set_masked(&mut self, subject: &SubjectName, masked: bool) {
        self.unit_mut(subject).state.enablement = if masked { Enablement::Masked } else { Enablement::Enabled };
    }

    /// Stops all units and changes the boot ID.
    pub fn reboot(&mut self, boot: BootId) {
        let subjects: Vec<_> = self.units.keys().cloned().collect();
        for subject in subjects {
            self.end_process(&subject);
            let unit = self.unit_mut(&subject);
            let enablement = unit.state.enablement;
            unit.state = UnitState {
                enablement,
                ..UnitState::never_started(Incarnation { boot, invocation: InvocationId::default() })
            };
        }
        self.boot = boot;
    }
}
