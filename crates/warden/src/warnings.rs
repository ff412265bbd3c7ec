//! Lists the agents' warnings about a k3s node, and pages the operator about them. Warnings never reach the protocol
//! core, so they cause no vote or repair.

use super::pager::{Event, Pager};
use super::settings::Settings;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_host::clock;
use zeta_bft_status::tracker::Tracker;
use zeta_bft_status::warnings::Reports;

const POLL: Duration = Duration::from_secs(5);
/// How many times `watch` polls before it exits, if no k3s subject is configured. It cannot exit at once: k3s may just
/// have been removed from the configuration, and its open pages must still be resolved.
const POLLS_WITHOUT_K3S: usize = 6;

pub(super) async fn watch(settings: Arc<Settings>, roster: Arc<Roster>, pager: Pager, tracker: Tracker) {
    let subjects = settings
        .policy
        .subjects
        .iter()
        .filter(|(_, subject)| matches!(subject.kind, SubjectKind::K3s | SubjectKind::Unit));
    let subjects: Vec<_> = subjects.map(|(name, _)| name).collect();
    for round in 0..if subjects.is_empty() { POLLS_WITHOUT_K3S } else { usize::MAX } {
        let (mut problems, mut all) = (Vec::new(), Vec::new());
        for subject in &subjects {
            let reports = Reports::read(&settings.paths, &roster, subject, clock::now());
            problems.extend(reports.agreed().into_iter().map(|(cause, warning)| warning.problem(cause, subject)));
            all.push(reports);
        }
        tracker.set_warnings(problems);
        // Send nothing on the first poll. The pager is still loading the previous warden's open pages, so it would
        // treat these warnings as new and page again.
        if round > 0 {
            pager.send(Event::Warnings(all));
        }
        tokio::time::sleep(POLL).await;
    }
}
