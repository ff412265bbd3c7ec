//! The alerter decides every first page, update, repeat and resolution. It is pure, and has no words: it gets
//! [`Facts`] and the time, and returns [`Notice`]s. Nothing flows back to the protocol core.
//!
//! The facts give *conditions*, each of which could page under one [`Topic`]. All conditions of one subject's outage
//! form one *group*, and any other problem is a group by itself. The rules for a group are:
//!
//! 1. The first condition that has lasted for its [wait](waits) pages, unless another group's page
//!    [inhibits](inhibition) it. A subject that is not shown to work has such a condition after 5 minutes of
//!    [downtime] (rule L5 in docs/protocol.md).
//! 2. A further page needs [news](told): the fault's cause has changed, the severity has risen, or a person is asked
//!    for something new. Changed causes are bounded (rule L6).
//! 3. Without news, the last page is repeated as a reminder, [ever less often](rules::Repeat).
//! 4. Once there is evidence that the problem is over, and a [calm time](flapping) has passed, one notice resolves all its alerts.
//!    Silence, a hold, a stop, a reboot or a restart of the warden is no such evidence.
//!
//! What the operator was told outlasts a restart: see [`Memory`].

pub mod compat;
mod conditions;
mod disk_pressure;
mod downtime;
mod facts;
mod flapping;
mod full_disks;
mod good_runs;
mod group;
mod inhibition;
mod memory;
mod notice;
mod observation;
pub mod rules;
mod spells;
mod time;
mod told;
mod waits;

pub use facts::{DiskUse, ErrorDigest, Facts, Listed, NodeFacts, Settings};
pub use memory::{Memory, OpenAlert};
pub use notice::{Notice, Page, Severity, Topic, Why};
pub use spells::Spells;
pub use time::Now;

use group::{Group, Key};
use observation::Observation;
use std::collections::BTreeMap;
use time::Moment;
use zeta_bft_core::protocol::warden::PageCause;

#[derive(Clone, Debug)]
pub struct Alerter {
    settings: Settings,
    started: Moment,
    groups: BTreeMap<Key, Group>,
}

impl Alerter {
    /// An alerter that knows of no earlier pages. See also [`Self::resume`].
    pub fn new(settings: Settings, now: Now) -> Self {
        Self { settings, started: now.into(), groups: BTreeMap::new() }
    }

    /// Returns the notices that are due. Call it every few seconds.
    pub fn step(&mut self, now: Now, facts: Facts<'_>) -> Vec<Notice> {
        let now = Moment::from(now);
        let context = conditions::Context { now, started: self.started, settings: &self.settings, facts };
        let mut observations = observation::observe(context, &mut self.groups);
        observations.sort_by_key(inhibition::rank);
        inhibition::share_waits(context, &mut observations, &self.groups);

        let mut notices = Vec::new();
        for Observation { key, mut conditions, subject } in observations {
            let mut group = self.groups.remove(&key).unwrap_or_else(|| Group::new(now));
            if !group.is_open() {
                for condition in &mut conditions {
                    condition.is_silenced |=
                        inhibition::is_inhibited(context, condition, group.began(), self.groups.values());
                }
            }

            group.step(context, &conditions, subject, &mut notices);
            if group.is_worth_keeping(context) {
                self.groups.insert(key, group);
            }
        }
        notices
    }

    pub fn starts(&self) -> Starts {
        let mut starts = Starts::default();
        for (key, group) in &self.groups {
            if let Key::Subject(name) = key
                && group.is_open()
                && group.is_outage()
            {
                starts.open_pages.insert(name.clone(), group.downtime.tally.map(|tally| tally.spells));
            }

            let Some(since) = group.since else { continue };
            let (subject, topic) = match key {
                Key::Subject(name) => {
                    if let Some(spells) = group.downtime.spells_before(since) {
                        starts.earlier_spells.insert(name.clone(), spells);
                    }
                    (Some(name), group.alerts.last().map(|alert| &alert.topic))
                }
                Key::Problem(topic) => {
                    let is_stop = topic.known_cause() == Some(PageCause::StillStopped);
                    (topic.subject.as_ref().filter(|_| is_stop), Some(topic))
                }
            };

            if let Some(name) = subject {
                starts.outages.entry(name.clone()).or_insert(since.unix_ms);
            }
            if let Some(topic) = topic.filter(|_| !group.has_ended_alert()) {
                starts.problems.insert(topic.clone(), since.unix_ms);
            }
        }
        starts
    }
}

/// When outages and problems began, in Unix milliseconds. That may be before the warden started.
#[derive(Debug, Default)]
pub struct Starts {
    /// Each subject's outage or stop.
    pub outages: BTreeMap<String, u64>,
    /// The earlier bad spells of each subject that is down again.
    pub earlier_spells: BTreeMap<String, Spells>,
    /// Each subject whose outage has an open page, with the bad spells that have ended.
    pub open_pages: BTreeMap<String, Option<Spells>>,
    /// A subject's outage counts once it has paged. A problem that is over is left out, so that its return gets a new start.
    pub problems: BTreeMap<Topic, u64>,
}
