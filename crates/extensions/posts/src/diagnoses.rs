//! Joins the guard posts' incidents with `[diagnosis]`.
//!
//! With that table, no tick diagnoses an incident, and the answers to its questions fill the posts' own fields. Without
//! it, the operator has not agreed to send logs, so a tick diagnoses the incident from its brief.

use crate::board::{Board, IncidentRow, time};
use crate::state::Diagnosis;
use crate::{layout, status};
use zeta_bft_diagnosis::store;
use zeta_bft_diagnosis::summary::Summary;
use zeta_bft_host::paths::Paths;

/// The diagnosis that a tick wrote for this episode of `subject`.
pub fn of_tick(paths: &Paths, subject: &str, episode: &str) -> Option<Diagnosis> {
    let incidents = status::board(paths, layout::MAX_POSTS)?.incidents;
    incidents.into_iter().find(|incident| incident.subject == subject && incident.episode == episode)?.diagnosis
}

/// One of the newest answers about this episode or the present fault of `subject`, in the form of a tick's diagnosis.
pub fn of_question(summaries: &[Summary], subject: &str, episode: &str) -> Option<Diagnosis> {
    let own = summaries.iter().rev().filter(|it| it.subject == subject && it.workload.is_none());
    own.filter(|summary| summary.page_open || summary.episode == episode).find_map(|summary| {
        let (answer, found) = summary.opinions.iter().find_map(|it| Some((it, it.reply.diagnosis()?)))?;
        Some(Diagnosis {
            persona: answer.persona.clone(),
            model_line: answer.vendor.clone(),
            instance: summary.id.to_string(),
            at_ms: summary.asked_ms?,
            lines: vec![found.cause.clone(), found.next_step.clone()],
        })
    })
}

/// Gives each incident without a diagnosis the answer to a question, if there is one.
pub(crate) fn complete(paths: &Paths, board: &mut Board) {
    let summaries = store::read_public(paths);
    for IncidentRow { subject, episode, diagnosis, .. } in &mut board.incidents {
        *diagnosis = diagnosis.take().or_else(|| of_question(&summaries, subject, episode));
    }
}

pub fn title(Diagnosis { persona, model_line, at_ms, .. }: &Diagnosis) -> String {
    format!("Diagnosis by {persona} on {model_line}, {} (model output, not verified)", time(*at_ms))
}

/// The field `diagnosis` of `explain --json`.
pub fn to_json(diagnosis: &Diagnosis) -> serde_json::Value {
    serde_json::json!({
        "model_output": true,
        "persona": diagnosis.persona,
        "model_line": diagnosis.model_line,
        "at": time(diagnosis.at_ms),
        "text": diagnosis.lines.join("\n"),
    })
}
