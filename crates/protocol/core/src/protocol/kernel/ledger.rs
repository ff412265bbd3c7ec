//! A subject's repair budget, cool-down and position in its ladder of repair steps (rule S6 in docs/protocol.md).
//!
//! Rules implemented here:
//! * starting a repair spends one repair from the subject's budget and daily limit, and doubles the cool-down;
//! * an aborted repair changed nothing, so the budget gets that repair back, but the cool-down doubles again;
//! * time that the subject runs without interruption (*active time*) earns repairs back, up to the budget's capacity.
//!   Unless the budget is a hard cap, all uptime does;
//! * a day is 24 h of uptime summed over all boots (`total_uptime`), so neither a reboot nor a clock change starts a
//!   new day;
//! * the ladder and the cool-down reset after `ladder_reset` of active time. A recovery can renew the ladder sooner,
//!   and the cool-down too unless the budget is a hard cap.
//!
//! This state survives restarts of the warden and of the node, as a [`LedgerEntry`] in the journal.

use crate::protocol::policy::{BudgetPolicy, Timing};
use crate::protocol::record::LedgerEntry;
use crate::protocol::types::{Rung, SubjectName};
use std::time::Duration;

/// The period of the daily repair limits. It counts uptime across reboots, not wall-clock time.
pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// A subject gets no retry once it has had this many repairs in a day. A crash that lasts all day needs about 290.
const PER_DAY_WITH_RETRIES: u32 = 320;

/// Minimum cool-down after a repair was aborted.
const MIN_COOL_DOWN_AFTER_ABORT: Duration = Duration::from_secs(1);

/// Why the repair budgets allow no further repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum BudgetSpent {
    #[error("its budget of {capacity} repairs is spent")]
    Subject {
        capacity: u32,
        /// How long the subject must run without interruption to earn one repair back.
        refill: Duration,
    },
    #[error("its daily repair limit is reached ({spent} of {per_day})")]
    Day { spent: u32, per_day: u32 },
    #[error("the node's daily repair limit is reached ({spent} of {per_day})")]
    Node { spent: u32, per_day: u32 },
    #[error("its vendor's share of the daily repair limit is reached ({spent} of {share})")]
    Vendor {
        /// Repairs used today by all subjects of the vendor.
        spent: u32,
        /// The node's daily repair limit divided by the number of vendors.
        share: u32,
    },
}

impl BudgetSpent {
    /// The reason label for this error in the metric `zeta_bft_repairs_refused_total`.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Subject { .. } => "budget",
            Self::Day { .. } => "budget_day",
            Self::Node { .. } => "budget_node",
            Self::Vendor { .. } => "budget_vendor",
        }
    }
}

/// One subject's budget, cool-down and ladder position.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RepairLedger {
    /// Repairs left in the budget.
    pub tokens: u32,
    /// The number of repairs in the 24-hour period that started at `day_began`.
    spent_today: u32,
    /// How many of those were retries that do not count towards `per_day`.
    pub(super) retries_today: u32,
    day_began: Duration,
    /// The next repair step.
    pub rung: Rung,
    /// Bit mask of the steps tried since the ladder was last reset.
    tried_steps: u32,
    cool_down: Duration,
    cool_down_from: Duration,
    /// Whether every repair step has failed. Cleared by `zeta-bft release`, or once the subject has recovered.
    pub exhausted: bool,
    /// The start of the current healthy period, which counts towards the next refill of the repair budget. The clock
    /// used is the node's uptime, summed over all boots.
    refill_period_from: Option<Duration>,
    /// When the subject last became healthy, in node uptime summed over all boots. Once it has stayed healthy for
    /// `ladder_reset`, the ladder returns to its first step.
    healthy_since: Option<Duration>,
    /// Whether the budget refills only while the subject is healthy.
    is_hard_cap: bool,
}

impl RepairLedger {
    /// A ledger with its whole budget available.
    pub fn full(budget: &BudgetPolicy, total_uptime: Duration) -> Self {
        Self {
            tokens: budget.capacity,
            spent_today: 0,
            retries_today: 0,
            day_began: total_uptime,
            rung: Rung(0),
            tried_steps: 0,
            cool_down: Duration::ZERO,
            cool_down_from: Duration::ZERO,
            exhausted: false,
            refill_period_from: None,
            healthy_since: None,
            is_hard_cap: budget.is_hard_cap,
        }
    }

    /// Restores a ledger from the journal. The repairs left are capped at the currently configured capacity.
    pub(crate) fn from_entry(entry: &LedgerEntry, budget: &BudgetPolicy) -> Self {
        Self {
            tokens: entry.tokens.min(budget.capacity),
            spent_today: entry.spent_today,
            retries_today: 0,
            day_began: entry.day_began,
            rung: entry.rung,
            tried_steps: entry.tried,
            cool_down: entry.cool_down,
            cool_down_from: entry.cool_down_from,
            exhausted: entry.exhausted,
            refill_period_from: None,
            healthy_since: None,
            is_hard_cap: budget.is_hard_cap,
        }
    }

    /// Whether the budget refills only while the subject is healthy, and retries are charged to it.
    pub(crate) fn is_hard_cap(&self) -> bool {
        self.is_hard_cap
    }

    /// The journal entry for this ledger.
    pub fn entry(&self, subject: Option<SubjectName>, total_uptime: Duration) -> LedgerEntry {
        LedgerEntry {
            subject,
            tokens: self.tokens,
            spent_today: self.spent_today,
            day_began: self.day_began,
            accumulated: total_uptime,
            rung: self.rung,
            tried: self.tried_steps,
            cool_down: self.cool_down,
            cool_down_from: self.cool_down_from,
            exhausted: self.exhausted,
        }
    }

    /// The number of repairs in the current budget day. `total_uptime` is the current time, as uptime summed over all
    /// boots.
    pub fn spent_today(&self, total_uptime: Duration) -> u32 {
        if total_uptime.saturating_sub(self.day_began) >= DAY { 0 } else { self.spent_today }
    }

    /// The number of today's repairs that count towards `per_day`.
    pub(crate) fn steps_today(&self, total_uptime: Duration) -> u32 {
        self.spent_today(total_uptime).saturating_sub(self.retries_today)
    }

    /// Checks that the budget and the daily limit allow one more repair.
    pub fn allows(&self, budget: &BudgetPolicy, total_uptime: Duration) -> Result<(), BudgetSpent> {
        if self.tokens == 0 {
            return Err(BudgetSpent::Subject { capacity: budget.capacity, refill: budget.refill });
        }
        self.check_daily_limit(budget, total_uptime)
    }

    pub(super) fn check_daily_limit(&self, budget: &BudgetPolicy, total_uptime: Duration) -> Result<(), BudgetSpent> {
        let spent = self.steps_today(total_uptime);
        if spent >= budget.per_day {
            return Err(BudgetSpent::Day { spent, per_day: budget.per_day });
        }
        Ok(())
    }

    /// Checks that today's repairs, including retries, are below the higher daily limit that applies to a retry.
    pub(super) fn check_retry_limit(&self, budget: &BudgetPolicy, total_uptime: Duration) -> Result<(), BudgetSpent> {
        let spent = self.spent_today(total_uptime);
        let per_day = budget.per_day.max(PER_DAY_WITH_RETRIES);
        if spent >= per_day {
            return Err(BudgetSpent::Day { spent, per_day });
        }
        Ok(())
    }

    pub(super) fn count_retry(&mut self, total_uptime: Duration) {
        self.count_today(total_uptime);
        self.retries_today += 1;
    }

    /// Takes an aborted retry off today's counts.
    pub(super) fn uncount_retry(&mut self, charged_at: Duration) {
        self.uncount_today(charged_at);
        self.retries_today = self.retries_today.saturating_sub(1);
    }

    /// Takes one repair from the budget and starts a cool-down twice as long as the last.
    pub fn charge(&mut self, timing: &Timing, total_uptime: Duration) {
        self.spend_repair();
        self.count_today(total_uptime);
        self.lengthen_cool_down(timing, total_uptime);
        self.inactive();
    }

    pub(super) fn spend_repair(&mut self) {
        self.tokens = self.tokens.saturating_sub(1);
    }

    /// Adds one repair to today's count, after starting a new day if one is due.
    pub(super) fn count_today(&mut self, total_uptime: Duration) {
        self.begin_day_if_due(total_uptime);
        self.spent_today = self.spent_today.saturating_add(1);
    }

    /// Refunds the repair charged at `charged_at`, after an ABORT. The budget never exceeds its capacity.
    pub fn give_back(&mut self, budget: &BudgetPolicy, charged_at: Duration) {
        self.tokens = self.tokens.saturating_add(1).min(budget.capacity);
        self.uncount_today(charged_at);
    }

    /// Takes a repair off today's count, if it was charged today.
    pub(super) fn uncount_today(&mut self, charged_at: Duration) {
        if charged_at >= self.day_began {
            self.spent_today = self.spent_today.saturating_sub(1);
        }
    }

    /// Starts a cool-down twice as long as the last, without using the budget.
    pub(crate) fn lengthen_cool_down(&mut self, timing: &Timing, total_uptime: Duration) {
        self.cool_down = if self.cool_down.is_zero() { timing.cool_down } else { self.cool_down * 2 };
        self.cool_down = self.cool_down.min(timing.cool_down_max);
        self.cool_down_from = total_uptime;
    }

    /// Doubles the cool-down after an ABORT, because an immediate retry would abort for the same cause. The cool-down
    /// is at least one second, even if cool-downs are disabled.
    pub(crate) fn wait_after_abort(&mut self, timing: &Timing, total_uptime: Duration) {
        self.lengthen_cool_down(timing, total_uptime);
        self.cool_down = self.cool_down.max(MIN_COOL_DOWN_AFTER_ABORT);
    }

    /// How much of the cool-down is left.
    pub fn cool_down_left(&self, total_uptime: Duration) -> Duration {
        (self.cool_down_from + self.cool_down).saturating_sub(total_uptime)
    }

    /// The full length of the current cool-down.
    pub fn cool_down(&self) -> Duration {
        self.cool_down
    }

    /// Shortens the cool-down to at most `limit`.
    pub(super) fn limit_cool_down(&mut self, limit: Duration) {
        self.cool_down = self.cool_down.min(limit);
    }

    /// Shortens the cool-down to at most `limit`, and clears it if that much time has already passed. Returns whether
    /// the cool-down changed.
    pub(super) fn shorten_or_clear_cool_down(&mut self, limit: Duration, total_uptime: Duration) -> bool {
        let before = self.cool_down;
        self.limit_cool_down(limit);
        if self.cool_down_left(total_uptime).is_zero() {
            self.cool_down = Duration::ZERO;
        }
        self.cool_down != before
    }

    /// Whether the subject has been healthy without interruption for this `time`.
    pub(crate) fn is_healthy_for(&self, time: Duration, total_uptime: Duration) -> bool {
        self.healthy_since.is_some_and(|from| total_uptime >= from + time)
    }

    fn begin_day_if_due(&mut self, total_uptime: Duration) {
        if total_uptime.saturating_sub(self.day_began) >= DAY {
            self.begin_day(total_uptime);
        }
    }

    /// Notes that the subject is stopped or unhealthy. The healthy time counted so far, towards refilling a hard cap
    /// or resetting the ladder, is discarded.
    pub fn inactive(&mut self) {
        if self.is_hard_cap {
            self.refill_period_from = None;
        }
        self.healthy_since = None;
    }

    /// Records that the subject is running and healthy. Enough healthy time adds one repair to its budget or resets its
    /// ladder. Returns true if either happened; the caller must then write the ledger to the journal.
    pub fn active(&mut self, budget: &BudgetPolicy, timing: &Timing, total_uptime: Duration) -> bool {
        let steady_from = *self.healthy_since.get_or_insert(total_uptime);
        let mut earned = self.refill_if_due(budget, total_uptime);
        if self.needs_reset() && total_uptime.saturating_sub(steady_from) >= timing.ladder_reset {
            self.reset_ladder();
            earned = true;
        }
        earned
    }

    /// Adds one repair to the budget if a whole refill period has passed, and returns whether it did. Time does not
    /// count while the budget is full.
    pub(super) fn refill_if_due(&mut self, budget: &BudgetPolicy, total_uptime: Duration) -> bool {
        let from = *self.refill_period_from.get_or_insert(total_uptime);
        if self.tokens >= budget.capacity {
            self.refill_period_from = Some(total_uptime);
        } else if total_uptime.saturating_sub(from) >= budget.refill {
            self.tokens += 1;
            self.refill_period_from = Some(from + budget.refill);
            return true;
        }
        false
    }

    /// When the budget gains its next repair, as uptime summed over all boots. `None` if it is full or is not
    /// refilling.
    pub(crate) fn refills_at(&self, budget: &BudgetPolicy) -> Option<Duration> {
        if self.tokens >= budget.capacity {
            return None;
        }
        Some(self.refill_period_from? + budget.refill)
    }

    /// When the next budget refill or ladder reset is due, measured as uptime summed over all boots.
    pub(crate) fn earns_at(&self, budget: &BudgetPolicy, timing: &Timing) -> Option<Duration> {
        let reset = match self.healthy_since {
            Some(from) if self.needs_reset() => Some(from + timing.ladder_reset),
            _ => None,
        };
        self.refills_at(budget).into_iter().chain(reset).min()
    }

    /// Whether a ladder reset would change anything.
    fn needs_reset(&self) -> bool {
        self.rung != Rung(0) || self.tried_steps != 0 || !self.cool_down.is_zero() || self.exhausted
    }

    /// Returns to the first repair step and clears the cool-down.
    pub(crate) fn reset_ladder(&mut self) {
        self.reset_steps();
        self.cool_down = Duration::ZERO;
    }

    /// Returns to the first repair step, and keeps the cool-down.
    pub(super) fn reset_steps(&mut self) {
        self.rung = Rung(0);
        self.tried_steps = 0;
        self.exhausted = false;
    }

    pub(crate) fn has_tried_any_step(&self) -> bool {
        self.tried_steps != 0
    }

    /// Marks a repair step as tried.
    pub(crate) fn try_rung(&mut self, rung: Rung) {
        self.tried_steps |= 1_u32.checked_shl(rung.0).unwrap_or_default();
    }

    /// Marks a repair step as untried again, because it was cancelled before it changed anything.
    pub(crate) fn untry_rung(&mut self, rung: Rung) {
        self.tried_steps &= !1_u32.checked_shl(rung.0).unwrap_or_default();
    }

    /// Whether a step was tried since the ladder was last reset.
    pub fn has_tried(&self, rung: Rung) -> bool {
        1_u32.checked_shl(rung.0).is_some_and(|bit| self.tried_steps & bit != 0)
    }

    /// Applies `zeta-bft release`: returns to the first repair step, resets the daily count, and ensures that the
    /// budget has at least one repair.
    pub fn release(&mut self, total_uptime: Duration) {
        self.reset_ladder();
        self.tokens = self.tokens.max(1);
        self.begin_day(total_uptime);
    }

    /// Like [`Self::release`], but keeps the position in the ladder. Once the budget is spent, each release allows only
    /// one more repair. If it also reset the ladder, that repair would always be the first step.
    pub(super) fn release_keeping_ladder(&mut self, total_uptime: Duration) {
        let position = (self.rung, self.tried_steps);
        self.release(total_uptime);
        (self.rung, self.tried_steps) = position;
    }

    /// Resets the count for the daily repair limit, and starts the next day at `total_uptime`.
    pub(crate) fn begin_day(&mut self, total_uptime: Duration) {
        self.day_began = total_uptime;
        self.spent_today = 0;
        self.retries_today = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::CAPPED_BUDGET;

    #[test]
    fn refunding_an_aborted_repair_never_adds_more_budget_than_it_used() {
        let timing = Timing::default();
        let budget = BudgetPolicy { capacity: 2, refill: DAY, per_day: 9, ..CAPPED_BUDGET };
        let mut ledger = RepairLedger::full(&budget, Duration::ZERO);
        let full = ledger.clone();
        ledger.charge(&timing, Duration::ZERO);
        ledger.give_back(&budget, Duration::ZERO);
        assert_eq!((ledger.tokens, ledger.spent_today), (full.tokens, full.spent_today));
        assert_eq!(ledger.cool_down(), timing.cool_down, "the cool-down is not refunded");
        ledger.give_back(&budget, Duration::ZERO);
        assert_eq!((ledger.tokens, ledger.spent_today), (2, 0), "the budget is not exceeded");
        ledger.charge(&timing, Duration::ZERO);
        // A day later, refunding yesterday's charge must not lower today's count.
        ledger.charge(&timing, DAY);
        ledger.give_back(&budget, Duration::ZERO);
        assert_eq!(ledger.spent_today, 1);
    }

    const MIN: Duration = Duration::from_secs(60);

    /// Drill mode (for rehearsing failures) sets all cool-downs to zero. The ladder must still return to its first step
    /// there.
    #[test]
    fn a_long_healthy_period_resets_the_ladder_even_without_a_cool_down() {
        let timing = Timing { cool_down: Duration::ZERO, cool_down_max: Duration::ZERO, ..Timing::default() };
        let budget = BudgetPolicy { capacity: 1, refill: MIN, per_day: 9, ..CAPPED_BUDGET };
        let mut ledger = RepairLedger::full(&budget, Duration::ZERO);
        ledger.try_rung(Rung(0));
        ledger.active(&budget, &timing, MIN);
        let due = ledger.earns_at(&budget, &timing).expect("a reset is scheduled");
        assert!(ledger.active(&budget, &timing, due), "the reset happens when it is due");
        assert!(!ledger.has_tried(Rung(0)));
        assert_eq!(ledger.earns_at(&budget, &timing), None, "no deadline remains");
    }

    #[test]
    fn only_uninterrupted_running_time_refills_a_spent_budget() {
        let budget = CAPPED_BUDGET;
        let timing = Timing::default();
        let mut ledger = RepairLedger::full(&budget, Duration::ZERO);
        for _ in 0..budget.capacity {
            assert_eq!(ledger.allows(&budget, MIN), Ok(()));
            ledger.charge(&timing, MIN);
        }
        assert!(matches!(ledger.allows(&budget, MIN), Err(BudgetSpent::Subject { capacity: 5, .. })));
        assert!(!ledger.active(&budget, &timing, MIN));
        assert!(!ledger.active(&budget, &timing, MIN * 20));
        ledger.inactive();
        assert!(!ledger.active(&budget, &timing, MIN * 40), "an interruption restarts the count");
        assert!(ledger.active(&budget, &timing, MIN * 70));
        assert_eq!(ledger.tokens, 1);
    }

    #[test]
    fn the_daily_limit_resets_after_24_hours_of_uptime() {
        let budget = BudgetPolicy { capacity: 100, refill: MIN, per_day: 2, ..CAPPED_BUDGET };
        let timing = Timing::default();
        let mut ledger = RepairLedger::full(&budget, Duration::ZERO);
        ledger.charge(&timing, MIN);
        ledger.charge(&timing, MIN);
        assert_eq!(ledger.allows(&budget, MIN * 2), Err(BudgetSpent::Day { spent: 2, per_day: 2 }));
        assert_eq!(ledger.allows(&budget, DAY + MIN), Ok(()));
    }

    #[test]
    fn cool_downs_double_up_to_their_limit_and_are_restored_from_the_journal() {
        let budget = CAPPED_BUDGET;
        let timing = Timing::default();
        let mut ledger = RepairLedger::full(&budget, Duration::ZERO);
        let mut seen = Vec::new();
        for _ in 0..10 {
            ledger.lengthen_cool_down(&timing, MIN);
            seen.push(ledger.cool_down_left(MIN).as_secs());
        }
        assert_eq!(seen, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300]);
        let back = RepairLedger::from_entry(&ledger.entry(None, MIN), &budget);
        assert_eq!(back.cool_down_left(MIN), Duration::from_secs(300));
    }

    #[test]
    fn a_budget_restored_from_the_journal_is_capped_at_the_configured_capacity() {
        let before = CAPPED_BUDGET;
        let now = BudgetPolicy { capacity: 2, ..CAPPED_BUDGET };
        let entry = RepairLedger::full(&before, Duration::ZERO).entry(None, MIN);
        assert_eq!((entry.tokens, RepairLedger::from_entry(&entry, &now).tokens), (5, 2));
    }
}
