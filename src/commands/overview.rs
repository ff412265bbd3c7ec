//! Gets the committee's status for `status` and `quorum`: from the warden, or else from an agent.

use super::ask::{ask_overview, ask_quorum};
use std::collections::BTreeSet;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::tls::KeyHolder;
use zeta_bft_net::v1::{QuorumRequest, QuorumView};
use zeta_bft_status::OverallStatus;
use zeta_bft_status::overview::NodeOverview;

/// Asks this node's warden for the committee's status. If the warden does not answer, uses the first agent that does,
/// marks the result as unverified, and returns that agent too.
pub(super) async fn ask_warden_or_local_agent(
    paths: &Paths,
    request: &QuorumRequest,
) -> Result<(NodeOverview, Option<KeyHolder>), Failure> {
    let silence = match ask_overview(paths, request.clone()).await {
        Ok(overview) => return Ok((overview, None)),
        Err(silence) if silence.is_refusal() => return Err(silence.into_failure()),
        Err(silence) => silence,
    };

    let mut silent_agent_notes = Vec::new();
    for persona in local_agents(paths) {
        let agent = KeyHolder::Agent(persona.clone());
        match ask_quorum(&paths.agent_socket(&persona), request.clone()).await {
            Ok(view) => {
                let mut overview = unverified_overview(&agent, view);
                let notes = &mut overview.view.notes;
                notes.insert(0, format!("the warden does not answer ({silence}); nothing is being repaired"));
                notes.extend(silent_agent_notes);
                return Ok((overview, Some(agent)));
            }
            Err(why) => silent_agent_notes.push(format!("{agent} does not answer either: {why}")),
        }
    }
    Err(silence.into_failure())
}

/// Prepares a status that came from one agent instead of the warden: marks it as unverified, and adds a note that names
/// the agent. The name comes from the agent's TLS key or socket path, because its reply could claim any name. The
/// result has no problem list, because only the warden is trusted to report problems.
pub(super) fn unverified_overview(agent: &KeyHolder, mut view: QuorumView) -> NodeOverview {
    view.verified = false;
    view.problem_list = None;
    view.notes.insert(0, format!("unverified: this view comes from {agent} alone"));
    NodeOverview { view, ..NodeOverview::default() }
}

/// The personas whose agents have a socket on this node.
pub(super) fn local_agents(paths: &Paths) -> BTreeSet<PersonaId> {
    let directories = std::fs::read_dir(paths.run()).into_iter().flatten().flatten();
    directories
        .filter_map(|directory| PersonaId::new(directory.file_name().to_str()?.strip_prefix("agent-")?).ok())
        .filter(|persona| paths.agent_socket(persona).exists())
        .collect()
}

/// The exit code for the committee's status: 0 healthy, 1 degraded, 2 lost, 3 unknown or unverified.
pub(super) fn exit_code(view: &QuorumView) -> u8 {
    if !view.verified {
        return 3;
    }
    match view.status.known() {
        Some(OverallStatus::Healthy) => 0,
        Some(OverallStatus::Degraded) => 1,
        Some(OverallStatus::Lost) => 2,
        None => 3,
    }
}
