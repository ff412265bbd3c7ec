//! Records the fingerprints with which k3s has worked. The record is in an agent's state directory, so it survives a
//! reboot.
//!
//! * The first healthy invocation is recorded as stable at once. One that differs replaces it after a day of health.
//! * Until then its changes are listed, with how long k3s has worked. Once k3s has worked with a change, the operator
//!   is told to undo it only if the error points at it.
//! * An unclean shutdown, by the warden's [record of boots](zeta_bft_published::boots), counts as a change.
//! * An unreadable record is treated as missing, and a failed write is only logged.

use super::{ChangeKind, ChangeSummary, Difference, differences};
use crate::collector::report::fingerprint::Fingerprint;
use crate::decision::classify::Finding;
use crate::decision::history::STABLE_UPTIME;
use crate::probes::NodeExperience;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::warn;
use zeta_bft_core::protocol::types::{BootId, PersonaId, SubjectName, Timestamp};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_published::outages;

/// Maximum size of the file in which a [`StabilityRecord`] is stored, in bytes.
const MAX_RECORD_BYTES: u64 = 256 * 1024;
/// How long k3s has worked, in seconds and in words. The steps are coarse, because the agents must agree on the text.
/// Once k3s has worked for the first step, its next fault counts as a new incident.
const UPTIME_STEPS: [(u64, &str); 7] =
    [(10, "10 s"), (60, "1 min"), (300, "5 min"), (600, "10 min"), (1800, "30 min"), (3600, "1 h"), (21_600, "6 h")];
/// Once k3s has been healthy for this long, a change is no longer listed.
const FORGET_CHANGES_AFTER: Duration = Duration::from_hours(24);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct StoredStability {
    stable: Option<Fingerprint>,
    /// Whether the node has had an unclean shutdown since k3s was last stable.
    unclean: bool,
    /// The last boot for which `unclean` was set.
    unclean_boot: Option<String>,
    worked: Option<WorkingSetup>,
    experience: NodeExperience,
}

/// The last fingerprint with which k3s was healthy for at least the first of [`UPTIME_STEPS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WorkingSetup {
    with: Fingerprint,
    /// The highest step that k3s has reached without a break. An unclean shutdown resets it.
    seconds: u64,
}

/// Remembers the fingerprint (binary and configuration) with which k3s last ran stably.
#[derive(Debug)]
pub struct StabilityRecord {
    path: PathBuf,
    stored: StoredStability,
    /// What was last handed out for saving.
    saved: StoredStability,
    current: Fingerprint,
    /// Since when k3s has been healthy without a change to `current` (its version, configuration and so on). `None`
    /// while it is unhealthy.
    healthy_since: Option<Timestamp>,
    /// Where the record of boots is, until it has been read.
    unread_boots: Option<Paths>,
}

impl StabilityRecord {
    /// The file in which a persona's agent keeps its record of `subject`.
    pub fn path(paths: &Paths, persona: &PersonaId, subject: &SubjectName) -> PathBuf {
        paths.state().join(format!("agent-{persona}/stable-{}.json", subject.as_str().replace('/', "@")))
    }

    /// Loads the record at `path`, or starts an empty one. Converts and removes the boot marker of an older release.
    pub fn open(path: PathBuf, paths: &Paths, boot: BootId) -> Self {
        let mut stored = StoredStability::file(&path).read().unwrap_or_default();

        // Up to release 0.7.0, each agent kept a marker of its own with the boot ID.
        let marker = path.with_extension("running");
        let boot = boot.to_string();
        if files::read_text(&marker, 64).is_ok_and(|left_by| left_by != boot) {
            stored.note_unclean(&boot);
            stored.save(&path);
        }
        if let Err(error) = files::remove(&marker) {
            warn!(path = %marker.display(), %error, "cannot remove the marker; a reboot will look unclean");
        }

        let unread_boots = Some(paths.clone());
        Self { path, saved: stored.clone(), stored, current: Fingerprint::default(), healthy_since: None, unread_boots }
    }

    /// Notes whether this boot followed an unclean shutdown. The warden may publish its record of boots only after this
    /// agent has started, so each call tries to read it until one succeeds.
    fn check_for_unclean_boot(&mut self) {
        let Some(record) = self.unread_boots.as_ref().and_then(outages::OutageRecord::read_published) else { return };
        self.unread_boots = None;

        if let Some(boot) = record.present_boot().filter(|boot| boot.is_unclean) {
            self.stored.note_unclean(&boot.id);
        }
    }

    /// What the probes have learnt about this node, as last stored.
    pub(crate) fn experience(&self) -> NodeExperience {
        self.stored.experience.clone()
    }

    /// Makes a sample's fingerprint the current one. If k3s has restarted or changed, its healthy time starts anew.
    pub(crate) fn note_fingerprint(&mut self, seen: &Fingerprint) {
        self.check_for_unclean_boot();

        let current = self.fingerprint_as_started(seen);
        let previous = std::mem::replace(&mut self.current, current);
        let is_unchanged = previous.run == self.current.run && self.is_unchanged_since(&previous);
        if !is_unchanged {
            self.healthy_since = None;
        }
    }

    /// Records whether k3s works with the current fingerprint, which becomes the stable one after enough healthy time.
    pub(crate) fn note_health(&mut self, now: Timestamp, healthy: bool) {
        if !healthy {
            self.healthy_since = None;
            return;
        }
        let healthy_for = now.saturating_since(*self.healthy_since.get_or_insert(now));

        if let Some((seconds, _)) = UPTIME_STEPS.into_iter().rfind(|(seconds, _)| healthy_for.as_secs() >= *seconds) {
            let earlier = self.stored.worked.as_ref().filter(|worked| self.is_unchanged_since(&worked.with));
            let seconds = seconds.max(earlier.map_or(0, |worked| worked.seconds));
            self.stored.worked = Some(WorkingSetup { with: self.current.clone(), seconds });
        }

        self.stored.unclean &= healthy_for < STABLE_UPTIME;
        let becomes_stable = match &self.stored.stable {
            None => true,
            Some(stable) if self.is_unchanged_since(stable) => healthy_for >= STABLE_UPTIME,
            Some(_) => healthy_for >= FORGET_CHANGES_AFTER,
        };
        if becomes_stable {
            self.stored.stable = Some(self.current.clone());
        }
    }

    /// Returns `seen`, but with the files as they were first recorded for this invocation of k3s. A restarted collector
    /// hashes the files again, and may find edits that k3s has not loaded.
    fn fingerprint_as_started(&self, seen: &Fingerprint) -> Fingerprint {
        let worked = self.stored.worked.as_ref().map(|worked| &worked.with);
        let mut known = [Some(&self.current), worked, self.stored.stable.as_ref()].into_iter().flatten();
        let Some(earlier) = known.find(|earlier| seen.run.is_some() && earlier.run == seen.run) else {
            return Fingerprint { host_at_start: seen.host.clone(), ..seen.clone() };
        };

        // An older release recorded no host.
        let host_at_start = if earlier.host_at_start.is_unknown() { &seen.host } else { &earlier.host_at_start };
        Fingerprint {
            version: earlier.version.clone().or_else(|| seen.version.clone()),
            kernel: seen.kernel.clone(),
            generation: seen.generation.clone(),
            host: seen.host.clone(),
            host_at_start: host_at_start.clone(),
            ..earlier.clone()
        }
    }

    fn is_unchanged_since(&self, earlier: &Fingerprint) -> bool {
        differences(earlier, &self.current, false).is_empty()
    }

    /// If the record or `experience` has changed, returns a blocking closure that saves it to disk.
    pub(crate) fn pending_write(&mut self, experience: &NodeExperience) -> Option<impl FnOnce() + Send + use<>> {
        self.stored.experience.clone_from(experience);
        if self.saved == self.stored {
            return None;
        }

        self.saved = self.stored.clone();
        let stored = self.stored.clone();
        let path = self.path.clone();
        Some(move || stored.save(&path))
    }

    /// The changes that may have caused `finding`.
    pub(crate) fn changes_for(&self, finding: &Finding) -> Option<ChangeSummary> {
        let stable = self.stored.stable.as_ref().unwrap_or(&self.current);
        let worked = self.stored.worked.as_ref();

        if let Some(untried) = ChangeSummary::summarise(&self.untried_changes(), &finding.row, |_| true) {
            let has_older = worked.is_some_and(|worked| !differences(stable, &worked.with, false).is_empty());
            return Some(untried.prefixed_with_since(if has_older {
                "k3s last worked"
            } else {
                "k3s was last stable"
            }));
        }

        let worked_seconds = worked?.seconds;
        let (_, time) = UPTIME_STEPS.into_iter().rfind(|(seconds, _)| worked_seconds >= *seconds)?;
        let tried = differences(stable, &self.current, self.stored.unclean);
        let error = format!("{} {}", finding.row, finding.detail);
        let changes = ChangeSummary::summarise(&tried, &finding.row, |change| change.is_named_in(&error))?;
        Some(ChangeSummary {
            what: format!("Before this fault, {} k3s then worked for over {time}.", changes.what),
            ..changes
        })
    }

    /// Whether k3s's data is on another file system than it last worked with.
    pub(crate) fn has_untried_volume(&self) -> bool {
        self.untried_changes().iter().any(|change| change.kind == ChangeKind::Volume)
    }

    /// The addresses that the host has lost since k3s started.
    pub(crate) fn lost_addresses(&self) -> BTreeSet<IpAddr> {
        let networks = self.current.host_at_start.network.as_ref().zip(self.current.host.network.as_ref());
        networks.map(|(at_start, now)| &at_start.addresses - &now.addresses).unwrap_or_default()
    }

    /// The changes since k3s last worked.
    fn untried_changes(&self) -> Vec<Difference> {
        let worked = self.stored.worked.as_ref();
        let last_good = match worked {
            Some(worked) => &worked.with,
            None => self.stored.stable.as_ref().unwrap_or(&self.current),
        };
        let is_unclean = self.stored.unclean && worked.is_none_or(|worked| worked.seconds == 0);

        differences(last_good, &self.current, is_unclean)
    }
}

impl StoredStability {
    fn file(path: &Path) -> StoredFile<Self> {
        StoredFile::new(path).max_bytes(MAX_RECORD_BYTES)
    }

    fn save(&self, path: &Path) {
        if let Err(error) = Self::file(path).write(self) {
            warn!(path = %path.display(), %error, "cannot record the last stable run of k3s");
        }
    }

    /// Notes that `boot` followed an unclean shutdown, unless that has been noted already.
    fn note_unclean(&mut self, boot: &str) {
        if self.unclean_boot.as_deref() == Some(boot) {
            return;
        }

        self.unclean_boot = Some(boot.to_owned());
        self.unclean = true;
        if let Some(worked) = &mut self.worked {
            worked.seconds = 0;
        }
    }
}
