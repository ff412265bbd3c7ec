//! Reports an executor that is unreachable or does not stay up.

use super::{Kind, Node, Problem, Severity};
use crate::site::executor_down;
use zeta_bft_core::protocol::policy::Mode;

/// `is_failing` says that systemd cannot keep the executor running.
pub fn problem(node: &Node, is_failing: bool) -> Option<Problem> {
    if node.policy.mode != Mode::Act {
        return None;
    }

    let (state, next_step) = match executor_down(&node.paths) {
        Some(next_step) => ("is stopped", next_step),
        None if is_failing => {
            let next_step = "Fix the cause (see `journalctl -u zeta-bft-hand`), then run \
                             `systemctl restart zeta-bft-hand.service`.";
            ("cannot start or keeps exiting", next_step.to_owned())
        }
        None => return None,
    };
    let text = format!("the executor {state}, so nothing is repaired");
    Some(Problem::new(Kind::ExecutorDown, Severity::Error, text, next_step))
}
