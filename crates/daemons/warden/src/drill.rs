//! Drill mode is for rehearsing failures. In that mode, this module refills the repair budgets and shortens the
//! cool-downs that the warden has read back from its journal.

use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::record::LedgerEntry;

/// In drill mode, refills each drill budget and caps each cool-down at the policy's maximum. Otherwise does nothing.
pub(super) fn relax_limits(ledgers: &mut [LedgerEntry], policy: &Policy) {
    if !policy.drill {
        return;
    }

    for entry in ledgers {
        let subject = entry.subject.as_ref().and_then(|name| policy.subject(name));
        if subject.is_some_and(|subject| subject.budget == Policy::DRILL_BUDGET) {
            entry.tokens = Policy::DRILL_BUDGET.capacity;
        }
        entry.cool_down = entry.cool_down.min(policy.timing.cool_down_max);
    }
}
