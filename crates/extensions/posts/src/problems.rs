//! Reports the guard posts' problems: a post without a persona, a failover, frequent failures, memory files that were
//! not saved, or a persona's prompt that cannot run on one of that persona's vendors.

use crate::board::{AtCostLimit, FailingTicksRow, PostRow, UnsavedMemoryRow};
use crate::layout::{self, MAX_POSTS};
use crate::plan::RefusedPlacement;
use crate::status::{self, StaffingSummary};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::{PersonaId, VendorId};
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_status::problems::disk::FullDisk;
use zeta_bft_status::problems::{Problem, Severity, SurveyedNode, posts, ticks, wrappers};
use zeta_bft_untrusted as untrusted;

const SEE_POSTS: &str = "Run `zeta-bft posts`.";
const MAX_ROWS: usize = 16;

/// Lists the problems of this node's guard posts, from the board and heartbeats that they publish.
pub fn problems(node: &SurveyedNode) -> Vec<Problem> {
    let count = layout::count_posts(&node.policy);
    if count == 0 {
        return Vec::new();
    }

    let problem = |severity, text: &str| Problem::new(Cause::Post, severity, untrusted::safe_line(text), SEE_POSTS);
    let Some(board) = status::read_board(&node.paths, count) else {
        let problem = Problem::new(
            Cause::PostsUnstaffed,
            Severity::Error,
            "no guard post is running, so no persona ticks",
            SEE_POSTS,
        );
        return vec![problem.with_normal_at_start(true)];
    };

    let summary = status::read_summary(&node.paths, count);
    if summary.staffed == 0
        && summary.held == 0
        && let Some(disk) = FullDisk::detect(&layout::state_dir(&node.paths))
    {
        let text = format!("no tick can start, because {disk}");
        return vec![Problem::new(Cause::PostsUnstaffed, Severity::Error, text, disk.next_step())];
    }

    // Like a hold, a cost limit is the operator's order, so its daily warning is the only page.
    let at_cost_limit = board.at_cost_limit.unwrap_or_default();
    let held = summary.held.saturating_add(at_cost_limit.idle_posts);
    let mut problems = Vec::from_iter(posts::shortage_problem(StaffingSummary { held, ..summary }));
    problems.extend(cost_limit_problems(&at_cost_limit));

    let rows = board.posts.iter().take(MAX_POSTS as usize).filter(|row| !row.staffed || row.failed_over);
    problems.extend(
        rows.map(|row| problem(Severity::Notice, &describe_post_problem(row)).with_normal_at_start(!row.staffed)),
    );
    problems.extend(board.failing_ticks.iter().take(MAX_ROWS).filter_map(|row| failing_ticks_problem(node, row)));
    problems.extend(board.unsaved_memory.iter().take(MAX_ROWS).filter_map(unsaved_memory_problem));
    problems.extend(board.refused_placements.iter().take(MAX_ROWS).filter_map(refused_placement_problem));
    problems.extend(board.warning.map(|warning| problem(Severity::Notice, &warning)));
    problems
}

/// One problem for each persona and each vendor that has spent its daily cost limit. Invalid names are skipped.
fn cost_limit_problems(reached: &AtCostLimit) -> impl Iterator<Item = Problem> {
    let personas = reached.personas.iter().take(MAX_ROWS).filter(|name| PersonaId::new(name).is_ok());
    let personas = personas.map(|name| {
        wrappers::cost_limit_problem(
            name,
            reached.by_persona.get(name).copied(),
            &current_platform().persona_table_name(name),
        )
        .with_subject(name)
    });

    let lines = reached.model_lines.iter().take(MAX_ROWS).filter(|line| VendorId::new(line).is_ok());
    personas.chain(lines.map(|line| {
        let table = current_platform().model_line_table_name(line);
        let spent = reached.by_model_line.get(line).copied();
        Problem { key: Some(line.clone()), ..wrappers::cost_limit_problem(line, spent, &table) }
    }))
}

fn failing_ticks_problem(node: &SurveyedNode, row: &FailingTicksRow) -> Option<Problem> {
    let name = PersonaId::new(&row.persona).ok()?;
    Some(ticks::failing_ticks_problem(node, &name, &row.ticks, "'zeta-guard-post-*'"))
}

fn unsaved_memory_problem(row: &UnsavedMemoryRow) -> Option<Problem> {
    let name = PersonaId::new(&row.persona).ok()?;
    let next_step = format!(
        "Its next brief says why. If this lasts, tell {name} in its prompt to keep less, or go back to a version that \
         `zeta-bft posts memory {name}` lists."
    );
    let problem =
        Problem::new(Cause::Post, Severity::Warning, format!("{name}'s memory was not fully saved"), next_step);
    let error = row.notes.first().map(|note| untrusted::safe_line(note));
    Some(Problem { error, ..problem.with_subject(name.as_str()).with_start(parse_unix_ms(&row.since)) })
}

fn refused_placement_problem(refused: &RefusedPlacement) -> Option<Problem> {
    let name = PersonaId::new(&refused.persona).ok()?;
    // Validate `culprit` as a persona name, because `fix_advice` puts it into the advice without sanitising it.
    PersonaId::new(&refused.culprit).ok()?;

    let next_step = format!("To allow it, {}.", refused.fix_advice());
    let text = untrusted::safe_line(&refused.to_string());
    Some(Problem::new(Cause::Post, Severity::Warning, text, next_step).with_subject(name.as_str()))
}

fn describe_post_problem(row: &PostRow) -> String {
    match (&row.persona, &row.model_line) {
        (Some(persona), Some(line)) if row.staffed => {
            format!("guard post {}: {persona} has failed over to {line} ({})", row.post, row.why)
        }
        _ => format!("guard post {} is not staffed: {}", row.post, row.why),
    }
}
