//! What the agents report about a subject, for `explain`. Agents that report the same share a line.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::wire::Known;
use zeta_bft_k3s::advice::with_manual_path;
use zeta_bft_net::v1::{LookView, SubjectView, VerdictView};
use zeta_bft_settings::duration::span;
use zeta_bft_status::wording;

/// One agent's verdict or check.
struct Said {
    agent: String,
    age_ms: u64,
    lines: Vec<String>,
}

/// With `is_verbose`, each agent has its own line, with its vendor.
pub(super) fn verdicts(subject: &SubjectView, is_verbose: bool) -> Vec<String> {
    let said = |it: &VerdictView| Said {
        agent: if is_verbose { format!("{} ({})", it.persona, it.vendor) } else { it.persona.clone() },
        age_ms: it.age_ms,
        lines: vec![verdict_line(subject, it)],
    };
    merge(subject.verdicts.iter().map(said), is_verbose)
}

/// The results of a service's probe, or of the checks of k3s.
pub(super) fn checks(samples: &[LookView], is_verbose: bool) -> Vec<String> {
    let said =
        |sample: &LookView| Said { agent: sample.persona.clone(), age_ms: sample.age_ms, lines: check_lines(sample) };
    merge(samples.iter().map(said), is_verbose)
}

/// A merged report has the age of its oldest part.
fn merge(reports: impl Iterator<Item = Said>, is_verbose: bool) -> Vec<String> {
    let mut merged: Vec<Said> = Vec::new();
    for report in reports {
        match merged.iter_mut().find(|other| !is_verbose && other.lines == report.lines) {
            Some(same) => {
                same.agent += &format!(", {}", report.agent);
                same.age_ms = same.age_ms.max(report.age_ms);
            }
            None => merged.push(report),
        }
    }

    let with_heading = |Said { agent, age_ms, mut lines }| {
        lines[0] = format!("{agent}, {} ago: {}", span(Duration::from_millis(age_ms)), lines[0]);
        lines
    };
    merged.into_iter().flat_map(with_heading).collect()
}

fn verdict_line(subject: &SubjectView, said: &VerdictView) -> String {
    let class = said.fault_class.as_ref().filter(|class| class.as_str() != said.verdict.as_str());
    let class = class.map(|class| format!(" {class}")).unwrap_or_default();
    let reason = match &said.reason {
        Known(Reason::NotFound) if subject.kind == KindName::Persona => wording::NO_WRAPPER,
        Known(reason) => wording::subject_cause(subject, *reason),
        other => other,
    };
    format!("{}{class}, {reason}", said.verdict)
}

fn check_lines(sample: &LookView) -> Vec<String> {
    let class = sample.fault_class.as_deref().unwrap_or("UP");
    let mut lines = vec![format!("{} ({class}): {}", sample.row, with_manual_path(&sample.says))];
    lines.extend(Some(&sample.seen).filter(|seen| !seen.is_empty()).map(|seen| format!("    {seen}")));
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
        assert_eq!(verdicts(&subject, false), wanted);
        assert_eq!(verdicts(&subject, true).len(), 3);
    }
}
