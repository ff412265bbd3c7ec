//! The fixed sets of metric label values for refused repairs and for page causes.

use zeta_bft_status::causes::Cause;

/// The reasons that `zeta_bft_repairs_refused_total` uses as label values. Any other reason is counted as `other`.
pub const REFUSED: &[&str] = &[
    "budget",
    "budget_day",
    "budget_node",
    "budget_vendor",
    "ladder",
    "challenge_answered",
    "starved",
    "connection_refused",
    "blocked",
    "traced",
    "cpu_time_unknown",
    "not_acting",
    "unit_unseen",
    "journal",
    "system_stopping",
    "hold",
    "other_incarnation",
    "job_pending",
    "state_changed",
    "too_late",
    "untouched",
    "not_asked",
    // The remaining reasons, except `OTHER`, mean that the final check before a repair found the unit under the
    // operator's control.
    "stopped",
    "disabled",
    "masked",
    "not_found",
    "dependency",
    "frozen_unit",
    OTHER,
];

/// Labels of `zeta_bft_pages_total`; anything else is counted as `other`.
pub const PAGES: &[&str] = &{
    let mut names = [OTHER; Cause::ALL.len()];
    let mut index = 0;
    while index < names.len() {
        names[index] = Cause::ALL[index].as_str();
        index += 1;
    }
    names
};

const OTHER: &str = "other";

/// Returns `word` if it is in `set`, otherwise the label value `"other"`.
pub(super) fn closed(set: &[&'static str], word: &str) -> &'static str {
    set.iter().copied().find(|member| *member == word).unwrap_or(OTHER)
}
