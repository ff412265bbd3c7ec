//! Runs the production rules on a saved log, for `zeta-bft diagnose k3s`.
//!
//! A log contains no probe results, so each [`AssumedState`] that k3s may have been in implies fixed results.
//! Disks, clock and certificates are assumed to be fine.

mod changes;
pub mod input;
mod lifecycle;
pub mod order;
mod scene;
mod warm_up;

pub use scene::DiagnosisScenario;

use crate::collector::files::Mount;
use crate::collector::report::containerd::{self, ContainerdFacts};
use crate::decision::classify::{self, Finding, ObservedUnit, SampleClassifier};
use crate::decision::history::{CRASH_LOOP_THRESHOLD, SampleHistory};
use crate::log::FORGET_AFTER;
use crate::log::fatal::Fatal;
use crate::probes::flannel::LostLink;
use crate::probes::sample::{CutOff, Probe, Sample};
use crate::settings::NodeRole;
use crate::settings::config::K3sConfig;
use crate::settings::rules::RuleTable;
use input::{LoggedRun, SavedLog};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, ExitZero, LastExit, UnitState};
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Timestamp};

/// The state of the k3s unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum AssumedState {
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

impl AssumedState {
    /// Describes the probe results that are assumed for this state, because a log contains none.
    pub(crate) const fn assumption_text(self, role: NodeRole) -> &'static str {
        match (self, role) {
            (Self::Starting, _) => "k3s has been starting for an hour, with no API server or kubelet yet",
            (Self::Running, _) => "k3s passes its health checks, and the node is Ready",
            (Self::Unready, NodeRole::Server) => {
                "/readyz fails a check other than the datastore's, and the node is not Ready"
            }
            (Self::Unready, NodeRole::Agent) => "the node is not Ready",
            (Self::NodeNotReady, _) => "k3s passes its health checks, but the node is not Ready",
            (Self::CutOff, _) => "the kubelet runs and a server answers, but the node's Ready condition is Unknown",
            (Self::CrashLoop, _) => "five runs in a row ended like the last one in the log",
            (Self::Failed, _) => "k3s exited, and systemd does not restart it",
        }
    }
}

/// Whether any line has one of k3s's formats or, in an excerpt without the lines' headers, an error that a rule knows.
pub fn is_k3s_log(log: &SavedLog) -> bool {
    let table = RuleTable::built_in();
    let mut errors = log.runs.iter().flat_map(|run| &run.log.errors);
    log.is_recognised || errors.any(|error| table.find_specific_rule(&error.line, NodeRole::Server).is_some())
}

/// Diagnoses k3s from its `state` and its log. `runs` holds the log of each invocation, oldest first. It replays
/// through the production rules the last run, or for a crash loop or a failed unit the runs that exited.
pub fn diagnose(config: &K3sConfig, state: AssumedState, runs: &[LoggedRun]) -> Finding {
    let empty_run = LoggedRun::default();
    let last = runs.last().unwrap_or(&empty_run);

    let replayed: Vec<&LoggedRun> = match state {
        AssumedState::Starting
        | AssumedState::Running
        | AssumedState::Unready
        | AssumedState::NodeNotReady
        | AssumedState::CutOff => vec![last],
        AssumedState::CrashLoop => vec![last_crashed_run(runs).unwrap_or(last); CRASH_LOOP_THRESHOLD],
        AssumedState::Failed => {
            let (last, earlier) = without_shim_output(runs).split_last().unwrap_or((&empty_run, &[]));
            earlier
                .iter()
                .filter(|run| run.ended_ago < FORGET_AFTER && run.log.last_error.is_some())
                .chain([last])
                .collect()
        }
    };

    let mut replay = LogReplay {
        classifier: SampleClassifier::new(config),
        history: SampleHistory::default(),
        now: Timestamp::ZERO,
        config,
    };
    let findings = (1..).zip(replayed).map(|(number, run)| replay.classify_run(number, state, run));
    findings.reduce(|_, later| later).expect("at least one run is replayed")
}

/// Finds the crash in the last two runs, because a saved log of a crash loop usually ends before the newest run has
/// crashed. A run with an exit or a fatal line is preferred to one that only ends with an error.
fn last_crashed_run(runs: &[LoggedRun]) -> Option<&LoggedRun> {
    let last_two = || runs.iter().rev().take(2);
    let exited = last_two().find(|run| run.has_exited || run.fatal.is_some());
    exited.or_else(|| last_two().find(|run| run.log.last_error.is_some()))
}

/// Drops the last entry of `runs` if it follows an exit of k3s, and has no error or exit of its own. That is not a new
/// run, only output from leftover container shims.
fn without_shim_output(runs: &[LoggedRun]) -> &[LoggedRun] {
    match runs {
        [.., previous, last] if previous.has_exited && !last.has_exited && last.log.errors.is_empty() => {
            &runs[..runs.len() - 1]
        }
        _ => runs,
    }
}

/// Feeds made-up samples of a saved log's runs to the production rules, on a simulated clock.
struct LogReplay<'a> {
    config: &'a K3sConfig,
    classifier: SampleClassifier,
    history: SampleHistory,
    now: Timestamp,
}

impl LogReplay<'_> {
    /// Classifies one invocation of k3s. Some rules match only after several failing samples in a row (the
    /// `failed_looks` setting), so the same sample is classified that many times.
    fn classify_run(&mut self, run_number: u8, state: AssumedState, run: &LoggedRun) -> Finding {
        let incarnation = Incarnation { invocation: InvocationId([run_number; 16]), ..Incarnation::default() };
        let unit = assumed_unit_state(state, incarnation, self.now, LastExit::Code(run.exit_code.unwrap_or(1)));

        let mut sample = self.assumed_sample(state);
        let mut log = run.log.clone();
        if sample.age.is_none() {
            sample.fatal = run.fatal.clone().map(|line| Fatal { line, run: incarnation.invocation });
        } else {
            log.last_error = None;
        }
        sample.run = Some(incarnation);
        sample.log = Some((incarnation.invocation, log));
        sample.has_tombstone = run.has_tombstone;
        if run.has_lost_link {
            let name = "flannel's link".to_owned();
            sample.lost_link = Some(LostLink { name, lasted: self.config.grace, obstacle: None });
        }
        sample.runtime = run.containerd_failure.clone().map(|failure| ContainerdFacts {
            state: containerd::ContainerdState::Absent,
            was_ready: false,
            failing_for: Duration::ZERO,
            failure: Some(failure),
            missing_pause_image: None,
        });

        let mut samples_left = self.config.failed_looks;
        loop {
            self.now = self.now + Duration::from_secs(1);
            sample.at = self.now;
            let unit = ObservedUnit { state: &unit, since: Timestamp::ZERO, exit_zero: ExitZero::Operator };
            let finding = self.classifier.classify(self.now, &sample, unit, &self.history);
            classify::record_finding(&finding, &mut self.history, &sample, unit.state);

            samples_left = samples_left.saturating_sub(1);
            if samples_left == 0 {
                return finding;
            }
        }
    }

    /// A sample with the probe results that `state` implies, and with healthy disks and clock.
    fn assumed_sample(&self, state: AssumedState) -> Sample {
        let status = |code, body: &str| Probe::Status { code, said: body.to_owned() };
        let ok = status(200, "ok");
        let (ping, livez, readyz, kubelet) = match state {
            AssumedState::Starting => {
                let not_ready = status(503, "apiserver not ready");
                (ok, not_ready.clone(), not_ready, Probe::Refused)
            }
            AssumedState::Running | AssumedState::NodeNotReady => (ok.clone(), ok.clone(), ok.clone(), ok),
            AssumedState::Unready | AssumedState::CutOff => {
                (ok.clone(), ok.clone(), status(500, "[-]informer-sync failed"), ok)
            }
            AssumedState::CrashLoop | AssumedState::Failed => {
                (Probe::Refused, Probe::Refused, Probe::Refused, Probe::Refused)
            }
        };

        let is_server = self.config.role == NodeRole::Server;
        let only_on_server = |probe| if is_server { probe } else { Probe::Off };
        let has_exited = matches!(state, AssumedState::CrashLoop | AssumedState::Failed);
        let has_node_status = !has_exited && state != AssumedState::Starting;
        let plenty = 1 << 40;
        let path = self.config.data().to_owned();

        Sample {
            at: self.now,
            age: (!has_exited).then(|| self.config.grace + Duration::from_secs(3600)),
            ping: only_on_server(ping),
            livez: only_on_server(livez),
            readyz: only_on_server(readyz),
            kubelet,
            node_ready: has_node_status.then_some(state == AssumedState::Running),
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
            cut_off: (state == AssumedState::CutOff).then_some(CutOff { server: None, lasted: self.config.grace }),
            ..Sample::default()
        }
    }
}

/// What systemd would report about k3s's unit in `state`.
fn assumed_unit_state(state: AssumedState, incarnation: Incarnation, now: Timestamp, exit: LastExit) -> UnitState {
    let wait = Duration::from_secs(5);
    let (activity, last_exit) = match state {
        AssumedState::Starting => (Activity::Activating, LastExit::None),
        AssumedState::Running | AssumedState::Unready | AssumedState::NodeNotReady | AssumedState::CutOff => {
            (Activity::Active, LastExit::None)
        }
        AssumedState::CrashLoop => (Activity::AutoRestart { due: now + wait, wait }, exit),
        AssumedState::Failed => (Activity::Failed, exit),
    };
    UnitState { activity, last_exit, ..UnitState::never_started(incarnation) }
}
