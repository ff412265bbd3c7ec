//! The fleet's problems, for `zeta-bft status` and the status page.

use crate::connection::FleetConnection;
use crate::members::{ALARM_ADVICE, JOIN_ADVICE, RESTRICTED_ADVICE, RESTRICTED_WARNING};
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::view::{FleetView, NodeView};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_status::problems::fleet::{BREAKER_ADVICE, SILENT_NODE_ADVICE, SLOT_ADVICE, UNREACHABLE_ADVICE};
use zeta_bft_status::problems::{Problem, Severity};
use zeta_bft_untrusted as untrusted;

/// One problem of the fleet, with the operator's next step.
#[derive(Debug)]
pub struct FleetProblem {
    pub problem: Problem,
    /// The kind under which the warden also reports this problem, if it does. Used to avoid showing the problem twice.
    pub warden_problem_kind: Option<Cause>,
}

/// Reads the fleet's problems; empty if the fleet is healthy. An error says why the fleet could not be checked.
pub async fn read_problems(
    paths: &FleetPaths,
    settings: FleetSettings,
    limit: Duration,
) -> Result<Vec<FleetProblem>, String> {
    let mut fleet = FleetConnection::open(paths, settings)
        .map_err(|_| "the fleet was not checked; run `zeta-bft fleet` as root")?;
    let why = match tokio::time::timeout(limit, FleetView::read(&mut fleet)).await {
        Ok(Ok(view)) => return Ok(list_problems(&view, fleet.settings.node.as_str())),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", limit.as_secs()),
    };
    let problem = fleet_notice(&format!("the fleet's etcd cannot be used: {why}"), UNREACHABLE_ADVICE);
    Ok(vec![FleetProblem { problem, warden_problem_kind: Some(Cause::Fleet) }])
}

fn fleet_notice(text: &str, next_step: &str) -> Problem {
    Problem::new(Cause::Fleet, Severity::Notice, untrusted::safe_line(text), next_step)
}

/// Lists the problems that `view` shows: those of etcd, the circuit breaker, the hold, held slots and unhealthy nodes.
fn list_problems(view: &FleetView, own_node: &str) -> Vec<FleetProblem> {
    let mut problems = Vec::new();
    let mut add = |text: String, since: Option<&String>, next_step, listed_as| {
        let problem = fleet_notice(&text, next_step).with_start(since.and_then(|at| parse_unix_ms(at)));
        problems.push(FleetProblem { problem, warden_problem_kind: listed_as });
    };

    for alarm in view.etcd.active_alarms() {
        add(alarm.describe(), None, ALARM_ADVICE.as_str(), Some(Cause::Fleet));
    }
    for member in view.etcd.down_members() {
        let listed_as = (member.label() == own_node).then_some(Cause::Fleet);
        add(member.describe(), None, member.advice(), listed_as);
    }
    if view.etcd.is_restricted {
        add(RESTRICTED_WARNING.to_owned(), None, RESTRICTED_ADVICE, None);
    }

    if let Some(breaker) = &view.breaker {
        let text = format!("the fleet's circuit breaker has tripped: {}", breaker.reason);
        add(text, Some(&breaker.since), BREAKER_ADVICE, Some(Cause::Fleet));
    }
    if let Some(hold) = &view.hold {
        let text = format!("the fleet is on hold, set on {}: {}", hold.by, hold.reason);
        add(text, Some(&hold.since), "When the work is done, run `zeta-bft fleet release`.", Some(Cause::Hold));
    }
    for slot in &view.slots {
        let node = slot.node.as_deref().unwrap_or("an unreadable claim");
        add(format!("fleet slot {} is held by {node}", slot.slot), slot.since.as_ref(), SLOT_ADVICE, None);
    }

    // List this node only if its status is stale: `status` already shows its health directly.
    let nodes = view.nodes.iter().filter(|node| node.enrolled && !node.is_healthy());
    let nodes = nodes.filter(|node| node.node != own_node || node.stale);
    let mut by_advice = BTreeMap::<_, Vec<_>>::new();
    for node in nodes {
        let state = if node.never_reported { "not joined yet" } else { node.health };
        by_advice.entry(advice_for_node(node)).or_default().push(format!("{} ({state})", node.node));
    }

    for (next_step, nodes) in by_advice {
        add(format!("fleet nodes that are not healthy ({}): {}", nodes.len(), nodes.join(", ")), None, next_step, None);
    }
    problems
}

/// Names the other nodes that have stopped reporting. They cannot say so on their own status pages.
pub(crate) fn silent_nodes_warning(view: &FleetView, own_node: &str) -> Option<String> {
    let is_silent = |node: &&NodeView| node.enrolled && node.stale && !node.never_reported && node.node != own_node;
    let names: Vec<_> = view.nodes.iter().filter(is_silent).map(|node| node.node.as_str()).collect();
    if names.is_empty() {
        return None;
    }

    let verb = if names.len() == 1 { "has" } else { "have" };
    Some(format!("In the fleet, {} {verb} stopped reporting.", names.join(", ")))
}

fn advice_for_node(node: &NodeView) -> &'static str {
    if node.never_reported {
        JOIN_ADVICE
    } else if !node.verified {
        "Compare `zeta-bft fleet key` there with the enrolled key, or join that node again with its current bundle."
    } else if node.stale {
        SILENT_NODE_ADVICE
    } else {
        "Run `zeta-bft status` there."
    }
}
