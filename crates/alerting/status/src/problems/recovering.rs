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

/// One warning for each subject that works while its page is open, or was paused during an outage, unless its health is
/// already `listed` as a problem.
pub(crate) fn problems(
    view: &QuorumView,
    open_pages: &BTreeMap<String, u64>,
    downtimes: &zeta_bft_outages::Downtimes,
    listed: &[Problem],
    setup: &LocalSetup,
    now_ms: u64,
) -> Vec<Problem> {
    let problem = |subject: &SubjectView| {
        let name = &subject.name;
        let is_listed = |test: fn(Cause) -> bool| {
            listed.iter().any(|problem| problem.subject.as_ref() == Some(name) && test(problem.cause))
        };
        let downtime = downtimes.get(name);

        match subject.assessment().health {
            Health::Ok if !is_listed(Cause::is_health) => {
                let from_ms = *open_pages.get(name)?;
                let ended = downtime.and_then(|downtime| downtime.ended_since(from_ms));
                Some(recovering_problem(name, ended.map(|(spells, _)| spells), setup, now_ms))
            }
            Health::Paused => {
                let is_in_outage = downtime.is_some_and(|downtime| downtime.span.is_some());
                let is_untested =
                    open_pages.contains_key(name) || (is_in_outage && !is_listed(Cause::is_health_or_repair));
                let logged_ms = downtime.and_then(|downtime| downtime.span).map(|span| span.start_ms());
                is_untested.then(|| untested_problem(name).with_start(open_pages.get(name).copied().or(logged_ms)))
            }
            _ => None,
        }
    };
    view.subjects.iter().filter_map(problem).collect()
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
