//! Carries what the operator was told, and the waits that have begun, to the next warden.
//!
//! The open alerts are saved with their texts, as every release has done. [`Memory`] adds the rest, and may be missing.

use super::Alerter;
use super::downtime::{PastSpell, Spell};
use super::facts::Settings;
use super::flapping::{Calm, Flapping, Resolution};
use super::full_disks::is_full_disk;
use super::group::{Alert, Group, Key};
use super::notice::{Severity, Topic};
use super::spells::Tally;
use super::time::{Moment, Now};
use super::told::{Repairer, Trouble};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_core::protocol::warden::facts::Fault;

/// A shorter wait is not saved, so that a fault which is repaired at once causes no write.
const MIN_SAVED: Duration = Duration::from_secs(15);

/// An alert that an earlier warden has sent.
#[derive(Clone, Debug)]
pub struct OpenAlert {
    pub topic: Topic,
    pub severity: Severity,
    /// When it last paged, in Unix milliseconds.
    pub paged_ms: u64,
    /// When its problem began, if its page said so.
    pub since_ms: Option<u64>,
    pub is_outage: bool,
    pub needs_person: bool,
    pub diagnosis: Option<u64>,
}

/// It changes only when there is something new to remember, and not as time passes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Memory(Vec<Saved>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    group: Key,
    since_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_only_noticed: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_only_unseen: bool,
    /// When the page's wait began, if `since_ms` is the time of a later crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    waiting_since_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    spells: Vec<SavedSpell>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tally: Option<Tally>,
    /// `None` until the problem has paged.
    told: Option<SavedPages>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    full_disk: Option<FullDisk>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resolutions: Vec<SavedResolution>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    daily_page_ms: Option<u64>,
}

impl Saved {
    /// Whether it holds more than a wait.
    fn has_paged(&self) -> bool {
        self.told.is_some() || self.full_disk.is_some() || !self.resolutions.is_empty() || self.daily_page_ms.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedResolution {
    at_ms: u64,
    fault: Option<String>,
    calm: Duration,
}

/// The resolved alerts about a full disk, which still stand for its effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FullDisk {
    resolved_ms: u64,
    topics: Vec<Topic>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedSpell {
    began_ms: u64,
    ended_ms: u64,
    has_paged: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SavedPages {
    is_outage: bool,
    fault: Option<String>,
    needs_person: bool,
    was_repairing: bool,
    requests: BTreeSet<String>,
    parts: BTreeSet<String>,
    /// The fault and the time of each page that counts towards the bounds, in Unix milliseconds.
    changes: Vec<(Option<String>, u64)>,
    changes_in_outage: usize,
    quoted_lines: BTreeSet<u64>,
    line_pages: usize,
    calm: Calm,
    reminders: u32,
    repeat_after: Duration,
}

impl Memory {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Call this after a reboot, which gives each problem that has not paged its whole wait again.
    pub fn forget_waits(&mut self) {
        self.0.retain(Saved::has_paged);
        for saved in &mut self.0 {
            saved.spells.clear();
            if saved.told.is_none() {
                saved.since_ms = None;
                saved.tally = None;
            }
        }
    }
}

impl Alerter {
    pub fn memory(&self) -> Memory {
        let has_waited =
            |group: &Group| !group.downtime.past.is_empty() || group.age().is_some_and(|age| age >= MIN_SAVED);
        let save_change = |(fault, at): &(Option<Fault>, Moment)| (fault.map(|fault| fault.to_string()), at.unix_ms);
        let save_spell = |it: &PastSpell| SavedSpell {
            began_ms: it.began.unix_ms,
            ended_ms: it.ended.unix_ms,
            has_paged: it.has_paged,
        };
        let save_resolution = |it: &Resolution| SavedResolution {
            at_ms: it.at.unix_ms,
            fault: it.fault.map(|fault| fault.to_string()),
            calm: it.calm,
        };
        let save = |(key, group): (&Key, &Group)| {
            let told = group.is_open().then(|| SavedPages {
                is_outage: group.told.trouble.is_outage,
                fault: group.told.trouble.fault.map(|fault| fault.to_string()),
                needs_person: matches!(group.told.repairer, Repairer::Person { .. }),
                was_repairing: group.told.repairer == Repairer::ZetaBft,
                requests: group.told.requests.clone(),
                parts: group.told.parts.clone(),
                changes: group.told.changes.iter().map(save_change).collect(),
                changes_in_outage: group.told.changes_in_outage,
                quoted_lines: group.told.lines.quoted.clone(),
                line_pages: group.told.lines.pages,
                calm: group.calm,
                reminders: group.told.reminders,
                repeat_after: group.told.repeat_after,
            });
            let since_ms = group.since.map(|since| since.unix_ms);
            let spell = group.downtime.present;
            let saved = Saved {
                group: key.clone(),
                since_ms,
                is_only_noticed: spell.is_some_and(|spell| spell.is_only_noticed),
                was_only_unseen: spell.is_some_and(|spell| spell.was_only_unseen),
                waiting_since_ms: spell.map(|spell| spell.began.unix_ms).filter(|began_ms| Some(*began_ms) < since_ms),
                spells: group.downtime.past.iter().map(save_spell).collect(),
                tally: group.downtime.tally,
                told,
                full_disk: group.full_disk(),
                resolutions: group.flapping.0.iter().map(save_resolution).collect(),
                daily_page_ms: group.daily_page.map(|at| at.unix_ms),
            };
            (saved.has_paged() || has_waited(group)).then_some(saved)
        };
        Memory(self.groups.iter().filter_map(save).collect())
    }

    /// An alerter that continues where an earlier one stopped. `alerts` are sorted by their last page, oldest first.
    pub fn resume(settings: Settings, now: Now, alerts: Vec<OpenAlert>, memory: Memory) -> Self {
        let mut alerter = Self::new(settings, now);
        let now = Moment::from(now);
        for open in alerts {
            alerter.groups.entry(Key::of(&open.topic)).or_insert_with(|| Group::new(now)).adopt(now, open);
        }
        for saved in memory.0 {
            alerter.groups.entry(saved.group.clone()).or_insert_with(|| Group::new(now)).recall(now, saved);
        }
        alerter
    }
}

impl Group {
    fn full_disk(&self) -> Option<FullDisk> {
        let (at, topics) = self.resolved.as_ref().filter(|(_, topics)| topics.iter().any(is_full_disk))?;
        Some(FullDisk { resolved_ms: at.unix_ms, topics: topics.clone() })
    }

    fn inherit_start(&mut self, now: Moment, since_ms: Option<u64>) {
        self.since = since_ms.map(|since_ms| now.at_unix_ms(since_ms));
        self.downtime.present = self.since.map(|since| Spell::new(since, since.unix_ms, false));
    }

    fn adopt(&mut self, now: Moment, open: OpenAlert) {
        // A page about an earlier outage may still be open.
        self.inherit_start(now, open.since_ms.max(self.since.map(|since| since.unix_ms)));
        self.told.resume(now);
        self.told.trouble.is_outage |= open.is_outage;
        self.told.repairer = if open.needs_person { Repairer::Person { round: 0 } } else { Repairer::Undecided };
        self.told.diagnosis = open.diagnosis.or(self.told.diagnosis);

        let OpenAlert { topic, severity, paged_ms, .. } = open;
        self.alerts.push(Alert { topic, severity, paged_at: now.at_unix_ms(paged_ms), over_since: None });
    }

    fn recall(&mut self, now: Moment, saved: Saved) {
        self.inherit_start(now, saved.since_ms);
        if let Some(spell) = &mut self.downtime.present {
            spell.is_only_noticed = saved.is_only_noticed;
            spell.was_only_unseen = saved.was_only_unseen;
            spell.began = saved.waiting_since_ms.map_or(spell.began, |began_ms| now.at_unix_ms(began_ms));
            self.since = self.downtime.start();
        }

        let spell = |SavedSpell { began_ms, ended_ms, has_paged }| PastSpell {
            began: now.at_unix_ms(began_ms),
            ended: now.at_unix_ms(ended_ms),
            has_paged,
        };
        self.downtime.past = saved.spells.into_iter().map(spell).collect();
        self.downtime.tally = saved.tally;
        self.resolved = saved.full_disk.map(|disk| (now.at_unix_ms(disk.resolved_ms), disk.topics));

        let resolution = |SavedResolution { at_ms, fault, calm }| Resolution {
            at: now.at_unix_ms(at_ms),
            fault: fault.as_deref().and_then(Fault::parse),
            calm,
        };
        self.flapping = Flapping(saved.resolutions.into_iter().map(resolution).collect());
        self.daily_page = saved.daily_page_ms.map(|at_ms| now.at_unix_ms(at_ms));

        let Some(told) = saved.told.filter(|_| self.is_open()) else { return };

        self.calm = told.calm;
        self.told.trouble = Trouble { is_outage: told.is_outage, fault: told.fault.as_deref().and_then(Fault::parse) };
        self.told.repairer = match told {
            SavedPages { needs_person: true, .. } => Repairer::Person { round: 0 },
            SavedPages { was_repairing: true, .. } => Repairer::ZetaBft,
            _ => Repairer::Undecided,
        };
        self.told.lines.recall(told.quoted_lines, told.line_pages);
        self.told.requests = told.requests;
        self.told.parts = told.parts;
        self.told.reminders = told.reminders;
        self.told.repeat_after = told.repeat_after;

        let change =
            |(fault, at_ms): (Option<String>, u64)| (fault.as_deref().and_then(Fault::parse), now.at_unix_ms(at_ms));
        self.told.changes = told.changes.into_iter().map(change).collect();
        self.told.changes_in_outage = told.changes_in_outage;
    }
}
