//! Stops or kills one unit or all of them, including their descendants.

use super::{
    ORPHAN_KILL_TIMEOUT, STOP_LIMIT, SupervisedUnit, SupervisorError, SupervisorEvent, UnitClaim, UnitName,
    UnitSupervisor, to_rustix_pid,
};
use crate::tree::{self, ProcessOrigin};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Activity;
use zeta_bft_host::clock;

/// How a unit's main process is ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopMode {
    /// SIGTERM, and SIGKILL if the process outlasts [`STOP_LIMIT`].
    Graceful,
    /// SIGKILL at once, for a process that is hung.
    Kill,
}

impl UnitSupervisor {
    /// Stops a unit, kills its whole process tree, and starts it again.
    pub(crate) async fn restart(&self, claim: &UnitClaim, stop_mode: StopMode) -> Result<(), SupervisorError> {
        // A new generation cancels any pending automatic restart.
        self.update_unit(&claim.unit, |unit| unit.generation += 1);
        self.stop_main_process(&claim.unit, stop_mode).await?;
        self.kill_orphans().await?;
        self.start_unless_superseded(&claim.unit, None)
    }

    /// Stops a unit and cancels its automatic restart.
    pub(crate) async fn stop(&self, claim: &UnitClaim, stop_mode: StopMode) -> Result<(), SupervisorError> {
        self.update_unit(&claim.unit, SupervisedUnit::request_stop);
        self.stop_main_process(&claim.unit, stop_mode).await?;
        self.kill_orphans().await
    }

    /// Stops all units in their stop order, then kills the orphans. Fails if a process survives SIGKILL.
    pub async fn drain(&self) -> Result<(), SupervisorError> {
        let mut units_by_stop_order: BTreeMap<u8, Vec<UnitName>> = BTreeMap::new();
        {
            let mut table = self.lock_table();
            table.is_stopping = true;
            let commands: Vec<u32> = table.commands.keys().copied().collect();
            commands.into_iter().for_each(|pid| table.kill_command(pid));
            for (name, unit) in &mut table.units {
                units_by_stop_order.entry(unit.spec.stop_order).or_default().push(name.clone());
                unit.request_stop();
            }
        }
        let _ = self.shared.changes.send(SupervisorEvent::Stopping);

        let mut stopped = Ok(());
        for units in units_by_stop_order.into_values() {
            // Signal all units of this group before waiting for any, so that their timeouts run concurrently.
            units.iter().for_each(|unit| self.send_sigterm(unit));
            let deadline = clock::deadline(STOP_LIMIT);
            for unit in units {
                let gone = self.wait_for_main_process_exit(&unit, deadline).await;
                if !gone && let Err(error) = self.stop_main_process(&unit, StopMode::Kill).await {
                    stopped = Err(error);
                }
            }
        }

        let killed = self.kill_orphans().await;
        stopped.and(killed)
    }

    /// Ends a unit's main process and waits for its exit. Fails if the process survives SIGKILL.
    async fn stop_main_process(&self, unit: &UnitName, stop_mode: StopMode) -> Result<(), SupervisorError> {
        if stop_mode == StopMode::Graceful {
            self.send_sigterm(unit);
            if self.wait_for_main_process_exit(unit, clock::deadline(STOP_LIMIT)).await {
                return Ok(());
            }
        }
        self.send_signal(unit, Signal::KILL);
        if self.wait_for_main_process_exit(unit, clock::deadline(STOP_LIMIT)).await {
            return Ok(());
        }
        match self.state(unit).and_then(|state| state.main_pid) {
            Some(pid) => Err(SupervisorError::WillNotDie { unit: unit.clone(), pid }),
            None => Ok(()),
        }
    }

    /// Marks the unit as stopping, and sends SIGTERM to its main process.
    fn send_sigterm(&self, unit: &UnitName) {
        self.update_unit(unit, |unit| {
            if unit.state.main_pid.is_some() {
                unit.state.activity = Activity::Deactivating;
            }
        });
        self.send_signal(unit, Signal::TERM);
        // Send SIGCONT too, because a stopped process cannot handle SIGTERM.
        self.send_signal(unit, Signal::CONT);
    }

    fn send_signal(&self, unit: &UnitName, signal: Signal) {
        let table = self.lock_table();
        // Nothing is reaped while the lock is held, so the pid cannot have been reused.
        if let Some(pid) = table.units.get(unit).and_then(|unit| unit.state.main_pid).and_then(to_rustix_pid) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// Waits until the unit has no main process. Returns false if it still has one at `deadline`.
    async fn wait_for_main_process_exit(&self, unit: &UnitName, deadline: tokio::time::Instant) -> bool {
        let mut reaps = self.shared.reaped_count.subscribe();
        loop {
            if self.state(unit).is_none_or(|state| state.main_pid.is_none()) {
                return true;
            }
            if tokio::time::timeout_at(deadline, reaps.changed()).await.is_err() {
                return false;
            }
        }
    }

    /// Kills the orphans of exited units, repeating until none is left.
    pub(crate) async fn kill_orphans(&self) -> Result<(), SupervisorError> {
        let mut reaps = self.shared.reaped_count.subscribe();
        let deadline = clock::deadline(ORPHAN_KILL_TIMEOUT);
        loop {
            self.reap_children();
            reaps.mark_unchanged();
            let remaining = self.kill_orphans_once()?;
            let Some(example) = remaining.first().copied() else { return Ok(()) };
            if clock::is_past(deadline) {
                return Err(SupervisorError::StraysRemain { left: remaining.len(), example });
            }
            // Wait until a child is reaped, or at most 20 ms in case that notification was missed.
            let _ = tokio::time::timeout(Duration::from_millis(20), reaps.changed()).await;
        }
    }

    /// Kills every child that belongs to no running unit or command. Returns the pids of the killed children, and of
    /// those whose origin could not be read yet.
    fn kill_orphans_once(&self) -> Result<Vec<u32>, SupervisorError> {
        let table = self.lock_table();
        let running = table.units.values().filter(|unit| unit.state.main_pid.is_some() && !table.is_stopping);
        let mut live_invocations: Vec<_> = running.map(|unit| unit.state.incarnation.invocation).collect();
        live_invocations.extend(table.commands.values().map(|command| command.invocation));
        let is_known = |pid: &u32| {
            table.inherited_pids.contains(pid)
                || table.commands.contains_key(pid)
                || table.units.values().any(|unit| unit.state.main_pid == Some(*pid))
        };
        let orphans = tree::live_children_except(std::process::id(), is_known)
            .map_err(SupervisorError::kernel("cannot list processes in /proc"))?;

        let mut remaining = Vec::new();
        for pid in orphans {
            match tree::read_origin(pid) {
                ProcessOrigin::Invocation(invocation) if live_invocations.contains(&invocation) => continue,
                ProcessOrigin::Invocation(_) | ProcessOrigin::Unknown => kill_orphan(pid),
                ProcessOrigin::NotYetReadable => {}
            }
            remaining.push(pid);
        }
        Ok(remaining)
    }
}

/// Kills the child `pid`, and its process group if it leads one. The child is not reaped yet, so its pid and process
/// group ID cannot have been reused.
fn kill_orphan(pid: u32) {
    let Some(target) = to_rustix_pid(pid) else { return };
    if tree::is_process_group_leader(pid) {
        let _ = rustix::process::kill_process_group(target, Signal::KILL);
    }
    let _ = rustix::process::kill_process(target, Signal::KILL);
}
