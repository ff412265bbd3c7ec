//! Reports that the rolling restart after a NixOS switch has failed.

use super::{Problem, Severity, SurveyedNode};
use crate::rollout::{RESUME, read_failure};
use zeta_bft_causes::Cause;
use zeta_bft_host::paths::ServiceManager;

pub(super) fn failed_rollout_problem(node: &SurveyedNode) -> Option<Problem> {
    if ServiceManager::for_paths(&node.paths) == ServiceManager::Up {
        return None;
    }

    let reason = read_failure()?;
    let text = "the rollout after the last switch failed, so some units may still run as before";
    let problem = Problem::new(Cause::RolloutFailed, Severity::Warning, text, RESUME);
    Some(Problem {
        key: Some("rollout".to_owned()),
        error: Some(reason).filter(|reason| !reason.is_empty()),
        ..problem
    })
}
