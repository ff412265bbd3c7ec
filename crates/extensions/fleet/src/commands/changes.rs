//! The commands that change a running fleet: add, retire, replace and renew. They run on the machine that has the
//! directory written by `fleet init`.

use super::CONFIRM_PAUSE;
use crate::abbreviate_names;
use crate::admin::change::{self, AppliedChange, ChangeError};
use crate::admin::plan::FleetChange;
use crate::admin::{SetupError, bundle};
use crate::connection::etcd_failure;
use crate::etcd::EtcdError;
use crate::slot::SlotGroup;
use crate::status::FleetNodeStatus;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::tls::issue::LEAF_LIFE;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_untrusted as untrusted;

/// The extra time that a node gets to confirm a change. The whole wait is this plus twice the interval at which the
/// node publishes its status.
const CONFIRM_SLACK: Duration = Duration::from_secs(10);

/// Applies `change`, waits for the nodes to confirm it, and prints what the operator has to do next.
pub async fn run(directory: &Path, change: &FleetChange, unlock: bool) -> Result<ExitCode, Failure> {
    let renewed_until =
        if *change == FleetChange::Renew { Some((clock::since_unix_epoch() + LEAF_LIFE).as_secs()) } else { None };
    let mut done = change::apply(directory, change, unlock).await.map_err(change_failure)?;
    print_summary(&done, change);

    let confirmed = await_confirmations(&mut done, directory, renewed_until).await;
    print_next_steps(&done, directory);
    let confirmed = confirmed
        .map_err(|error| Failure::new(format!("the change is made, but the confirmations cannot be read: {error}")))?;
    Ok(if confirmed && done.still_held_slots.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Converts the error of a fleet change into a command's failure, with a hint if there is one. Invalid arguments give
/// exit code 2.
pub(super) fn change_failure(error: ChangeError) -> Failure {
    match error {
        ChangeError::Setup(error @ SetupError::Invalid(_)) => Failure::new(error).code(2),
        ChangeError::Setup(error) => Failure::new(error),
        ChangeError::Etcd(error) => etcd_failure(error),
        ChangeError::Refused { ref hint, .. } => Failure::new(error.to_string()).hint(hint),
        ChangeError::Interrupted(_) => Failure::new(error).hint("run the same command again"),
    }
}

fn print_summary(done: &AppliedChange, change: &FleetChange) {
    let plan = &done.steps.plan;
    let what = match change {
        FleetChange::Add { node, .. } => format!("added {node}"),
        FleetChange::Retire { node } => format!("retired {node}"),
        FleetChange::Replace { node, .. } => format!("replaced {node}"),
        FleetChange::Renew => "renewed the certificates for one year".to_owned(),
    };
    say!("{what}; the fleet has {} nodes and {} etcd members", plan.nodes.len(), plan.members.len());
    for held in &done.freed_slots {
        say!("unlocked: {}", untrusted::safe_line(&held.describe(clock::unix_ms())));
    }
}

/// Prints what the operator still has to do after a change: free held slots, add an etcd member, or join the new node.
fn print_next_steps(done: &AppliedChange, directory: &Path) {
    let steps = &done.steps;
    let shown = directory.display();
    for held in &done.still_held_slots {
        let text = untrusted::safe_line(&held.describe(clock::unix_ms()));
        say!("{text}; check that node, then run `zeta-bft fleet unlock {} --reason ...` on another", held.slot);
    }
    if steps.removed_member_host.is_some() && steps.plan.members.len() == 2 {
        say!(
            "etcd now stops if one more member fails; add one with `zeta-bft fleet add {shown} NAME --server --member ADDRESS`"
        );
    }

    let Some(node) = &steps.joining_node else { return };
    let bundle = bundle::bundle_directory(directory, node);
    say!("next: copy {} to {node} and run there: zeta-bft fleet join --delete {node}", bundle.display());
    say!("--delete removes that copy once the node has joined; keep the original");
    if steps.added_member.is_some() {
        say!("it needs etcd: {}", current_platform().install_etcd_advice());
    }
    if steps.plan.nodes.get(node) == Some(&SlotGroup::Server) {
        say!("until {node} reports, it counts as a server that is down, which can hold up the restarts of the others");
    }
}

/// How far a node has got in applying a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NodeProgress {
    Confirmed,
    Behind,
    Silent,
    /// The node has the new node list, but still has an old certificate.
    OldCertificate,
}

/// Waits a limited time for the live nodes to apply the change, and prints the nodes that have not. Returns true if
/// every node has applied it, not counting a node that has yet to join.
///
/// After a renewal, `renewed_until` is the Unix time in seconds until which each node's certificates must be valid.
async fn await_confirmations(
    done: &mut AppliedChange,
    directory: &Path,
    renewed_until: Option<u64>,
) -> Result<bool, EtcdError> {
    let AppliedChange { steps, enrolment, store, .. } = done;
    let started = clock::now();
    let nodes = loop {
        let others = enrolment.0.keys().filter(|node| Some(*node) != steps.joining_node.as_ref());
        let mut nodes: BTreeMap<String, NodeProgress> =
            others.map(|node| (node.clone(), NodeProgress::Silent)).collect();
        let mut keep_waiting = false;

        let visit = |node: &str, value: &[u8]| {
            let status = FleetNodeStatus::verify(value, &steps.plan.cluster, node, enrolment).ok();
            let Some((progress, status)) = nodes.get_mut(node).zip(status) else { return };
            let applied = FleetNodeStatus::parse_applied_unverified(value).unwrap_or_default();
            *progress = if applied.list_serial < steps.plan.serial {
                if status.is_stale(clock::unix_ms()) { NodeProgress::Silent } else { NodeProgress::Behind }
            } else if applied.certificates_end < renewed_until {
                NodeProgress::OldCertificate
            } else {
                NodeProgress::Confirmed
            };
            let limit = Duration::from_millis(status.interval_ms) * 2 + CONFIRM_SLACK;
            keep_waiting |= *progress == NodeProgress::Behind && clock::now().saturating_since(started) < limit;
        };

        store.for_each_status(visit).await?;
        if !keep_waiting {
            break nodes;
        }
        tokio::time::sleep(CONFIRM_PAUSE).await;
    };

    let nodes_with = |wanted: NodeProgress| -> Vec<&String> {
        nodes.iter().filter(|(_, progress)| **progress == wanted).map(|(node, _)| node).collect()
    };
    let confirmed = nodes_with(NodeProgress::Confirmed).len();
    say!("{confirmed} of {} nodes have confirmed", nodes.len());

    let join = format!("run `zeta-bft fleet join` there with a new copy of {}", directory.join("nodes/NAME").display());
    for (progress, text) in [
        (NodeProgress::Behind, "not confirmed; check `journalctl -u zeta-bft-fleet` there".to_owned()),
        (NodeProgress::Silent, "silent; a node follows as soon as it reaches etcd".to_owned()),
        (NodeProgress::OldCertificate, format!("a certificate that etcd cannot deliver is not renewed; {join}")),
    ] {
        let names = nodes_with(progress);
        if !names.is_empty() {
            say!("{}: {text}", abbreviate_names(names));
        }
    }
    Ok(confirmed == nodes.len())
}
