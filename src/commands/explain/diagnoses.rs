//! The models' diagnoses in `zeta-bft explain`.

use zeta_bft_cli::output::plain;
use zeta_bft_cli::terminal::{Terminal, Tone};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_diagnosis::store;
use zeta_bft_diagnosis::summary::Summary;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_posts::diagnoses as posts;
use zeta_bft_posts::state::Diagnosis;
use zeta_bft_status::health::{Assessment, Health};

pub(super) struct Diagnoses {
    is_configured: bool,
    summaries: Vec<Summary>,
    of_tick: Option<Diagnosis>,
    of_question: Option<Diagnosis>,
    /// Why there is no question about the present fault.
    note: Option<String>,
}

impl Diagnoses {
    /// `present` is the subject's health, or `None` if `episode` is a past one. `since_ms` is when its fault began.
    pub(super) fn read(
        paths: &Paths,
        subject: &str,
        episode: &str,
        present: Option<Assessment>,
        since_ms: Option<u64>,
    ) -> Self {
        let mut summaries = store::read(paths);
        summaries.retain(|it| it.subject == subject && (present.is_some() || it.episode == episode));
        summaries.retain(|it| present.and(since_ms).is_none_or(|since_ms| !it.predates(since_ms)));

        let is_configured = zeta_bft_config::load(paths).is_ok_and(|settings| settings.diagnosis.is_some());
        let has_current = summaries.iter().any(|it| it.workload.is_none() && it.is_current(clock::unix_ms()));
        Self {
            is_configured,
            of_tick: posts::of_tick(paths, subject, episode),
            of_question: posts::of_question(&summaries, subject, episode),
            note: present.filter(|_| is_configured && !has_current).and_then(|found| why_not_asked(subject, found)),
            summaries,
        }
    }

    pub(super) fn text(&self, terminal: Terminal) -> String {
        let mut blocks = Vec::from_iter(self.note.iter().map(|note| ("Diagnosis".to_owned(), vec![note.clone()])));
        blocks.extend(self.summaries.iter().rev().map(|summary| (summary.title(), summary.lines())));
        if let Some(found) = &self.of_tick {
            blocks.push((posts::title(found), found.lines.iter().map(|line| format!("> {line}")).collect()));
        }
        blocks.iter().map(|(title, lines)| "\n".to_owned() + &block(title, lines, terminal)).collect()
    }

    pub(super) fn add_to(&self, json: &mut serde_json::Value) {
        if self.is_configured {
            json["diagnoses"] = self.summaries.iter().map(Summary::to_json).collect();
            json["diagnosis_note"] = serde_json::json!(self.note);
        }
        if let Some(diagnosis) = self.of_question.as_ref().or(self.of_tick.as_ref()) {
            json["diagnosis"] = posts::to_json(diagnosis);
        }
    }
}

pub(super) fn block(title: &str, lines: &[String], terminal: Terminal) -> String {
    let title = terminal.paint(Tone::Heading, &terminal.fit(&plain(title)));
    let body: String = lines.iter().map(|line| terminal.fit(&format!("  {}\n", plain(line)))).collect();
    format!("{title}\n{body}")
}

fn why_not_asked(subject: &str, found: Assessment) -> Option<String> {
    match (found.health, found.reason) {
        (Health::Ok | Health::Stopped | Health::Unknown, _) => None,
        (_, Some(Reason::Quota | Reason::Auth)) => Some("No model is asked about a quota or a login.".to_owned()),
        _ => {
            Some(format!("The models are asked at the next page. To ask now, run `zeta-bft explain {subject} --ask`."))
        }
    }
}
