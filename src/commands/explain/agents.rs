//! What the agents report about a subject, for `explain`. Agents that report the same share a line.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::wire::Known;
use zeta_bft_k3s::advice::with_manual_path;
use zeta_bft_net::v1::{LookView, SubjectView, VerdictView};
use zeta_bft_settings::duration::human_duration;
use zeta_bft_status::wording;

/// One agent's verdict or check.
struct AgentReport {
    agent: String,
    age_ms: u64,
    lines: Vec<String>,
}

/// Describes the agents' verdicts on `subject`. With `is_verbose`, each agent has its own line, with its vendor.
pub(super) fn merged_verdict_lines(subject: &SubjectView, is_verbose: bool) -> Vec<String> {
    let to_report = |verdict: &VerdictView| AgentReport {
        agent: if is_verbose { format!("{} ({})", verdict.persona, verdict.vendor) } else { verdict.persona.clone() },
        age_ms: verdict.age_ms,
        lines: vec![verdict_line(subject, verdict)],
    };
    merge_reports(subject.verdicts.iter().map(to_report), is_verbose)
}

/// Describes the agents' results of a service's probe, or of the checks of k3s.
pub(super) fn merged_check_lines(samples: &[LookView], is_verbose: bool) -> Vec<String> {
    let to_report = |sample: &LookView| AgentReport {
        agent: sample.persona.clone(),
        age_ms: sample.age_ms,
        lines: check_lines(sample),
    };
    merge_reports(samples.iter().map(to_report), is_verbose)
}

/// Formats the reports, and merges those with the same text unless `is_verbose`. A merged report has the age of its
/// oldest part.
fn merge_reports(reports: impl Iterator<Item = AgentReport>, is_verbose: bool) -> Vec<String> {
    let mut merged: Vec<AgentReport> = Vec::new();
    for report in reports {
        match merged.iter_mut().find(|other| !is_verbose && other.lines == report.lines) {
            Some(same) => {
                same.agent += &format!(", {}", report.agent);
                same.age_ms = same.age_ms.max(report.age_ms);
            }
            None => merged.push(report),
        }
    }

    let with_heading = |AgentReport { agent, age_ms, mut lines }| {
        lines[0] = format!("{agent}, {} ago: {}", human_duration(Duration::from_millis(age_ms)), lines[0]);
        lines
    };
    merged.into_iter().flat_map(with_heading).collect()
}

/// Words one agent's verdict on `subject`, such as `DOWN BROKEN, the CLI does not start`. A fault class that only
/// repeats the verdict is left out.
fn verdict_line(subject: &SubjectView, view: &VerdictView) -> String {
    let class = match &view.fault_class {
        Some(class) if class.as_str() != view.verdict.as_str() => format!(" {class}"),
        _ => String::new(),
    };
    let reason = match &view.reason {
        Known(Reason::NotFound) if subject.kind == KindName::Persona => wording::NO_WRAPPER,
        Known(reason) => wording::subject_reason_text(subject, *reason),
        other => other,
    };
    format!("{}{class}, {reason}", view.verdict)
}

/// Describes one agent's check: the rule that matched and its explanation, then what the agent saw, why it takes no
/// action, and what it could not check.
fn check_lines(sample: &LookView) -> Vec<String> {
    let class = sample.fault_class.as_deref().unwrap_or("UP");
    let mut lines = vec![format!("{} ({class}): {}", sample.row, with_manual_path(&sample.says))];
    if !sample.seen.is_empty() {
        lines.push(format!("    {}", sample.seen));
    }
    lines.extend(sample.held_back.iter().map(|why| format!("    no action: {why}")));
    lines.extend(sample.unseen.iter().map(|what| format!("    not checked: {what}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_that_agree_share_a_line_and_one_that_differs_has_its_own() {
        let said = |persona: &str, verdict: &str, reason: &str, age_ms| VerdictView {
            persona: persona.into(),
            verdict: verdict.into(),
            reason: reason.into(),
            age_ms,
            ..VerdictView::default()
        };
        let all =
            [said("lior", "UP", "running", 5), said("otto", "DOWN", "exited", 7), said("vera", "UP", "running", 9)];
        let subject = SubjectView { verdicts: all.into(), ..SubjectView::default() };

        let wanted = ["lior, vera, 9 ms ago: UP, running", "otto, 7 ms ago: DOWN, the process exited"];
        assert_eq!(merged_verdict_lines(&subject, false), wanted);
        assert_eq!(merged_verdict_lines(&subject, true).len(), 3);
    }
}
