//! `zeta-bft explain`

mod agents;
mod attempts;
mod diagnoses;
mod evidence;
mod last_ticks;
mod past;
mod problems;
mod question;

use super::ask::{
    PATIENCE, Silence, ask_overview, block_on, inspect_client, json_line, print, query, replace_controls,
};
use super::history::action::load_step_names;
use super::history::receipt_text;
use super::names;
use super::quorum::{detail_lines, subject_json};
use super::terminal::{Terminal, Tone};
use diagnoses::Diagnoses;
use last_ticks::LastTicks;
use problems::SubjectProblem;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::types::EpisodeId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{ExplainRequest, Explanation, HistoryEntry, QuorumRequest, SubjectView};
use zeta_bft_report::{ListedSubject, ReportAudience, SubjectReport};
use zeta_bft_status::health::Health;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::results::RepairResults;
use zeta_bft_status::runbooks::record::{JsonHistoryEntry, is_checkpoint, to_repair_entry};
use zeta_bft_status::wording;

/// Show what is wrong with a subject, what was tried, and what to do next.
///
/// Repairs from before the warden's last start are rebuilt from the journal, which on a node requires root.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A subject (`lior`), its unit (`zeta-lior.service`) or an episode number (`3.17`).
    #[arg(value_name = "SUBJECT|EPISODE")]
    about: String,
    /// Ask two other vendors' models for a diagnosis now, and print their answers.
    ///
    /// Needs `[diagnosis]` and, on a node, root. Exit code: 0 a model gave a valid answer, 1 none did.
    #[arg(long)]
    ask: bool,
    /// Print the masked evidence that a diagnosis would send to the models. Nothing is sent.
    ///
    /// Works without `[diagnosis]`. On a node it needs root.
    #[arg(long, conflicts_with_all = ["ask", "json"])]
    evidence: bool,
    /// With --evidence: print the evidence about this workload of k3s.
    #[arg(long, requires = "evidence", value_name = "NAMESPACE/KIND/NAME", value_parser = evidence::parse_workload)]
    workload: Option<String>,
    /// Also show every vote, state change and receipt, and each agent's own report.
    #[arg(long, short, conflicts_with_all = ["ask", "evidence"])]
    verbose: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// How much of the past the text shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HistoryDetail {
    /// A line for each attempt, up to this many.
    Attempts(usize),
    Verbose,
}

/// Runs `zeta-bft explain`. Fails with exit code 3 if the warden does not answer, or if the subject or episode is
/// unknown.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    if args.evidence {
        return evidence::run(paths, &args.about, args.workload.as_deref());
    }
    if args.ask {
        let subject = names::resolve_subject(paths, &args.about, 3).map_err(|error| error.code(3))?;
        return question::run(paths, &subject, args.json);
    }
    if last_ticks::is_guest_only(paths, &args.about) {
        return block_on(explain_guest(paths, &args.about, args.json)).map(|()| ExitCode::SUCCESS);
    }

    let is_episode = args.about.parse::<EpisodeId>().is_ok();
    let detail = match (args.verbose, is_episode) {
        (true, _) => HistoryDetail::Verbose,
        (false, true) => HistoryDetail::Attempts(usize::MAX),
        (false, false) => HistoryDetail::Attempts(attempts::DEFAULT_LIMIT),
    };
    let about =
        if is_episode { args.about } else { names::resolve_subject(paths, &args.about, 3).map_err(|e| e.code(3))? };

    block_on(async {
        let silence = match ask_explanation(paths, &about).await {
            Ok((explanation, overview)) => {
                return print_explanation(paths, &about, explanation, overview, detail, args.json).await;
            }
            Err(silence) => silence,
        };

        // The warden gave no explanation, so fall back to the journal.
        let recorded = match past::read(paths, &about) {
            Ok(recorded) if !recorded.actions.is_empty() => recorded,
            unread if is_episode && silence.is_refusal() => return Err(unknown_episode_failure(paths, &about, unread)),
            _ => return Err(silence.into_failure()),
        };
        explain_from_journal(paths, &about, recorded, detail, args.json)?;
        // The history was printed from the journal instead. That is a success if the warden answered but refused the
        // query, and a failure if the warden could not be reached.
        if silence.is_refusal() { Ok(()) } else { Err(silence.into_failure()) }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn ask_explanation(paths: &Paths, about: &str) -> Result<(Explanation, NodeOverview), Silence> {
    let socket = paths.inspect_socket();
    let request = ExplainRequest { about: about.to_owned() };
    tokio::try_join!(
        query(&socket, async |channel| inspect_client(channel).explain(request).await),
        ask_overview(paths, QuorumRequest::default()),
    )
}

/// The failure for an episode that the warden does not know. `recorded` is the result of searching the journal for it.
fn unknown_episode_failure(paths: &Paths, episode: &str, recorded: std::io::Result<past::RecordedRepairs>) -> Failure {
    let failure = match recorded {
        Ok(recorded) => {
            let gaps = if recorded.has_gaps { ", of which a part is missing" } else { "" };
            Failure::new(format!("episode {episode} is not recent and has no repair in the journal{gaps}"))
                .hint("`zeta-bft history` lists the episodes that led to a repair")
        }
        Err(error) => {
            let journal = paths.journal();
            let denied = error.kind() == std::io::ErrorKind::PermissionDenied;
            Failure::new(format!("episode {episode} is not recent, and {} cannot be read: {error}", journal.display()))
                .hint(if denied { "run this command as root" } else { "run `zeta-bft doctor`" })
        }
    };
    failure.code(3)
}

/// Prints the warden's explanation and the subject's details. For a past episode, adds its repairs and approvals from
/// the journal.
async fn print_explanation(
    paths: &Paths,
    about: &str,
    mut explanation: Explanation,
    NodeOverview { view, problems: all_problems, .. }: NodeOverview,
    detail: HistoryDetail,
    json: bool,
) -> Result<(), Failure> {
    let mut subject = explanation.subject.take().unwrap_or_default();
    let listed = ListedSubject { view: &view, problems: &all_problems, subject: &subject };
    let report = SubjectReport::collect(ReportAudience::Operator, paths, listed, PATIENCE).await;
    let response = &report.response;
    explanation.looks.clone_from(&report.samples);
    let problems = problems::collect(paths, &subject.name, all_problems, Some(response));

    let is_past_episode = about != subject.name && about != subject.episode;
    let actions = load_step_names(paths);
    // Read the journal only when explaining a past episode, to get its approvals and steps. Otherwise the recent
    // receipts that the warden keeps in memory are enough.
    let recorded =
        if is_past_episode { past::read(paths, about).unwrap_or_default() } else { past::RecordedRepairs::default() };
    explanation.receipts.retain(|entry| !is_checkpoint(entry));
    if recorded.actions.len() > explanation.receipts.len() {
        explanation.receipts = recorded.actions;
    }

    let named: Vec<_> = explanation.receipts.iter().map(|entry| actions.with_display_name(entry.clone())).collect();
    let skipped = if is_past_episode { 0 } else { past::count_entries_before_recent_repairs(&named) };
    past::prepend_past_repairs(&mut explanation.timeline, &named[skipped..], &recorded.approvals);
    let named = with_results(named, paths);

    let present = wording::summary_line(&response.summary, response.repair.clone());
    explanation.summary = if is_past_episode {
        format!("{} Now {present}", episode_summary(about, &subject.name, &named))
    } else {
        present
    };

    let episode = if is_past_episode { about } else { &subject.episode };
    let found = if is_past_episode { None } else { Some(response.assessment) };
    let diagnoses = Diagnoses::read(paths, &subject.name, episode, found, response.span.map(|span| span.since_ms));
    let shows_ticks = subject.kind == KindName::Persona && !is_past_episode;
    let last_ticks = if shows_ticks { LastTicks::read(paths, &subject.name) } else { LastTicks::default() };

    if !json {
        if let Some(last) = &mut subject.last_action
            && let Some(named) = named.iter().rev().find_map(to_repair_entry)
            && last.at == named.at
        {
            last.action.clone_from(&named.action);
            last.outcome = named.outcome.unwrap_or_default();
        }
        explanation.receipts = named;
        let terminal = Terminal::stdout();
        let head = render_conclusion(&explanation, &report, &problems, terminal) + &diagnoses.render(terminal);
        return print(&(head + &render_evidence(&explanation, &subject, &report, &last_ticks, detail, terminal)));
    }

    let mut json = serde_json::to_value(ExplanationJson { explanation: &explanation, report: &report })?;
    json["receipts"] = receipts_json(&explanation.receipts)?;
    json["subject"] = subject_json(&subject)?;
    json["problems"] = problems.iter().map(SubjectProblem::to_json).collect();
    if subject.kind == KindName::K3s {
        json["warnings"] = problems.iter().filter(|it| !it.is_in_summary).map(SubjectProblem::to_json).collect();
    }
    if let Some(ticks) = &last_ticks.ticks {
        json["last_ticks"] = serde_json::to_value(ticks)?;
    }
    diagnoses.add_to_json(&mut json);
    print(&json_line(&json)?)
}

/// Prints the problems and the last ticks of a persona that has no wrapper of its own.
async fn explain_guest(paths: &Paths, persona: &str, json: bool) -> Result<(), Failure> {
    let summary = format!("{persona} runs only on other personas' CLIs. `zeta-bft posts` shows where it works now.");
    let last_ticks = LastTicks::read(paths, persona);
    let overview = ask_overview(paths, QuorumRequest::default()).await.ok();
    let problems = overview.map(|overview| problems::collect(paths, persona, overview.problems, None));
    if json {
        let problems: Option<Vec<_>> = problems.map(|all| all.iter().map(SubjectProblem::to_json).collect());
        let json = serde_json::json!({ "summary": summary, "problems": problems, "last_ticks": last_ticks.ticks });
        return print(&json_line(&json)?);
    }

    let terminal = Terminal::stdout();
    let ticks = render_list(last_ticks::TITLE, last_ticks.lines(usize::MAX), terminal);
    let problem_lines = match problems {
        Some(problems) => problems.iter().flat_map(SubjectProblem::lines).collect(),
        None => vec!["Unknown, because the warden does not answer.".to_owned()],
    };
    print(&(terminal.wrap_lines(&summary) + "\n" + &render_list("Problems", problem_lines, terminal) + &ticks))
}

/// Prints an explanation from the journal alone. `recorded` has at least one action.
fn explain_from_journal(
    paths: &Paths,
    about: &str,
    recorded: past::RecordedRepairs,
    detail: HistoryDetail,
    json: bool,
) -> Result<(), Failure> {
    let actions = load_step_names(paths);
    let named: Vec<_> = recorded.actions.iter().map(|entry| actions.with_display_name(entry.clone())).collect();
    let mut explanation = Explanation::default();
    past::prepend_past_repairs(&mut explanation.timeline, &named, &recorded.approvals);

    let named = with_results(named, paths);
    let subject = &named[0].subject;
    explanation.summary = if subject == about {
        format!("{subject}: present health unknown. These are its last repairs, from the journal.")
    } else {
        episode_summary(about, subject, &named)
    };

    if json {
        let mut json = serde_json::to_value(&explanation)?;
        json["receipts"] = receipts_json(&recorded.actions)?;
        return print(&json_line(&json)?);
    }

    explanation.receipts = named;
    let terminal = Terminal::stdout();
    print(
        &(terminal.wrap_lines(&(replace_controls(&explanation.summary) + "\n"))
            + &render_past(&explanation, detail, terminal)),
    )
}

fn receipts_json(receipts: &[HistoryEntry]) -> serde_json::Result<serde_json::Value> {
    receipts.iter().map(JsonHistoryEntry::new).map(serde_json::to_value).collect()
}

/// Marks each executed step with whether it helped.
fn with_results(actions: Vec<HistoryEntry>, paths: &Paths) -> Vec<HistoryEntry> {
    let results = RepairResults::load(paths, actions.iter());
    actions.into_iter().map(|entry| results.reword_outcome(entry)).collect()
}

/// One sentence on how a past episode went, from the last repair among `actions`.
fn episode_summary(episode: &str, subject: &str, actions: &[HistoryEntry]) -> String {
    match actions.iter().rev().find_map(to_repair_entry).map(|last| (last.action, last.outcome)) {
        Some((action, Some(outcome))) => {
            format!("Episode {episode} of {subject} has ended: {action}, {outcome}.")
        }
        Some((action, None)) => format!("Episode {episode} of {subject}: {action} started and has no outcome yet."),
        None => format!("Episode {episode} of {subject} has ended: no repair ran."),
    }
}

#[derive(serde::Serialize)]
struct ExplanationJson<'a> {
    #[serde(flatten)]
    explanation: &'a Explanation,
    #[serde(flatten)]
    report: &'a SubjectReport,
}

/// Renders the conclusion: the summary, the labelled details below it, and the subject's other problems. If it
/// works, those that are trouble come first.
fn render_conclusion(
    explanation: &Explanation,
    report: &SubjectReport,
    problems: &[SubjectProblem],
    terminal: Terminal,
) -> String {
    let health = report.response.assessment.health;
    let unstated = problems.iter().filter(|problem| !problem.is_in_summary);
    let (leading, others): (Vec<_>, Vec<_>) =
        unstated.partition(|problem| health == Health::Ok && problem.is_trouble());
    let health = if health == Health::Ok { "healthy" } else { health.as_str() };
    let summary = replace_controls(&explanation.summary).replacen(
        &format!(": {health}"),
        &format!(": {}", terminal.paint_status_word(health)),
        1,
    );
    let mut text = String::new();
    for problem in leading {
        text.extend(problem.lines().iter().map(|line| terminal.wrap_lines(&(replace_controls(line) + "\n"))));
        text.push('\n');
    }
    text += &(terminal.wrap_lines(&summary) + "\n");

    let details = report.response.lines(clock::unix_ms()).map(|(label, detail)| (label.as_str(), detail));
    for (label, detail) in [("Node", report.node.clone())].into_iter().chain(details) {
        text += &terminal.field_line(label, &replace_controls(&detail));
    }
    text + &render_list(problems::TITLE, others.into_iter().flat_map(SubjectProblem::lines), terminal)
}

/// Renders the sections that follow the conclusion: the log, the ticks, the agents' reports and the past repairs.
fn render_evidence(
    explanation: &Explanation,
    subject: &SubjectView,
    report: &SubjectReport,
    last_ticks: &LastTicks,
    detail: HistoryDetail,
    terminal: Terminal,
) -> String {
    let is_verbose = detail == HistoryDetail::Verbose;
    let evidence = &report.response.evidence;
    // Show only the last tick if there is a fault or a repair, which the answers of five ticks could push off the
    // screen.
    let is_uneventful = explanation.receipts.is_empty() && evidence.error_line.is_none();
    let max_ticks = if is_verbose || is_uneventful { usize::MAX } else { 1 };

    let mut verdicts = agents::merged_verdict_lines(subject, is_verbose);
    if is_verbose {
        verdicts.extend(detail_lines(subject));
    } else if verdicts.len() == 1 && !evidence.last_lines.is_empty() {
        // Leave the space to the log. The summary already says that the agents agree.
        verdicts.clear();
    }
    let checks_title = if subject.kind == KindName::Unit { "Probes" } else { "k3s checks" };

    [
        render_list("Last lines of its log", last_log_lines(subject, report), terminal),
        render_list(last_ticks::TITLE, last_ticks.lines(max_ticks), terminal),
        render_list("Agent reports", verdicts, terminal),
        render_list(checks_title, agents::merged_check_lines(&explanation.looks, is_verbose), terminal),
        render_list("Node facts", report.node_facts.clone(), terminal),
        render_past(explanation, detail, terminal),
    ]
    .concat()
}

/// Returns the last lines of the subject's log, or a hint if they are missing because this user is not root.
fn last_log_lines(subject: &SubjectView, report: &SubjectReport) -> Vec<String> {
    let lines = &report.response.evidence.last_lines;
    let has_log = report.response.assessment.has_exited(subject)
        && (subject.kind == KindName::Unit || subject.kind == KindName::K3s);
    if has_log && lines.is_empty() && !rustix::process::geteuid().is_root() {
        return vec!["Run this command as root to see them.".to_owned()];
    }
    lines.clone()
}

/// Renders the past repairs: one line for each attempt, or with `--verbose` the timeline and the receipts.
fn render_past(explanation: &Explanation, detail: HistoryDetail, terminal: Terminal) -> String {
    if let HistoryDetail::Attempts(limit) = detail {
        return render_list(attempts::TITLE, attempts::lines(&explanation.receipts, limit), terminal);
    }

    let timeline = explanation.timeline.iter().map(|entry| format!("{}  {}", entry.at, entry.text));
    let receipts = explanation.receipts.iter().map(|entry| receipt_text(entry, terminal, "  "));
    render_list("Timeline", timeline, terminal) + &render_section("Receipts", receipts.collect(), terminal)
}

/// Renders a section of indented lines. The result is empty if there are no lines.
fn render_list(title: &str, lines: impl IntoIterator<Item = String>, terminal: Terminal) -> String {
    let body = lines.into_iter().map(|line| terminal.wrap_lines(&format!("  {}\n", replace_controls(&line))));
    render_section(title, body.collect(), terminal)
}

fn render_section(title: &str, body: String, terminal: Terminal) -> String {
    if body.is_empty() {
        body
    } else {
        format!("\n{}\n{body}", terminal.paint(Tone::Heading, &replace_controls(title)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_net::v1::{LookView, QuorumView, TimelineEntry, VerdictView};
    use zeta_bft_status::prospect::RepairProspect;
    use zeta_bft_status::response::details::{RunDetails, SubjectDetails, TickDetails};
    use zeta_bft_status::response::{SubjectSituation, decide_response};
    use zeta_bft_status::site::LocalSetup;

    #[test]
    fn explain_prints_the_conclusion_before_the_evidence() {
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
        let failure = RunDetails {
            error_line: Some("Cannot find module".into()),
            exit_code: Some(1),
            last_lines: vec!["loading plugins".into()],
            ..RunDetails::default()
        };
        let ticks = TickDetails {
            last_good_age_ms: Some(1_500_000),
            running_age_ms: Some(4_000),
            has_last_failed: Some(true),
            failure: Some(failure),
        };
        let situation = SubjectSituation {
            view: &QuorumView { threshold: 2, ..QuorumView::default() },
            subject: &subject,
            prospect: &RepairProspect::default(),
            problems: &[],
            setup: &LocalSetup::default(),
            span: None,
            page: None,
            now_ms: 0,
        };
        let response =
            decide_response(situation, Some(&SubjectDetails { ticks: Some(ticks), ..SubjectDetails::default() }));
        let report = SubjectReport {
            error_digest: None,
            node: "node-1".into(),
            response,
            changes: None,
            samples: Vec::new(),
            node_facts: Vec::new(),
        };
        let wanted = "\
lior: failing.
  Node:      node-1
  Error:     \"Cannot find module\"
  Exit:      status 1
  Ticks:     the last one failed; last success 25 min ago; one has been running for 4 s
  Action:    a person must act
  Next step: If this lasts, see the output of `zeta-bft up`.

Last lines of its log
  loading plugins

Agent reports
  otto (anthropic), 12 ms ago: DOWN BROKEN, the CLI does not start

k3s checks
  otto, 0 ms ago: disk-full (ENVIRONMENT): A file system is full.
      no action: it has just started

Timeline
  2026-11-23T15:00:00Z  certified\\u001b[2J
";
        let head = render_conclusion(&explanation, &report, &[], Terminal::PIPE);
        let ticks = LastTicks::default();
        assert_eq!(
            head + &render_evidence(&explanation, &subject, &report, &ticks, HistoryDetail::Verbose, Terminal::PIPE),
            wanted
        );
    }
}
