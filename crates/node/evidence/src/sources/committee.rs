//! What the warden, the agents and a wrapper know. zeta-bft's advice is left out, so that a model does not just repeat
//! it.

use crate::document::SourceLines;
use crate::limit::{self, SOURCE_LIMIT};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::tick_log::TickLog;
use zeta_bft_report::{ListedSubject, ReportAudience, SubjectReport, client};
use zeta_bft_status::problems::{Problem, ProblemKind};
use zeta_bft_status::response::LineLabel;

/// What the warden and the agents report about one subject, and about the rest of the node.
pub(crate) struct CommitteeFindings {
    pub(crate) report: SubjectReport,
    /// The subject's problems, with those of the workload first.
    own: Vec<Problem>,
    others: Vec<Problem>,
    /// When the subject's or the workload's fault was noticed.
    pub(crate) since_ms: Option<u64>,
    pub(crate) is_running: bool,
}

impl CommitteeFindings {
    pub(crate) async fn read(paths: &Paths, name: &str, workload: Option<&str>) -> Result<Self, String> {
        let overview = limit::with_timeout(async { Ok(client::fetch_overview(paths).await) }).await;
        let overview = overview.ok().flatten().ok_or("the warden does not answer")?;
        let subject = overview.view.subjects.iter().find(|subject| subject.name == name);
        let subject = subject.ok_or("the running warden does not know this subject")?;
        let listed = ListedSubject { view: &overview.view, problems: &overview.problems, subject };
        let report = SubjectReport::collect(ReportAudience::Operator, paths, listed, SOURCE_LIMIT).await;

        let (mut own, others): (Vec<_>, Vec<_>) =
            overview.problems.into_iter().partition(|problem| problem.subject.as_deref() == Some(name));
        own.sort_by_key(|problem| workload.is_some() && problem.key.as_deref() != workload);
        let since_ms = report.response.span.map(|span| span.since_ms).or_else(|| own.first()?.since_ms);
        Ok(Self { report, own, others, since_ms, is_running: subject.pid.is_some() })
    }

    pub(crate) fn status_lines(&self) -> Vec<String> {
        let mut lines = vec![self.report.response.summary.clone()];
        lines.extend(self.lines_with_labels(&[
            LineLabel::Since,
            LineLabel::Error,
            LineLabel::LastLine,
            LineLabel::Exit,
            LineLabel::Ticks,
            LineLabel::Timeout,
            LineLabel::Stalled,
        ]));

        for warning in self.own.iter().filter(|problem| problem.kind.is_node_warning()) {
            lines.push(format!("Warning: {} {}", warning.text, warning.error.as_deref().unwrap_or_default()));
        }
        let full_disks = self.others.iter().filter(|problem| problem.kind == ProblemKind::Disk);
        lines.extend(full_disks.map(|problem| format!("Warning: {}", problem.text)));

        let failing = self.others.iter().filter(|problem| problem.kind.is_health());
        lines.extend(failing.filter_map(|problem| Some(format!("Also not healthy: {}", problem.subject.as_ref()?))));
        lines
    }

    pub(crate) fn change_lines(&self) -> Vec<String> {
        self.lines_with_labels(&[LineLabel::Changed, LineLabel::Cli, LineLabel::Settings, LineLabel::Tried])
    }

    fn lines_with_labels(&self, labels: &[LineLabel]) -> Vec<String> {
        let wanted = self.report.response.lines(clock::unix_ms()).filter(|(label, _)| labels.contains(label));
        wanted.map(|(label, text)| format!("{}: {text}", label.as_str())).collect()
    }
}

/// The result and error line of a persona's last ticks, newest first. The answers in the same file are not used.
pub(crate) async fn cli_errors(paths: Paths, persona: PersonaId, uid: Option<u32>) -> SourceLines {
    limit::read_on_thread(&format!("ticks of {persona}"), move || {
        let log = TickLog::locate(&paths, &persona, uid, &persona).ok_or("the persona has no home directory")?;
        let mut ticks = log.read();
        ticks.sort_by_key(|tick| std::cmp::Reverse(tick.ended_ms));

        let lines = ticks.into_iter().map(|tick| {
            let ended = rfc3339_s(tick.ended_ms / 1000);
            let error = tick.error_line.map(|line| format!(": {line}")).unwrap_or_default();
            format!("{ended} tick ended after {} ms ({}){error}", tick.duration_ms, tick.reason)
        });
        Ok(lines.collect())
    })
    .await
}
