//! Warns of a subject that works while the page about its outage is open, so that a person who was paged does not find the
//! node healthy in a good spell.

use super::{Kind, Problem, Severity};
use crate::advice;
use crate::health::{self, Health};
use crate::site::Site;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_alerter::Spells;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_settings::duration::span;

/// Leaves out a subject whose health is already `listed` as a problem.
pub(crate) fn problems(
    view: &QuorumView,
    open_pages: &BTreeMap<String, Option<Spells>>,
    listed: &[Problem],
    site: &Site,
    now_ms: u64,
) -> Vec<Problem> {
    let seems_well = |subject: &SubjectView| {
        let mut own = listed.iter().filter(|problem| problem.subject.as_ref() == Some(&subject.name));
        health::assess(view, subject).health == Health::Ok && !own.any(|problem| problem.kind.is_health())
    };

    let of_subject = |subject: &SubjectView| {
        let spells = open_pages.get(&subject.name).filter(|_| seems_well(subject))?;
        Some(problem(&subject.name, *spells, site, now_ms))
    };
    view.subjects.iter().filter_map(of_subject).collect()
}

fn problem(name: &str, spells: Option<Spells>, site: &Site, now_ms: u64) -> Problem {
    let length = |ms: u64| span(Duration::from_secs(ms.div_ceil(1000)));
    let downtime = spells.map(|Spells { since_ms, down_ms }| {
        format!(": it was down for {} of the last {}", length(down_ms), length(now_ms.saturating_sub(since_ms)))
    });

    let text = format!("{name} works now, but its page is still open{}", downtime.unwrap_or_default());
    let next_step = format!("The page resolves once {name} stays up. See {}.", advice::log(name, site));
    Problem::new(Kind::Recovering, Severity::Warning, text, next_step).about(name).since(spells.map(|it| it.since_ms))
}
