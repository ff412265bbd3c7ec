//! Checks that repairs stay within their budgets (rule S6 in docs/protocol.md), judging by the simulated systemd's
//! state. It keeps a token bucket per subject and a repair count for the node. An action uses up budget even if its
//! result is unknown, but not if systemd refused it.

use super::Truth;
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft::protocol::policy::{Policy, SubjectPolicy};
use zeta_bft::protocol::types::SubjectName;

#[derive(Clone, Default)]
struct Bucket {
    tokens: i64,
    /// The number of repairs in the current budget day. A simulation lasts only minutes, so a new day starts only when
    /// the operator releases the subject.
    spent: u32,
    day: u64,
    /// How many repairs have been added back to the budget since the unit last became active.
    credited: u64,
    period: Option<u64>,
}

/// The budgets of all subjects and of the node.
pub struct Budget {
    buckets: BTreeMap<SubjectName, Bucket>,
    spent: u32,
    day: u64,
}

impl Budget {
    pub fn new(policy: &Policy) -> Self {
        let bucket = |capacity: u32| Bucket { tokens: capacity.into(), ..Bucket::default() };
        let buckets = policy.subjects.iter().map(|(name, s)| (name.clone(), bucket(s.budget.capacity))).collect();
        Self { buckets, spent: 0, day: 0 }
    }

    /// Charges one repair to the budgets, or returns an error that names the exceeded limit. `intended` is when the
    /// repair's INTENT record was written. If that was before the current budget day, the repair does not count towards
    /// the daily limits.
    pub fn spend(
        &mut self,
        policy: &Policy,
        subject: &SubjectName,
        intended: u64,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        self.refill(policy, truth);
        let bucket = self.buckets.entry(subject.clone()).or_default();
        bucket.tokens -= 1;
        bucket.spent += u32::from(intended > bucket.day);
        self.spent += u32::from(intended > self.day);
        let (tokens, spent) = (bucket.tokens, bucket.spent);
        // Allow one repair over budget, because a refill and an action may reach the warden in either order.
        if tokens < -1 {
            return Err(format!("{subject} was repaired {spent} times, more than its budget allows"));
        }
        let SubjectPolicy { budget, vendor, .. } = policy.subject(subject).ok_or("an unknown subject")?;
        if spent > budget.per_day {
            return Err(format!("{subject} was repaired {spent} times in a day, {} are allowed", budget.per_day));
        }
        if self.spent > policy.node_per_day {
            return Err(format!("{} repairs on the node in a day, {} are allowed", self.spent, policy.node_per_day));
        }
        let vendors: BTreeSet<_> = policy.subjects.values().filter_map(|other| other.vendor.as_ref()).collect();
        let share = (policy.node_per_day / u32::try_from(vendors.len()).unwrap_or(1)).max(1);
        let is_its = |name: &SubjectName| policy.subject(name).is_some_and(|other| other.vendor == *vendor);
        let taken: u32 = self.buckets.iter().filter(|(name, _)| is_its(name)).map(|(_, bucket)| bucket.spent).sum();
        if vendor.is_some() && taken > share {
            return Err(format!("{taken} repairs of {vendor:?} in a day, its share is {share}"));
        }
        Ok(())
    }

    /// Returns the last repair of `subject` to the budget, because systemd refused to carry it out.
    pub fn give_back(&mut self, policy: &Policy, subject: &SubjectName) {
        let (Some(bucket), Some(policy)) = (self.buckets.get_mut(subject), policy.subject(subject)) else { return };
        bucket.tokens = (bucket.tokens + 1).min(policy.budget.capacity.into());
        bucket.spent = bucket.spent.saturating_sub(1);
        self.spent = self.spent.saturating_sub(1);
    }

    /// Models `zeta-bft release`: resets the subject's daily repair count and leaves it budget for at least one repair.
    /// Releasing all subjects also resets the node's daily count. The warden does this only for held subjects. The
    /// checker cannot tell which are held, so it resets every released subject.
    pub fn release(&mut self, subject: Option<&SubjectName>, world: u64) {
        if subject.is_none() {
            (self.spent, self.day) = (0, world);
        }
        for (_, bucket) in self.buckets.iter_mut().filter(|(name, _)| subject.is_none_or(|subject| subject == *name)) {
            bucket.tokens = bucket.tokens.max(1);
            (bucket.spent, bucket.day) = (0, world);
        }
    }

    /// Adds budget tokens for the time that units were active. Call this whenever a unit changes.
    pub fn refill(&mut self, policy: &Policy, truth: &Truth<'_>) {
        for (subject, unit) in &truth.systemd.units {
            let Some(policy) = policy.subject(subject) else { continue };
            let bucket = self.buckets.entry(subject.clone()).or_default();
            if unit.active_from != bucket.period {
                bucket.period = unit.active_from;
                bucket.credited = 0;
            }
            let Some(from) = unit.active_from else { continue };
            let refill = u64::try_from(policy.budget.refill.as_nanos()).unwrap_or(u64::MAX).max(1);
            let earned = (truth.world - from) / refill;
            let more = i64::try_from(earned.saturating_sub(bucket.credited)).unwrap_or(i64::MAX);
            bucket.credited = bucket.credited.max(earned);
            bucket.tokens = bucket.tokens.saturating_add(more).min(policy.budget.capacity.into());
        }
    }
}
