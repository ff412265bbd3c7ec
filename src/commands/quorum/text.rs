//! The text of `quorum`: whether a failure would be repaired, a row for each subject, and then the problems.

use crate::commands::ask::replace_controls;
use crate::commands::status::fold;
use crate::commands::terminal::Terminal;
use std::collections::BTreeSet;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::wire::{MAX_AGENTS, MAX_ATTESTATIONS};
use zeta_bft_net::grpc::tls::KeyHolder;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_status::health::{self, Health};
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::Problem;
use zeta_bft_status::results::LastResults;
use zeta_bft_status::{votes_missing, wording};

/// The columns before the agents' verdicts.
const COLUMN_TITLES: [&str; 5] = ["SUBJECT", "HEALTH", "REPAIR", "PID", "BUDGET"];
/// The index of the column PID. That column, and then BUDGET, is left out if this keeps each subject on one row.
const FIRST_OPTIONAL: usize = 3;

/// Renders the node's status and quorum, the table of subjects, the problems and the last repairs. `staffing` is the
/// line about the guard posts, if there are any.
pub(super) fn render(overview: &NodeOverview, staffing: Option<&str>, terminal: Terminal) -> String {
    let view = &overview.view;
    let vendors: BTreeSet<_> = view.personas.iter().map(|persona| &persona.vendor).collect();
    let unverified = if view.verified { "" } else { " (unverified)" };

    let mut head = format!(
        "{}{unverified}: {} of {} vendors can vote, {} must agree; {}\n",
        terminal.paint_status_word(&replace_controls(overview.status_text())),
        view.vendors_live,
        vendors.len(),
        view.threshold,
        repairability_text(overview)
    );
    head.extend(staffing.map(|staffing| format!("{staffing}\n")));
    head += &format!(
        "node {}, roster {}, f = {}, mode {}, warden instance {}\n\n",
        replace_controls(&view.node),
        view.roster_epoch,
        view.f,
        replace_controls(&view.mode),
        replace_controls(&view.warden_instance)
    );

    let repair_line = |subject: &SubjectView| {
        let line = last_repair_line(subject, &overview.results)?;
        Some(format!("{}: {line}", safe_cell(&subject.name)))
    };
    let repairs: Vec<_> = view.subjects.iter().take(MAX_ATTESTATIONS).filter_map(repair_line).collect();
    terminal.wrap_lines(&head)
        + &render_table(view, terminal)
        + &render_paragraph(&note_lines(overview), terminal)
        + &render_paragraph(&repairs, terminal)
}

/// Renders one agent's view while the warden is down. The agent's count of the votes and its notes are left out,
/// because it treats the loss of its connection as the loss of its own vote.
pub(super) fn render_without_warden(
    view: &QuorumView,
    agent: &KeyHolder,
    outage: &Problem,
    terminal: Terminal,
) -> String {
    let mut text = terminal.wrap_lines(&format!(
        "{} (unverified): {}\n",
        terminal.paint_status_word("unknown"),
        replace_controls(&outage.text)
    ));
    text.extend(
        outage.error.iter().map(|error| terminal.field_line("Error", &replace_controls(&format!("\"{error}\"")))),
    );
    text.extend(outage.next_step.iter().map(|step| terminal.field_line("Next step", &replace_controls(step))));

    text + &terminal.wrap_lines(&format!("\nThis view comes from {agent} alone:\n")) + &render_table(view, terminal)
}

/// One line for each of the node's problems, with those of a missing agent merged, and then a pointer to `status`.
fn note_lines(overview: &NodeOverview) -> Vec<String> {
    let view = &overview.view;
    // A view that comes from an agent has notes, but no list of problems.
    if overview.problems.is_empty() {
        return view.notes.clone();
    }

    let problems = fold::merge_missing_agents(&overview.problems, view);
    let mut notes = NodeOverview::new(view.clone(), problems, LastResults::default()).view.notes;
    notes.push("`zeta-bft status` has the details and next steps.".to_owned());
    notes
}

fn render_paragraph(lines: &[String], terminal: Terminal) -> String {
    let text: String = lines.iter().map(|line| terminal.wrap_lines(&replace_controls(line)) + "\n").collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

/// Describes whether a failure would be repaired now.
fn repairability_text(overview: &NodeOverview) -> String {
    let view = &overview.view;
    let has = |kinds: &[Cause]| overview.problems.iter().any(|problem| kinds.contains(&problem.cause));
    let is_all_held = view.holds.iter().any(|hold| hold.subject.is_none());
    let lacks_quorum = view.vendors_live < view.threshold;
    let spare_votes = view.spare_votes();

    if lacks_quorum || is_all_held || has(&[Cause::Journal, Cause::ExecutorDown]) {
        return "nothing can be repaired".to_owned();
    }
    if spare_votes < 0 {
        return format!("some subjects cannot be repaired: {}", votes_missing(spare_votes));
    }
    if !view.verified {
        return "only the warden can tell whether a failure would be repaired".to_owned();
    }
    if view.mode == Mode::Observe {
        return "observe mode repairs nothing".to_owned();
    }
    let is_any_subject_held = view.subjects.iter().any(|subject| subject.held_by.is_some());
    if is_any_subject_held || has(&[Cause::Budget, Cause::Hold]) {
        return "repairs of some subjects are held or halted".to_owned();
    }
    if has(&[Cause::Freeze, Cause::MassAccusation]) {
        return "only a crash can be repaired".to_owned();
    }

    match spare_votes {
        0 if view.margin < 0 => "all but the agents can be repaired, using every remaining vote".to_owned(),
        0 => "a failure can be repaired, using every remaining vote".to_owned(),
        1 => "a failure can be repaired, with 1 vote to spare".to_owned(),
        n => format!("a failure can be repaired, with {n} votes to spare"),
    }
}

/// Renders the subject table. Rows and columns are capped, so that a malicious agent's view cannot exhaust memory.
fn render_table(view: &QuorumView, terminal: Terminal) -> String {
    let personas: Vec<_> = view.personas.iter().take(MAX_AGENTS).map(|persona| persona.persona.as_str()).collect();
    let agents = personas.iter().map(|persona| safe_cell(&persona.to_uppercase()));
    let mut rows: Vec<Vec<_>> = vec![COLUMN_TITLES.map(str::to_owned).into_iter().chain(agents).collect()];
    rows.extend(view.subjects.iter().take(MAX_ATTESTATIONS).map(|subject| subject_row(view, subject, &personas)));

    // Leave out as few of the optional columns as make the table fit. If it never fits, split it.
    let without_columns_until =
        |end: usize| Vec::from_iter(rows.iter().map(|row| [&row[..FIRST_OPTIONAL], &row[end..]].concat()));
    match (FIRST_OPTIONAL..=COLUMN_TITLES.len()).map(without_columns_until).find(|rows| terminal.fits_table(rows)) {
        Some(rows) => terminal.table(&rows),
        None => terminal.table_split_at(&rows, Some(COLUMN_TITLES.len())),
    }
}

/// Sanitises a cell and cuts it to 100 characters, more than any valid name has.
fn safe_cell(text: &str) -> String {
    replace_controls(text).chars().take(100).collect()
}

/// A subject's cells in the table: those of [`COLUMN_TITLES`], and then the verdict of each of the `personas`' agents.
fn subject_row(view: &QuorumView, subject: &SubjectView, personas: &[&str]) -> Vec<String> {
    let verdict_text = |persona: &str| {
        // The last verdict of an agent that has gone says nothing about the present.
        let is_gone = view.verified && view.personas.iter().any(|agent| agent.persona == persona && !agent.live);
        let Some(verdict) = subject.verdicts.iter().find(|verdict| verdict.persona == persona && !is_gone) else {
            return "-";
        };
        match health::reported_health(subject, verdict) {
            // Show `blocked` instead of its fault class, ENVIRONMENT, which is too wide for three agents' columns.
            Health::Blocked => Health::Blocked.as_str(),
            reported => wording::verdict_cell(reported, verdict),
        }
    };

    let mut cells = vec![
        safe_cell(&subject.name),
        subject.assessment().health.as_str().to_owned(),
        safe_cell(wording::repair_state_cell(subject)),
        subject.pid.map_or("-".to_owned(), |pid| pid.to_string()),
        subject.budget.to_string(),
    ];
    cells.extend(personas.iter().map(|persona| safe_cell(verdict_text(persona))));
    cells
}

/// Formats the subject's votes and last repair.
pub(crate) fn detail_lines(subject: &SubjectView) -> Vec<String> {
    let mut lines = Vec::new();
    for vote in &subject.votes {
        let challenged = if vote.challenged { ", confirmed after the challenge" } else { "" };
        lines.push(format!(
            "{} ({}) votes {}, {} ms ago{challenged}",
            vote.persona, vote.vendor, vote.fault_class, vote.age_ms
        ));
    }
    lines.extend(last_repair_line(subject, &LastResults::default()));
    lines.iter().map(|line| replace_controls(line)).collect()
}

fn last_repair_line(subject: &SubjectView, results: &LastResults) -> Option<String> {
    let last = subject.last_action.as_ref()?;
    let why = if last.outcome == ActionOutcome::Failed { "; `zeta-bft history` gives the reason" } else { "" };
    let outcome = wording::outcome_text(results.last_outcome_text(last));
    Some(format!("last repair: {}, {outcome}, at {} (episode {}){why}", last.action, last.at, last.episode))
}
