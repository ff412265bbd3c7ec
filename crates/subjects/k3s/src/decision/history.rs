//! State kept between samples: consecutive failures, exits since k3s was last healthy, and repeated fatal lines.
//!
//! * A run is one invocation of k3s, from start to exit.
//! * Samples are consecutive only if they show the same fault class in the same run. A healthy or unknown sample ends
//!   the series.
//! * A fatal line is used to classify the run that logged it. It is also used for a later run of the same
//!   [crash loop](exits) that is active or starting, but for at most [`FORGET_AFTER`]. It is never used for a later run that
//!   has exited ([`SampleHistory::applicable_fatal`]).
//! * A healthy run ends a series of failed starts. Crashes of runs that had been healthy are counted until a run lasts
//!   for [`STABLE_UPTIME`]. A start that systemd did not make by itself forgets all crashes but the one just before it.
//! * A fatal line is recognised by its [`signature`]. It counts as repeated if another run logged the same signature.
//! * A repair step counts as tried only when its effect is seen, because a hold, another repair or a missing vote may
//!   have prevented a requested step. A step that moves empty files aside counts once those files are gone. A planned
//!   restart counts once k3s starts a new run without having failed. The agent cannot tell whether the first run that
//!   it sees began with a planned restart ([`SampleHistory::has_found`]).
//! * Fatal lines and tried steps are forgotten once k3s has been healthy for [`FORGET_AFTER`]. A restart for an expiring
//!   certificate is not forgotten, so one certificate never causes two restarts.
//! * Crash counts and fill rates start again when an agent restarts.

mod crashes;
mod exits;

use crate::log::FORGET_AFTER;
use crate::log::fatal::Fatal;
use crate::log::signature::signature;
use crate::probes::sample::Sample;
use crate::settings::rules::words::EndpointWord;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, UnitState};
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Timestamp};

/// How long k3s must stay healthy to count as stable. A shorter time could mistake the brief healthy phases of a crash
/// loop for stability.
pub(crate) const STABLE_UPTIME: Duration = Duration::from_secs(10 * 60);
/// This many crashes within [`FORGET_AFTER`] are a crash loop.
pub(crate) const CRASH_LOOP_THRESHOLD: usize = 5;
/// Maximum number of remembered [`RepairCause`]s.
const MAX_CAUSES: usize = 16;

/// Consecutive samples that showed the same fault class, with no restart of k3s in between.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FaultStreak {
    fault: Option<(Incarnation, FaultClass)>,
    samples: u32,
}

impl FaultStreak {
    /// The length that the streak would have after one more sample that shows `class` in the invocation `run`.
    pub fn with(self, run: Incarnation, class: FaultClass) -> u32 {
        if self.fault == Some((run, class)) { self.samples.saturating_add(1) } else { 1 }
    }

    /// The streak after one more sample. `fault_class` is `None` for a healthy or unknown sample, which resets the
    /// streak.
    #[must_use]
    pub fn after(self, run: Option<Incarnation>, fault_class: Option<FaultClass>) -> Self {
        match run.zip(fault_class) {
            Some((run, class)) => Self { fault: Some((run, class)), samples: self.with(run, class) },
            None => Self::default(),
        }
    }
}

/// Counts how often one fatal line has recurred.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RepeatedFatal {
    signature: String,
    /// The last invocation of k3s that logged the line.
    last_run: InvocationId,
    /// How many invocations of k3s logged the line.
    run_count: u32,
}

impl RepeatedFatal {
    fn new(fatal: &Fatal) -> Self {
        Self { signature: signature(&fatal.line), last_run: fatal.run, run_count: 1 }
    }

    /// The count after `fatal` was sampled. A different line starts a new count, and the same run is not counted twice.
    fn updated_with(self, fatal: &Fatal) -> Self {
        if signature(&fatal.line) != self.signature {
            return Self::new(fatal);
        }
        let extra_run = u32::from(fatal.run != self.last_run);
        Self { last_run: fatal.run, run_count: self.run_count.saturating_add(extra_run), ..self }
    }
}

/// The cause of a k3s fault, which a repair step is expected to remove.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairCause {
    /// A certificate has expired or is close to expiry.
    Ends {
        /// The certificate's file, or the port that presented it.
        place: String,
        /// The expiry, in Unix seconds.
        not_after: u64,
    },
    /// These k3s files are empty, so the repair is to move them aside.
    Empty(Vec<PathBuf>),
}

impl fmt::Display for RepairCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ends { place, not_after } => {
                write!(f, "{place} was not renewed (it expires at Unix time {not_after})")
            }
            Self::Empty(files) => write!(f, "empty again: {files:?}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RequestedRepair {
    /// The latest invocation of k3s during which the repair step was requested.
    run: Incarnation,
    has_taken_effect: bool,
}

/// An agent's memory of earlier k3s samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SampleHistory {
    last_sample_at: Option<Timestamp>,
    streak: FaultStreak,
    /// The value of `streak` before the last sample was counted. If that sample is classified again, counting resumes
    /// from here, so it is not counted twice.
    streak_before_last_sample: FaultStreak,
    last_sampled_run: Option<Incarnation>,
    /// The first invocation of k3s that this agent saw.
    first_seen_run: Option<Incarnation>,
    ended_runs: u32,
    repeated_fatal: Option<RepeatedFatal>,
    /// The last invocation in which k3s was healthy.
    last_healthy_run: Option<Incarnation>,
    requested_repairs: BTreeMap<RepairCause, RequestedRepair>,
    /// Whether k3s was free of faults when it was last seen running.
    was_fault_free: bool,
    /// For each port, the last invocation of k3s in which the port responded.
    answered: BTreeMap<EndpointWord, Incarnation>,
    /// Since when one of k3s's own keys has been empty in the last sampled invocation.
    empty_key_since: Option<Timestamp>,
    crashes: crashes::RecentCrashes,
    crash_loop_runs: exits::CrashLoopRuns,
}

impl SampleHistory {
    /// Counts the consecutive samples, including `sample`, that show fault `class` in the k3s invocation `run`.
    pub(crate) fn consecutive_samples(&self, sample: &Sample, run: Incarnation, class: FaultClass) -> u32 {
        let before = if self.last_sample_at == Some(sample.at) { self.streak_before_last_sample } else { self.streak };
        before.with(run, class)
    }

    /// Resets the count of consecutive samples that showed the same fault. Called after the machine resumes from a
    /// suspend.
    pub(crate) fn forget_looks(&mut self) {
        self.streak = FaultStreak::default();
        self.streak_before_last_sample = FaultStreak::default();
    }

    /// The sample's fatal log line, if it is still relevant. A line from an earlier invocation of k3s is relevant only
    /// within its crash loop, while the sampled invocation is younger than `FORGET_AFTER` and has not yet been healthy.
    pub(crate) fn applicable_fatal<'a>(&self, sample: &'a Sample) -> Option<&'a Fatal> {
        let fatal = sample.fatal.as_ref()?;
        let run = sample.run?;
        if fatal.run == run.invocation {
            return Some(fatal);
        }

        let is_still_relevant = self.last_healthy_run != Some(run)
            && self.crash_loop_runs.is_same_loop(fatal, run)
            && sample.age.is_some_and(|age| age < FORGET_AFTER);
        is_still_relevant.then_some(fatal)
    }

    /// How many invocations of k3s logged this sample's fatal line.
    pub(crate) fn count_runs_with_same_fatal(&self, sample: &Sample) -> u32 {
        self.repeated_fatal_with(sample).map_or(0, |fatal| fatal.run_count)
    }

    /// The count of the sample's fatal line, as it will be once `sample` is recorded.
    fn repeated_fatal_with(&self, sample: &Sample) -> Option<RepeatedFatal> {
        let fatal = self.applicable_fatal(sample)?;
        Some(match self.repeated_fatal.clone() {
            Some(known) => known.updated_with(fatal),
            None => RepeatedFatal::new(fatal),
        })
    }

    /// How many times k3s has exited since it was last healthy. A new run in `sample` adds one, unless an operator or a
    /// repair started it.
    pub(crate) fn count_exits_since_healthy(&self, sample: &Sample) -> u32 {
        let has_run_changed =
            self.last_sampled_run.is_some() && sample.run.is_some() && self.last_sampled_run != sample.run;
        self.ended_runs
            .saturating_add(u32::from(has_run_changed && !self.crash_loop_runs.is_manually_started(sample.run)))
    }

    /// The number of recent crashes, and the time since the first one. If `has_crashed` is true, the sampled run of k3s
    /// counts as one of them.
    pub(crate) fn recent_crashes(&self, sample: &Sample, has_crashed: bool) -> (usize, Duration) {
        let other_crashes = self.crashes.recent(sample.at).filter(|crash| Some(crash.run) != sample.run).count();
        let first = self.crashes.recent(sample.at).next().map_or(sample.at, |crash| crash.at);
        (other_crashes + usize::from(has_crashed), sample.at.saturating_since(first))
    }

    /// The last error line that k3s logged before its latest crash.
    pub(crate) fn last_crash_line(&self, now: Timestamp) -> Option<&str> {
        self.crashes.recent(now).next_back()?.exit_line.as_deref()
    }

    /// How many consecutive invocations of k3s, including the sampled one, ended with `line`.
    pub(crate) fn same_exit_count(&self, sample: &Sample, line: &str) -> u32 {
        sample.run.map_or(0, |run| self.crashes.same_line_count(run, line, sample.at))
    }

    /// Whether `run` is the first invocation of k3s that this agent has seen, or the agent has seen none yet. If so,
    /// the agent cannot know why k3s was started.
    pub fn has_found(&self, run: Incarnation) -> bool {
        self.first_seen_run.is_none_or(|found| found == run)
    }

    /// For each port, the last invocation of k3s in which the port responded.
    pub const fn answered(&self) -> &BTreeMap<EndpointWord, Incarnation> {
        &self.answered
    }

    /// Whether the repair step for `cause` has taken effect, according to the samples up to and including `sample`.
    pub(crate) fn step_took_effect(&self, cause: &RepairCause, sample: &Sample) -> bool {
        self.requested_repairs.get(cause).is_some_and(|request| self.is_repair_done(cause, *request, sample))
    }

    /// Whether a requested repair has taken effect. Empty files count as repaired once they are no longer seen empty. A
    /// certificate's restart counts once a new run follows the fault-free run in which it was requested.
    fn is_repair_done(&self, cause: &RepairCause, request: RequestedRepair, sample: &Sample) -> bool {
        if request.has_taken_effect {
            return true;
        }
        match cause {
            RepairCause::Empty(files) => {
                sample.keys_seen && files.iter().all(|file| !sample.empty_files.contains(file))
            }
            RepairCause::Ends { .. } => {
                self.was_fault_free
                    && self.last_sampled_run == Some(request.run)
                    && sample.run.is_some_and(|run| run != request.run)
            }
        }
    }

    /// For how long one of k3s's own keys has been empty in the sampled invocation.
    pub(crate) fn empty_key_duration(&self, sample: &Sample) -> Duration {
        match self.empty_key_since {
            Some(since) if sample.run == self.last_sampled_run => sample.at.saturating_since(since),
            _ => Duration::ZERO,
        }
    }

    /// Whether k3s keeps crashing although its starts succeed.
    pub(crate) fn do_healthy_runs_keep_crashing(&self, now: Timestamp) -> bool {
        self.crashes.recent(now).filter(|crash| crash.was_healthy).count() >= CRASH_LOOP_THRESHOLD
    }

    /// Follows the unit's state. Returns whether a start by hand or by a repair has just broken any crash loop.
    ///
    /// The crash just before that start still counts, so that a restart which did not help is recognised.
    pub(crate) fn follow_unit(&mut self, unit: &UnitState) -> bool {
        let previous = self.crash_loop_runs.current_run();
        if !self.crash_loop_runs.follow_unit(unit) {
            return false;
        }

        let crashes = self.crashes.retain(|crash| Some(crash.run) == previous);
        self.ended_runs = u32::from(crashes > 0);
        true
    }

    /// Counts a crash that no sample saw, but that raised systemd's restart counter.
    pub(crate) fn record_unseen_crash(&mut self, unit: &UnitState, at: Timestamp) {
        self.crashes.track_restart_counter(unit.incarnation, unit.restarts, at, self.last_healthy_run);
    }

    /// Whether a sample taken at time `at` is newer than all recorded samples.
    pub(crate) fn is_newer_than_last_sample(&self, at: Timestamp) -> bool {
        self.last_sample_at.is_none_or(|last| last < at)
    }

    /// Records a sample, its classification and, after a crash, the last error line. If the sample is no newer than the
    /// last recorded one, only its crash, if any, is recorded.
    pub(crate) fn record(&mut self, sample: &Sample, summary: FindingSummary<'_>, exit_line: Option<&str>) {
        if summary.ended
            && let Some(run) = sample.run
        {
            self.crashes.record(run, sample.at, exit_line, self.last_healthy_run);
        }
        if !self.is_newer_than_last_sample(sample.at) {
            return;
        }
        self.last_sample_at = Some(sample.at);

        let mut causes = std::mem::take(&mut self.requested_repairs);
        for (cause, asked) in &mut causes {
            asked.has_taken_effect = self.is_repair_done(cause, *asked, sample);
        }
        self.requested_repairs = causes;

        let key_was_empty_at = match self.empty_key_since {
            Some(since) if sample.run == self.last_sampled_run => since,
            _ => sample.at,
        };
        self.empty_key_since = sample.has_empty_own_key().then_some(key_was_empty_at);

        self.ended_runs = self.count_exits_since_healthy(sample);
        self.repeated_fatal = self.repeated_fatal_with(sample).or(self.repeated_fatal.take());
        self.last_sampled_run = sample.run.or(self.last_sampled_run);
        // Remember the first invocation of k3s that this agent sees running. A sample has no `age` if the unit has not
        // started yet.
        if self.first_seen_run.is_none() && sample.age.is_some() {
            self.first_seen_run = sample.run;
        }

        let answering = EndpointWord::all_results(sample).filter(|(_, probe)| probe.answers());
        self.answered.extend(answering.filter_map(|(port, _)| Some((port, sample.run?))));

        self.streak_before_last_sample = self.streak;
        self.streak = self.streak.after(sample.run, summary.unwell);
        let is_renewal_requested = matches!(summary.asked, Some(RepairCause::Ends { .. }));
        if summary.well || is_renewal_requested {
            self.was_fault_free = true;
        } else if summary.ended || summary.unwell.is_some() {
            self.was_fault_free = false;
        }

        // Remember the repair that is requested now. One that was in vain has evidently run.
        if let (Some(cause), Some(run)) = (summary.asked.or(summary.in_vain), sample.run)
            && (self.requested_repairs.len() < MAX_CAUSES || self.requested_repairs.contains_key(cause))
        {
            let asked =
                self.requested_repairs.entry(cause.clone()).or_insert(RequestedRepair { run, has_taken_effect: false });
            asked.run = run;
            asked.has_taken_effect |= summary.in_vain.is_some();
        }

        // After a healthy sample or a manual start, an earlier run's fatal line explains nothing.
        let is_loop_broken = summary.well || self.crash_loop_runs.is_manually_started(sample.run);
        if is_loop_broken
            && let Some(fatal) = &sample.fatal
            && sample.run.is_some_and(|run| run.invocation != fatal.run)
        {
            self.crash_loop_runs.mark_outdated(fatal.run);
        }

        if summary.well {
            self.ended_runs = 0;
            self.last_healthy_run = sample.run;
            let is_stable = sample.age.is_some_and(|age| age >= STABLE_UPTIME);
            self.crashes.retain(|crash| crash.was_healthy && !is_stable);
            if sample.age.is_some_and(|age| age >= FORGET_AFTER) {
                self.repeated_fatal = None;
                self.requested_repairs.retain(|cause, _| matches!(cause, RepairCause::Ends { .. }));
            }
        }
    }
}

/// The part of a finding that [`SampleHistory`] records.
#[derive(Clone, Copy, Debug, Default)]
pub struct FindingSummary<'a> {
    /// Whether k3s is healthy.
    pub well: bool,
    /// The class of the fault that this sample shows, if the sample counts towards the run of consecutive failures.
    pub unwell: Option<FaultClass>,
    /// Whether systemd reports that k3s exited.
    pub ended: bool,
    /// If a repair step is requested, the cause of the fault that the step should fix.
    pub asked: Option<&'a RepairCause>,
    /// The cause of a fault, if it persists after the repair step that should have removed it.
    pub in_vain: Option<&'a RepairCause>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::signature::MAX_SIGNATURE;
    use proptest::prelude::*;
    use zeta_bft_core::protocol::types::{BootId, InvocationId};

    fn run(number: u8) -> Incarnation {
        Incarnation { boot: BootId([1; 16]), invocation: InvocationId([number; 16]) }
    }

    #[test]
    fn a_streak_covers_one_run_and_one_class() {
        let broken = FaultClass::Broken;
        let other = FaultClass::Unknown;
        let streak = FaultStreak::default().after(Some(run(1)), Some(broken)).after(Some(run(1)), Some(broken));
        assert_eq!((streak.with(run(1), broken), streak.with(run(2), broken)), (3, 1));
        assert_eq!(streak.with(run(1), other), 1, "another class starts a new streak");
        assert_eq!(streak.after(Some(run(1)), None), FaultStreak::default());
        assert_eq!(streak.after(None, Some(broken)), FaultStreak::default(), "a sample without a run resets it");
    }

    #[test]
    fn a_signature_ignores_timestamps_and_ids() {
        let line = |time: &str, port: &str| {
            format!(
                "time=\"{time}\" level=fatal msg=\"starting kubernetes: listen tcp :{port}: bind: address already in use\""
            )
        };
        let first = signature(&line("2026-01-02T03:04:05Z", "6443"));
        assert_eq!(first, signature(&line("2026-01-02T03:04:11+01:00", "6443")));
        assert_ne!(first, signature("time=\"x\" level=fatal msg=\"another\""));
        assert_eq!(
            signature("F1006 17:18:45.305258   40234 server.go:221] cannot go on"),
            signature("F1007 01:01:01.000001   99 server.go:221] cannot go on")
        );
        assert_eq!(
            signature("token 8e7d49c6991960d1 != f08676bf4f74"),
            signature("token aaaa49c6991960d1 != 008676bf4f74")
        );
    }

    fn words(number: u8, line: &str) -> Fatal {
        Fatal { line: line.to_owned(), run: run(number).invocation }
    }

    #[test]
    fn a_fatal_line_is_counted_once_per_run() {
        let panic = "panic: freepages";
        let early = "time=\"1\" level=fatal msg=x";
        let late = "time=\"2\" level=fatal msg=x";
        let first = RepeatedFatal::new(&words(1, panic)).updated_with(&words(1, panic));
        assert_eq!(first.run_count, 1);
        assert_eq!(first.clone().updated_with(&words(2, panic)).run_count, 2);
        assert_eq!(first.updated_with(&words(2, "panic: other")).run_count, 1);
        let timed = RepeatedFatal::new(&words(1, early));
        assert_eq!(
            (timed.clone().updated_with(&words(2, late)).run_count, timed.updated_with(&words(1, late)).run_count),
            (2, 1)
        );
    }

    #[test]
    fn an_earlier_runs_line_expires_when_k3s_is_healthy_or_the_run_is_old() {
        let mut history = SampleHistory::default();
        let of_age = |second, seconds: Option<u64>| {
            let age = seconds.map(Duration::from_secs);
            Sample { age, fatal: Some(words(1, "panic: x")), ..sample(second, Some(2), None) }
        };
        let counts = |history: &SampleHistory, seconds| history.applicable_fatal(&of_age(9, seconds)).is_some();
        let long = FORGET_AFTER.as_secs();
        assert_eq!(
            [Some(9), Some(long - 1), Some(long), None].map(|age| counts(&history, age)),
            [true, true, false, false]
        );
        history.record(&of_age(5, Some(5)), FindingSummary { well: true, ..FindingSummary::default() }, None);
        assert!(!counts(&history, Some(9)), "it was well in this run");
        assert!(history.applicable_fatal(&sample(10, Some(2), Some("panic: x"))).is_some(), "its own counts");
        assert!(history.applicable_fatal(&Sample { run: None, ..of_age(10, Some(9)) }).is_none());
    }

    /// A sample of the k3s invocation `number`, taken at `second`.
    fn sample(second: u64, number: Option<u8>, fatal: Option<&str>) -> Sample {
        Sample {
            at: Timestamp::ZERO + Duration::from_secs(second),
            run: number.map(run),
            age: Some(Duration::from_secs(60)),
            fatal: fatal.zip(number).map(|(line, number)| words(number, line)),
            ..crate::decision::classify::tests::bench::well()
        }
    }

    fn unwell() -> FindingSummary<'static> {
        FindingSummary { unwell: Some(FaultClass::Broken), ..FindingSummary::default() }
    }

    #[test]
    fn a_repeated_or_older_sample_is_not_recorded() {
        let mut history = SampleHistory::default();
        let first = sample(0, Some(1), None);
        let second = sample(5, Some(1), None);
        history.record(&first, unwell(), None);
        history.record(&second, unwell(), None);
        let after = history.clone();
        for old in [&second, &first] {
            history.record(old, unwell(), None);
            assert_eq!(history, after);
        }
        assert_eq!(
            history.consecutive_samples(&second, run(1), FaultClass::Broken),
            2,
            "a reclassified sample keeps its position"
        );
        assert_eq!(history.consecutive_samples(&sample(10, Some(1), None), run(1), FaultClass::Broken), 3);
    }

    #[test]
    fn a_suspend_resets_the_streak() {
        let mut history = SampleHistory::default();
        history.record(&sample(0, Some(1), None), unwell(), None);
        let last = sample(5, Some(1), None);
        history.record(&last, unwell(), None);
        history.forget_looks();
        assert_eq!(history.consecutive_samples(&sample(10, Some(1), None), run(1), FaultClass::Broken), 1);
        assert_eq!(
            history.consecutive_samples(&last, run(1), FaultClass::Broken),
            1,
            "nor is the last one, judged again"
        );
    }

    #[test]
    fn a_sample_without_a_run_does_not_count_as_an_exit() {
        let mut history = SampleHistory::default();
        for (second, number) in [(0, Some(1)), (5, None), (10, Some(1))] {
            history.record(&sample(second, number, None), unwell(), None);
            assert_eq!(history.ended_runs, 0, "at {second} s");
        }
        history.record(&sample(15, None, None), unwell(), None);
        history.record(&sample(20, Some(2), None), unwell(), None);
        assert_eq!(history.ended_runs, 1);
        history.record(&sample(25, Some(2), None), FindingSummary { well: true, ..FindingSummary::default() }, None);
        assert_eq!(
            history.count_exits_since_healthy(&sample(30, Some(3), None)),
            1,
            "a healthy sample resets the count"
        );
    }

    #[test]
    fn a_fatal_line_is_forgotten_only_after_a_long_healthy_period() {
        let early = "time=\"1\" level=fatal msg=x";
        let late = "time=\"2\" level=fatal msg=x";
        let events = |age: Duration, well: bool| {
            let mut history = SampleHistory::default();
            history.record(&sample(0, Some(1), Some(early)), unwell(), None);
            let between = Sample { age: Some(age), ..sample(5, Some(1), None) };
            history.record(&between, FindingSummary { well, ..FindingSummary::default() }, None);
            history.count_runs_with_same_fatal(&sample(10, Some(2), Some(late)))
        };
        assert_eq!(events(FORGET_AFTER, true), 1);
        assert_eq!(events(FORGET_AFTER.checked_sub(Duration::from_secs(1)).unwrap(), true), 2);
        assert_eq!(events(FORGET_AFTER, false), 2, "it was not well");
    }

    proptest! {
        #[test]
        fn any_line_has_a_short_signature(line in ".*") {
            prop_assert!(signature(&line).chars().count() <= MAX_SIGNATURE);
        }
    }
}
