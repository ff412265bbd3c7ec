//! What the services really do: lasting causes of faults, probes, CLI rollbacks, and whether a subject works.

use super::events::{Event, JobStep, agent_input};
use super::{World, nanos};
use crate::cli::{Cli, Rollback};
use crate::schedule;
use crate::systemd::{Cause, Responsiveness};
use crate::wrapper::Work;
use std::time::Duration;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{FaultClass, LastExit};
use zeta_bft_core::protocol::types::{Nonce, SubjectName};
use zeta_bft_core::protocol::warden::{ActionError, ActionPermit, WardenInput};

/// A step that the executor carried out.
pub struct Repair {
    pub subject: SubjectName,
    pub harm: Option<&'static str>,
}

impl World {
    pub fn persona_of(&self, subject: &SubjectName) -> Option<usize> {
        (0..self.plan.personas).find(|index| schedule::wrapper(*index) == *subject)
    }

    pub fn cli_of(&self, subject: &SubjectName) -> Option<&Cli> {
        self.persona_of(subject).map(|index| &self.clis[index])
    }

    /// Whether the subject can do its work. One that runs only between the exits of a crash loop cannot.
    pub fn works(&self, subject: &SubjectName) -> bool {
        self.fault_of(subject).is_none()
            && self.systemd.unit(subject).passes_probe()
            && self.systemd.unit(subject).causes.is_empty()
            && self.cli_of(subject).is_none_or(Cli::works)
    }

    pub fn add_cause(&mut self, subject: &SubjectName, cause: Cause) {
        self.systemd.unit_mut(subject).causes.push(cause);
        self.suffer(subject, cause);
    }

    /// Ends a cause. A process that has exited or hung stays so.
    pub fn remove_cause(&mut self, subject: &SubjectName, cause: Cause) {
        let causes = &mut self.systemd.unit_mut(subject).causes;
        let place = causes.iter().position(|other| *other == cause).expect("only a present cause is removed");
        causes.remove(place);
    }

    /// Schedules the effects of the unit's lasting causes on its new process.
    pub(super) fn schedule_relapses(&mut self, subject: &SubjectName) {
        let job = self.systemd.unit(subject).job;
        for cause in self.systemd.unit(subject).causes.clone() {
            if let Cause::Exits { after } | Cause::Hangs { after } = cause {
                self.after(after, Event::Job { subject: subject.clone(), job, step: JobStep::Relapse(cause) });
            }
        }
    }

    pub(super) fn suffer(&mut self, subject: &SubjectName, cause: Cause) {
        match cause {
            _ if !self.systemd.unit(subject).causes.contains(&cause) => {}
            Cause::Exits { .. } => self.crash(subject, LastExit::Code(1)),
            Cause::Hangs { .. } => self.silence(subject, Responsiveness::Silent),
            Cause::FailsWork | Cause::Exhausted | Cause::Unavailable => {}
        }
    }

    /// Runs `systemctl restart`, which also resets systemd's count of automatic restarts.
    pub fn restart(&mut self, subject: &SubjectName) {
        let takes = self.rng.ms(3, 60);
        self.systemd.unit_mut(subject).state.restarts = 0;
        self.begin_start(subject, Duration::ZERO, takes);
    }

    /// Runs `systemctl stop`.
    pub fn stop(&mut self, subject: &SubjectName) {
        self.end_process(subject);
        self.systemd.stop(subject, true);
        self.unit_changed(subject);
    }

    /// The fault of a tick that ends now.
    pub(super) fn tick_fault(&self, persona: usize) -> Option<FaultClass> {
        let causes = &self.systemd.unit(&schedule::wrapper(persona)).causes;
        match self.work[persona] {
            _ if !self.clis[persona].works() || causes.contains(&Cause::FailsWork) => Some(FaultClass::Broken),
            Work::Broken { .. } => Some(FaultClass::Broken),
            Work::Environment => Some(FaultClass::Environment),
            Work::Good => causes.contains(&Cause::Exhausted).then_some(FaultClass::Environment),
        }
    }

    pub(super) fn probe(&mut self, pid: u32, subject: SubjectName, challenge: Option<Nonce>) {
        let now = self.boottime();
        let Some(agent) = self.agents.iter_mut().flatten().find(|agent| agent.pid == pid) else { return };
        let probe = agent.probes.entry(subject.clone()).or_default();
        let unit = self.systemd.unit_mut(&subject);

        unit.has_passed_probe |= unit.passes_probe();
        let reading = probe.sample(unit, now);
        if unit.state.main_pid.is_some() && !unit.passes_probe() {
            unit.failed_probe = Some((unit.state.incarnation, self.now));
        }

        if challenge.is_none() {
            let interval = probe.interval(unit);
            self.after(interval, Event::Probe { pid, subject: subject.clone(), challenge });
        }
        self.soon(500, 40_000, agent_input(pid, AgentInput::ServiceRead { subject, reading, challenge }));
    }

    /// Records a restart by the executor. A process counts as healthy only once it had the chance to show it, by a
    /// tick or a probe.
    pub(super) fn record_restart(&mut self, subject: &SubjectName) {
        let unit = self.systemd.unit(subject);
        let tick_failed = self.wrappers.get(subject).is_some_and(|wrapper| wrapper.ticks.broken_in_a_row > 0);
        let since = self.now.saturating_sub(nanos(self.policy.timing.broken_k3s.vote_ttl));
        let probe_failed = unit.failed_probe_since(unit.state.incarnation, since);

        let is_healthy = self.works(subject) && !tick_failed && !probe_failed;
        let harm = if unit.state.stop_requested {
            Some("was started after the operator stopped it")
        } else {
            is_healthy.then_some("was restarted while healthy")
        };
        self.repairs.push(Repair { subject: subject.clone(), harm });
    }

    pub(super) fn roll_back(&mut self, run: u32, permit: &ActionPermit) {
        let subject = permit.subject().clone();
        let attempt = permit.attempt();
        let persona = self.persona_of(&subject).expect("only a persona's ladder has a rollback");

        if let Some(change) = self.before_rollback.take() {
            self.clis[persona].change(change);
        }

        let was_blameless = self.clis[persona].is_blameless();
        let rollback = self.clis[persona].roll_back();
        let harm = (was_blameless && rollback == Rollback::Restored).then_some("lost a working release to a rollback");
        self.repairs.push(Repair { subject: subject.clone(), harm });
        *self.states.entry(rollback.as_str()).or_default() += 1;
        self.note(|| format!("{subject}: {}", rollback.as_str()));

        let output = rollback.as_str().to_owned();
        let result = if rollback == Rollback::NoCopy { Err(ActionError::Failed(output.clone())) } else { Ok(()) };
        if result.is_ok() && permit.action().starts_anew(permit.class()) {
            return self.restart_for(run, attempt, subject);
        }

        self.checker.returned(attempt);
        let input = Box::new(WardenInput::Acted { attempt, result, output });
        self.soon(1_000, 300_000, Event::Warden { run, via: None, input });
    }
}
