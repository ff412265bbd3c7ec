//! Checks, charges and refunds the repair budgets (rule S6 in docs/protocol.md).
//!
//! * A budget that the operator wrote, and k3s's default one, is a *hard cap*. It refills only while the subject is
//!   healthy, and retries are charged to it. Any other budget refills with uptime, and retries do not use it.
//! * The node has a daily limit, of which each vendor gets a share. Its last fifth is a *reserve*, from which a subject
//!   gets only one retry a day, so that one lasting fault cannot take the repairs that a new fault needs.

use super::{Subject, Warden, node_budget};
use crate::protocol::codec::StatementCodec;
use crate::protocol::ladder::{BudgetSpent, DAY};
use crate::protocol::policy::{DefaultLimits, SubjectKind};
use crate::protocol::types::{Rung, SubjectName};
use std::sync::Arc;
use std::time::Duration;

/// The limits that one repair counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cost {
    budget: bool,
    /// The subject's daily count, from which its vendor's is summed.
    pub(super) subject_day: bool,
    node_day: bool,
    pub(super) cool_down: bool,
}

impl Cost {
    pub(super) const STEP: Self = Self { budget: true, subject_day: true, node_day: true, cool_down: true };
    /// The default ladder leaves just one repair in the budget, so spending it would let only one runbook run.
    pub(super) const RUNBOOK: Self = Self { budget: false, ..Self::STEP };
    const FREE: Self = Self { budget: false, subject_day: false, node_day: false, cool_down: false };
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn use_default_limits(&mut self, defaults: DefaultLimits) {
        for subject in self.subjects.values_mut() {
            if defaults.budgets.contains(&subject.name) && subject.policy.kind != SubjectKind::K3s {
                subject.ledger.refill_with_uptime();
            }
        }
        self.default_limits = Arc::new(defaults);
    }

    /// The copy of a damaged datastore has [its own allowance](super::k3s_steps).
    pub(super) fn step_cost(subject: &Subject, step: Rung) -> Cost {
        if subject.is_datastore_copy(step) { Cost::FREE } else { Cost::STEP }
    }

    pub(super) fn retry_cost(subject: &Subject) -> Cost {
        let is_hard_cap = subject.ledger.is_hard_cap();
        let subject_day = is_hard_cap || subject.policy.vendor.is_some();
        Cost { budget: is_hard_cap, subject_day, node_day: true, cool_down: false }
    }

    /// A preventive runbook has its own budget, and counts only against the daily limits that the operator wrote.
    pub(super) fn preventive_cost(&self, name: &SubjectName) -> Cost {
        Cost {
            budget: false,
            subject_day: !self.default_limits.per_day.contains(name),
            node_day: !self.default_limits.node_per_day,
            cool_down: false,
        }
    }

    /// Checks that the subject, its vendor and the node each have a repair left for a ladder step.
    pub(super) fn budget_allows(&self, subject: &Subject) -> Result<(), BudgetSpent> {
        self.can_pay(subject, Cost::STEP)
    }

    pub(super) fn budget_allows_retry(&self, subject: &Subject) -> Result<(), BudgetSpent> {
        self.can_pay(subject, Self::retry_cost(subject))?;
        if self.now < self.downtimes[&subject.name].reserve_used_until {
            self.node_allows(self.unreserved_repairs())?;
        }
        Ok(())
    }

    /// Call this after a retry has run.
    pub(super) fn note_use_of_reserve(&mut self, name: &SubjectName) {
        if self.node.spent_today(self.accumulated()) > self.unreserved_repairs() {
            self.downtime_mut(name).reserve_used_until = self.now + DAY;
        }
    }

    fn unreserved_repairs(&self) -> u32 {
        self.policy.node_per_day - self.policy.node_per_day / 5
    }

    pub(super) fn can_pay(&self, subject: &Subject, cost: Cost) -> Result<(), BudgetSpent> {
        let accumulated = self.accumulated();
        if cost.budget {
            subject.ledger.allows(&subject.policy.budget, accumulated)?;
        } else if cost.subject_day {
            subject.ledger.allows_today(&subject.policy.budget, accumulated)?;
        }
        if cost.node_day {
            self.node_allows(self.policy.node_per_day)?;
            self.vendor_allows(subject)?;
        }
        Ok(())
    }

    fn node_allows(&self, per_day: u32) -> Result<(), BudgetSpent> {
        let spent = self.node.spent_today(self.accumulated());
        if spent >= per_day {
            return Err(BudgetSpent::Node { spent, per_day });
        }
        Ok(())
    }

    fn vendor_allows(&self, subject: &Subject) -> Result<(), BudgetSpent> {
        let Some(vendor) = &subject.policy.vendor else { return Ok(()) };
        let vendors = u32::try_from(self.roster.vendors().len()).unwrap_or(u32::MAX).max(1);
        let share = (self.policy.node_per_day / vendors).max(1);

        let of_vendor = self.subjects.values().filter(|other| other.policy.vendor.as_ref() == Some(vendor));
        let spent = of_vendor.map(|other| other.ledger.spent_today(self.accumulated())).sum();
        if spent >= share {
            return Err(BudgetSpent::Vendor { spent, share });
        }
        Ok(())
    }

    /// Charges one repair to the subject and the node, and journals both.
    pub(super) fn charge(&mut self, name: &SubjectName, cost: Cost) {
        let accumulated = self.accumulated();
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        if cost.budget {
            subject.ledger.take_repair();
        }
        if cost.subject_day {
            subject.ledger.count_today(accumulated);
        }
        if cost.node_day {
            self.node.count_today(accumulated);
        }
        if cost.cool_down {
            subject.ledger.lengthen_cool_down(&subject.policy.paced(&self.policy.timing), accumulated);
            subject.ledger.inactive();
        }

        self.journal_ledger(name);
        self.journal_node();
    }

    /// Refunds an aborted repair to the subject and the node, and journals both. The cool-down is not refunded.
    pub(super) fn refund(&mut self, name: &SubjectName, cost: Cost, charged_at: Duration) {
        let subject = self.subjects.get_mut(name).expect("callers pass a configured subject");
        if cost.budget {
            subject.ledger.give_back(&subject.policy.budget, charged_at);
        } else if cost.subject_day {
            subject.ledger.uncount_today(charged_at);
        }
        if cost.node_day {
            self.node.give_back(&node_budget(&self.policy), charged_at);
        }

        self.journal_ledger(name);
        self.journal_node();
    }
}
