//! The fixed sets of metric label values for refused repairs and for page causes.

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
pub const PAGES: &[&str] = &[
    "journal",
    "journal_waits",
    "config_invalid",
    "too_slow",
    "stalled",
    "eviction_near",
    "node_condition",
    "workload",
    "pods_unreadable",
    "equivocation",
    "no_vote",
    "mass_accusation",
    "mutual_accusation",
    "cpu_time_unknown",
    "kept_from_answering",
    "not_asked",
    "no_quorum",
    "unheard",
    "aborted",
    "approval_wanted",
    "budget_spent",
    "ladder_page",
    "ladder_spent",
    "crash_loop",
    "still_down",
    "unconfirmed",
    "environment",
    "failing",
    "wants_human",
    "copied_aside",
    "left_stopped",
    "runbook_approval",
    "runbook_failed",
    "runbook_undo_failed",
    "fleet_wait",
    "fleet_certificate",
    "fleet_process",
    "fleet_unreachable",
    "fleet_breaker",
    "fleet_slot_stuck",
    "fleet_stale",
    "fleet_credential",
    "fleet_etcd_member",
    "fleet_etcd_alarm",
    OTHER,
];

const OTHER: &str = "other";

/// Returns `word` if it is in `set`, otherwise the label value `"other"`.
pub(super) fn closed(set: &[&'static str], word: &str) -> &'static str {
    set.iter().copied().find(|member| *member == word).unwrap_or(OTHER)
}
