//! Words the digest, and shortens it for a destination.

use super::{Digest, Past, PersonaDay, SubjectDay};
use std::time::Duration;
use zeta_bft_paging::digest::local_time;
use zeta_bft_published::persona_days::{Counts, Report};
use zeta_bft_settings::duration::span;
use zeta_bft_status::problems::{Kind, Problem};
use zeta_bft_status::wording;
use zeta_bft_untrusted as untrusted;

/// Restarts of the warden leave shorter gaps in the record.
const NOTABLE_GAP_MS: u64 = 10 * 60_000;

struct Line {
    /// What the line is counted as if it is left out.
    noun: &'static str,
    text: String,
    report: Option<String>,
}

impl Digest {
    /// The longest text that `fits`. Reports are left out first, and then lines, both from the end.
    pub fn text(&self, fits: impl Fn(&str) -> bool) -> String {
        let headline = self.headline();
        let mut lines = self.lines();
        let mut left_out = Vec::new();

        loop {
            let text = join(&headline, &lines, &left_out);
            if fits(&text) {
                return text;
            }

            let report = lines.iter_mut().rev().find_map(|line| line.report.take());
            let Some(noun) = report.map(|_| "report").or_else(|| Some(lines.pop()?.noun)) else { return text };
            left_out.insert(0, noun);
        }
    }

    fn headline(&self) -> String {
        let past = self.past.as_ref().map_or_else(|| "the record of outages cannot be read".to_owned(), totals);
        let open = match self.open.as_ref().map(|open| open.iter().filter(|it| it.kind != Kind::Acknowledged).count()) {
            None => "the warden does not answer".to_owned(),
            Some(0) => "nothing is open".to_owned(),
            Some(count) => counted(count as u64, "open problem"),
        };

        let gap_ms = self.past.as_ref().map(|past| past.unrecorded_ms).filter(|gap_ms| *gap_ms >= NOTABLE_GAP_MS);
        let gap = gap_ms.map(|gap_ms| format!("; not watched for {}", length(gap_ms))).unwrap_or_default();
        let since_ms = self.past.as_ref().and_then(|past| past.begins_ms).unwrap_or(self.from_ms);
        format!("{}: digest since {}: {past}; {open}{gap}", self.node, self.time(since_ms))
    }

    fn lines(&self) -> Vec<Line> {
        let line = |noun, text| Line { noun, text, report: None };
        let open = self.open.iter().flatten().map(|problem| line("open problem", self.open_line(problem)));
        let subjects = self.past.iter().flat_map(|past| &past.subjects).map(|day| line("subject", subject_line(day)));

        let boots = self.past.iter().flat_map(|past| &past.boots);
        let boots = boots.map(|boot| line("reboot", format!("{}: {}", self.time(boot.at_ms), boot.text())));
        let personas = self.personas.iter().map(|day| Line {
            report: day.report.as_ref().map(|report| self.report_text(report)),
            ..line("persona", persona_line(day, self.is_stopped(&day.name)))
        });

        open.chain(subjects).chain(boots).chain(personas).collect()
    }

    fn is_stopped(&self, name: &str) -> bool {
        self.open.iter().flatten().any(|it| it.kind == Kind::Stopped && it.subject.as_deref() == Some(name))
    }

    fn open_line(&self, problem: &Problem) -> String {
        // The warden dates any other problem from when it first saw it, which may be its own restart.
        let is_outage = matches!(problem.kind, Kind::Failing | Kind::NoGoodTick | Kind::Blocked | Kind::Recovering);
        let dated = problem.span().filter(|_| is_outage || problem.page_cause().is_some());
        let since = dated.map(|dated| format!(" since {}", self.time(dated.start_ms()))).unwrap_or_default();

        let text = match (problem.kind, &problem.subject) {
            // The subject's own line has its downtime.
            (Kind::Recovering, Some(name)) => format!("{name} works now, but its page is still open"),
            (Kind::Hold | Kind::Acknowledged, _) => untrusted::inert(&untrusted::line(&problem.text)),
            _ => untrusted::line(&problem.text),
        };
        let label = if problem.kind == Kind::Acknowledged { "Acknowledged" } else { "Open" };
        format!("{label}{since}: {text}")
    }

    fn report_text(&self, report: &Report) -> String {
        format!(
            ". Its model wrote on {}: {}",
            self.time(report.at_ms),
            untrusted::inert(&untrusted::quoted(report.text()))
        )
    }

    fn time(&self, unix_ms: u64) -> String {
        local_time(unix_ms, &self.zone).strftime("%b %-d %H:%M %Z").to_string()
    }
}

fn join(headline: &str, lines: &[Line], left_out: &[&str]) -> String {
    let mut all = vec![headline.to_owned()];
    all.extend(lines.iter().map(|line| format!("{}{}", line.text, line.report.as_deref().unwrap_or_default())));

    let groups = left_out.chunk_by(|one, next| one == next);
    let missing: Vec<_> = groups.map(|group| counted(group.len() as u64, group[0])).collect();
    if !missing.is_empty() {
        all.push(format!(
            "Left out: {}. See `zeta-bft status`, `history --outages` and `explain`.",
            missing.join(", ")
        ));
    }
    all.join("\n")
}

fn totals(past: &Past) -> String {
    let outages: u64 = past.subjects.iter().map(|day| day.outages).sum();
    let repairs: u64 = past.subjects.iter().map(|day| day.repairs).sum();
    let all = [(outages, "outage"), (repairs, "repair"), (past.boots.len() as u64, "reboot")];

    let parts: Vec<_> =
        all.into_iter().filter(|(count, _)| *count > 0).map(|(count, noun)| counted(count, noun)).collect();
    if parts.is_empty() { "no outage, repair or reboot".to_owned() } else { parts.join(", ") }
}

fn subject_line(day: &SubjectDay) -> String {
    let cause = day.cause.map(|reason| format!(" ({})", wording::cause(reason))).unwrap_or_default();
    let outages = match day.outages {
        0 => "had no outage".to_owned(),
        count => format!("was down for {} in {}{cause}", length(day.down_ms), counted(count, "outage")),
    };
    format!("{} {outages}; {}", day.name, day.repair_summary.join("; "))
}

fn persona_line(day: &PersonaDay, is_stopped: bool) -> String {
    let Some(Counts { good, failed, tokens, cost_micros }) = day.counts else {
        let why = if is_stopped { "it is stopped" } else { "its wrapper has published none" };
        return format!("{}: no counts, because {why}", day.name);
    };

    let mut parts = vec![counted(good, "good tick"), format!("{failed} failed")];
    parts.extend(match tokens {
        0 => None,
        1..10_000 => Some(counted(tokens, "token")),
        10_000..1_000_000 => Some(format!("{}k tokens", tokens / 1000)),
        _ => Some(format!("{:.1}M tokens", tokens as f64 / 1e6)),
    });
    parts.extend((cost_micros > 0).then(|| format!("${:.2}", cost_micros as f64 / 1e6)));
    format!("{}: {}", day.name, parts.join(", "))
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn length(ms: u64) -> String {
    span(Duration::from_secs(ms.div_ceil(1000).max(1)))
}
