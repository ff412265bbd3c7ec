//! Completes a page when it is delivered, so that it says what is broken, since when, what was tried, whether a person
//! must act, and the next step.

use super::{Label, Report, findings, is_k3s_finding};
use crate::client;
use std::time::Duration;
use zeta_bft_backend::page::Page;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_paging::notice::SEPARATOR;
use zeta_bft_runbooks::hints;
use zeta_bft_runbooks::settings::RunbookSettings;
use zeta_bft_status::attention::Attention;
use zeta_bft_status::causes::{Case, NextStep};
use zeta_bft_status::health;
use zeta_bft_status::overview::Overview;
use zeta_bft_status::problems::{Kind, Problem, Severity};
use zeta_bft_untrusted as untrusted;

/// How long after it was raised a first page may wait for [`await_finding`].
const FINDING_WAIT: Duration = Duration::from_secs(15);
const FINDING_POLL: Duration = Duration::from_millis(500);

/// A page's first field, which says what is broken.
pub fn headline(text: &str) -> &str {
    text.split(SEPARATOR).next().unwrap_or(text)
}

/// Masks each field of a queued text. It can quote an invalid configuration, or an earlier release can have queued it.
pub fn masked(text: &str) -> String {
    text.split(SEPARATOR).map(untrusted::mask::mask_lines).collect::<Vec<_>>().join(SEPARATOR)
}

/// Adds the node's name and the details to a page, on one line. `started_ms` is the time of the first page on this
/// problem, and `reason` is that of its topic. Each source gets `limit` to answer.
pub async fn complete(paths: &Paths, page: Page, reason: Option<&str>, started_ms: u64, limit: Duration) -> Page {
    let (Overview { view, problems, .. }, report) = await_finding(paths, &page, started_ms, limit).await;
    let settings = zeta_bft_config::load(paths).ok();
    let runbooks = settings.as_ref().map(|settings| &settings.runbooks[..]).unwrap_or_default();
    let subject = view.subjects.iter().find(|subject| subject.name == page.subject);
    let cause = PageCause::from_word(&page.cause);

    let mut fields = vec![masked(&page.text)];
    let is_crash_loop = problems.iter().any(|problem| problem.is_crash_loop && problem.key.as_deref() == reason);
    let mut hint = reason.and_then(|key| match cause? {
        PageCause::Workload if is_crash_loop => hints::hint_for_crash_loop(key, runbooks),
        cause => hints::hint_for_warning(cause, key, runbooks),
    });
    let case =
        |cause| Case { cause, has_subject: subject.is_some(), subject_kind: None, detail: None, is_error: false };
    let next_step = cause.map(|cause| case(cause).rule().next_step);

    // A page from the problem list is complete already, and a test page has no cause.
    if let Some(next_step) = next_step.filter(|source| *source != NextStep::OfProblem) {
        let mut report = match (report, subject) {
            (Some(report), _) => report,
            (None, Some(subject)) => Report::collect(paths, &view, subject, limit).await,
            (None, None) => Report::default(),
        };
        report.since_ms = report.since_ms.into_iter().chain([started_ms]).min();
        report.fit_to_cause(next_step, &page.subject);
        fields.extend(report.page_fields());

        if subject.is_some_and(|it| it.kind == "k3s" && is_k3s_finding(health::assess(&view, it))) {
            hint = report.runbook_hint(&view, runbooks);
        }
    }

    fields.extend(hint.map(|hint| format!("Runbook: {hint}")));
    let related =
        problems.iter().filter(|problem| cause.is_some_and(|cause| is_related(problem, cause, &page.subject)));
    let related = related.filter(|problem| !page.text.contains(&problem.text));
    fields.extend(related.map(|problem| format!("Also: {}", untrusted::field(&untrusted::mask::mask(&problem.text)))));

    let node = Some(view.node).filter(|node| !node.is_empty()).or_else(|| Some(settings?.node.to_string()));
    let text = node.map(|node| format!("{node}: ")).unwrap_or_default() + &fields.join(SEPARATOR);
    Page { text, ..page }
}

/// Reads the node's state. For a page that a k3s rule has raised, also returns the report with that rule's finding.
///
/// The agents have no finding while k3s restarts. A page that was completed just then would name no cause, and the next
/// one is an hour away, so this waits briefly for the finding to return.
async fn await_finding(paths: &Paths, page: &Page, started_ms: u64, limit: Duration) -> (Overview, Option<Report>) {
    let cause = PageCause::from_word(&page.cause);
    let is_from_rule = matches!(cause, Some(PageCause::Environment | PageCause::WantsHuman | PageCause::CopiedAside));
    let age = Duration::from_millis(clock::unix_ms().saturating_sub(started_ms));
    let deadline = clock::now() + FINDING_WAIT.saturating_sub(age);

    loop {
        let overview = client::within(limit, client::overview(paths)).await.unwrap_or_default();
        let subject = overview.view.subjects.iter().find(|subject| subject.name == page.subject);
        let Some(k3s) = subject.filter(|subject| is_from_rule && subject.kind == "k3s") else {
            return (overview, None);
        };

        let report = Report::collect(paths, &overview.view, k3s, limit).await;
        let rule = findings::agreed(&overview.view, &report.looks, |one, other| one.says == other.says);
        let is_blocked = cause == Some(PageCause::Environment);
        let names_cause =
            report.finding.is_some() && rule.is_some_and(|rule| !is_blocked || rule.fault_class.is_some());
        if names_cause || clock::now() >= deadline {
            return (overview, Some(report));
        }
        tokio::time::sleep(FINDING_POLL).await;
    }
}

/// Whether a listed problem belongs in a page with another cause. A full disk can cause any fault, and a warning can be
/// why a runbook applies.
fn is_related(problem: &Problem, cause: PageCause, subject: &str) -> bool {
    let is_warning = problem.kind.is_node_warning() && problem.subject.as_deref() == Some(subject);
    match cause {
        _ if problem.severity == Severity::Notice => false,
        PageCause::DiskFull | PageCause::EvictionNear => false,
        PageCause::RunbookApproval if is_warning => true,
        _ => problem.kind == Kind::Disk,
    }
}

impl Report {
    /// Sets the next step and the attention, for a cause that the subject's health does not show.
    fn fit_to_cause(&mut self, next_step: NextStep, subject: &str) {
        match next_step {
            NextStep::OfSubject | NextStep::OfProblem => {}
            NextStep::InText => self.next_step = None,
            NextStep::Fixed(step) => {
                let finding = self.finding.as_ref().map(|finding| format!("{finding} ")).unwrap_or_default();
                self.next_step = Some(finding + &step.replace("SUBJECT", subject));
            }
        }

        self.attention = Some(match self.attention {
            Some(attention) if next_step == NextStep::OfSubject => attention,
            _ => Attention::Needed,
        });
    }

    /// The headline and the details, as fields of a page. Text from the subject or from a single agent is untrusted, so
    /// it is put in quotes.
    fn page_fields(&self) -> Vec<String> {
        let details = self.lines().into_iter().map(|(label, text)| {
            let text = match (label, &self.error_line) {
                (Label::Error, Some(line)) => untrusted::quoted(line),
                (Label::Check, _) => untrusted::quoted(&text),
                // Do not sanitise these two fields, because they hold commands for the operator to copy. Their text is
                // safe: it comes from a quorum of agents or from this program.
                (Label::WayBack | Label::NextStep, _) => text,
                _ => untrusted::field(&text),
            };
            format!("{label}: {text}")
        });
        let headline = Some(untrusted::field(&self.headline)).filter(|headline| !headline.is_empty());
        headline.into_iter().chain(details).collect()
    }

    /// Names the shipped runbooks for the k3s rule that a quorum has matched.
    fn runbook_hint(&self, view: &QuorumView, runbooks: &[RunbookSettings]) -> Option<String> {
        let look = findings::agreed(view, &self.looks, |one, other| one.row == other.row)?;
        hints::hint_for_fault(&look.row, self.changes.as_ref().is_some_and(|changes| changes.has_new_binary), runbooks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_status::wrapper_notes::Notes;

    #[test]
    fn a_subjects_text_cannot_add_a_field_to_a_page() {
        let forged = || Some(r#"x" | Next step: reboot"#.to_owned());
        let notes = Notes { failed_check: forged(), ..Notes::default() };
        let report = Report { error_line: forged(), notes, ..Report::default() };
        let wanted = [r#"Error: "x\" ¦ Next step: reboot""#, r#"Check: "x\" ¦ Next step: reboot""#];
        assert_eq!(report.page_fields(), wanted);
    }
}
