//! Reports an executor that is unreachable or does not stay up.

use super::{Problem, Severity, SurveyedNode};
use crate::site::executor_down_advice;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::Mode;

/// The problem of an executor that cannot run repairs, if the node is in act mode.
///
/// `is_failing` says that systemd cannot keep the executor running.
pub fn executor_problem(node: &SurveyedNode, is_failing: bool) -> Option<Problem> {
    if node.policy.mode != Mode::Act {
        return None;
    }

    let (state, next_step) = match executor_down_advice(&node.paths) {
        Some(next_step) => ("is stopped", next_step),
        None if is_failing => {
            let next_step = "Fix the cause (see `journalctl -u zeta-bft-hand`), then run \
                             `systemctl restart zeta-bft-hand.service`.";
            ("cannot start or keeps exiting", next_step.to_owned())
        }
        None => return None,
    };
    let text = format!("the executor {state}, so nothing is repaired");
    Some(Problem::new(Cause::ExecutorDown, Severity::Error, text, next_step))
}
