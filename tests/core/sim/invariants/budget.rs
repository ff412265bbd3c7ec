//! Checks that repairs stay within their budgets (rule S6 in docs/protocol.md), judging by the simulated systemd's
//! state. It keeps a token bucket per subject and a repair count for the node. An action uses up budget even if its
//! result is unknown, but not if systemd refused it.

use super::{SECOND, Truth};
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::record::LedgerEntry;
use zeta_bft_core::protocol::types::{SubjectName, WardenInstance};

const DAY: u64 = 24 * 3600 * SECOND;
const PER_DAY_WITH_RETRIES: u32 = 320;
const MIN_RETRY_INTERVAL: u64 = 60 * SECOND;

/// The repairs that count towards one daily limit.
#[derive(Clone, Default)]
struct DailyCount {
    /// The last release. Earlier repairs do not count.
    released: u64,
    repairs: Vec<u64>,
}

impl DailyCount {
    fn release(&mut self, at: u64) {
        self.released = at;
        self.repairs.clear();
    }

    fn add(&mut self, at: u64) {
        if at > self.released {
            self.repairs.push(at);
        }
    }

    /// Whether the repairs can be split into days of at least 24 hours, each with at most `limit` of them. A day is a
    /// fixed window, so 24 hours that span two days may hold twice the limit.
    fn fits(&self, limit: u32) -> bool {
        let mut earliest_start = 0;
        self.repairs.chunks(limit as usize).all(|day| {
            let has_started = day[0] >= earliest_start;
            earliest_start = (earliest_start + DAY).max(day[0]);
            has_started
        })
    }

    /// The count of the day that includes `at`, or zero after the first day, when a new one may just have begun.
    fn at_least(&self, at: u64) -> usize {
        if at < DAY { self.repairs.len() } else { 0 }
    }
}

#[derive(Clone, Default)]
struct Bucket {
    tokens: i64,
    /// A hard cap refills only while the unit is active, and pays for retries.
    is_hard_cap: bool,
    daily: DailyCount,
    daily_retries: DailyCount,
    /// The steps that this ladder has moved past.
    failed: u32,
    /// Those of earlier ladders, which any other budget than a hard cap gets back.
    refunds: u32,
    /// How many repairs have been added back to the budget since `period` began.
    credited: u64,
    period: Option<u64>,
    retries: Vec<u64>,
    /// The last retry that used the last fifth of the node's daily repairs.
    from_reserve: Option<Charge>,
    last: Charge,
}

/// One repair, as the budgets see it.
#[derive(Clone, Copy, Default)]
pub struct Charge {
    /// When the repair's INTENT record was written.
    pub at: u64,
    pub is_retry: bool,
    /// The copy of a damaged datastore costs nothing.
    pub is_free: bool,
    pub warden: WardenInstance,
}

impl Bucket {
    fn pays_for(&self, charge: Charge) -> bool {
        self.is_hard_cap || !charge.is_retry
    }
}

/// The budgets of all subjects and of the node.
pub struct Budget {
    buckets: BTreeMap<SubjectName, Bucket>,
    node: DailyCount,
    has_node_limit: bool,
}

impl Budget {
    pub fn new(policy: &Policy, are_defaults: bool) -> Self {
        let bucket = |subject: &SubjectPolicy| Bucket {
            tokens: subject.budget.capacity.into(),
            is_hard_cap: !are_defaults || subject.kind == SubjectKind::K3s,
            ..Bucket::default()
        };
        let buckets = policy.subjects.iter().map(|(name, subject)| (name.clone(), bucket(subject))).collect();
        Self { buckets, node: DailyCount::default(), has_node_limit: !are_defaults }
    }

    pub fn follow_ladder(&mut self, entry: &LedgerEntry) {
        let Some(bucket) = entry.subject.as_ref().and_then(|name| self.buckets.get_mut(name)) else { return };
        if entry.tried == 0 && !bucket.is_hard_cap {
            bucket.refunds += bucket.failed;
        }
        bucket.failed = (0..entry.rung.0.min(u32::BITS)).map(|step| entry.tried >> step & 1).sum();
    }

    /// Charges one repair to the budgets, or returns an error that names the exceeded limit.
    pub fn spend(
        &mut self,
        policy: &Policy,
        subject: &SubjectName,
        charge: Charge,
        truth: &Truth<'_>,
    ) -> Result<(), String> {
        self.refill(policy, truth);
        let SubjectPolicy { budget, .. } = policy.subject(subject).ok_or("an unknown subject")?;

        let bucket = self.buckets.entry(subject.clone()).or_default();
        bucket.last = charge;
        if charge.is_free {
            return Ok(());
        }
        bucket.tokens -= i64::from(bucket.pays_for(charge));
        bucket.retries.extend(charge.is_retry.then_some(charge.at));
        if bucket.pays_for(charge) {
            bucket.daily.add(charge.at);
        } else {
            bucket.daily_retries.add(charge.at);
        }
        if bucket.tokens < 0 && bucket.refunds > 0 {
            bucket.refunds -= 1;
            bucket.tokens += 1;
        }
        self.node.add(charge.at);

        // Allow one repair over budget, because a refill and an action may reach the warden in either order.
        if bucket.tokens < -1 {
            return Err(format!("{subject} was repaired more often than its budget allows"));
        }
        if !bucket.daily.fits(budget.per_day) {
            return Err(format!("{subject} was repaired more than {} times in a day", budget.per_day));
        }
        if matches!(bucket.retries[..], [.., earlier, later] if later < earlier + MIN_RETRY_INTERVAL) {
            return Err(format!("{subject} was retried twice within a minute"));
        }
        if !bucket.daily_retries.fits(budget.per_day.max(PER_DAY_WITH_RETRIES)) {
            return Err(format!("{subject} was retried more than {PER_DAY_WITH_RETRIES} times in a day"));
        }
        let Some(limit) = policy.node_per_day.filter(|_| self.has_node_limit) else { return Ok(()) };
        self.check_node(limit, subject, charge)?;
        self.check_vendor(policy, limit, subject, charge)
    }

    fn check_node(&mut self, limit: u32, subject: &SubjectName, charge: Charge) -> Result<(), String> {
        if !self.node.fits(limit) {
            return Err(format!("more than {limit} repairs on the node in a day"));
        }
        if charge.is_retry && self.node.at_least(charge.at) > (limit - limit / 5) as usize {
            let earlier = self.buckets.entry(subject.clone()).or_default().from_reserve.replace(charge);
            if earlier.is_some_and(|earlier| earlier.warden == charge.warden) {
                return Err(format!(
                    "two retries of {subject} used the last fifth of the node's {limit} daily repairs"
                ));
            }
        }
        Ok(())
    }

    fn check_vendor(&self, policy: &Policy, limit: u32, subject: &SubjectName, charge: Charge) -> Result<(), String> {
        let Some(vendor) = &policy.subjects[subject].vendor else { return Ok(()) };
        let vendors: BTreeSet<_> = policy.subjects.values().filter_map(|other| other.vendor.as_ref()).collect();
        let share = (limit / u32::try_from(vendors.len()).unwrap_or(1)).max(1);

        let of_vendor = self.buckets.iter().filter(|(name, _)| policy.subjects[*name].vendor.as_ref() == Some(vendor));
        let taken: usize = of_vendor.map(|(_, bucket)| bucket.daily.at_least(charge.at)).sum();
        if taken > share as usize || !self.buckets[subject].daily.fits(share) {
            return Err(format!("{vendor} had more than its share of {share} repairs in a day"));
        }
        Ok(())
    }

    /// Returns the last repair of `subject` to the budget, because systemd refused to carry it out.
    pub fn give_back(&mut self, policy: &Policy, subject: &SubjectName) {
        let (Some(bucket), Some(policy)) = (self.buckets.get_mut(subject), policy.subject(subject)) else { return };
        let charge = bucket.last;
        if charge.is_free {
            return;
        }
        bucket.from_reserve.take_if(|taken| taken.at == charge.at);
        bucket.tokens = (bucket.tokens + i64::from(bucket.pays_for(charge))).min(policy.budget.capacity.into());

        for times in
            [&mut bucket.daily.repairs, &mut bucket.daily_retries.repairs, &mut bucket.retries, &mut self.node.repairs]
        {
            if let Some(place) = times.iter().position(|at| *at == charge.at) {
                times.remove(place);
            }
        }
    }

    /// Models `zeta-bft release`: resets the subject's daily repair count and leaves it budget for at least one repair.
    /// Releasing all subjects also resets the node's daily count. The warden does this only for held subjects. The
    /// checker cannot tell which are held, so it resets every released subject.
    pub fn release(&mut self, subject: Option<&SubjectName>, world: u64) {
        if subject.is_none() {
            self.node.release(world);
        }
        for (_, bucket) in self.buckets.iter_mut().filter(|(name, _)| subject.is_none_or(|subject| subject == *name)) {
            bucket.tokens = bucket.tokens.max(1);
            bucket.daily.release(world);
            bucket.daily_retries.release(world);
        }
    }

    /// Adds the budget tokens that time has earned. Call this whenever a unit changes.
    pub fn refill(&mut self, policy: &Policy, truth: &Truth<'_>) {
        for (subject, unit) in &truth.systemd.units {
            let Some(policy) = policy.subject(subject) else { continue };
            let bucket = self.buckets.entry(subject.clone()).or_default();
            let period = if bucket.is_hard_cap { unit.active_from } else { Some(0) };
            if period != bucket.period {
                bucket.period = period;
                bucket.credited = 0;
            }
            let Some(from) = period else { continue };
            let refill = u64::try_from(policy.budget.refill.as_nanos()).unwrap_or(u64::MAX).max(1);
            let earned = (truth.world - from) / refill;
            let more = i64::try_from(earned.saturating_sub(bucket.credited)).unwrap_or(i64::MAX);
            bucket.credited = bucket.credited.max(earned);
            bucket.tokens = bucket.tokens.saturating_add(more).min(policy.budget.capacity.into());
        }
    }
}

#[test]
fn a_daily_limit_allows_a_second_burst_only_on_another_day() {
    let fits =
        |hours: &[u64]| DailyCount { released: 0, repairs: hours.iter().map(|hour| hour * DAY / 24).collect() }.fits(2);
    assert!(fits(&[22, 23, 24, 25, 48]));
    assert!(!fits(&[1, 2, 23]));
    assert!(!fits(&[70, 71, 72, 73, 74]));
}
