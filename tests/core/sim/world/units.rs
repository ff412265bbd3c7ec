//! Simulates unit processes (start, exit, hang, wake, ticks), and systemd's actions and D-Bus signals.

use super::events::{Event, JobStep, agent_input};
use super::{World, nanos};
use crate::k3s::K3sFault;
use crate::network::End;
use crate::schedule::{self, Fault, Pace};
use crate::systemd::{Fate, Responsiveness};
use crate::wrapper::{Work, Wrapper};
use std::time::Duration;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{FaultClass, LastExit, UnitState};
use zeta_bft_core::protocol::policy::{Action, SubjectKind};
use zeta_bft_core::protocol::types::{Nonce, SubjectName};
use zeta_bft_core::protocol::warden::{ActionError, ActionPermit, Attempt, WardenInput};

/// How long systemd's D-Bus signals about unit changes take to reach `to`. The delay is constant per receiver, which
/// keeps the signals in order.
const fn signal(to: End) -> Duration {
    Duration::from_micros(match to {
        End::Agent(index) => 900 + 37 * index as u64,
        End::Warden => 1100,
    })
}

impl World {
    pub(super) fn boot(&mut self) {
        self.booting = false;
        let subjects: Vec<_> = self.systemd.units.keys().cloned().collect();
        self.soon(100, 200_000, Event::StartWarden);
        for subject in subjects {
            let delay = self.rng.ms(1, 300);
            self.begin_start(&subject, delay, Duration::from_millis(5));
        }
    }

    pub(super) fn begin_start(&mut self, subject: &SubjectName, delay: Duration, takes: Duration) {
        let job = self.systemd.unit(subject).job;
        let takes = self.slow_start.remove(subject).unwrap_or(takes);
        if delay > Duration::ZERO {
            self.after(delay, Event::Job { subject: subject.clone(), job, step: JobStep::Start });
            return;
        }
        self.end_process(subject);
        let job = self.systemd.begin_start(&mut self.rng, subject);
        self.unit_changed(subject);
        self.after(takes, Event::Job { subject: subject.clone(), job, step: JobStep::Up });
    }

    pub(super) fn process_begins(&mut self, subject: &SubjectName, pid: u32) {
        match self.systemd.unit(subject).kind.clone() {
            SubjectKind::Wrapper(persona) => {
                let interval = match self.plan.pace {
                    Pace::Fast => self.rng.ms(300, 900),
                    Pace::Real => Duration::from_mins(1),
                };
                self.wrappers.insert(subject.clone(), Wrapper::new(pid, interval));
                let index =
                    (0..self.plan.personas).find(|i| schedule::persona(*i) == persona).expect("a known persona");
                if let Work::Broken { restarts } = self.work[index] {
                    self.work[index] = if restarts <= 1 { Work::Good } else { Work::Broken { restarts: restarts - 1 } };
                }
                self.soon(10_000, 200_000, Event::TickBegin { subject: subject.clone(), pid });
            }
            SubjectKind::Agent(persona) => {
                let index =
                    (0..self.plan.personas).find(|i| schedule::persona(*i) == persona).expect("a known persona");
                self.agent_begins(index, pid);
            }
            SubjectKind::K3s => self.set_k3s_fault(self.ailment.started()),
            SubjectKind::Unit => {}
        }

        self.schedule_relapses(subject);
        let ends = *subject == schedule::k3s() && self.ailment.ends_each_run();
        let unit = self.systemd.unit_mut(subject);
        let job = unit.job;
        let fate = unit.fate;
        unit.fate = match fate {
            Fate::Well | Fate::CrashLoop(1) | Fate::Hangs(1) | Fate::CrashLoop(0) | Fate::Hangs(0) => Fate::Well,
            Fate::CrashLoop(n) => Fate::CrashLoop(n - 1),
            Fate::Hangs(n) => Fate::Hangs(n - 1),
        };

        let step = match fate {
            _ if ends => JobStep::Crash,
            Fate::Well => return,
            Fate::CrashLoop(_) => JobStep::Crash,
            Fate::Hangs(_) => JobStep::Silence,
        };
        self.soon(1_000, 400_000, Event::Job { subject: subject.clone(), job, step });
    }

    /// Sets or clears the k3s fault.
    pub(super) fn set_k3s_fault(&mut self, ailment: K3sFault) {
        self.note(|| format!("k3s: {ailment:?}"));
        let now = self.now;
        let before = self.ailment.remedy();
        let after = ailment.remedy();
        self.ailment = ailment;
        if before == after {
            return;
        }
        if let Some((_, until)) = before.and_then(|remedy| self.ailed.get_mut(&remedy)) {
            *until = now;
        }
        self.ailed.extend(after.map(|remedy| (remedy, (now, u64::MAX))));
    }

    pub(super) fn end_process(&mut self, subject: &SubjectName) {
        self.checked(|checker, truth| checker.observe_activity(truth));
        self.systemd.end_process(subject);
        self.wrappers.remove(subject);
        if let SubjectKind::Agent(persona) = &self.systemd.unit(subject).kind {
            let index = (0..self.plan.personas).find(|i| schedule::persona(*i) == *persona).expect("a known persona");
            self.agent_ends(index);
        }
        if let Some((_, attempt, run)) = self.acting.remove(subject) {
            self.acted(run, attempt, Err(ActionError::Failed("the job was cancelled".into())), String::new());
        }
    }

    pub(super) fn job(&mut self, subject: SubjectName, job: u64, step: JobStep) {
        if self.systemd.unit(&subject).job != job {
            return;
        }
        match step {
            JobStep::Start => self.begin_start(&subject, Duration::ZERO, Duration::from_millis(15)),
            JobStep::Up => {
                let world = self.now;
                let now = self.boottime();
                let pid = self.systemd.finish_start(&subject, world, now);
                self.unit_changed(&subject);
                self.process_begins(&subject, pid);
                if let Some((acting, attempt, run)) = self.acting.get(&subject).copied()
                    && acting == job
                {
                    self.acting.remove(&subject);
                    self.acted(run, attempt, Ok(()), String::new());
                }
            }
            JobStep::Relapse(cause) => self.suffer(&subject, cause),
            JobStep::Crash => self.crash(&subject, LastExit::Code(3)),
            JobStep::Silence => self.silence(&subject, Responsiveness::Silent),
        }
    }

    /// Simulates a restart by something other than the warden, after which the same fault returns at once.
    pub(super) fn restart_with_same_fault(&mut self, subject: &SubjectName, class: FaultClass) {
        self.note(|| format!("somebody restarts {subject} in vain"));
        self.begin_start(subject, Duration::ZERO, Duration::from_micros(10));
        let fate = self.systemd.unit(subject).fate;
        let subject = subject.clone();
        let fault = match class {
            FaultClass::Crash => Fault::Crash { subject, fate },
            FaultClass::Hang => Fault::Silence { subject, wake_after: None },
            // Nothing to inject: failing ticks persist across a restart.
            _ => return,
        };
        self.after(Duration::from_micros(20), Event::Fault(fault));
    }

    pub(super) fn crash(&mut self, subject: &SubjectName, exit: LastExit) {
        if self.systemd.unit(subject).state.main_pid.is_none() {
            return;
        }
        self.end_process(subject);
        let now = self.boottime();
        // Record the exit, and schedule systemd's own restart if there is one.
        if let Some((job, wait)) = self.systemd.crash(subject, exit, now) {
            self.after(wait, Event::Job { subject: subject.clone(), job, step: JobStep::Start });
        }
        self.unit_changed(subject);
    }

    pub(super) fn silence(&mut self, subject: &SubjectName, breath: Responsiveness) {
        let now = self.now;
        let unit = self.systemd.unit_mut(subject);
        if unit.state.main_pid.is_none() {
            return;
        }
        unit.breath = breath;
        unit.last_silent = Some(now);
        if now < unit.answers_until && unit.answer_due == unit.answers_until {
            // Cancel the pending answer to the warden's challenge, because the process hung before it could send it.
            unit.answer_due = 0;
        }
        if breath == Responsiveness::Starved {
            unit.starved_since = Some(now);
        }
        self.note(|| format!("{subject} is {breath:?}"));
    }

    pub(super) fn wake(&mut self, subject: &SubjectName) {
        let now = self.now;
        let unit = self.systemd.unit_mut(subject);
        if unit.breath == Responsiveness::Well {
            return;
        }

        let slept = Duration::from_nanos(now - unit.last_silent.unwrap_or(now));
        if let Some(since) = unit.starved_since.take() {
            unit.waited += Duration::from_nanos(now - since);
        }
        unit.breath = Responsiveness::Well;
        unit.last_silent = Some(now);
        let pid = unit.state.main_pid;
        let unread = unit.unread.take();
        self.note(|| format!("{subject} wakes"));

        if let (Some(pid), Some((run, nonce))) = (pid, unread) {
            let answers = self.rng.between(Duration::from_micros(100), Duration::from_millis(60));
            let unit = self.systemd.unit_mut(subject);
            unit.answers_until = now + nanos(answers);
            unit.answer_due = unit.answers_until;
            self.after(answers, Event::Answer { run, pid, nonce });
        }

        let Some(index) = pid.and_then(|pid| self.index_of(pid)) else { return };
        let Some(agent) = &mut self.agents[index] else { return };
        let backlog = std::mem::take(&mut agent.backlog);
        agent.timer.void();

        self.step_agent(index, AgentInput::TimerLate(slept));
        self.step_agent(index, AgentInput::Timer);
        for input in backlog {
            self.step_agent(index, input);
        }
        self.rearm_agent(index);
    }

    /// Answers a challenge that was queued during a hang. If the process has hung again, the challenge is queued again
    /// instead.
    pub(super) fn answer(&mut self, run: u32, pid: u32, nonce: Nonce) {
        let Some(subject) = self.systemd.subject_of(pid).cloned() else { return };
        let unit = self.systemd.unit_mut(&subject);
        if unit.breath != Responsiveness::Well {
            unit.unread = Some((run, nonce));
            return;
        }
        let input = Box::new(WardenInput::ChallengeAnswered { pid, nonce });
        self.handle(Event::Warden { run, via: None, input });
    }

    pub(super) fn tick(&mut self, subject: &SubjectName, pid: u32, begins: bool) {
        let world = self.now;
        let now = self.boottime();
        let silent = self.systemd.unit(subject).breath != Responsiveness::Well;
        let Some(index) = self.persona_of(subject) else {
            return;
        };

        let fault = self.tick_fault(index);
        let Some(wrapper) = self.wrappers.get_mut(subject).filter(|wrapper| wrapper.pid == pid) else { return };
        let subject = subject.clone();
        if silent {
            let event = if begins { Event::TickBegin { subject, pid } } else { Event::TickEnd { subject, pid } };
            return self.soon(50_000, 150_000, event);
        }

        // Do not notify the agents: they read the tick state with their next ping.
        if begins {
            wrapper.begin(now);
            let takes = match self.plan.pace {
                Pace::Fast => self.rng.ms(30, 250),
                Pace::Real => self.rng.ms(10_000, 20_000),
            };
            self.after(takes, Event::TickEnd { subject, pid });
        } else {
            wrapper.end(world, now, fault, &mut self.clis[index]);
            let interval = wrapper.ticks.interval;
            self.after(interval, Event::TickBegin { subject, pid });
        }
    }

    /// Reports the unit's new state to the agents and the warden, as systemd's D-Bus signal does.
    pub(super) fn unit_changed(&mut self, subject: &SubjectName) {
        self.checked(|checker, truth| checker.observe_activity(truth));
        let state = self.systemd.unit(subject).state;
        self.note(|| format!("{subject}: {:?} pid {:?}", state.activity, state.main_pid));
        for who in (0..self.plan.personas).map(End::Agent).chain([End::Warden]) {
            self.notify_unit(who, subject, signal(who));
        }
    }

    /// The unit state that a process can read; `None` while its connection to systemd is broken.
    pub(super) fn visible_state(&self, by: End, subject: &SubjectName) -> Option<UnitState> {
        (!self.blind.contains(&by)).then(|| self.systemd.unit(subject).state)
    }

    fn notify_unit(&mut self, who: End, subject: &SubjectName, takes: Duration) {
        let state = self.visible_state(who, subject);
        let subject = subject.clone();
        match who {
            End::Agent(index) => {
                let Some(pid) = self.agents[index].as_ref().map(|agent| agent.pid) else { return };
                self.after(takes, agent_input(pid, AgentInput::UnitChanged { subject, state }));
            }
            End::Warden => {
                let Some(run) = self.warden.as_ref().map(|warden| warden.run) else { return };
                let input = Box::new(WardenInput::UnitChanged { subject, state });
                self.after(takes, Event::Warden { run, via: None, input });
            }
        }
    }

    pub(super) fn notify_all_units(&mut self, who: End, takes: Duration) {
        for subject in self.systemd.units.keys().cloned().collect::<Vec<_>>() {
            self.notify_unit(who, &subject, takes);
        }
    }

    /// Breaks or restores a process's connection to systemd.
    pub(super) fn set_systemd_link(&mut self, who: End, sees: bool) {
        let changed = if sees { self.blind.remove(&who) } else { self.blind.insert(who) };
        if changed {
            self.notify_all_units(who, signal(who));
        }
    }

    /// Begins or cancels a system shutdown.
    pub(super) fn stop_system(&mut self, stopping: bool) {
        self.stopping = stopping;
        if let Some(run) = self.warden.as_ref().map(|warden| warden.run) {
            let input = Box::new(WardenInput::SystemStopping(stopping));
            self.after(signal(End::Warden), Event::Warden { run, via: None, input });
        }
    }

    /// Runs a repair action. Like the real executor, refuses if the unit has restarted, was stopped or has a job.
    pub(super) fn act(&mut self, run: u32, permit: &ActionPermit) {
        let alive = self.warden.as_ref().is_some_and(|w| w.run == run);
        if !alive && self.rng.chance(50) {
            return;
        }

        let attempt = permit.attempt();
        let subject = permit.subject().clone();
        let state = self.systemd.unit(&subject).state;
        let refusals = self.refuse.entry(subject.clone()).or_default();
        let refused = if state.incarnation != permit.incarnation() {
            Some(ActionError::Untouched("another run".into()))
        } else if state.job_pending {
            Some(ActionError::Untouched("a job is queued".into()))
        } else if state.stop_requested {
            Some(ActionError::Untouched("the operator stopped it".into()))
        } else if *refusals > 0 {
            *refusals -= 1;
            let asked = self.rng.chance(60);
            Some(if asked {
                ActionError::Untouched("refused".into())
            } else {
                ActionError::NotAsked("nobody acts".into())
            })
        } else {
            None
        };

        if let Some(not_done) = refused {
            self.checker.refused(&subject);
            return self.acted(run, attempt, Err(not_done), String::new());
        }

        match permit.action() {
            Action::Restart | Action::ResetFailed | Action::MoveAside { .. } => {
                if matches!(permit.action(), Action::MoveAside { .. }) && self.ailment == K3sFault::EmptyKey {
                    self.set_k3s_fault(K3sFault::Nothing);
                }
                self.restart_for(run, attempt, subject);
            }
            Action::Stop => {
                self.end_process(&subject);
                self.systemd.stop(&subject, false);
                self.unit_changed(&subject);
                self.acted(run, attempt, Ok(()), String::new());
            }
            Action::Rollback { .. } => self.roll_back(run, permit),
            Action::Run { .. } | Action::RunAsPersona { .. } | Action::CopyAside { .. } | Action::Page => {
                let input = Box::new(WardenInput::Acted { attempt, result: Ok(()), output: "it ran".into() });
                self.checker.returned(attempt);
                self.soon(1_000, 300_000, Event::Warden { run, via: None, input });
            }
        }
    }

    /// Restarts a unit as part of a repair, which ends when the new process runs.
    pub(super) fn restart_for(&mut self, run: u32, attempt: Attempt, subject: SubjectName) {
        self.record_restart(&subject);
        self.restart(&subject);

        let job = self.systemd.unit(&subject).job;
        self.acting.insert(subject, (job, attempt, run));
    }

    pub(super) fn acted(&mut self, run: u32, attempt: Attempt, result: Result<(), ActionError>, output: String) {
        self.checker.returned(attempt);
        if self.now < self.deaf_until {
            return;
        }
        let input = Box::new(WardenInput::Acted { attempt, result, output });
        self.soon(50, 3_000, Event::Warden { run, via: None, input });
    }
}
