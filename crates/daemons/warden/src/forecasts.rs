//! Reads what the agents plan for a failing k3s. That completes the published facts, and causes no vote or repair.

use std::collections::BTreeMap;
use zeta_bft_core::protocol::forecast::Forecast;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::Warden;
use zeta_bft_core::protocol::warden::facts::Facts;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::warnings::Reports;

pub(super) struct Forecasts {
    paths: Paths,
    latest: BTreeMap<SubjectName, Forecast>,
}

impl Forecasts {
    pub(super) const fn new(paths: Paths) -> Self {
        Self { paths, latest: BTreeMap::new() }
    }

    pub(super) const fn latest(&self) -> &BTreeMap<SubjectName, Forecast> {
        &self.latest
    }

    /// The facts for the alerter. The forecasts are read for them, because a page must not overtake its plan.
    pub(super) fn fresh_facts(&mut self, core: &Warden<Proto>, roster: &Roster) -> Facts {
        let facts = core.facts();
        let failing = facts.subjects.iter().filter(|it| it.kind == SubjectKind::K3s && !it.health.is_up());
        self.latest =
            failing.map(|it| (it.name.clone(), Reports::read(&self.paths, roster, &it.name).forecast())).collect();

        if self.latest.is_empty() { facts } else { core.facts_with(&self.latest) }
    }
}
