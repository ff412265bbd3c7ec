//! Carries what the operator was told, and the waits that have begun, to the next warden.
//!
//! The open alerts are saved separately, with their texts. [`AlerterMemory`] adds the rest, and may be missing.

use super::Alerter;
use super::facts::AlerterSettings;
use super::flapping::{CalmPeriod, RecentResolutions, Resolution};
use super::full_disks::is_full_disk;
use super::group::{Alert, AlertGroup, GroupKey};
use super::notice::Topic;
use super::page_history::{PageHistory, Repairer, SubjectTrouble};
use super::time::Moment;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_causes::PageSeverity;
use zeta_bft_core::protocol::warden::facts::Fault;
use zeta_bft_outages::ClockReading;

/// A shorter wait is not saved, so that a fault which is repaired at once causes no write.
const MIN_SAVED_WAIT: Duration = Duration::from_secs(15);

/// An alert that an earlier warden has sent.
#[derive(Clone, Debug)]
pub struct OpenAlert {
    pub topic: Topic,
    pub severity: PageSeverity,
    /// When it last paged, in Unix milliseconds.
    pub paged_ms: u64,
    /// When its problem began, if its page said so.
    pub since_ms: Option<u64>,
    pub is_outage: bool,
    pub needs_person: bool,
    pub diagnosis: Option<u64>,
}

/// The alerter's state, as it is saved for the next warden. It changes only when there is something new to remember,
/// and not as time passes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AlerterMemory(Vec<SavedGroup>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedGroup {
    group: GroupKey,
    since_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_paged_start_ms: Option<u64>,
    /// `None` until the problem has paged.
    told: Option<SavedPages>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    full_disk: Option<SavedFullDisk>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resolutions: Vec<SavedResolution>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    daily_page_ms: Option<u64>,
}

impl SavedGroup {
    /// Whether the problem has an open or a recently resolved page, and is not only waiting for its first.
    fn has_paged(&self) -> bool {
        self.told.is_some() || self.full_disk.is_some() || !self.resolutions.is_empty() || self.daily_page_ms.is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedResolution {
    at_ms: u64,
    fault: Option<Fault>,
    calm: Duration,
}

/// The resolved alerts about a full disk, which still inhibit the pages about its effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedFullDisk {
    resolved_ms: u64,
    topics: Vec<Topic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SavedPages {
    is_outage: bool,
    fault: Option<Fault>,
    needs_person: bool,
    was_repairing: bool,
    requests: BTreeSet<String>,
    parts: BTreeSet<String>,
    /// The fault and the time of each page that counts towards the bounds, in Unix milliseconds.
    changes: Vec<(Option<Fault>, u64)>,
    changes_in_outage: usize,
    quoted_lines: BTreeSet<u64>,
    line_pages: usize,
    calm: CalmPeriod,
    reminders: u32,
    repeat_after: Duration,
}

impl SavedPages {
    fn from_history(history: &PageHistory, calm: CalmPeriod) -> Self {
        let save_change = |(fault, at): &(Option<Fault>, Moment)| (*fault, at.unix_ms);

        Self {
            is_outage: history.paged_trouble.is_outage,
            fault: history.paged_trouble.fault,
            needs_person: matches!(history.repairer, Repairer::Person { .. }),
            was_repairing: history.repairer == Repairer::ZetaBft,
            requests: history.paged_requests.clone(),
            parts: history.paged_items.clone(),
            changes: history.recent_changes.iter().map(save_change).collect(),
            changes_in_outage: history.changes_in_outage,
            quoted_lines: history.error_lines.quoted.clone(),
            line_pages: history.error_lines.page_count,
            calm,
            reminders: history.reminders,
            repeat_after: history.repeat_after,
        }
    }
}

impl AlerterMemory {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives each problem that has not paged its whole wait again. Call it after a reboot.
    pub fn restart_page_delays(&mut self) {
        self.0.retain(SavedGroup::has_paged);
        for saved in &mut self.0 {
            if saved.told.is_none() {
                saved.since_ms = None;
            }
        }
    }
}

impl Alerter {
    pub fn memory(&self) -> AlerterMemory {
        AlerterMemory(self.groups.iter().filter_map(|(key, group)| group.to_saved(key)).collect())
    }

    /// An alerter that continues where an earlier one stopped. `alerts` are sorted by their last page, oldest first.
    pub fn resume(settings: AlerterSettings, now: ClockReading, alerts: Vec<OpenAlert>, memory: AlerterMemory) -> Self {
        let mut alerter = Self::new(settings, now);
        let now = Moment::from(now);
        for open in alerts {
            alerter
                .groups
                .entry(GroupKey::for_topic(&open.topic))
                .or_insert_with(|| AlertGroup::new(now))
                .adopt_alert(now, open);
        }
        for saved in memory.0 {
            alerter.groups.entry(saved.group.clone()).or_insert_with(|| AlertGroup::new(now)).restore(now, saved);
        }
        alerter
    }
}

impl AlertGroup {
    /// The group as it is saved. `None` if it has not paged, and has waited too briefly to be worth a write.
    fn to_saved(&self, key: &GroupKey) -> Option<SavedGroup> {
        let save_resolution = |resolution: &Resolution| SavedResolution {
            at_ms: resolution.at.unix_ms,
            fault: resolution.fault,
            calm: resolution.calm,
        };

        let is_problem = matches!(key, GroupKey::Problem(_));
        let saved = SavedGroup {
            group: key.clone(),
            since_ms: self.since.map(|since| since.unix_ms),
            first_paged_start_ms: self.first_paged_start_ms,
            told: self.has_open_alert().then(|| SavedPages::from_history(&self.history, self.calm)),
            full_disk: self.resolved_full_disk(),
            resolutions: self.recent_resolutions.0.iter().map(save_resolution).collect(),
            daily_page_ms: self.daily_page_at.map(|at| at.unix_ms),
        };

        let has_waited = is_problem && self.age().is_some_and(|age| age >= MIN_SAVED_WAIT);
        if saved.has_paged() || has_waited { Some(saved) } else { None }
    }

    /// The last resolved alerts as they are saved, if one of them was about a full disk.
    fn resolved_full_disk(&self) -> Option<SavedFullDisk> {
        let (at, topics) = self.last_resolved.as_ref().filter(|(_, topics)| topics.iter().any(is_full_disk))?;
        Some(SavedFullDisk { resolved_ms: at.unix_ms, topics: topics.clone() })
    }

    /// Adds an alert that an earlier warden left open, with what its page has told the operator.
    fn adopt_alert(&mut self, now: Moment, open: OpenAlert) {
        // A page about an earlier outage may still be open.
        self.since = open.since_ms.max(self.since.map(|since| since.unix_ms)).map(|since_ms| now.at_unix_ms(since_ms));
        self.first_paged_start_ms = self.first_paged_start_ms.or(open.since_ms);
        self.history.await_quoted_error_line(now);
        self.history.paged_trouble.is_outage |= open.is_outage;
        self.history.repairer = if open.needs_person { Repairer::Person { round: 0 } } else { Repairer::Undecided };
        self.history.diagnosis = open.diagnosis.or(self.history.diagnosis);

        let OpenAlert { topic, severity, paged_ms, .. } = open;
        self.alerts.push(Alert { topic, severity, paged_at: now.at_unix_ms(paged_ms), over_since: None });
    }

    /// Restores what an earlier warden saved of this group. Its page history is restored only if an alert is still
    /// open.
    fn restore(&mut self, now: Moment, saved: SavedGroup) {
        self.since = saved.since_ms.map(|since_ms| now.at_unix_ms(since_ms));
        if self.has_open_alert() {
            self.first_paged_start_ms = saved.first_paged_start_ms.or(self.first_paged_start_ms);
        }
        self.last_resolved = saved.full_disk.map(|disk| (now.at_unix_ms(disk.resolved_ms), disk.topics));

        let restore_resolution =
            |SavedResolution { at_ms, fault, calm }| Resolution { at: now.at_unix_ms(at_ms), fault, calm };
        self.recent_resolutions = RecentResolutions(saved.resolutions.into_iter().map(restore_resolution).collect());
        self.daily_page_at = saved.daily_page_ms.map(|at_ms| now.at_unix_ms(at_ms));

        if self.has_open_alert()
            && let Some(pages) = saved.told
        {
            self.restore_pages(now, pages);
        }
    }

    fn restore_pages(&mut self, now: Moment, pages: SavedPages) {
        self.calm = pages.calm;
        self.history.paged_trouble = SubjectTrouble { is_outage: pages.is_outage, fault: pages.fault };
        self.history.repairer = match pages {
            SavedPages { needs_person: true, .. } => Repairer::Person { round: 0 },
            SavedPages { was_repairing: true, .. } => Repairer::ZetaBft,
            _ => Repairer::Undecided,
        };
        self.history.error_lines.restore(pages.quoted_lines, pages.line_pages);
        self.history.paged_requests = pages.requests;
        self.history.paged_items = pages.parts;
        self.history.reminders = pages.reminders;
        self.history.repeat_after = pages.repeat_after;

        let restore_change = |(fault, at_ms): (Option<Fault>, u64)| (fault, now.at_unix_ms(at_ms));
        self.history.recent_changes = pages.changes.into_iter().map(restore_change).collect();
        self.history.changes_in_outage = pages.changes_in_outage;
    }
}
