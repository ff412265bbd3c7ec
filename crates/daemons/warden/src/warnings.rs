//! Adds the agents' warnings to the problem list. Warnings never reach the protocol core, so they cause no vote or
//! repair.

use super::settings::WardenSettings;
use crate::pager_link::Pager;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_status::tracker::ProblemTracker;
use zeta_bft_status::warnings::{self, WarningReports};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval if no subject is probed. Only warnings about the rest of the node remain then, which are less urgent.
const POLL_WITHOUT_PROBES: Duration = Duration::from_secs(12);

/// Reads the agents' warnings periodically, and passes them to the problem list and the pager.
pub(super) async fn watch(settings: Arc<WardenSettings>, roster: Arc<Roster>, pager: Pager, tracker: ProblemTracker) {
    let subjects = settings.policy.subjects.iter();
    let probed = subjects.filter(|(_, subject)| matches!(subject.kind, SubjectKind::K3s | SubjectKind::Unit));
    let probed: Vec<_> = probed.map(|(name, _)| name).collect();

    let mut alarm = Alarm::new();
    loop {
        let mut problems = Vec::new();
        let mut reports_by_subject = BTreeMap::new();
        for subject in &probed {
            let reports = WarningReports::read(&settings.paths, &roster, subject);
            problems.extend(
                reports
                    .agreed_warnings()
                    .into_iter()
                    .map(|(cause, warning)| warnings::warning_problem(&warning, cause, subject)),
            );
            reports_by_subject.insert(subject.to_string(), reports);
        }

        let node_reports = WarningReports::read_for_node(&settings.paths, &roster);
        tracker.set_warnings(problems);
        tracker.set_node_warnings(node_reports.agreed_warnings());
        reports_by_subject.insert(WarningReports::NODE.to_owned(), node_reports);
        pager.warnings.send_replace(Some(reports_by_subject));

        alarm.sleep_until_multiple(if probed.is_empty() { POLL_WITHOUT_PROBES } else { POLL_INTERVAL }).await;
    }
}
