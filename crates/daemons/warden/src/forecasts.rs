//! Reads the agents' forecasts, which say what they plan to do about a failing k3s. Forecasts are added to the facts
//! that the warden publishes, and cause no vote or repair.

use std::collections::BTreeMap;
use zeta_bft_core::protocol::forecast::RestartForecast;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::warnings::WarningReports;

pub(super) type Forecasts = BTreeMap<SubjectName, RestartForecast>;

/// The agents' latest forecast for each failing k3s subject.
pub(super) fn read(paths: &Paths, roster: &Roster, facts: &WardenFacts) -> Forecasts {
    let failing = facts.subjects.iter().filter(|subject| subject.kind == SubjectKind::K3s && !subject.health.is_up());
    failing.map(|k3s| (k3s.name.clone(), WarningReports::read(paths, roster, &k3s.name).forecast())).collect()
}
