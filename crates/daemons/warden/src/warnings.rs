//! Adds the agents' warnings to the problem list. Warnings never reach the protocol core, so they cause no vote or
//! repair.

use super::settings::Settings;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_paging::pager::Pager;
use zeta_bft_status::tracker::Tracker;
use zeta_bft_status::warnings::{self, Reports};

const POLL: Duration = Duration::from_secs(5);

pub(super) async fn watch(settings: Arc<Settings>, roster: Arc<Roster>, pager: Pager, tracker: Tracker) {
    let subjects = settings.policy.subjects.iter();
    let probed = subjects.filter(|(_, subject)| matches!(subject.kind, SubjectKind::K3s | SubjectKind::Unit));
    let probed: Vec<_> = probed.map(|(name, _)| name).collect();

    loop {
        let mut problems = Vec::new();
        let mut all = BTreeMap::new();
        for subject in &probed {
            let reports = Reports::read(&settings.paths, &roster, subject);
            problems.extend(
                reports.agreed().into_iter().map(|(cause, warning)| warnings::problem(&warning, cause, subject)),
            );
            all.insert(subject.to_string(), reports);
        }
        tracker.set_warnings(problems);
        pager.set_warnings(all);

        if probed.is_empty() {
            return;
        }
        tokio::time::sleep(POLL).await;
    }
}
