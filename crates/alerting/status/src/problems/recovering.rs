//! Warns of a subject that works while the page about its outage is open, so that a person who was paged does not find
//! the node healthy between two failures.

use super::{Problem, Severity};
use crate::advice;
use crate::health::Health;
use crate::site::LocalSetup;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_outages::BadSpells;
use zeta_bft_settings::duration::human_duration;

/// One warning for each subject that works while its page is open, unless its health is already `listed` as a problem.
pub(crate) fn problems(
    view: &QuorumView,
    open_pages: &BTreeMap<String, u64>,
    downtimes: &zeta_bft_outages::Downtimes,
    listed: &[Problem],
    setup: &LocalSetup,
    now_ms: u64,
) -> Vec<Problem> {
    let seems_healthy = |subject: &SubjectView| {
        let mut own = listed.iter().filter(|problem| problem.subject.as_ref() == Some(&subject.name));
        subject.assessment().health == Health::Ok && !own.any(|problem| problem.cause.is_health())
    };

    let mut problems = Vec::new();
    for subject in &view.subjects {
        if let Some(from_ms) = open_pages.get(&subject.name)
            && seems_healthy(subject)
        {
            let ended = downtimes.get(&subject.name).and_then(|downtime| downtime.ended_since(*from_ms));
            let is_pause =
                |problem: &Problem| problem.cause == Cause::Paused && problem.subject.as_ref() == Some(&subject.name);
            problems.push(if listed.iter().any(is_pause) {
                untested_problem(&subject.name)
            } else {
                recovering_problem(&subject.name, ended.map(|(spells, _)| spells), setup, now_ms)
            });
        }
    }
    problems
}

/// A paused persona's wrapper runs, but no tick shows whether the fault is gone.
fn untested_problem(name: &str) -> Problem {
    let text = format!("{name} is not known to work: it was paused during an outage");
    let next_step = format!("When the fault is fixed, run `zeta-bft resume {name}`.");
    Problem::new(Cause::Recovering, Severity::Warning, text, next_step).with_subject(name)
}

fn recovering_problem(name: &str, spells: Option<BadSpells>, setup: &LocalSetup, now_ms: u64) -> Problem {
    let length = |ms: u64| human_duration(Duration::from_secs(ms.div_ceil(1000)));
    let downtime = spells.map(|BadSpells { since_ms, down_ms }| {
        format!(": it was down for {} of the last {}", length(down_ms), length(now_ms.saturating_sub(since_ms)))
    });

    let text = format!("{name} works now, but its page is not yet resolved{}", downtime.unwrap_or_default());
    let next_step =
        format!("You get a resolved notice once {name} stays up. See {}.", advice::log_location(name, setup));
    Problem::new(Cause::Recovering, Severity::Warning, text, next_step)
        .with_subject(name)
        .with_start(spells.map(|spells| spells.since_ms))
}
