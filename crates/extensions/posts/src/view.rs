//! Formats the guard posts' state for the commands `posts` and `check-config`.

use crate::board::{PostRow, PostsBoard};
use crate::plan::Tier;
use crate::settings::PostsConfig;
use zeta_bft_cli::output::replace_controls;
use zeta_bft_cli::terminal::Terminal;

pub(crate) fn render_board(board: &PostsBoard, terminal: Terminal) -> String {
    let header = ["POST", "PERSONA", "MODEL LINE", "TIER", "HARNESS", "STATE", "WHY"].map(str::to_owned);
    let rows: Vec<_> = [header].into_iter().chain(board.posts.iter().map(row_cells)).map(Vec::from).collect();

    let mut lines = Vec::new();
    if let Some(warning) = &board.warning {
        lines.push(format!("warning: {warning}"));
    }
    if !board.reserves.is_empty() {
        lines.push(format!("reserves: {}", board.reserves.join(", ")));
    }

    for cooldown in &board.cooldowns {
        let error = cooldown.error.as_ref().map(|error| format!(" (\"{error}\")")).unwrap_or_default();
        let persona = &cooldown.persona;
        let line = &cooldown.model_line;
        let cause = cooldown.cause.describe();
        let until = &cooldown.until;
        lines.push(format!(
            "{persona}: {line} {cause}{error}; next try not before {until}, or after `zeta-bft release {persona}`"
        ));
    }

    lines.extend(board.refused_placements.iter().map(ToString::to_string));
    for unsaved in &board.unsaved_memory {
        lines.extend(unsaved.notes.iter().map(|note| format!("{}: memory: {note}", unsaved.persona)));
    }

    for incident in board.incidents.iter().filter(|incident| incident.open) {
        let subject = &incident.subject;
        lines.push(match (&incident.diagnosis, &incident.assigned_to) {
            (Some(diagnosis), _) => {
                format!("incident {subject}: diagnosed by {}; see `zeta-bft explain {subject}`", diagnosis.persona)
            }
            (None, Some(persona)) => format!("incident {subject}: {persona} is diagnosing it"),
            (None, None) => format!("incident {subject}: no diagnosis"),
        });
    }
    lines.push(format!("next rotation: {}", board.next_rotation.as_deref().unwrap_or("none (static assignments)")));

    let remarks: String = lines.iter().map(|line| replace_controls(line) + "\n").collect();
    format!(
        "{}\n\n{}\n{}",
        terminal.wrap_lines(&board.summary.to_string()),
        terminal.table(&rows),
        terminal.wrap_lines(&remarks)
    )
}

fn row_cells(row: &PostRow) -> [String; 7] {
    let cell = |text: Option<&str>| text.unwrap_or("-").to_owned();
    [
        row.post.to_string(),
        cell(row.persona.as_deref()),
        cell(row.model_line.as_deref()),
        cell(row.tier.map(Tier::as_str)),
        cell(row.harness.as_deref()),
        row.state.clone(),
        row.why.clone(),
    ]
    .map(|cell| replace_controls(&cell))
}

/// Describes which vendors, models and CLIs each persona may use, for `check-config`.
pub fn render_overview(config: &PostsConfig) -> String {
    let mut text = format!("guard posts: {}\n", config.plan.post_count);
    for persona in &config.plan.personas {
        let places = persona.placements.iter().map(|placement| {
            let tier = placement.tier.map(|tier| format!(", {}", tier.as_str())).unwrap_or_default();
            format!("{} ({} as {}{tier})", placement.model_line, placement.harness, placement.member)
        });
        text += &format!("  {}: {}\n", persona.name, places.collect::<Vec<_>>().join(", "));
    }
    text.extend(
        config.plan.refused_placements.iter().map(|refused| format!("warning: {refused}; {}\n", refused.fix_advice())),
    );
    text + &config.notes.iter().map(|note| format!("note: {note}\n")).collect::<String>()
}
