//! Renders a report as fields of `explain --json`. Fields may be added, but never renamed.

use crate::SubjectReport;
use serde::{Serialize, Serializer};
use zeta_bft_k3s::advice::changes::ChangeSummary;

#[derive(Serialize)]
struct ReportJson<'a> {
    node: &'a str,
    health: &'static str,
    error_line: Option<&'a str>,
    exit_code: Option<i32>,
    signal: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port_holder: Option<&'a str>,
    last_good_tick_age_ms: Option<u64>,
    running_tick_age_ms: Option<u64>,
    last_tick_failed: Option<bool>,
    tried: Option<&'a str>,
    next_step: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<&'a ChangeSummary>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    node_facts: &'a [String],
}

impl Serialize for SubjectReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let response = &self.response;
        let evidence = &response.evidence;
        let ticks = evidence.ticks.as_ref();

        let json = ReportJson {
            node: &self.node,
            health: response.assessment.health.as_str(),
            error_line: evidence.error_line.as_deref(),
            exit_code: evidence.exit_code,
            signal: evidence.signal,
            port_holder: evidence.port_holder.as_deref(),
            last_good_tick_age_ms: ticks.and_then(|ticks| ticks.last_good_age_ms),
            running_tick_age_ms: ticks.and_then(|ticks| ticks.running_age_ms),
            last_tick_failed: ticks.and_then(|ticks| ticks.has_last_failed),
            tried: response.tried.as_deref(),
            next_step: response.next_step.text(),
            changes: self.changes.as_ref(),
            node_facts: &self.node_facts,
        };
        json.serialize(serializer)
    }
}
