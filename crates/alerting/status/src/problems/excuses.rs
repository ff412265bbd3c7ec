//! Warns of a subject that works, but whose reload or queued systemd job does not end.

use super::{Problem, Severity};
use crate::prospect::pending::{next_step, pending_phrase};
use crate::site::LocalSetup;
use zeta_bft_alerter::Topic;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::PendingWork;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{SubjectFacts, WardenFacts};
use zeta_bft_settings::duration::human_duration;

/// One warning for each working subject whose reload or queued job has exceeded its limit.
///
/// `is_open` tells the problems that the log has as open. Those stay listed even within the limit, because a new
/// warden times each reload or job from its own start.
pub(crate) fn problems(
    facts: &WardenFacts,
    is_open: impl Fn(&Topic) -> bool,
    setup: &LocalSetup,
    to_unix_ms: impl Fn(Timestamp) -> u64,
) -> Vec<Problem> {
    let subject_problem = |subject: &SubjectFacts| {
        let pending_work = subject.runs.excused_wait()?;
        let name = subject.name.as_str();
        let unit = setup.unit(name).unwrap_or(name);

        let effect = if pending_work.has_job { ", and gets no repair until that ends" } else { "" };
        let text = format!(
            "{name} {} for over {}{effect}",
            pending_phrase(pending_work.pending),
            human_duration(pending_work.limit)
        );
        let key = match pending_work.pending {
            PendingWork::Reload => "reload",
            PendingWork::QueuedJob => "queued_job",
        };
        let problem = Problem::new(Cause::Stalled, Severity::Warning, text, next_step(pending_work.pending, unit));
        let since_ms = if pending_work.is_inherited { None } else { Some(to_unix_ms(pending_work.since)) };
        let problem =
            Problem { is_explained_by_warden: true, key: Some(key.to_owned()), since_ms, ..problem.with_subject(name) };

        let is_listed = pending_work.is_overdue(facts.at) || is_open(&problem.page_topic()?);
        is_listed.then_some(problem)
    };
    facts.subjects.iter().filter(|subject| subject.health.is_up()).filter_map(subject_problem).collect()
}
