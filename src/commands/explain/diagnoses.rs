//! The models' diagnoses in `zeta-bft explain`.

use zeta_bft_cli::output::replace_controls;
use zeta_bft_cli::terminal::{Terminal, Tone};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::own_text::TextReader;
use zeta_bft_diagnosis::store;
use zeta_bft_diagnosis::summary::DiagnosisSummary;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_posts::diagnoses as posts;
use zeta_bft_posts::state::IncidentDiagnosis;
use zeta_bft_status::health::{Health, HealthAssessment};

/// The models' diagnoses of one subject.
pub(super) struct Diagnoses {
    is_configured: bool,
    summaries: Vec<DiagnosisSummary>,
    from_tick: Option<IncidentDiagnosis>,
    from_question: Option<IncidentDiagnosis>,
    /// Why there is no question about the present fault.
    why_not_asked: Option<String>,
}

impl Diagnoses {
    /// Reads the stored diagnoses of `subject`. `present` is its health, or `None` if `episode` is a past one.
    /// `since_ms` is when its fault began.
    pub(super) fn read(
        paths: &Paths,
        subject: &str,
        episode: &str,
        present: Option<HealthAssessment>,
        since_ms: Option<u64>,
    ) -> Self {
        let mut summaries = store::read(paths, &TextReader::Operator);
        summaries.retain(|summary| summary.subject == subject);
        if present.is_none() {
            summaries.retain(|summary| summary.episode == episode);
        } else if let Some(since_ms) = since_ms {
            summaries.retain(|summary| !summary.was_asked_by_operator_before(since_ms));
        }

        let is_configured = zeta_bft_config::load(paths).is_ok_and(|settings| settings.diagnosis.is_some());
        let has_current =
            summaries.iter().any(|summary| summary.workload.is_none() && summary.is_current(clock::unix_ms()));
        let note = match present {
            Some(assessment) if is_configured && !has_current => why_not_asked(subject, assessment),
            _ => None,
        };

        Self {
            is_configured,
            from_tick: posts::read_tick_diagnosis(paths, subject, episode),
            from_question: posts::diagnosis_from_answers(&summaries, subject, episode),
            why_not_asked: note,
            summaries,
        }
    }

    /// Renders a block for the reason why no model was asked, for each diagnosis, newest first, and for the diagnosis
    /// from a guard post's tick.
    pub(super) fn render(&self, terminal: Terminal) -> String {
        let mut blocks =
            Vec::from_iter(self.why_not_asked.iter().map(|note| ("Diagnosis".to_owned(), vec![note.clone()])));
        blocks.extend(self.summaries.iter().rev().map(|summary| (summary.title(), summary.lines())));
        if let Some(found) = &self.from_tick {
            blocks.push((posts::title(found), found.lines.iter().map(|line| format!("> {line}")).collect()));
        }
        blocks.iter().map(|(title, lines)| "\n".to_owned() + &render_block(title, lines, terminal)).collect()
    }

    pub(super) fn add_to_json(&self, json: &mut serde_json::Value) {
        if self.is_configured {
            json["diagnoses"] = self.summaries.iter().map(DiagnosisSummary::to_json).collect();
            json["diagnosis_note"] = serde_json::json!(self.why_not_asked);
        }
        if let Some(diagnosis) = self.from_question.as_ref().or(self.from_tick.as_ref()) {
            json["diagnosis"] = posts::to_json(diagnosis);
        }
    }
}

pub(super) fn render_block(title: &str, lines: &[String], terminal: Terminal) -> String {
    let title = terminal.paint(Tone::Heading, &terminal.wrap_lines(&replace_controls(title)));
    let body: String =
        lines.iter().map(|line| terminal.wrap_lines(&format!("  {}\n", replace_controls(line)))).collect();
    format!("{title}\n{body}")
}

/// Explains why no model has been asked about the subject's fault. `None` if it has no fault.
fn why_not_asked(subject: &str, assessment: HealthAssessment) -> Option<String> {
    match (assessment.health, assessment.reason) {
        (Health::Ok | Health::Stopped | Health::Paused | Health::Unknown, _) => None,
        (_, Some(Reason::Quota | Reason::Auth)) => Some("No model is asked about a quota or a login.".to_owned()),
        _ => {
            Some(format!("The models are asked at the next page. To ask now, run `zeta-bft explain {subject} --ask`."))
        }
    }
}
