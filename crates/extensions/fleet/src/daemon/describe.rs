//! Converts the warden's report into the status that this node publishes in etcd.

use super::link::WardenPoll;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::status::{FleetNodeStatus, K3sStatus, NodeHealth, PostStaffing, RepairSummary};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_host::clock;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_status::health::Health;
use zeta_bft_untrusted as untrusted;

/// Builds the node's unsigned status. Updates `failing_since_ms`, the start of the current k3s failure, which the
/// caller must keep between calls.
pub(super) fn node_status(
    paths: &FleetPaths,
    settings: &FleetSettings,
    mode: Mode,
    poll: &WardenPoll,
    restarting: bool,
    failing_since_ms: &mut Option<u64>,
) -> FleetNodeStatus {
    let at_ms = clock::unix_ms();
    let view = poll.view.as_ref().ok();
    let k3s = settings.k3s.as_ref().map(|(name, group)| {
        let subject = view.and_then(|view| view.subjects.iter().find(|subject| subject.name == name.as_str()));
        let assessment = subject.map(zeta_bft_core::wire::v1::SubjectView::assessment);
        let health = assessment.map_or(Health::Unknown, |assessment| assessment.health);
        let certificate_expires =
            assessment.is_some_and(|assessment| assessment.reason == Some(Reason::CertificateEnds));
        // A k3s whose only fault is a certificate that will soon expire still serves.
        let serving = health == Health::Ok || certificate_expires;
        let failing = !serving && matches!(health, Health::Failing | Health::Blocked);
        if serving {
            *failing_since_ms = None;
        }

        K3sStatus {
            group: *group,
            health: health.as_str().to_owned(),
            running: subject.is_some_and(|subject| subject.pid.is_some()),
            serving,
            failing_since_ms: failing.then(|| *failing_since_ms.get_or_insert(at_ms)),
            restarting,
            waiting_for_slot: poll.wants_slot(),
        }
    });

    let staffing =
        (settings.post_count > 0).then(|| zeta_bft_posts::status::read_summary(&paths.0, settings.post_count));
    let (health, note) = node_health(poll);
    FleetNodeStatus {
        cluster: settings.cluster.to_string(),
        node: settings.node.to_string(),
        at_ms,
        interval_ms: u64::try_from(settings.status_interval.as_millis()).unwrap_or(u64::MAX),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        health,
        mode: view.map_or(mode.as_str(), |view| &view.mode).to_owned(),
        posts: staffing.map(|staffing| PostStaffing { staffed: staffing.staffed, count: settings.post_count }),
        k3s,
        last_repair: view.and_then(last_repair),
        hold_serial: poll.hold_serial,
        down_member: None,
        note: note.as_deref().map(untrusted::safe_line),
    }
}

/// The node's health according to its warden, and a note that explains it if the node is not healthy.
fn node_health(poll: &WardenPoll) -> (NodeHealth, Option<String>) {
    let view = match &poll.view {
        Ok(view) => view,
        Err(why) => return (NodeHealth::Lost, Some(format!("the warden does not answer: {why}"))),
    };
    let health = NodeHealth::from_word(&view.status).unwrap_or(NodeHealth::Lost);
    match &poll.gate {
        Ok(_) if health == NodeHealth::Healthy => (health, None),
        Ok(_) => (health, view.notes.first().cloned()),
        Err(why) => {
            let note = format!("the warden takes no fleet reports (restart it if [fleet] is new): {why}");
            (health.max(NodeHealth::Degraded), Some(note))
        }
    }
}

/// The most recent repair action on any of the node's subjects.
fn last_repair(view: &QuorumView) -> Option<RepairSummary> {
    let actions = view.subjects.iter().filter_map(|subject| Some((subject, subject.last_action.as_ref()?)));
    let (subject, action) = actions.max_by_key(|(_, action)| action.at.parse::<jiff::Timestamp>().ok())?;
    let subject = subject.name.clone();
    let outcome = action.outcome.to_string();
    let at = action.at.clone();
    Some(RepairSummary { subject, action: action.action.clone(), outcome, at })
}
