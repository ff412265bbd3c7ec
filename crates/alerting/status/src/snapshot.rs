//! What the problem list needs of the protocol core and the log of outages.

use crate::problems::{Problem, boots, unchecked};
use crate::results::LastResults;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::codec::StatementCodec;
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::Warden;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_core::wire::v1::QuorumView;
use zeta_bft_outages::{Downtimes, OutageLog};

/// The warden's state at one moment. It borrows nothing, so that the list can be built in another task.
#[derive(Clone, Debug)]
pub struct CoreSnapshot {
    pub now: Timestamp,
    /// The result of [`crate::view_without_status`] for `state`.
    pub view: QuorumView,
    pub(crate) state: WardenView,
    pub facts: WardenFacts,
    pub downtimes: Downtimes,
    pub results: LastResults,
    /// The daily repair limits that are used up, by subject.
    pub(crate) daily_limits: BTreeMap<String, BudgetSpent>,
    /// The problems that need more of the core or the log than the other fields have.
    pub(crate) problems: Vec<Problem>,
}

impl CoreSnapshot {
    pub fn new(now: Timestamp, view: QuorumView, state: WardenView, facts: WardenFacts, log: &OutageLog) -> Self {
        Self {
            now,
            view,
            state,
            downtimes: log.downtimes(),
            results: LastResults::from_record(log.record()),
            daily_limits: BTreeMap::new(),
            problems: Vec::from_iter(boots::unclean_boot_problem(log.record(), now)),
            facts,
        }
    }

    /// Adds what neither the view nor the facts have: the daily limits, and the subjects that nothing checks.
    #[must_use]
    pub fn with_details_of<C: StatementCodec>(mut self, core: &Warden<C>) -> Self {
        let daily = core.spent_budgets().filter(|(_, spent)| !matches!(spent, BudgetSpent::Subject { .. }));
        self.daily_limits = daily.map(|(name, spent)| (name.to_string(), spent)).collect();
        self.problems
            .extend(core.unchecked_subjects().filter_map(|(name, parts)| unchecked::unchecked_problem(name, parts)));
        self
    }
}
