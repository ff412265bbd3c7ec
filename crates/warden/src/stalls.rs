//! Pages once when a persona stops making progress (a stall, see docs/progress.md), and resolves the page when progress
//! resumes.
//!
//! Each wrapper reports stalls in its status file, called its notes. A stall never affects votes or repairs.

use super::pager::{Event, Pager};
use super::settings::Settings;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_backend::notice::Topic;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_status::wrapper_notes::Notes;

const CAUSE: &str = "stalled";
const POLL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Page,
    Resolve,
}

/// Decides when to page about one persona that has stopped making progress. Progress is read from the wrapper's status
/// file, which the persona could forge to cause a flood of pages. So at most one page is sent per `page_interval`.
#[derive(Debug, Default)]
struct Alarm {
    last: Option<Change>,
    paged_at: Option<Timestamp>,
}

impl Alarm {
    fn step(&mut self, now: Timestamp, is_stalled: bool, page_interval: Duration) -> Option<Change> {
        let change = if is_stalled { Change::Page } else { Change::Resolve };
        let is_too_soon = is_stalled && self.paged_at.is_some_and(|at| now.saturating_since(at) < page_interval);
        if self.last == Some(change) || is_too_soon {
            return None;
        }
        self.last = Some(change);
        if is_stalled {
            self.paged_at = Some(now);
        }
        Some(change)
    }
}

/// Polls each wrapper's status file for a stalled persona, until the task is aborted.
pub(super) async fn watch(settings: Arc<Settings>, pager: Pager) {
    let Settings { paths, policy, .. } = &*settings;
    let mut alarms = BTreeMap::<_, Alarm>::new();
    loop {
        tokio::time::sleep(POLL).await;
        for subject in policy.subjects.values() {
            let SubjectKind::Wrapper(persona) = &subject.kind else { continue };
            // If there is no valid status file, for example because the wrapper is not running, neither raise nor
            // resolve a page.
            let Some(Notes { stall, .. }) = Notes::read(paths, persona) else { continue };
            let alarm = alarms.entry(persona).or_default();
            if alarm.step(clock::now(), stall.is_some(), policy.timing.page_interval).is_none() {
                continue;
            }
            let topic = Topic { subject: Some(persona.to_string()), ..Topic::of_node(CAUSE) };
            match stall {
                Some(stall) => pager.raise(topic, format!("{persona} is stalled: {stall}")),
                None => pager.send(Event::Ended(topic)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persona_that_stalls_again_causes_a_new_page_only_after_page_interval() {
        let mut alarm = Alarm::default();
        let step = |minute: u64| {
            let is_stalled = minute.is_multiple_of(2) || minute > 10;
            let now = Timestamp::ZERO + Duration::from_mins(minute);
            Some((minute, alarm.step(now, is_stalled, Duration::from_hours(1))?))
        };
        let changes: Vec<_> = (0..200).filter_map(step).collect();
        assert_eq!(changes, [(0, Change::Page), (1, Change::Resolve), (60, Change::Page)]);
    }
}
