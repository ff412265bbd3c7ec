//! Finds the diagnosis of a guard post's incident, which comes from a tick or from a question of `[diagnosis]`.
//!
//! If `[diagnosis]` is configured, no tick diagnoses an incident. The answers to that feature's questions are shown in
//! place of a tick's diagnosis. Otherwise the operator has not agreed to send logs, so a tick diagnoses the incident
//! from its brief.

use crate::board::{IncidentRow, PostsBoard, format_time};
use crate::state::IncidentDiagnosis;
use crate::{layout, status};
use zeta_bft_diagnosis::store;
use zeta_bft_diagnosis::summary::DiagnosisSummary;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::own_text::TextReader;

/// The diagnosis that a tick wrote for this episode of `subject`.
pub fn read_tick_diagnosis(paths: &Paths, subject: &str, episode: &str) -> Option<IncidentDiagnosis> {
    let incidents = status::read_board(paths, layout::MAX_POSTS)?.incidents;
    incidents.into_iter().find(|incident| incident.subject == subject && incident.episode == episode)?.diagnosis
}

/// Finds the newest answered question about this episode of `subject`, or about its current fault. Returns the first
/// answer that has a diagnosis, in the form of a tick's diagnosis.
pub fn diagnosis_from_answers(
    summaries: &[DiagnosisSummary],
    subject: &str,
    episode: &str,
) -> Option<IncidentDiagnosis> {
    let is_relevant = |summary: &&DiagnosisSummary| {
        let is_about_subject = summary.subject == subject && summary.workload.is_none();
        is_about_subject && (summary.page_open || summary.episode == episode)
    };
    summaries.iter().rev().filter(is_relevant).find_map(|summary| {
        let (answer, diagnosis) =
            summary.opinions.iter().find_map(|answer| Some((answer, answer.reply.diagnosis()?)))?;
        Some(IncidentDiagnosis {
            persona: answer.persona.clone(),
            model_line: answer.vendor.clone(),
            instance: summary.id.to_string(),
            at_ms: summary.asked_ms?,
            lines: vec![diagnosis.cause.clone(), diagnosis.next_step.clone()],
        })
    })
}

/// Gives each incident without a diagnosis the answer to a question, if there is one.
pub(crate) fn fill_missing_diagnoses(paths: &Paths, board: &mut PostsBoard) {
    let summaries = store::read(paths, &TextReader::Operator);
    for IncidentRow { subject, episode, diagnosis, .. } in &mut board.incidents {
        if diagnosis.is_none() {
            *diagnosis = diagnosis_from_answers(&summaries, subject, episode);
        }
    }
}

pub fn title(IncidentDiagnosis { persona, model_line, at_ms, .. }: &IncidentDiagnosis) -> String {
    format!("Diagnosis by {persona} on {model_line}, {} (model output, not verified)", format_time(*at_ms))
}

/// The field `diagnosis` of `explain --json`.
pub fn to_json(diagnosis: &IncidentDiagnosis) -> serde_json::Value {
    serde_json::json!({
        "model_output": true,
        "persona": diagnosis.persona,
        "model_line": diagnosis.model_line,
        "at": format_time(diagnosis.at_ms),
        "text": diagnosis.lines.join("\n"),
    })
}
