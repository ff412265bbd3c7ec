//! How the guard posts' staffing affects a node's status. The warden's view does not include it.

use super::Status;
use crate::posts::layout::MIN_POSTS;
use crate::posts::status::Summary;
use crate::wire::v1::QuorumView;

/// Too few staffed posts make a healthy `view` degraded.
pub(crate) fn apply(summary: Summary, view: &mut QuorumView) {
    if summary.is_understaffed() {
        view.notes.push(format!("fewer than {MIN_POSTS} guard posts are staffed; see `zeta-bft posts`"));
        if view.status == Status::Healthy.as_str() {
            view.status = Status::Degraded.to_string();
        }
    }
}
