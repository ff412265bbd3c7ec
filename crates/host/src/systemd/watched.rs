//! One watched unit: its systemd properties, and the state that was last reported.
//!
//! * For a short period after a unit goes down, systemd may still restart it, so its state is provisional. The state is
//!   recomputed when that period ends, even if the period ended before the observer set its timer.
//! * Stopping a unit that has already failed changes no property. Only the job's result shows the stop, so the result
//!   is remembered for that run.

use super::facts::{Clocks, Facts, Memory};
use super::wrapper::WrapperCheck;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_policy::action::RungPolicy;
use zeta_bft_policy::evidence::{Activity, UnitState};
use zeta_bft_policy::steps;
use zeta_bft_policy::types::{BootId, InvocationId, SubjectName, Timestamp};

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) subject: SubjectName,
    pub(super) unit: String,
    pub(super) facts: Facts,
    /// Counts the unit's `PropertiesChanged` D-Bus signals, so that a read can be repeated if one arrived during it.
    pub(super) signals: u64,
    pub(super) memory: Memory,
    /// Whether the last reported state is provisional, because systemd might still restart the unit.
    settling: bool,
    /// Pending jobs by ID, each with the unit's invocation ID at the time the job was queued.
    jobs: BTreeMap<u32, InvocationId>,
    reported: Option<Option<UnitState>>,
    wrapper: Option<WrapperCheck>,
}

impl Watched {
    /// Starts watching a unit. `memory` holds the facts learnt from the unit's earlier events, so that they survive a
    /// D-Bus reconnect.
    pub(super) fn new(wanted: &Wanted, memory: Memory) -> Self {
        Self {
            subject: wanted.subject.clone(),
            unit: wanted.unit.clone(),
            facts: Facts::default(),
            signals: 0,
            memory,
            settling: false,
            jobs: BTreeMap::new(),
            reported: None,
            wrapper: wanted.is_persona.then(|| WrapperCheck::new(wanted.subject.as_str())),
        }
    }

    /// The last reported state, or `None` if it is unknown.
    pub(super) fn state(&self) -> Option<UnitState> {
        self.reported.flatten()
    }

    /// Recomputes the state, which is unknown while systemd reloads. Returns whether it changed.
    pub(super) fn form(&mut self, boot: BootId, clocks: Clocks, reloading: bool) -> bool {
        self.settling = !reloading && self.facts.settles_in(clocks).is_some();
        let state = if reloading { None } else { self.facts.state(self.memory, boot, clocks) };
        let state = match &mut self.wrapper {
            Some(check) => state.map(|state| check.apply(state, &self.facts.definition, clocks.boot)),
            None => state,
        };
        let same = self.reported.is_some_and(|reported| alike(reported, state));
        self.reported = Some(state);
        !same
    }

    /// The time until the state must be recomputed even if no D-Bus signal arrives.
    pub(super) fn settles_in(&self, clocks: Clocks) -> Option<Duration> {
        self.settling.then(|| self.facts.settles_in(clocks).unwrap_or_default())
    }

    /// Whether the unit must be polled, because its state can change without a D-Bus signal. There are two such
    /// changes: the unit thaws after `systemctl freeze`, or its launcher script `exec`s the wrapper.
    pub(super) fn needs_polling(&self) -> bool {
        let running = self.state().is_some_and(|state| state.is_running());
        self.facts.is_frozen() || (running && self.wrapper.as_ref().is_some_and(WrapperCheck::saw_other_process))
    }

    pub(super) fn job_began(&mut self, id: u32) {
        self.jobs.insert(id, self.facts.invocation());
    }

    /// Records the result of a systemd job, and returns whether the unit's state must be recomputed. Only a job that
    /// leaves the unit down with the same invocation ID matters. Then "done" means that a failed unit was stopped, and
    /// "dependency" that a dependency blocked its start.
    pub(super) fn job_ended(&mut self, id: u32, result: &str) -> bool {
        let run = self.facts.invocation();
        let same_run = self.jobs.remove(&id).is_none_or(|before| before == run);
        if !self.facts.is_down() || !same_run {
            return false;
        }
        match result {
            // The unit is still down, so `done` means that it was stopped, and `dependency` that a failed dependency
            // blocked its start. Remember only whichever happened last.
            "done" => (self.memory.stopped, self.memory.dependency) = (Some(run), None),
            "dependency" => (self.memory.stopped, self.memory.dependency) = (None, Some(run)),
            _ => {}
        }
        true
    }
}

/// Whether two states are equal, ignoring the jitter from converting timestamps between clocks.
fn alike(a: Option<UnitState>, b: Option<UnitState>) -> bool {
    const JITTER: Duration = Duration::from_millis(100);
    let near = |a: Timestamp, b: Timestamp| a.saturating_since(b).max(b.saturating_since(a)) < JITTER;
    let (Some(a), Some(mut b)) = (a, b) else { return a == b };
    if let (Activity::AutoRestart { due: before, .. }, Activity::AutoRestart { due, .. }) =
        (a.activity, &mut b.activity)
        && near(before, *due)
    {
        *due = before;
    }
    if let (Some(before), Some(since)) = (a.active_since, b.active_since)
        && near(before, since)
    {
        b.active_since = a.active_since;
    }
    if let (Some(before), Some(began)) = (a.began_at, b.began_at)
        && near(before, began)
    {
        b.began_at = a.began_at;
    }
    a == b
}

/// A unit to be watched.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub(super) subject: SubjectName,
    pub(super) unit: String,
    /// The units of the subject's repair steps.
    pub rungs: Vec<String>,
    /// Whether the unit is expected to run the wrapper of the persona named `subject`.
    pub(super) is_persona: bool,
    /// The failed invocation that the operator is known to have stopped before the watch began.
    pub stopped: Option<InvocationId>,
}

impl Wanted {
    pub fn new<'a>(
        subject: &SubjectName,
        unit: &str,
        is_persona: bool,
        ladder: impl Iterator<Item = &'a RungPolicy>,
    ) -> Self {
        let steps = ladder.enumerate().filter(|(_, step)| steps::has_unit(&step.action));
        let rungs = steps.map(|(number, step)| steps::unit_for(subject, number, &step.action)).collect();
        Self { subject: subject.clone(), unit: unit.to_owned(), rungs, is_persona, stopped: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::systemd::facts::SETTLES;
    use zbus::Variant;

    const BOOT: BootId = BootId([1; 16]);

    fn at(micros: u64) -> Clocks {
        let now = Timestamp::from_nanos(micros * 1000);
        Clocks { boot: now, monotonic: now }
    }

    /// A unit with `Restart=` that failed at `at` microseconds.
    fn failed(at: u64) -> Watched {
        let subject = SubjectName::new("worker").unwrap();
        let wanted = Wanted::new(&subject, "worker.service", false, [].iter());
        let mut watched = Watched::new(&wanted, Memory::default());
        for (name, text) in [
            ("LoadState", "loaded"),
            ("ActiveState", "failed"),
            ("SubState", "failed"),
            ("UnitFileState", "enabled"),
            ("Result", "signal"),
            ("Restart", "on-failure"),
        ] {
            watched.facts.set(name, &Variant::from(text));
        }
        watched.facts.set("StateChangeTimestampMonotonic", &Variant::from(at));
        watched.facts.set("InvocationID", &Variant::from(vec![2u8; 16]));
        watched
    }

    #[test]
    fn a_failed_units_state_is_recomputed_even_if_the_wait_for_its_restart_has_already_ended() {
        let end = 1_000_000 + u64::try_from(SETTLES.as_micros()).unwrap();
        let mut watched = failed(1_000_000);
        assert!(watched.form(BOOT, at(end - 1), false));
        assert_eq!(watched.state().unwrap().activity, Activity::Deactivating);
        assert_eq!(watched.settles_in(at(end - 1)), Some(Duration::from_micros(1)));
        // A unit that has just failed counts as deactivating until `end`, in case systemd restarts it. If `end` has
        // passed before the observer sets its timer, the delay must be zero, so that the state is still recomputed.
        assert_eq!(watched.settles_in(at(end + 5)), Some(Duration::ZERO));
        assert!(watched.form(BOOT, at(end + 5), false));
        assert_eq!(watched.state().unwrap().activity, Activity::Failed);
        assert_eq!(watched.settles_in(at(end + 5)), None);
    }

    #[test]
    fn a_unit_is_unknown_and_has_no_timer_while_systemd_reloads() {
        let mut watched = failed(1_000_000);
        watched.form(BOOT, at(1_000_001), false);
        assert!(watched.form(BOOT, at(1_000_002), true));
        assert_eq!((watched.state(), watched.settles_in(at(1_000_002))), (None, None));
        assert!(!watched.form(BOOT, at(1_000_003), true), "the state has not changed");
    }

    #[test]
    fn a_finished_job_counts_as_a_stop_only_if_the_failed_unit_kept_its_invocation_id() {
        let mut watched = failed(1_000_000);
        watched.job_began(7);
        assert!(watched.job_ended(7, "canceled"));
        assert_eq!(watched.memory.stopped, None);
        watched.job_began(8);
        assert!(watched.job_ended(8, "done"));
        assert_eq!(watched.memory.stopped, Some(InvocationId([2; 16])));
        // The unit gets a new invocation ID while the job runs, so the job must not count as a stop.
        let mut watched = failed(1_000_000);
        watched.facts.set("InvocationID", &Variant::from(vec![1u8; 16]));
        watched.job_began(9);
        watched.facts.set("InvocationID", &Variant::from(vec![2u8; 16]));
        assert!(!watched.job_ended(9, "done"));
        assert_eq!(watched.memory.stopped, None);
    }
}
