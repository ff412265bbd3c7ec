//! Tests that an earlier fault explains nothing about the next one. The log lines are constructed.

use super::super::*;
use super::bench::*;
use super::logs::{ended, of_run};
use crate::decision::classify::steady::CrashLoopCause;
use crate::decision::verdict::reading_to_sign;
use crate::log::fatal::Fatal;
use zeta_bft_core::protocol::types::Digest;

const PORT: &str = "level=fatal msg=\"listen tcp :6443: bind: address already in use\"";
const TYPO: &str = "level=fatal msg=\"yaml: line 3: did not find expected key\"";
const DAMAGE: &str = "panic: freepages: failed to get all reachable pages";
const UNKNOWN: &str = "level=fatal msg=\"unheard of\"";

/// Follows k3s through its runs, as the sampler does.
struct Node {
    driver: Driver,
    steady: CrashLoopCause,
    run: u8,
    restarts: u32,
    /// The newest fatal line in the journal.
    fatal: Option<Fatal>,
    last: Sample,
}

impl Node {
    fn new() -> Self {
        let steady = CrashLoopCause::new(Duration::from_secs(120));
        let mut node = Self { driver: Driver::new(judge()), steady, run: 1, restarts: 0, fatal: None, last: well() };
        node.works(5);
        node
    }

    fn unit(&self, word: UnitWord) -> UnitState {
        UnitState { restarts: self.restarts, ..of_run(self.run, word) }
    }

    /// Returns the findings for the outdated sample, and for a new one.
    fn enter(&mut self, word: UnitWord, sample: Sample) -> [Finding; 2] {
        let state = self.unit(word);
        if self.driver.history.follow_unit(&state) {
            self.steady.forget_last_exit();
        }

        let unit = ObservedUnit { state: &state, since: at(20_000), exit_zero: ExitZero::Operator };
        let outdated = self.driver.judge.classify(sample.at, &self.last, unit, &self.driver.history);
        self.last = Sample { run: Some(run(self.run)), fatal: self.fatal.clone(), ..sample };
        let new = self.driver.sample(&self.last, &state);
        [self.steady.finding_to_show(at(0), &outdated, true), self.steady.finding_to_show(at(0), &new, false)]
    }

    fn starts(&mut self, is_automatic: bool) -> [Finding; 2] {
        self.run += 1;
        self.restarts = if is_automatic { self.restarts + 1 } else { 0 };
        self.enter(UnitWord::Activating, Sample { age: Some(Duration::from_secs(1)), ..silent() })
    }

    fn works(&mut self, seconds: u64) -> Finding {
        let [_, finding] = self.enter(UnitWord::Active, Sample { age: Some(Duration::from_secs(seconds)), ..well() });
        finding
    }

    fn exits(&mut self, line: Option<&str>) -> [Finding; 2] {
        self.fatal = line.and_then(|line| words(self.run, line)).or(self.fatal.take());
        self.enter(UnitWord::AutoRestart, ended(self.run))
    }

    /// Returns the findings of `runs` automatic starts that each end with `line`.
    fn loops(&mut self, line: &str, runs: u8) -> Vec<Finding> {
        (0..runs).flat_map(|_| [self.starts(true), self.exits(Some(line))]).flatten().collect()
    }

    fn digest(&self, finding: &Finding) -> Digest {
        reading_to_sign(finding, &self.last, &self.unit(UnitWord::AutoRestart), ExitZero::Operator, at(0)).digest
    }
}

#[test]
fn a_start_by_hand_is_not_explained_by_the_runs_before_it() {
    for line in [DAMAGE, PORT, TYPO, UNKNOWN] {
        let mut node = Node::new();
        node.loops(line, 8);
        for finding in node.starts(false) {
            assert!(!finding.page && finding.verdict == Verdict::Unknown, "{finding}");
        }

        // The collector still reports the old line after an exit that logged none.
        for finding in [node.exits(None), node.starts(true)].concat() {
            assert!(!finding.page && quoted_log_line(&finding).is_none(), "{finding}");
        }
    }
}

#[test]
fn the_fault_after_a_fixed_one_is_not_given_its_cause() {
    for is_automatic in [false, true] {
        let mut node = Node::new();
        node.loops(PORT, 8);
        node.starts(true);
        assert_eq!(node.works(5).row, "well");

        let findings = [node.starts(is_automatic), node.exits(Some(TYPO))].concat();
        assert!(findings.iter().all(|finding| !finding.to_string().contains("bind")), "{findings:?}");
        assert_eq!(findings[3].row, "configuration-refused");
    }
}

#[test]
fn a_crash_loop_keeps_its_cause_through_one_exit_without_a_line_but_not_through_two() {
    let mut node = Node::new();
    for _ in 0..2 {
        node.loops(TYPO, 8);
        for finding in [node.starts(true), node.exits(None)].concat() {
            assert_eq!(finding.row, "configuration-refused");
        }
    }

    node.starts(true);
    assert_eq!(node.exits(None)[1].row, "ends-again-and-again");
}

#[test]
fn starts_by_hand_and_a_single_exit_are_no_crash_loop() {
    let mut node = Node::new();
    node.loops(UNKNOWN, 3);
    for _ in 0..5 {
        node.starts(false);
    }
    assert_eq!(node.exits(None)[1].row, "systemd-restarts-it");

    node.loops(UNKNOWN, 8);
    node.starts(true);
    node.works(20);
    assert_eq!(node.exits(None)[1].row, "systemd-restarts-it", "the failed starts were an incident that has ended");
}

#[test]
fn a_long_healthy_run_ends_a_loop_of_crashes_after_good_starts() {
    for (seconds, rule) in [(30, "crash-loop"), (600, "systemd-restarts-it")] {
        let mut node = Node::new();
        for _ in 0..5 {
            node.exits(None);
            node.starts(true);
            node.works(30);
        }
        node.works(seconds);
        assert_eq!(node.exits(None)[1].row, rule);
    }
}

#[test]
fn within_a_crash_loop_the_cause_is_steady_and_only_an_exit_asks_for_a_step() {
    for line in [DAMAGE, PORT, TYPO, UNKNOWN] {
        let mut node = Node::new();
        let first = node.loops(line, 2).pop().unwrap();

        for (index, finding) in node.loops(line, 6).iter().enumerate() {
            assert!(finding.page && quoted_log_line(finding) == Some(line), "{finding}");
            assert_eq!(node.digest(finding), node.digest(&first), "{finding}");

            let is_before_sample_of_exit = index % 4 == 2;
            assert!(finding.act == RuleAction::None || !is_before_sample_of_exit, "{finding}");
        }
    }
}

#[test]
fn a_new_fatal_line_replaces_the_cause_of_a_crash_loop() {
    let mut node = Node::new();
    let port = node.loops(PORT, 2).pop().unwrap();
    let unknown = node.loops(UNKNOWN, 1).pop().unwrap();
    assert_eq!(quoted_log_line(&unknown), Some(UNKNOWN));

    let typo = node.loops(TYPO, 1).pop().unwrap();
    assert_ne!(node.digest(&port), node.digest(&typo));
}

#[test]
fn a_long_crash_loop_goes_from_one_cause_straight_to_the_next() {
    for (old, new, rule) in
        [(TYPO, PORT, "port-taken"), (UNKNOWN, PORT, "port-taken"), (PORT, UNKNOWN, "same-fatal-again")]
    {
        let mut node = Node::new();
        let before = node.loops(old, 6).pop().unwrap();

        let mut findings = node.loops(new, 2);
        assert_eq!(findings.pop().unwrap().row, rule);
        for finding in findings {
            assert!(finding.page && node.digest(&finding) == node.digest(&before), "{finding}");
        }
    }
}

#[test]
fn a_crash_loop_whose_line_never_repeats_keeps_its_old_cause_for_one_exit_only() {
    let mut node = Node::new();
    node.loops(PORT, 6);
    node.loops(UNKNOWN, 1);

    for line in ["panic: one thing", "panic: another"] {
        let finding = node.loops(line, 1).pop().unwrap();
        assert!(finding.page && quoted_log_line(&finding) == Some(line), "{finding}");
    }
}

#[test]
fn agents_sign_the_same_digest_for_the_same_fault_only() {
    let digest = |sample: Sample| {
        reading_to_sign(&found(&sample), &sample, &unit(UnitWord::Active), ExitZero::Operator, sample.at).digest
    };
    assert_eq!(digest(silent()), digest(Sample { at: at(10_001), ..silent() }));
    assert_ne!(digest(silent()), digest(Sample { kubelet: Probe::TimedOut, ..well() }));
    assert_ne!(digest(well()), digest(Sample { at: at(10_001), ..well() }));
}
