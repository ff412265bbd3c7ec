//! Reports that the rolling restart after a NixOS switch has failed.

use super::{Kind, Node, Problem, Severity};
use crate::rollout::{RESUME, failure};
use zeta_bft_host::paths::Manager;

pub(super) fn problem(node: &Node) -> Option<Problem> {
    if Manager::of(&node.paths) == Manager::Up {
        return None;
    }

    let reason = failure()?;
    let text = "the rollout after the last switch failed, so some units may still run as before";
    let problem = Problem::new(Kind::RolloutFailed, Severity::Warning, text, RESUME);
    Some(Problem { error: Some(reason).filter(|reason| !reason.is_empty()), ..problem })
}
