//! Reports an unreachable executor.

use super::{Kind, Node, Problem, Severity};
use crate::site::executor_down;
use zeta_bft_core::protocol::policy::Mode;

pub(super) fn problems(node: &Node) -> Option<Problem> {
    let next_step = executor_down(&node.paths).filter(|_| node.policy.mode == Mode::Act)?;
    let text = "the executor is stopped, so nothing is repaired";
    Some(Problem::new(Kind::ExecutorDown, Severity::Error, text, next_step))
}
