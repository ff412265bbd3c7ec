//! Runs the production rules on a saved log, for `zeta-bft diagnose k3s`.
//!
//! A log contains no probe results, so each [`State`] that k3s may have been in implies fixed results.
//! Disks, clock and certificates are assumed to be fine.

mod changes;
pub mod input;
mod lifecycle;
pub mod order;
mod pasted;
mod scene;
mod warm_up;

pub use scene::Scene;

use crate::collector::files::Mount;
use crate::collector::report::containerd::{self, Runtime};
use crate::decision::classify::{self, Finding, Judge, Unit};
use crate::decision::history::{CRASH_LOOP, History};
use crate::log::FORGET;
use crate::log::fatal::Fatal;
use crate::probes::flannel::LostLink;
use crate::probes::sample::{CutOff, Probe, Sample};
use crate::settings::Role;
use crate::settings::config::K3sConfig;
use crate::settings::rules::Table;
use input::{Run, Runs};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, ExitZero, LastExit, UnitState};
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Timestamp};

/// The state of the k3s unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum State {
    /// It has been activating for a long time.
    Starting,
    /// It is active, passes its health checks, and its node is Ready.
    Running,
    /// It is active, but a server fails /readyz or a worker's node is not Ready.
    Unready,
    /// It is active and passes its health checks, but its node is not Ready.
    NodeNotReady,
    /// It is an active worker whose node's Ready condition is Unknown, while a server answers from its host.
    CutOff,
    /// It keeps exiting, and systemd keeps restarting it.
    CrashLoop,
    /// It exited, and systemd does not restart it.
    Failed,
}

impl State {
    /// Describes the probe results that are assumed for this state, because a log contains none.
    pub const fn assumption(self, role: Role) -> &'static str {
        match (self, role) {
            (Self::Starting, _) => "k3s has been starting for an hour, with no API server or kubelet yet",
            (Self::Running, _) => "k3s passes its health checks, and the node is Ready",
            (Self::Unready, Role::Server) => {
                "/readyz fails a check other than the datastore's, and the node is not Ready"
            }
            (Self::Unready, Role::Agent) => "the node is not Ready",
            (Self::NodeNotReady, _) => "k3s passes its health checks, but the node is not Ready",
            (Self::CutOff, _) => "the kubelet runs and a server answers, but the node's Ready condition is Unknown",
            (Self::CrashLoop, _) => "five runs in a row ended like the last one in the log",
            (Self::Failed, _) => "k3s exited, and systemd does not restart it",
        }
    }
}

/// Whether any line has one of k3s's formats or, in an excerpt without the lines' headers, an error that a rule knows.
pub fn is_k3s_log(log: &Runs) -> bool {
    let table = Table::built_in();
    let mut errors = log.runs.iter().flat_map(|run| &run.log.errors);
    log.recognised || errors.any(|error| table.specific_for(&error.line, Role::Server).is_some())
}

/// Diagnoses k3s from its `state` and its log. `runs` holds the log of each invocation, oldest first.
pub fn diagnose(config: &K3sConfig, state: State, runs: &[Run]) -> Finding {
    let none = Run::default();
    let last = runs.last().unwrap_or(&none);
    let has_ended = |run: &&Run| run.exited || run.log.last_error.is_some();

    let replayed: Vec<&Run> = match state {
        State::Starting | State::Running | State::Unready | State::NodeNotReady | State::CutOff => vec![last],
        // Look for the crash in the last two invocations, because a saved log of a crash loop usually ends before the
        // newest invocation has crashed.
        State::CrashLoop => {
            let exited = runs.iter().rev().take(2).find(|run| run.exited || run.fatal.is_some());
            vec![exited.or_else(|| runs.iter().rev().take(2).find(has_ended)).unwrap_or(last); CRASH_LOOP]
        }
        State::Failed => {
            let runs =
                if last.log.errors.is_empty() && !last.exited && runs.iter().rev().nth(1).is_some_and(|run| run.exited)
                {
                    // The last entry follows an exit of k3s, and has no error or exit of its own. Skip it: it is not a
                    // new run, only output from leftover container shims.
                    &runs[..runs.len() - 1]
                } else {
                    runs
                };
            let (last, earlier) = runs.split_last().unwrap_or((&none, &[]));
            earlier.iter().filter(|run| run.ended_ago < FORGET && run.log.last_error.is_some()).chain([last]).collect()
        }
    };

    let mut replay = Replay { judge: Judge::new(config), history: History::default(), now: Timestamp::ZERO, config };
    let findings = (1..).zip(replayed).map(|(number, run)| replay.run(number, state, run));
    findings.reduce(|_, later| later).expect("at least one run is replayed")
}

struct Replay<'a> {
    config: &'a K3sConfig,
    judge: Judge,
    history: History,
    now: Timestamp,
}

impl Replay<'_> {
    /// Classifies one invocation of k3s. Some rules match only after several failing samples in a row (the
    /// `failed_looks` setting), so the same sample is classified that many times.
    fn run(&mut self, number: u8, state: State, run: &Run) -> Finding {
        let incarnation = Incarnation { invocation: InvocationId([number; 16]), ..Incarnation::default() };
        let unit = unit(state, incarnation, self.now, LastExit::Code(run.code.unwrap_or(1)));

        let mut sample = self.probes(state);
        let mut log = run.log.clone();
        if sample.age.is_none() {
            sample.fatal = run.fatal.clone().map(|line| Fatal { line, run: incarnation.invocation });
        } else {
            log.last_error = None;
        }
        sample.run = Some(incarnation);
        sample.log = Some((incarnation.invocation, log));
        sample.has_tombstone = run.has_tombstone;
        sample.lost_link = run.has_lost_link.then(|| LostLink {
            name: "flannel's link".to_owned(),
            lasted: self.config.grace,
            obstacle: None,
        });
        sample.runtime = run.containerd.clone().map(|failure| Runtime {
            state: containerd::State::Absent,
            was_ready: false,
            failing_for: Duration::ZERO,
            failure: Some(failure),
            missing_pause_image: None,
        });

        let mut samples = self.config.failed_looks;
        loop {
            self.now = self.now + Duration::from_secs(1);
            sample.at = self.now;
            let unit = Unit { state: &unit, since: Timestamp::ZERO, exit_zero: ExitZero::Operator };
            let finding = self.judge.finding(self.now, &sample, unit, &self.history);
            classify::record(&finding, &mut self.history, &sample, unit.state);

            samples = samples.saturating_sub(1);
            if samples == 0 {
                return finding;
            }
        }
    }

    fn probes(&self, state: State) -> Sample {
        let status = |code, said: &str| Probe::Status { code, said: said.to_owned() };
        let ok = status(200, "ok");
        let (ping, livez, readyz, kubelet) = match state {
            State::Starting => {
                let not_ready = status(503, "apiserver not ready");
                (ok, not_ready.clone(), not_ready, Probe::Refused)
            }
            State::Running | State::NodeNotReady => (ok.clone(), ok.clone(), ok.clone(), ok),
            State::Unready | State::CutOff => (ok.clone(), ok.clone(), status(500, "[-]informer-sync failed"), ok),
            State::CrashLoop | State::Failed => (Probe::Refused, Probe::Refused, Probe::Refused, Probe::Refused),
        };

        let is_server = self.config.role == Role::Server;
        let api = |probe| if is_server { probe } else { Probe::Off };
        let has_exited = matches!(state, State::CrashLoop | State::Failed);
        let plenty = 1 << 40;
        let path = self.config.data().to_owned();

        Sample {
            at: self.now,
            age: (!has_exited).then(|| self.config.grace + Duration::from_secs(3600)),
            ping: api(ping),
            livez: api(livez),
            readyz: api(readyz),
            kubelet,
            node_ready: (!has_exited && state != State::Starting).then_some(state == State::Running),
            keys_seen: true,
            mounts: vec![Mount {
                path,
                free_bytes: plenty,
                bytes: plenty,
                free_inodes: 0,
                inodes: 0,
                read_only: false,
            }],
            clock_synchronised: Some(true),
            cut_off: (state == State::CutOff).then_some(CutOff { server: None, lasted: self.config.grace }),
            ..Sample::default()
        }
    }
}

fn unit(state: State, incarnation: Incarnation, now: Timestamp, exit: LastExit) -> UnitState {
    let wait = Duration::from_secs(5);
    let (activity, last_exit) = match state {
        State::Starting => (Activity::Activating, LastExit::None),
        State::Running | State::Unready | State::NodeNotReady | State::CutOff => (Activity::Active, LastExit::None),
        State::CrashLoop => (Activity::AutoRestart { due: now + wait, wait }, exit),
        State::Failed => (Activity::Failed, exit),
    };
    UnitState { activity, last_exit, ..UnitState::never_started(incarnation) }
}
