//! What else belongs in a page: a runbook that may help, and other problems with the same cause.

use crate::{SubjectReport, findings};
use zeta_bft_causes::Cause;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_paging::notice::{Notice, Topic};
use zeta_bft_runbooks::hints;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::page_text::{PageField, PageText};
use zeta_bft_status::problems::{Problem, Severity};
use zeta_bft_status::response::LineLabel;
use zeta_bft_untrusted as untrusted;

/// Names the shipped runbooks for the page's warning, or for the k3s rule that a quorum has matched.
pub(super) fn runbook_hint(
    settings: Option<&Settings>,
    overview: &NodeOverview,
    notice: &Notice,
    report: Option<&SubjectReport>,
) -> Option<String> {
    let view = &overview.view;
    let runbooks = settings.map(|settings| &settings.runbooks[..]).unwrap_or_default();

    let subject = view.subjects.iter().find(|subject| Some(&subject.name) == notice.topic.subject.as_ref());
    let has_k3s_finding =
        subject.is_some_and(|subject| subject.kind == KindName::K3s && subject.assessment().has_fault());
    if has_k3s_finding && let Some(report) = report {
        let sample = findings::sample_with_agreed_rule(view, &report.samples)?;
        let has_new_binary = report.changes.as_ref().is_some_and(|changes| changes.has_new_binary);
        return hints::hint_for_fault(&sample.row, has_new_binary, runbooks);
    }

    // This page stands for `eviction_near`, and so names its runbooks.
    if notice.topic.is_disk_pressure() {
        let warnings = overview.problems.iter().filter(|problem| problem.cause == Cause::EvictionNear);
        let mut keys = warnings.filter_map(|problem| problem.key.as_deref());
        return keys.find_map(|key| hints::hint_for_warning(Cause::EvictionNear, key, runbooks));
    }

    let key = notice.topic.reason.as_deref()?;
    let is_crash_loop =
        overview.problems.iter().any(|problem| problem.is_crash_loop && problem.key.as_deref() == Some(key));
    match notice.topic.cause {
        Cause::Workload if is_crash_loop => hints::hint_for_crash_loop(key, runbooks),
        cause => hints::hint_for_warning(cause, key, runbooks),
    }
}

/// The fields about the other listed problems that belong in the page `text` on `topic`. If it has no next step, it gets
/// the first of theirs, because it stands for their own pages.
pub(super) fn problem_fields(overview: &NodeOverview, topic: &Topic, text: &PageText) -> Vec<PageField> {
    // A service that has exited has no open file by which to find its disk.
    let lacks_space = topic.subject.is_some() && text.headline.contains("No space left on device");
    let belongs = move |problem: &&Problem| {
        (lacks_space && problem.cause == Cause::DiskLow) || is_related(overview, problem, topic)
    };
    let related = || overview.problems.iter().filter(belongs);
    let describe = |problem: &Problem| untrusted::escape_field_separator(&untrusted::mask::mask(&problem.text));
    let mut fields: Vec<_> = related().map(|problem| PageField::new("Also", describe(problem))).collect();

    let label = LineLabel::NextStep.as_str();
    if text.fields.iter().all(|field| field.label != label) {
        fields.extend(related().find_map(|problem| Some(PageField::new(label, problem.next_step.as_ref()?))));
    }
    fields
}

/// Whether `problem` belongs in a page on `topic`. A full disk can cause any fault, so other pages mention it, and its
/// own page lists everything that it stops. Likewise, a page about k3s lists k3s's warnings.
fn is_related(overview: &NodeOverview, problem: &Problem, topic: &Topic) -> bool {
    let view = &overview.view;
    let cause = topic.cause;
    let has_same_subject = problem.subject == topic.subject;
    let is_about_disk =
        matches!(cause, Cause::Disk | Cause::Journal) || topic.reason.as_deref() == Some(Reason::DiskFull.as_str());

    let is_disk_problem = problem.cause == Cause::Disk;
    // The persona's own page already quotes its disk problem as its error.
    if is_disk_problem && problem.subject.is_some() && has_same_subject {
        return false;
    }
    // Of the notices, only those about disks are added. They say whose files have grown, and whose tick was ended.
    if problem.severity == Severity::Notice {
        let may_lack_space = matches!(cause, Cause::EvictionNear | Cause::NodeCondition | Cause::DiskLow);
        return is_disk_problem && (is_about_disk || may_lack_space);
    }

    match problem.cause {
        Cause::Disk => !matches!(cause, Cause::Disk | Cause::EvictionNear),
        Cause::Stalled => cause == Cause::Disk,
        Cause::Journal => is_about_disk && cause != Cause::Journal,
        Cause::Blocked if is_about_disk && !has_same_subject => {
            let subject = view.subjects.iter().find(|subject| Some(&subject.name) == problem.subject.as_ref());
            subject.is_some_and(|subject| subject.assessment().reason == Some(Reason::DiskFull))
        }
        kind => kind.is_k3s_warning() && has_same_subject,
    }
}
