//! Checks, charges, refunds and refills the repair budgets (rule S6).
//!
//! * A *hard cap* refills only while the subject is healthy, and retries are charged to it. Any other budget refills
//!   with uptime, and retries do not use it.
//! * Once a subject without a hard cap has recovered, it gets back the steps that failed, and its cool-down starts
//!   over. Its daily count stays.
//! * If the node has a daily limit, each vendor gets a share of it. Its last fifth is a
//!   *reserve*, from which a subject gets only one retry a day, so that one lasting fault leaves repairs for a new one.
//! * A subject gets at most one retry a minute, none in the warden's first minute, and none after its 320th repair of
//!   the day.
//! * The copy of a damaged datastore costs nothing, and runs once until k3s has worked again. A restarted warden
//!   knows that only from the tried steps, which proposers can reset.
//! * A runbook does not spend the subject's budget, although a hard cap must have a repair left. A preventive one has
//!   its own daily limit, and no cool-down. One refund of the ladder follows if a quorum sees the subject up after it.
//!
//! Across crashes and lost replies:
//!
//! * A ledger record says how many of the day's repairs were retries. Those of releases up to 0.6.0 do not. The warden
//!   then counts the INTENTs with the detail `retry` in the last 256 receipts, and takes any older repair for a step.
//! * A systemd call that gets no answer may still have run, so it is charged and its effect is verified.
//! * When a stopped executor returns, the cool-down starts over for each subject whose repair was aborted.

use super::ledger::{BudgetSpent, DAY, RepairLedger};
use super::{Kernel, ProposalDenial, RecoveredJournal, StepKind, SubjectRecord, TrustedInput, VOTABLE_CLASSES};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::{EpisodeState, RunningAction};
use crate::protocol::evidence::{Attestation, UnitState, Verdict};
use crate::protocol::policy::BudgetPolicy;
use crate::protocol::record::{Record, RetriesToday};
use crate::protocol::runbook::entry::PreventiveRuns;
use crate::protocol::runbook::{PREVENTIVE_PER_DAY, Runbook};
use crate::protocol::statement::{ActionKind, ReceiptKind};
use crate::protocol::types::{Rung, SubjectName};
use std::time::Duration;

pub(super) const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How often the uptime, summed over all boots, is saved to the journal while any repair counts against the daily
/// limit. That limit's day is measured in this uptime, so a restart lengthens the day by at most this much.
const UPTIME_SAVE_INTERVAL: Duration = Duration::from_secs(3600);

/// The limits that one repair counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RepairCost {
    /// Whether it takes one repair from the subject's budget.
    spends_budget: bool,
    subject_daily_limit: DailyLimit,
    /// Whether it counts towards the node's daily limit.
    counts_for_node: bool,
    /// Whether it lengthens the subject's cool-down.
    lengthens_cool_down: bool,
}

/// Which of the subject's daily limits a repair counts against. A vendor's daily count is the sum of its subjects'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DailyLimit {
    /// The repair is not counted.
    None,
    Steps,
    Retries,
}

impl RepairCost {
    pub const STEP: Self = Self {
        spends_budget: true,
        subject_daily_limit: DailyLimit::Steps,
        counts_for_node: true,
        lengthens_cool_down: true,
    };
    /// A runbook takes nothing from the subject's budget. The default ladder leaves just one repair there, so only one
    /// runbook could run otherwise.
    pub const RUNBOOK: Self = Self { spends_budget: false, ..Self::STEP };
    const FREE: Self = Self {
        spends_budget: false,
        subject_daily_limit: DailyLimit::None,
        counts_for_node: false,
        lengthens_cool_down: false,
    };

    /// The limits that `step` counts against. A ladder step counts against all of them, but a copy of the datastore is
    /// free. A retry lengthens no cool-down, and spends the subject's budget only if that is a hard cap.
    pub(crate) fn for_step<P>(subject: &SubjectRecord<P>, step: Rung, kind: StepKind) -> Self {
        match kind {
            StepKind::Ladder if subject.is_datastore_copy(step) => Self::FREE,
            StepKind::Ladder => Self::STEP,
            StepKind::Retry if subject.ledger.is_hard_cap() => Self { lengthens_cool_down: false, ..Self::STEP },
            StepKind::Retry => Self { subject_daily_limit: DailyLimit::Retries, counts_for_node: true, ..Self::FREE },
        }
    }

    pub(crate) fn counts_towards_daily_limit(self) -> bool {
        self.subject_daily_limit == DailyLimit::Steps
    }
}

impl<P> SubjectRecord<P> {
    /// The steps that were paid for since the ladder was last reset.
    fn charged_steps(&self) -> impl Iterator<Item = Rung> {
        self.step_numbers().filter(|step| {
            self.ledger.has_tried(*step)
                && self.action_kind(*step) != ActionKind::Page
                && !self.is_datastore_copy(*step)
        })
    }

    /// Counts the steps that the ladder has moved past as failed, so that a recovery can refund them. Call this just
    /// before the ladder is reset.
    pub(super) fn note_failed_steps(&mut self) {
        if !self.ledger.is_hard_cap() {
            self.failed_steps += self.charged_steps().filter(|step| *step < self.ledger.rung).count();
        }
    }

    /// Returns this many repairs to the budget, up to its capacity.
    fn refund_steps(&mut self, steps: usize) {
        let steps = u32::try_from(steps).unwrap_or_default();
        self.ledger.tokens = self.ledger.tokens.saturating_add(steps).min(self.policy.budget.capacity);
    }
}

/// Whether a runbook has earned the refund of the ladder steps before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum RunbookCredit {
    None,
    /// A runbook's step has run, and its transaction is open.
    Pending,
    /// A quorum has seen the subject up since then.
    Earned,
}

/// The budget of the whole node, whose ledger only counts the day's repairs.
pub(super) const NODE_BUDGET: BudgetPolicy = BudgetPolicy {
    capacity: u32::MAX,
    refill: DAY,
    per_day: u32::MAX,
    is_hard_cap: true,
    counts_preventive_runs: true,
};

/// Restores the ledger of a subject, or of the node if `subject` is `None`. Without a journal entry, it starts full.
pub(super) fn recover_ledger(
    recovered: &RecoveredJournal,
    subject: Option<&SubjectName>,
    budget: &BudgetPolicy,
    total_uptime: Duration,
) -> RepairLedger {
    match recovered.ledgers.iter().find(|entry| entry.subject.as_ref() == subject) {
        Some(entry) => RepairLedger::from_entry(entry, budget),
        None => RepairLedger::full(budget, total_uptime),
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Restores how many of each subject's repairs today were retries.
    ///
    /// If the journal lacks that number, it is counted from the recovered receipts. A repair that is older than those
    /// counts as a ladder step, which has the stricter limit.
    pub(super) fn recover_retries(&mut self, recovered: &RecoveredJournal) {
        let total_uptime = self.total_uptime();
        let envelopes = recovered.receipts.iter().rev();
        let newest_first: Vec<_> = envelopes.filter_map(|envelope| self.open_own_receipt(envelope)).collect();
        let aborts = newest_first.iter().filter(|receipt| receipt.kind == ReceiptKind::Abort);
        let aborted: Vec<_> = aborts.filter_map(|abort| abort.intent).collect();
        let repairs = newest_first
            .iter()
            .filter(|receipt| receipt.kind == ReceiptKind::Intent && !aborted.contains(&receipt.seq));

        for subject in self.subjects.values_mut().filter(|subject| !subject.ledger.is_hard_cap()) {
            let subject_repairs = repairs.clone().filter(|intent| intent.subject == subject.name);
            let today = subject_repairs.take(subject.ledger.spent_today(total_uptime) as usize);
            let recount = || today.map(|intent| u32::from(intent.detail == StepKind::Retry.receipt_detail())).sum();
            subject.ledger.retries_today = recovered.retries_today.get(&subject.name).copied().unwrap_or_else(recount);
        }
    }

    pub fn node_ledger(&self) -> &RepairLedger {
        &self.node_ledger
    }

    /// Checks that the subject, its vendor and the node each have a repair left, as far as `cost` counts for them.
    pub(crate) fn check_budgets(&self, subject: &SubjectRecord<P>, cost: RepairCost) -> Result<(), BudgetSpent> {
        let total_uptime = self.total_uptime();
        let budget = &subject.policy.budget;
        if cost.spends_budget {
            subject.ledger.allows(budget, total_uptime)?;
        } else {
            match cost.subject_daily_limit {
                DailyLimit::Steps => subject.ledger.check_daily_limit(budget, total_uptime)?,
                DailyLimit::Retries => subject.ledger.check_retry_limit(budget, total_uptime)?,
                DailyLimit::None => {}
            }
        }

        if cost.counts_for_node
            && let Some(per_day) = self.policy.node_per_day
        {
            self.check_node_limit(per_day)?;
            self.check_vendor_share(subject, per_day)?;
        }
        Ok(())
    }

    /// Checks the budgets for a retry. A subject that has used the node's reserve within a day may not use it again.
    pub(crate) fn check_retry_budgets(&self, subject: &SubjectRecord<P>) -> Result<(), BudgetSpent> {
        self.check_budgets(subject, RepairCost::for_step(subject, subject.episode.rung, StepKind::Retry))?;
        if self.now < subject.reserve_used_until
            && let Some(unreserved) = self.unreserved_repairs()
        {
            self.check_node_limit(unreserved)?;
        }
        Ok(())
    }

    pub fn has_node_limit(&self) -> bool {
        self.policy.node_per_day.is_some()
    }

    /// The node's daily limit without its reserve, which is the last fifth.
    fn unreserved_repairs(&self) -> Option<u32> {
        self.policy.node_per_day.map(|per_day| per_day - per_day / 5)
    }

    fn check_node_limit(&self, per_day: u32) -> Result<(), BudgetSpent> {
        let spent = self.node_ledger.spent_today(self.total_uptime());
        if spent >= per_day {
            return Err(BudgetSpent::Node { spent, per_day });
        }
        Ok(())
    }

    /// Checks that the subjects of this subject's vendor have not used up their equal share of the node's daily limit.
    fn check_vendor_share(&self, subject: &SubjectRecord<P>, node_per_day: u32) -> Result<(), BudgetSpent> {
        let Some(vendor) = &subject.policy.vendor else { return Ok(()) };
        let vendors = u32::try_from(self.roster.vendors().len()).unwrap_or(u32::MAX).max(1);
        let share = (node_per_day / vendors).max(1);

        let same_vendor = self.subjects.values().filter(|other| other.policy.vendor.as_ref() == Some(vendor));
        let spent = same_vendor.map(|other| other.ledger.spent_today(self.total_uptime())).sum();
        if spent >= share {
            return Err(BudgetSpent::Vendor { spent, share });
        }
        Ok(())
    }

    pub fn cool_down_left(&self, subject: &SubjectRecord<P>) -> Duration {
        subject.ledger.cool_down_left(self.total_uptime())
    }

    /// Checks that the cool-down and the budgets allow the episode's current step.
    pub(super) fn check_step_budgets(&self, subject: &SubjectRecord<P>, kind: StepKind) -> Result<(), ProposalDenial> {
        if !self.cool_down_left(subject).is_zero() {
            return Err(ProposalDenial::CoolDown);
        }

        let step = subject.episode.rung;
        match kind {
            StepKind::Retry if self.now < subject.retry_from => Err(ProposalDenial::CoolDown),
            StepKind::Retry => Ok(self.check_retry_budgets(subject)?),
            StepKind::Ladder if subject.used_copy_steps.contains(&step) => Err(ProposalDenial::AlreadyCopied),
            StepKind::Ladder => Ok(self.check_budgets(subject, RepairCost::for_step(subject, step, kind))?),
        }
    }

    /// Charges the episode's current step to the budgets, and marks a ladder step as tried.
    pub(super) fn charge_step(&mut self, name: &SubjectName, kind: StepKind) {
        let subject = self.subject_mut(name);
        let step = subject.episode.rung;
        if kind == StepKind::Ladder {
            subject.ledger.try_rung(step);
        }
        if subject.is_datastore_copy(step) {
            subject.used_copy_steps.insert(step);
        }

        let cost = RepairCost::for_step(subject, step, kind);
        self.charge_repair(name, cost);
    }

    /// Refunds an aborted step, marks it as untried again, and doubles the cool-down.
    pub(super) fn refund_step(&mut self, name: &SubjectName, kind: StepKind, acting: &RunningAction) {
        let subject = self.subject_mut(name);
        let step = acting.attempt.rung;
        if kind == StepKind::Ladder {
            subject.ledger.untry_rung(step);
        }
        subject.used_copy_steps.remove(&step);

        let cost = RepairCost::for_step(subject, step, kind);
        self.lengthen_cool_down_after_abort(name);
        self.refund_repair(name, cost, acting.charged_at);
    }

    /// Sets when the subject may be retried next, and when it may use the node's reserve again. Call this after a retry
    /// has run.
    pub(super) fn delay_next_retry(&mut self, name: &SubjectName) {
        let now = self.now;
        let spent = self.node_ledger.spent_today(self.total_uptime());
        let has_used_reserve = self.unreserved_repairs().is_some_and(|unreserved| spent > unreserved);
        let subject = self.subject_mut(name);
        subject.retry_from = now + MIN_RETRY_INTERVAL;
        if has_used_reserve {
            subject.reserve_used_until = now + DAY;
        }
    }

    /// The limits that a runbook counts against. For a preventive one, these are only the daily limits that the
    /// operator has configured.
    pub(crate) fn runbook_cost(&self, runbook: &Runbook) -> RepairCost {
        if !runbook.preventive {
            return RepairCost::RUNBOOK;
        }

        let budget = &self.policy.subjects[&runbook.subject].budget;
        let subject_day = if budget.counts_preventive_runs { DailyLimit::Steps } else { DailyLimit::None };
        RepairCost { subject_daily_limit: subject_day, counts_for_node: self.has_node_limit(), ..RepairCost::FREE }
    }

    /// Checks that the daily limits allow the runbook. A preventive one also has a daily limit of its own. Any other
    /// needs a repair left in the subject's budget if that is a hard cap, although it does not spend it.
    pub(crate) fn check_runbook_budgets(
        &self,
        subject: &SubjectRecord<P>,
        runbook: &Runbook,
    ) -> Result<(), ProposalDenial> {
        if runbook.preventive {
            if self.runbooks.saved.preventive_runs.runs_today(&runbook.name) >= PREVENTIVE_PER_DAY {
                return Err(ProposalDenial::PreventiveLimit);
            }
        } else if subject.ledger.is_hard_cap() {
            self.check_budgets(subject, RepairCost::STEP)?;
        }
        Ok(self.check_budgets(subject, self.runbook_cost(runbook))?)
    }

    /// Checks that no cool-down delays the runbook. The runbooks of a chain are one repair, so only the first waits for
    /// the subject's cool-down.
    pub(crate) fn check_runbook_cool_down(
        &self,
        subject: &SubjectRecord<P>,
        runbook: &Runbook,
    ) -> Result<(), ProposalDenial> {
        let continues_chain = self.runbooks.saved.transaction_chain(&subject.name).next().is_some();
        let is_cooling_down = if runbook.preventive || continues_chain {
            self.now < self.runbooks.retry_from
        } else {
            !self.cool_down_left(subject).is_zero()
        };
        if is_cooling_down { Err(ProposalDenial::CoolDown) } else { Ok(()) }
    }

    pub(super) fn charge_runbook(&mut self, runbook: &Runbook) {
        if runbook.preventive {
            let total_uptime = self.total_uptime();
            self.runbooks.saved.preventive_runs.charge(&runbook.name, total_uptime);
        }
        self.charge_repair(&runbook.subject, self.runbook_cost(runbook));
    }

    /// Refunds an aborted runbook, and limits the cool-down to `delay`. Aborts are common here, because a unit that
    /// keeps crashing often restarts before the runbook can start.
    pub(super) fn refund_runbook(&mut self, runbook: &Runbook, charged_at: Duration, delay: Duration) {
        let cost = self.runbook_cost(runbook);
        if cost.lengthens_cool_down {
            self.lengthen_cool_down_after_abort(&runbook.subject);
            self.subject_mut(&runbook.subject).ledger.limit_cool_down(delay);
        }
        self.refund_repair(&runbook.subject, cost, charged_at);
    }

    /// Resets the ladder after a runbook that helped, and refunds its failed steps to the subject's budget. Otherwise,
    /// if the fault returned, the ladder would use up the budget before the runbook could run again. They still count
    /// towards the daily limits.
    pub fn refund_ladder(&mut self, name: &SubjectName) {
        let subject = self.subject_mut(name);
        if subject.runbook_credit != RunbookCredit::Earned || subject.step_under_way.is_some() {
            return;
        }
        subject.runbook_credit = RunbookCredit::None;

        let failed = subject.charged_steps().count();
        subject.refund_steps(failed);
        subject.ledger.reset_ladder();
        self.save_ledger(name);
    }

    /// Charges one repair to the subject and the node, and journals both.
    fn charge_repair(&mut self, name: &SubjectName, cost: RepairCost) {
        let total_uptime = self.total_uptime();
        if cost.counts_for_node {
            self.node_ledger.count_today(total_uptime);
        }

        let subject = self.subject_mut(name);
        if cost.spends_budget {
            subject.ledger.spend_repair();
        }
        match cost.subject_daily_limit {
            DailyLimit::Steps => subject.ledger.count_today(total_uptime),
            DailyLimit::Retries => subject.ledger.count_retry(total_uptime),
            DailyLimit::None => {}
        }
        if cost.lengthens_cool_down {
            subject.ledger.inactive();
            self.lengthen_cool_down(name);
        }

        self.append_ledger(Some(name));
        self.append_ledger(None);
    }

    /// Refunds an aborted repair to the subject and the node, and journals both. The cool-down is not refunded.
    fn refund_repair(&mut self, name: &SubjectName, cost: RepairCost, charged_at: Duration) {
        let subject = self.subject_mut(name);
        if cost.spends_budget {
            subject.ledger.give_back(&subject.policy.budget, charged_at);
        } else {
            match cost.subject_daily_limit {
                DailyLimit::Steps => subject.ledger.uncount_today(charged_at),
                DailyLimit::Retries => subject.ledger.uncount_retry(charged_at),
                DailyLimit::None => {}
            }
        }
        if cost.counts_for_node {
            self.node_ledger.give_back(&NODE_BUDGET, charged_at);
        }

        self.append_ledger(Some(name));
        self.append_ledger(None);
    }

    /// Starts a cool-down for the subject that is twice as long as its last, within the limits for its kind.
    pub(super) fn lengthen_cool_down(&mut self, name: &SubjectName) {
        let total_uptime = self.total_uptime();
        let timing = self.subjects[name].policy.paced(&self.policy.timing);
        self.subject_mut(name).ledger.lengthen_cool_down(&timing, total_uptime);
    }

    fn lengthen_cool_down_after_abort(&mut self, name: &SubjectName) {
        let total_uptime = self.total_uptime();
        let timing = self.subjects[name].policy.paced(&self.policy.timing);
        self.subject_mut(name).ledger.wait_after_abort(&timing, total_uptime);
    }

    /// Shortens the cool-down to its first length. Call this when the executor is back, because each abort during its
    /// absence has doubled the cool-down.
    pub(crate) fn shorten_cool_down(&mut self, _: TrustedInput, name: &SubjectName) {
        let first = self.policy.timing.cool_down;
        self.subject_mut(name).ledger.limit_cool_down(first);
    }

    /// Starts the cool-down over after a recovery, unless the budget is a hard cap. A quorum must see the subject up.
    pub(crate) fn reset_cool_down_if_recovered(&mut self, name: &SubjectName) {
        let subject = &self.subjects[name];
        let is_up = subject.unit.as_ref().is_some_and(UnitState::is_running)
            && self.quorum_reports(subject, Attestation::counts_as_up);
        if !is_up || subject.ledger.is_hard_cap() || subject.step_under_way.is_some() {
            return;
        }

        let total_uptime = self.total_uptime();
        let first = subject.policy.paced(&self.policy.timing).cool_down;
        if self.subject_mut(name).ledger.shorten_or_clear_cool_down(first, total_uptime) {
            self.save_ledger(name);
        }
    }

    /// Whether the subject runs, no repair is in progress, and no quorum reports it down.
    pub fn is_healthy(&self, subject: &SubjectRecord<P>) -> bool {
        matches!(subject.state, EpisodeState::Healthy | EpisodeState::Suspect | EpisodeState::Held(_))
            && subject.unit.as_ref().is_some_and(UnitState::is_running)
            && !VOTABLE_CLASSES.iter().any(|class| self.quorum_reports_down(subject, *class))
    }

    /// Refills the budgets, and resets the ladders of subjects that have long been healthy. `is_in_doubt` lets a
    /// proposer withhold the credit for healthy time.
    pub fn refill_budgets(&mut self, is_in_doubt: impl Fn(&SubjectRecord<P>) -> bool) {
        let total_uptime = self.total_uptime();
        let is_up = |verdict: &Attestation| verdict.verdict == Verdict::Up;
        let observe = |subject: &SubjectRecord<P>| {
            // These are refunded or cleared once a quorum sees the subject up.
            let awaits_up = !subject.used_copy_steps.is_empty()
                || subject.runbook_credit == RunbookCredit::Pending
                || subject.failed_steps > 0;
            let is_healthy = self.is_healthy(subject) && !is_in_doubt(subject);
            let is_up_again = awaits_up && self.quorum_reports(subject, is_up);
            (is_healthy, is_up_again)
        };
        let observed: Vec<_> = self.subjects.values().map(observe).collect();

        let mut ledgers_to_save = Vec::new();
        for (subject, (is_healthy, is_up_again)) in self.subjects.values_mut().zip(observed) {
            if is_up_again {
                subject.used_copy_steps.clear();
            }
            if is_up_again && is_healthy && subject.failed_steps > 0 {
                let failed = std::mem::take(&mut subject.failed_steps);
                subject.refund_steps(failed);
                ledgers_to_save.push(subject.name.clone());
            }

            let has_open_runbook = self.runbooks.saved.transactions_on(&subject.name).next().is_some();
            if !has_open_runbook {
                subject.runbook_credit = RunbookCredit::None;
            } else if subject.runbook_credit == RunbookCredit::Pending && is_up_again {
                subject.runbook_credit = RunbookCredit::Earned;
            }

            if subject.unit.is_none() {
                // Keep the healthy time so far. The next state shows whether the unit kept running.
                continue;
            }
            if !is_healthy {
                subject.ledger.inactive();
                if !subject.ledger.is_hard_cap() && subject.ledger.refill_if_due(&subject.policy.budget, total_uptime) {
                    ledgers_to_save.push(subject.name.clone());
                }
            } else if subject.ledger.active(&subject.policy.budget, &self.policy.timing, total_uptime) {
                subject.episode.rung = subject.ledger.rung;
                subject.used_copy_steps.retain(|step| subject.ledger.has_tried(*step));
                ledgers_to_save.push(subject.name.clone());
            }
        }

        ledgers_to_save.iter().for_each(|name| self.save_ledger(name));
        if self.journal.is_usable() {
            self.runbooks.saved.preventive_runs.end_day_if_due(total_uptime);
        }
    }

    /// Appends the subject's ledger to the journal, unless the journal is unusable.
    pub(super) fn save_ledger(&mut self, name: &SubjectName) {
        if self.journal.is_usable() {
            self.append_ledger(Some(name));
        }
    }

    /// Appends the ledger of a subject, or of the node if that is `None`.
    pub(super) fn append_ledger(&mut self, subject: Option<&SubjectName>) {
        let total_uptime = self.total_uptime();
        let ledger = subject.map_or(&self.node_ledger, |name| &self.subjects[name].ledger);
        let entry = ledger.entry(subject.cloned(), total_uptime);
        let retries = if ledger.is_hard_cap() { Vec::new() } else { RetriesToday(ledger.retries_today).encode() };

        self.journal.saved_uptime = total_uptime;
        self.append_with_extra_fields(retries, Record::Ledger(entry));
    }

    /// When to write the total uptime to the journal next. `None` unless a repair counts against today's budget.
    ///
    /// The daily repair limit resets after a day of this uptime. Without these writes, it would never reset on a node
    /// that restarts more often than daily.
    pub(crate) fn next_uptime_save(&self) -> Option<Duration> {
        let saved = self.journal.saved_uptime;
        let mut ledgers = self.subjects.values().map(|subject| &subject.ledger).chain([&self.node_ledger]);
        let has_repairs_today = ledgers.any(|ledger| ledger.spent_today(saved) > 0);
        let has_preventive_runs = !self.runbooks.saved.preventive_runs.counts.is_empty();

        if has_repairs_today || has_preventive_runs { Some(saved + UPTIME_SAVE_INTERVAL) } else { None }
    }

    /// Journals the total uptime, which is part of the node's ledger, if its periodic save is due.
    pub fn save_uptime_if_due(&mut self) {
        if self.journal.is_usable() && self.next_uptime_save().is_some_and(|due| due <= self.total_uptime()) {
            self.append_ledger(None);
        }
    }
}

impl PreventiveRuns {
    pub(super) fn runs_today(&self, runbook: &str) -> u32 {
        self.counts.get(runbook).copied().unwrap_or_default()
    }

    /// Counts one run of `runbook`. The first run of any preventive runbook starts the day.
    fn charge(&mut self, runbook: &str, total_uptime: Duration) {
        if self.counts.is_empty() {
            self.day_began = total_uptime;
        }
        *self.counts.entry(runbook.to_owned()).or_default() += 1;
    }

    pub(super) fn refund(&mut self, runbook: &str) {
        if let Some(count) = self.counts.get_mut(runbook) {
            *count = count.saturating_sub(1);
        }
    }

    fn end_day_if_due(&mut self, total_uptime: Duration) {
        if total_uptime.saturating_sub(self.day_began) >= DAY {
            *self = Self::default();
        }
    }
}
