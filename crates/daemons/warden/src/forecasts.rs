//! Reads the agents' forecasts, which say what they plan to do about a failing k3s. Forecasts are added to the facts
//! that the warden publishes, and cause no vote or repair.

use std::collections::BTreeMap;
use zeta_bft_core::protocol::forecast::RestartForecast;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::Warden;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::warnings::WarningReports;

/// The agents' latest forecast for each failing k3s subject.
pub(super) struct K3sForecasts {
    paths: Paths,
    latest: BTreeMap<SubjectName, RestartForecast>,
}

impl K3sForecasts {
    pub(super) const fn new(paths: Paths) -> Self {
        Self { paths, latest: BTreeMap::new() }
    }

    pub(super) const fn latest(&self) -> &BTreeMap<SubjectName, RestartForecast> {
        &self.latest
    }

    /// Rereads the forecasts, and returns the core's facts with them for the alerter. With an older forecast, a page
    /// could be sent before its repair plan is known.
    pub(super) fn reload_and_build_facts(&mut self, core: &Warden<Proto>, roster: &Roster) -> WardenFacts {
        let facts = core.facts();
        let failing =
            facts.subjects.iter().filter(|subject| subject.kind == SubjectKind::K3s && !subject.health.is_up());
        self.latest = failing
            .map(|k3s| (k3s.name.clone(), WarningReports::read(&self.paths, roster, &k3s.name).forecast()))
            .collect();

        if self.latest.is_empty() { facts } else { core.facts_with_forecasts(&self.latest) }
    }
}
