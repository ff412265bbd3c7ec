//! Decides whether the change that a runbook made (its *step*) is kept or undone.
//!
//! * The step is kept once a quorum has seen the subject healthy for the duration `verify`. A fault resets the healthy
//!   time to zero. Missing evidence only pauses the count.
//! * The step is undone if the subject stays down or keeps failing, or if a subject that was healthy now fails.
//! * The step is also undone if the time limit `patience` passes without lasting health, even if no fault is reported.
//! * Past failures undo nothing while the subject works, and are forgotten when the operator restarts it.
//! * While the operator has held, stopped, disabled or masked the subject, nothing counts against the step.

use crate::protocol::types::{Incarnation, Timestamp};
use std::time::Duration;

/// How long the subject must keep failing, at least, before a runbook is undone. Agents' verdicts lag behind the unit's
/// state, so a shorter fault may just be a stale verdict.
const MIN_FAULT: Duration = Duration::from_secs(5);
/// If a subject was healthy before a runbook ran and fails afterwards, the runbook is undone after at most this much
/// time spent failing.
const MAX_WORSE: Duration = Duration::from_secs(30);
/// Verification is abandoned once the operator has held, stopped, disabled or masked the subject for this long.
pub const MAX_PAUSE: Duration = Duration::from_secs(3600);
/// After this much unbroken health, a failure may be a new fault.
const MIN_WORKING: Duration = Duration::from_secs(10);
/// A longer gap between two samples counts as only this long, because a stalled or suspended warden observed nothing
/// during the gap.
const MAX_SAMPLE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Health {
    /// A quorum reports that the subject works.
    Healthy,
    Unknown,
    /// A quorum reports a fault.
    Failing,
    /// The unit has exited, and systemd will not restart it.
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Sample {
    pub health: Health,
    /// systemd's count of automatic restarts, which reveals a crash between two verdicts.
    pub restarts: Option<u32>,
    pub run: Incarnation,
    /// A subject that was healthy before the runbook ran is now failing.
    pub is_worse: bool,
    /// The subject is held, or its unit is stopped, disabled or masked.
    pub is_paused: bool,
}

impl Sample {
    pub const fn is_failing(&self) -> bool {
        matches!(self.health, Health::Failing | Health::Dead)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Keep,
    NotHelped,
    Worse,
    Unconfirmed,
    /// The operator restarted the unit after it had failed, so a recovery may be the operator's work.
    Restarted,
}

/// Tracks how long the subject has been healthy, failing, dead or paused since the runbook ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Verification {
    previous: Option<(Timestamp, Sample)>,
    restarts: Option<u32>,
    healthy: Duration,
    /// Time that did not help to confirm the runbook's success: the subject was not known to be healthy, or was healthy
    /// but failed again later. Too much of it leads to [`Decision::Unconfirmed`].
    wasted: Duration,
    failing: Duration,
    dead: Duration,
    worse: Duration,
    /// The current invocation, and systemd's count of automatic restarts when it was first seen.
    run: Option<(Incarnation, u32)>,
    /// The invocation that the step found.
    run_before: Incarnation,
    crashes: u32,
    follows_undo: bool,
    pub paused: Duration,
    pub elapsed: Duration,
    /// The subject has been healthy for [`MIN_WORKING`] at some time.
    pub has_worked: bool,
}

impl Verification {
    pub(crate) fn after_step(run_before: Incarnation) -> Self {
        Self { run_before, ..Self::default() }
    }

    /// For a step that did not help, once the step after it is undone. It has already had its time.
    pub(crate) fn after_undo() -> Self {
        Self { follows_undo: true, ..Self::default() }
    }

    /// Whether the unit has started since the step, so that a fault reported now is not from before it.
    pub(crate) fn has_new_run(&self) -> bool {
        self.elapsed >= MIN_FAULT && self.run.is_some_and(|(run, _)| run != self.run_before)
    }

    /// Notes the unit's invocation. Returns whether it is a new one that systemd did not start by itself.
    fn follow_run(&mut self, sample: Sample) -> bool {
        let is_new = self.run.is_none_or(|(run, _)| run != sample.run);
        let Some(restarts) = sample.restarts.filter(|_| is_new) else { return false };
        self.run.replace((sample.run, restarts)).is_some_and(|(_, before)| restarts <= before)
    }

    /// Whether a process that started after the step has crashed. The first crash may be of an older process.
    pub(crate) const fn keeps_crashing(&self) -> bool {
        self.crashes >= 2
    }

    pub(crate) fn step(
        &mut self,
        now: Timestamp,
        sample: Sample,
        verify: Duration,
        patience: Duration,
    ) -> Option<Decision> {
        if self.follow_run(sample) && self.failing >= MIN_FAULT {
            *self = Self { elapsed: self.elapsed, ..Self::default() };
            return Some(Decision::Restarted);
        }

        let (at, previous) = self.previous.replace((now, sample)).unwrap_or((now, sample));
        let passed = now.saturating_since(at).min(MAX_SAMPLE);
        let streak = |time: Duration, lasts: bool| if lasts { time + passed } else { Duration::ZERO };
        let is_failing = sample.is_failing();
        let has_crashed = self.restarts.is_some() && sample.restarts > self.restarts;
        self.restarts = sample.restarts.or(self.restarts);
        if is_failing || has_crashed {
            self.wasted += std::mem::take(&mut self.healthy);
        }
        if (previous.health, sample.health) == (Health::Healthy, Health::Healthy) {
            self.healthy += passed;
        } else if !sample.is_paused {
            self.wasted += passed;
            self.failing += streak(Duration::ZERO, is_failing);
        }
        self.dead = streak(self.dead, sample.health == Health::Dead && !sample.is_paused);
        self.worse = streak(self.worse, sample.is_worse && !sample.is_paused);
        self.paused = streak(self.paused, sample.is_paused);
        self.crashes = self.crashes.saturating_add(u32::from(has_crashed && !sample.is_paused));
        self.elapsed += passed;
        self.has_worked |= self.healthy >= MIN_WORKING;

        let max_failing = if self.follows_undo { MIN_FAULT } else { verify.max(MIN_FAULT) };
        if sample.health == Health::Healthy && self.healthy >= verify && !sample.is_worse {
            Some(Decision::Keep)
        } else if sample.is_paused {
            None
        } else if self.worse >= verify.clamp(MIN_FAULT, MAX_WORSE) {
            Some(Decision::Worse)
        } else if self.dead >= MIN_FAULT || (is_failing && self.failing >= max_failing) {
            Some(Decision::NotHelped)
        } else {
            (self.wasted >= patience && (sample.health != Health::Healthy || has_crashed))
                .then_some(Decision::Unconfirmed)
        }
    }
}
