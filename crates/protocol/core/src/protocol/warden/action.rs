//! Proposes a ladder step to the kernel, and follows up on what becomes of it.

use super::facts::{Obstacle, SetbackKind};
use super::{Refusal, State, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{Attempt, Fruitless};
use crate::protocol::evidence::FaultClass;
use crate::protocol::kernel::{Ending, NextRound, StepEnd, StepKind};
use crate::protocol::policy::SubjectKind;
use crate::protocol::statement::{ActionKind, Outcome};
use crate::protocol::types::SubjectName;
use crate::protocol::why::Why;

impl<C: StatementCodec> Warden<C> {
    /// If the kernel refuses, the subject stays certified until its deadline.
    pub(super) fn propose_step(&mut self, name: &SubjectName) {
        let kind = if self.subject(name).is_retrying() { StepKind::Retry } else { StepKind::Ladder };
        if self.kernel.authorise_step(name, kind).is_ok() {
            self.note_repair(name);
            self.plan_mut(name).acted = true;
        }
    }

    /// Continues the actions whose records have reached the disk.
    pub(super) fn continue_actions(&mut self) {
        for name in &self.names() {
            self.kernel.request_reread(name);
            if let Some(next) = self.kernel.next_round(name) {
                self.begin_round(name, next);
            }
        }

        let end = self.kernel.permit_command();
        self.command_ended(end);
    }

    /// Notes what a step has done, if one has ended.
    pub(super) fn step_ended(&mut self, end: Option<StepEnd>) {
        let Some(StepEnd { subject: name, step, action, ending, detail }) = end else { return };
        let name = &name;
        let now = self.now();

        let subject = self.subject(name);
        let setback = match (action, ending) {
            (_, Ending::Aborted(why)) => {
                if why == Refusal::NotAsked {
                    self.note_obstacle(name, Some(Obstacle::NoExecutor(detail)));
                }
                return self.plan_mut(name).came_to(Fruitless::Abort, now);
            }
            (ActionKind::CopyAside, Ending::Ran(outcome)) => Some(SetbackKind::Copied { outcome, detail }),
            (ActionKind::CopyAside, Ending::Reconciled(_)) => {
                let detail = "the warden was restarted during the copy".to_owned();
                Some(SetbackKind::Copied { outcome: Outcome::Unconfirmed, detail })
            }
            (ActionKind::Stop, Ending::Reconciled(_)) if subject.unit.is_some_and(|unit| unit.is_running()) => None,
            (ActionKind::Stop, _) => Some(SetbackKind::Stopped),
            _ => None,
        };

        if let Ending::Ran(outcome) | Ending::Reconciled(outcome) = ending
            && subject.step(step).is_some_and(|step| step.action.is_rollback())
        {
            self.note_rollback(name, outcome);
        }
        if let Some(setback) = setback {
            self.note_setback(name, setback);
        }
        if let Ending::Ran(_) = ending {
            self.note_obstacle(name, None);
            self.plan_mut(name).accused = None;
        }
    }

    fn begin_round(&mut self, name: &SubjectName, next: NextRound) {
        let NextRound { attempt, class, not_run, replaced_run } = next;
        if let Some(run) = replaced_run {
            let soft_from = self.soft_from;
            self.plan_mut(name).follow_new_run(soft_from);
            if class == FaultClass::Broken && not_run.is_none() {
                self.count_slow_restart(name, run);
            }
        }

        match not_run {
            Some(reason) => self.enter(name, State::Suspect, reason),
            None => self.settle(name, attempt, class),
        }
    }

    /// Starts waiting for the agents to report whether the repair helped.
    fn settle(&mut self, name: &SubjectName, attempt: Attempt, class: FaultClass) {
        self.count_retry(name);
        let plan = self.plan_mut(name);
        plan.has_lost_credit = false;
        plan.incidents.repairs.has_run_step = true;

        let policy = &self.subject(name).policy;
        let timing = &self.policy.timing;
        // A probe's failures do not count during its grace, so nothing can be judged before that ends.
        let is_probed = class == FaultClass::Broken && policy.kind == SubjectKind::Unit;
        let grace = policy.written.grace.filter(|_| is_probed);
        let settle = timing.settle(class, &policy.kind) + grace.unwrap_or_default();

        // The repair of a BROKEN persona is confirmed by its next finished tick, which may take up to `tick_limit`.
        let judged_by_tick = class == FaultClass::Broken && matches!(policy.kind, SubjectKind::Wrapper(_));
        let until = self.now() + if judged_by_tick { timing.tick_limit + settle } else { settle };
        if judged_by_tick {
            // If the repair started no new process, the verdicts from before it would otherwise still count.
            self.kernel.forget_verdicts(name);
        }

        if self.kernel.hold_on(name).is_some() {
            self.new_episode(name);
            self.enter(name, State::Healthy, Why::Hold);
        } else {
            self.enter(name, State::Settling { attempt, class, until }, Why::Acted);
        }
    }

    /// Returns the subjects whose last repair was aborted. Each abort without an executor has lengthened the
    /// cool-down, although nothing ran.
    pub(super) fn executor_returned(&mut self) -> Vec<SubjectName> {
        self.forget_missing_executor();
        let mut aborted = self.names();
        aborted.retain(|name| {
            let accused = &mut self.plan_mut(name).accused;
            accused.take_if(|it| matches!(it.fruitless, Some((Fruitless::Abort, ..)))).is_some()
        });
        aborted
    }

    /// Observe mode: records the repair that would have run. There is no result to wait for.
    pub(super) fn would_act(&mut self, name: &SubjectName) {
        let Ok(class) = self.kernel.record_would_act(name) else { return };
        let run = self.subject(name).episode.incarnation;

        let plan = self.plan_mut(name);
        plan.would_have_acted(run, class);
        plan.acted = true;
        plan.accused = None;
        self.enter(name, State::Suspect, Why::WouldAct);
    }

    /// Observe mode: reports that no step applies to the fault. The saved budget and ladder position do not change, so
    /// a later switch to act mode is unaffected.
    pub(super) fn would_give_up(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let run = subject.episode.incarnation;
        if let Some(class) = subject.state.class() {
            self.plan_mut(name).would_have_acted(run, class);
        }
        self.report_refusal(name, Refusal::Ladder);
        self.enter(name, State::Suspect, Why::LadderSpent);
    }
}
