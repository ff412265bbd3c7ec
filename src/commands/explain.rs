//! `zeta-bft explain`

use super::ask::{PATIENCE, Silence, block_on, inspect, json_line, plain, print};
use super::history::receipt_line;
use super::posts::elsewhere;
use super::quorum::{subject_json, subject_lines};
use crate::admin::report::Report;
use crate::commands::error::Failure;
use crate::net::inspect::wording;
use crate::protocol::evidence::Reason;
use crate::protocol::policy::Mode;
use crate::sys::paths::Paths;
use crate::wire::v1::{ExplainRequest, Explanation, LookView, QuorumRequest, QuorumView, SubjectView, VerdictView};
use std::process::ExitCode;
use std::time::Duration;

/// Show what is wrong with a subject, what was tried, and what to do next.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A subject (`lior`) or an episode number (`3.17`).
    #[arg(value_name = "SUBJECT|EPISODE")]
    about: String,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
///
/// # Errors
/// [`Failure`] with exit code 3 when the warden does not answer or does not know the subject.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    block_on(async {
        let (socket, request) = (paths.inspect_socket(), ExplainRequest { about: args.about.clone() });
        let (mut explanation, view) = tokio::try_join!(
            inspect(&socket, async |mut client| client.explain(request).await),
            inspect(&socket, async |mut client| client.quorum(QuorumRequest::default()).await),
        )
        .map_err(Silence::into_failure)?;
        let subject = explanation.subject.take().unwrap_or_default();
        let report = Report::collect(paths, &view, &subject, PATIENCE).await;
        explanation.looks.clone_from(&report.looks);
        let past_episode = args.about != subject.name && args.about != subject.episode;
        if !past_episode {
            explanation.summary = wording::summary(&report.headline, repair(&view, &subject));
        }
        let episode = if past_episode { &args.about } else { &subject.episode };
        let diagnosis = elsewhere::diagnosis(paths, &subject.name, episode);
        if !args.json {
            let diagnosis = diagnosis.as_ref().map(elsewhere::diagnosis_text).unwrap_or_default();
            return print(&(render(&explanation, &subject, &report) + &diagnosis));
        }
        let mut json = serde_json::to_value(Json { explanation: &explanation, report: &report })?;
        json["subject"] = subject_json(&view, &subject)?;
        if let Some(diagnosis) = &diagnosis {
            json["diagnosis"] = elsewhere::diagnosis_json(diagnosis);
        }
        print(&json_line(&json)?)
    })?;
    Ok(ExitCode::SUCCESS)
}

#[derive(serde::Serialize)]
struct Json<'a> {
    #[serde(flatten)]
    explanation: &'a Explanation,
    #[serde(flatten)]
    report: &'a Report,
}

fn repair(view: &QuorumView, subject: &SubjectView) -> Option<String> {
    wording::repair(subject, view.threshold as usize, view.mode == Mode::Observe.as_str())
}

fn render(explanation: &Explanation, subject: &SubjectView, report: &Report) -> String {
    let mut lines = vec![explanation.summary.clone()];
    let details = [("Node", report.node.clone())].into_iter().chain(report.lines());
    lines.extend(details.map(|(label, text)| format!("  {:11}{text}", format!("{label}:"))));
    let mut section = |title: &str, body: Vec<String>| {
        if !body.is_empty() {
            lines.extend([String::new(), title.to_owned()]);
            lines.extend(body.iter().map(|line| format!("  {line}")));
        }
    };
    let verdicts = subject.verdicts.iter().map(|said| verdict_line(subject, said)).chain(subject_lines(subject));
    section(&format!("Agent reports (episode {})", subject.episode), verdicts.collect());
    let checks = if subject.kind == "unit" { "Probes" } else { "k3s checks" };
    section(checks, explanation.looks.iter().flat_map(look_lines).collect());
    section("Timeline", explanation.timeline.iter().map(|entry| format!("{}  {}", entry.at, entry.text)).collect());
    section("Receipts", explanation.receipts.iter().map(receipt_line).collect());
    lines.iter().map(|line| plain(line) + "\n").collect()
}

fn ago(ms: u64) -> String {
    format!("checked {} ago", wording::span(Duration::from_millis(ms)))
}

fn verdict_line(subject: &SubjectView, said: &VerdictView) -> String {
    let class = said.fault_class.as_ref().filter(|class| **class != said.verdict);
    let class = class.map(|class| format!(" {class}")).unwrap_or_default();
    let reason = match Reason::from_word(&said.reason) {
        Some(Reason::NotFound) if subject.kind == "persona" => wording::NO_WRAPPER,
        reason => reason.map_or(said.reason.as_str(), |reason| wording::cause(reason)),
    };
    format!("{} ({}), {}: {}{class}, {reason}", said.persona, said.vendor, ago(said.age_ms), said.verdict)
}

fn look_lines(look: &LookView) -> Vec<String> {
    let class = look.fault_class.as_deref().unwrap_or("UP");
    let mut lines = vec![format!("{}: {} ({class}), {}: {}", look.persona, look.row, ago(look.age_ms), look.says)];
    lines.extend(Some(&look.seen).filter(|seen| !seen.is_empty()).map(|seen| format!("    {seen}")));
    lines.extend(look.held_back.iter().map(|why| format!("    no action: {why}")));
    lines.extend(look.unseen.iter().map(|what| format!("    not checked: {what}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::v1::TimelineEntry;

    #[test]
    fn the_answer_comes_first_and_then_the_evidence() {
        let verdict = VerdictView {
            persona: "otto".into(),
            vendor: "anthropic".into(),
            verdict: "DOWN".into(),
            fault_class: Some("BROKEN".into()),
            evidence: "SOFT".into(),
            age_ms: 12,
            reason: "cli_broken".into(),
        };
        let subject = SubjectView { episode: "3.2".into(), verdicts: vec![verdict], ..SubjectView::default() };
        let explanation = Explanation {
            summary: "lior: failing.".into(),
            timeline: vec![TimelineEntry { at: "2026-11-23T15:00:00Z".into(), text: "certified\u{1b}[2J".into() }],
            looks: vec![LookView {
                persona: "otto".into(),
                row: "disk-full".into(),
                fault_class: Some("ENVIRONMENT".into()),
                says: "A file system is full.".into(),
                held_back: Some("it has just started".into()),
                ..LookView::default()
            }],
            ..Explanation::default()
        };
        let report = Report {
            node: "node-1".into(),
            error_line: Some("Cannot find module".into()),
            exit_code: Some(1),
            last_good_tick_age_ms: Some(1_500_000),
            running_tick_age_ms: Some(4_000),
            last_tick_failed: Some(true),
            next_step: Some("Wait.".into()),
            ..Report::default()
        };
        let wanted = "\
lior: failing.
  Node:      node-1
  Error:     \"Cannot find module\"
  Exit:      status 1
  Ticks:     the last one failed; last success 25 min ago; one has been running for 4 s
  Next step: Wait.

Agent reports (episode 3.2)
  otto (anthropic), checked 12 ms ago: DOWN BROKEN, the CLI does not start

k3s checks
  otto: disk-full (ENVIRONMENT), checked 0 ms ago: A file system is full.
      no action: it has just started

Timeline
  2026-11-23T15:00:00Z  certified\u{fffd}[2J
";
        assert_eq!(render(&explanation, &subject, &report), wanted);
    }
}
