//! Reports a node that is too slow for the committee.
//!
//! An agent whose timers keep running late says so in a file in its runtime directory. Commands can read these files
//! even if the warden is too slow to answer.

use super::{Problem, Severity};
use crate::agreement;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::failure_detector::SelfHealth;
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::{Dated, PolledFile};

/// How often an agent whose timers run late rewrites its report, `late.json`.
pub const REWRITE_INTERVAL: Duration = Duration::from_secs(5);
/// An agent's report of running late is ignored once it is older than this.
const MAX_REPORT_AGE: Duration = Duration::from_secs(30);
pub const NEXT_STEP: &str =
    "Check CPU load, steal time and swapping with `vmstat 1`. The committee recovers by itself.";
const REPORT_FILE_NAME: &str = "late.json";
const MAX_BYTES: u64 = 256;

#[derive(Serialize, Deserialize)]
struct LatenessReport {
    /// When the report was written, on `CLOCK_BOOTTIME`.
    at_ns: u64,
    late_ms: u32,
}

impl Dated for LatenessReport {
    const MAX_AGE: Duration = MAX_REPORT_AGE;

    fn date(&self) -> Timestamp {
        Timestamp::from_nanos(self.at_ns)
    }
}

pub fn report_path(paths: &Paths, persona: &PersonaId) -> PathBuf {
    paths.agent_socket(persona).with_file_name(REPORT_FILE_NAME)
}

/// Writes an agent's longest recent delay, or removes the file if the agent is on time. May block.
pub fn publish(file: &Path, delay: Option<Duration>) -> io::Result<()> {
    let file = PolledFile::new(file, MAX_BYTES);
    let Some(delay) = delay else { return file.remove() };
    let report =
        LatenessReport { at_ns: clock::now().as_nanos(), late_ms: delay.as_millis().try_into().unwrap_or(u32::MAX) };
    file.write(&report)
}

/// For tests: makes two agents report `delay`, which is enough for the node to count as slow.
pub fn simulate_slow_node(paths: &Paths, delay: Option<Duration>) -> io::Result<()> {
    ["agent-otto", "agent-lior"].iter().try_for_each(|agent| {
        let directory = paths.run().join(agent);
        std::fs::create_dir_all(&directory)?;
        publish(&directory.join(REPORT_FILE_NAME), delay)
    })
}

fn read_delay(file: &Path) -> Option<Duration> {
    let report: LatenessReport = PolledFile::new(file, MAX_BYTES).read_fresh().ok()?;
    Some(Duration::from_millis(report.late_ms.into()))
}

/// The problem of a slow node, if the agents of two vendors report that their timers run late.
pub fn too_slow_problem(paths: &Paths, policy: &Policy) -> Option<Problem> {
    let delays = policy.subjects.values().filter_map(|subject| match &subject.kind {
        SubjectKind::Agent(persona) => Some((&subject.vendor, read_delay(&report_path(paths, persona))?)),
        _ => None,
    });
    problem_from_delays(delays.collect())
}

/// Whether two or more agents report that their timers keep firing late. `run_dir` is the parent of the agents' runtime
/// directories.
pub fn is_slow_node_reported(run_dir: &Path) -> bool {
    let directories = run_dir.read_dir().into_iter().flatten().flatten();
    let agents = directories.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"agent-"));
    let delays =
        agents.filter_map(|entry| Some((entry.file_name(), read_delay(&entry.path().join(REPORT_FILE_NAME))?)));
    problem_from_delays(delays.collect()).is_some()
}

/// Puts the advice to reduce the load before `step`, if `problems` say that the node is too slow. Missing reports and
/// votes are then only a symptom.
pub(crate) fn prepend_load_advice(problems: &[Problem], step: String) -> String {
    if problems.iter().any(|problem| problem.cause == Cause::TooSlow) {
        return format!("First reduce the load: the node is too slow, which can cause this. {step}");
    }
    step
}

/// The problem of a slow node, if two vendors report a delay. `delays` has each late agent's vendor and delay.
fn problem_from_delays<V: Ord>(delays: Vec<(V, Duration)>) -> Option<Problem> {
    // Use the longest delay that two vendors reach, so that one vendor can neither trigger this problem nor inflate it.
    let is_agreed = |limit: &Duration| {
        agreement::is_quorum(delays.iter().filter(|(_, delay)| delay >= limit).map(|(vendor, _)| vendor), 2)
    };
    let delay = delays.iter().map(|(_, delay)| *delay).filter(is_agreed).max()?;

    let (severity, effect) = if delay < SelfHealth::SLEPT {
        (Severity::Notice, "Repairs take longer")
    } else {
        (Severity::Warning, "Repairs take longer, and hangs may go unrepaired")
    };
    let late = delay.as_millis();
    let limit = SelfHealth::LATE.as_millis();
    let text = format!("this node is too slow: the agents run up to {late} ms late (limit: {limit} ms). {effect}");
    Some(Problem::new(Cause::TooSlow, severity, text, NEXT_STEP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_vendor_can_neither_report_a_slow_node_nor_inflate_the_delay() {
        let problem =
            |ms: &[u64]| problem_from_delays(ms.iter().copied().map(Duration::from_millis).enumerate().collect());
        assert_eq!(problem_from_delays(vec![("a", Duration::from_secs(9)); 2]), None);
        assert_eq!(problem(&[9_000]), None);
        let mild = problem(&[150, 9_000, 200]).unwrap();
        assert!(mild.text.contains("up to 200 ms late") && mild.severity == Severity::Notice, "{mild:?}");
        assert_eq!(problem(&[500, 600]).unwrap().severity, Severity::Warning);
    }
}
