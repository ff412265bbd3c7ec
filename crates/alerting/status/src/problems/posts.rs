//! Reports that too few guard posts or vendors are working.

use super::{Problem, Severity};
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_published::staffing::{MIN_POSTS, StaffingSummary};

/// The shortage of working posts or vendors, if there is one. Posts that are configured to share a vendor are no
/// shortage.
pub fn shortage_problem(summary: StaffingSummary) -> Option<Problem> {
    let problem = |cause, severity, what: &str| {
        let text = format!("fewer than {MIN_POSTS} {what}: {summary}");
        Problem::new(cause, severity, text, "Run `zeta-bft posts`.")
    };

    if summary.is_understaffed() {
        let is_due_to_hold = summary.staffed.saturating_add(summary.held) >= MIN_POSTS;
        let severity = if summary.staffed == 0 && !is_due_to_hold { Severity::Error } else { Severity::Warning };
        let attention = is_due_to_hold.then_some(Attention::IfUnintended);
        let problem = problem(Cause::PostsUnstaffed, severity, "guard posts are staffed");
        return Some(Problem { is_due_to_hold, attention, ..problem.with_normal_at_start(true) });
    }

    let has_few_vendors = summary.vendors_working.saturating_add(summary.held) < MIN_POSTS && summary.failed_over > 0;
    if !has_few_vendors {
        return None;
    }
    Some(problem(Cause::FewVendors, Severity::Notice, "vendors are working"))
}
