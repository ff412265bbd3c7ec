//! Checks that every repaired subject really had the fault in the simulation, and that the repair step suits that fault
//! (rule L4 in docs/protocol.md).

use super::{Checker, SECOND, Truth};
use crate::schedule::Liars;
use crate::systemd::{Responsiveness, Systemd};
use zeta_bft_core::protocol::evidence::{FaultClass, Remedy};
use zeta_bft_core::protocol::policy::{Action, SubjectKind};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{Incarnation, Nonce};
use zeta_bft_core::protocol::warden::{ActionPermit, WardenEffect, WardenEvent};

#[derive(Clone, Copy)]
pub(super) struct PendingChallenge {
    run: Incarnation,
    /// The simulation time at which the challenge was sent. `None` if the warden had no connection to the process.
    left: Option<u64>,
}

impl Checker {
    /// Records a challenge to a unit's process. `left` is the simulation time at which it was sent, or `None` if it
    /// could not be sent.
    pub fn asked(&mut self, nonce: Nonce, run: Incarnation, left: Option<u64>) {
        self.challenges.insert(nonce, PendingChallenge { run, left });
    }

    /// When the warden declares a process hung, checks that the process really ignored a challenge (rules S10 and L4).
    /// The verdict is wrong if the process was never challenged, was starved or blocked, has an answer in flight, or
    /// has been responsive since the challenge.
    pub fn check_silence(&mut self, nonce: Nonce, effects: &[WardenEffect], systemd: &Systemd, world: u64) {
        for effect in effects {
            let WardenEffect::Event(WardenEvent::StateChanged { subject, to: StateName::Certified, .. }) = effect
            else {
                continue;
            };
            let unit = systemd.unit(subject);
            if matches!(unit.breath, Responsiveness::Starved | Responsiveness::Blocked) || world < unit.answer_due {
                self.broken("S10", format_args!("calls {subject} silent, which answers or cannot: {:?}", unit.breath));
            }
            let Some(PendingChallenge { run, left }) = self.challenges.get(&nonce).copied() else {
                return self.broken("L4", format_args!("calls {subject} silent, and never asked it"));
            };
            if unit.state.incarnation != run || unit.state.main_pid.is_none() {
                // Skip the remaining check, because the challenged process exited after the warden read its state.
                continue;
            }
            let breathed = |left| unit.breath == Responsiveness::Well && unit.last_silent.is_none_or(|at| at < left);
            if left.is_some_and(breathed) {
                self.broken("L4", format_args!("calls {subject} silent, which has breathed since it was asked"));
            }
            self.silent.insert(run);
        }
    }

    /// Checks rule L4 of docs/protocol.md: the repaired subject really had the fault. For CRASH and HANG this must hold
    /// however many agents lie, because the warden verifies those itself. For other faults it must hold only if at most
    /// f agents are faulty.
    pub(super) fn harmed(&self, permit: &ActionPermit, truth: &Truth<'_>) -> Result<(), String> {
        let subject = permit.subject();
        let class = permit.class();
        let run = permit.incarnation();

        match class {
            FaultClass::Crash if !truth.systemd.ended.contains(&run) => {
                return Err(format!("CRASH of {subject}, whose process never ended"));
            }
            _ if !self.judges_proposers => return Ok(()),
            FaultClass::Hang if !self.silent.contains(&run) => {
                return Err(format!("HANG of {subject}, which was not found silent"));
            }
            _ => {}
        }
        if self.liars == Liars::Everybody {
            return Ok(());
        }

        let unit = truth.systemd.unit(subject);
        let probe_failed = unit.failed_probe_since(run, truth.world.saturating_sub(20 * SECOND));
        match (&unit.kind, class) {
            (_, FaultClass::Broken) if probe_failed && permit.action().kind().is_restart() => Ok(()),
            (SubjectKind::K3s, _) => check_k3s_step(permit, truth),
            (SubjectKind::Unit, FaultClass::Hang) => Err(format!("HANG of {subject}, which nobody pings")),
            (_, FaultClass::Crash | FaultClass::Hang) => Ok(()),
            (_, FaultClass::Broken) => {
                // Accept any recently failed tick as evidence, because the last tick may have succeeded after the vote.
                let look = self.looks.get(&permit.attempt());
                let failed = look.and_then(|look| look.wrapper.as_ref()).is_some_and(|wrapper| {
                    let recent = wrapper.last_failed.is_some_and(|at| truth.world.saturating_sub(at) < 5 * SECOND);
                    recent || wrapper.ticks.last.as_ref().is_some_and(|tick| tick.fault == Some(FaultClass::Broken))
                });
                if failed { Ok(()) } else { Err(format!("BROKEN of {subject}, no tick of which failed")) }
            }
            _ => Err(format!("acts on {subject} for {class}")),
        }
    }
}

/// Checks that a k3s step suits its fault: files are moved or copied only if they were recently bad, and k3s is not
/// restarted on a damaged datastore.
fn check_k3s_step(permit: &ActionPermit, truth: &Truth<'_>) -> Result<(), String> {
    let ailed = |remedy: Remedy| {
        truth.ailed.get(&remedy).is_some_and(|(_, until)| truth.world.saturating_sub(*until) < 20 * SECOND)
    };
    let ails_for_long = |remedy: Remedy| {
        truth.ailed.get(&remedy).is_some_and(|(from, until)| *until == u64::MAX && truth.world - from > 5 * SECOND)
    };
    let subject = permit.subject();
    let class = permit.class();
    let broken = [Remedy::Restart, Remedy::MoveAside, Remedy::Human].into_iter().any(ailed);
    match permit.action() {
        Action::MoveAside { .. } if !ailed(Remedy::MoveAside) => Err(format!("no key of {subject} was empty")),
        Action::CopyAside { .. } if !ailed(Remedy::CopyAside) => Err(format!("the datastore of {subject} was well")),
        Action::Restart if ails_for_long(Remedy::CopyAside) => {
            Err(format!("starts {subject} on a damaged datastore, for {class}"))
        }
        _ if class == FaultClass::Broken && !broken => Err(format!("BROKEN of {subject}, no probe of which failed")),
        _ if class == FaultClass::Hang => Err(format!("HANG of {subject}, which nobody pings")),
        _ => Ok(()),
    }
}
