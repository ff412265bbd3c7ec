//! Warns of a subject that works, but whose reload or queued systemd job does not end.

use super::{Kind, Problem, Severity};
use crate::prospect::pending::{next_step, state};
use crate::site::Site;
use std::collections::BTreeMap;
use zeta_bft_alerter::Topic;
use zeta_bft_core::protocol::evidence::Pending;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{Facts, SubjectFacts};
use zeta_bft_settings::duration::span;

/// `starts` has the problems that the alerter knows. A new warden times each excuse from its own start, and must not take
/// one of those for over meanwhile.
pub(crate) fn problems(
    facts: &Facts,
    starts: &BTreeMap<Topic, u64>,
    site: &Site,
    unix_ms: impl Fn(Timestamp) -> u64,
) -> Vec<Problem> {
    let of_subject = |subject: &SubjectFacts| {
        let excuse = subject.runs.excuse().filter(|_| subject.health.is_up())?;
        let name = subject.name.as_str();
        let unit = site.unit(name).unwrap_or(name);

        let effect = if excuse.has_job { ", and gets no repair until that ends" } else { "" };
        let text = format!("{name} {} for over {}{effect}", state(excuse.pending), span(excuse.limit));
        let key = match excuse.pending {
            Pending::Reload => "reload",
            Pending::QueuedJob => "queued_job",
        };
        let problem = Problem::new(Kind::Stalled, Severity::Warning, text, next_step(excuse.pending, unit));
        let since_ms = (!excuse.is_inherited).then(|| unix_ms(excuse.since));
        let problem = Problem { is_explained: true, key: Some(key.to_owned()), since_ms, ..problem.about(name) };

        (excuse.is_over(facts.at) || starts.contains_key(&problem.listed()?.topic)).then_some(problem)
    };
    facts.subjects.iter().filter_map(of_subject).collect()
}
