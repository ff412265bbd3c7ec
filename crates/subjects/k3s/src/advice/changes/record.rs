//! Records the fingerprints with which k3s has worked. The record is in an agent's state directory, so it survives a
//! reboot.
//!
//! * The first healthy invocation is recorded as stable at once. One that differs replaces it after a day of health.
//! * Until then its changes are listed, with how long k3s has worked. Once k3s has worked with a change, the operator
//!   is told to undo it only if the error points at it.
//! * An unclean shutdown, by the warden's [record of outages](zeta_bft_published::outages), counts as a change.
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
    state: StoredStability,
    /// What was last handed out for saving.
    last_saved_state: StoredStability,
    current: Fingerprint,
    /// Since when k3s has been healthy without a change to `current` (its version, configuration and so on). `None`
    /// while it is unhealthy.
    healthy_since: Option<Timestamp>,
    /// Where the record of boots is, until it has been read.
    unread_boot_record: Option<Paths>,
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
        if files::read_text(&marker, 64).is_ok_and(|marker_boot| marker_boot != boot) {
            stored.note_unclean_shutdown(&boot);
            stored.save(&path);
        }
        if let Err(error) = files::remove(&marker) {
            warn!(path = %marker.display(), %error, "cannot remove the marker; a reboot will look unclean");
        }

        let unread_boots = Some(paths.clone());
        Self {
            path,
            last_saved_state: stored.clone(),
            state: stored,
            current: Fingerprint::default(),
            healthy_since: None,
            unread_boot_record: unread_boots,
        }
    }

    /// Notes whether this boot followed an unclean shutdown. The warden may publish its record of boots only after this
    /// agent has started, so each call tries to read it until one succeeds.
    fn check_for_unclean_boot(&mut self) {
        let Some(record) = self.unread_boot_record.as_ref().and_then(outages::read_published) else {
            return;
        };
        self.unread_boot_record = None;

        if let Some(boot) = record.present_boot().filter(|boot| boot.is_unclean) {
            self.state.note_unclean_shutdown(&boot.id);
        }
    }

    /// What the probes have learnt about this node, as last stored.
    pub(crate) fn experience(&self) -> NodeExperience {
        self.state.experience.clone()
    }

    /// Makes a sample's fingerprint the current one. If k3s has restarted or changed, its healthy time restarts.
    pub(crate) fn note_fingerprint(&mut self, sampled: &Fingerprint) {
        self.check_for_unclean_boot();

        let current = self.fingerprint_as_started(sampled);
        let previous = std::mem::replace(&mut self.current, current);
        let is_unchanged = previous.run == self.current.run && self.is_unchanged_since(&previous);
        if !is_unchanged {
            self.healthy_since = None;
        }
    }

    /// Records whether k3s works with the current fingerprint, and for how long it has. That fingerprint becomes the
    /// stable one at once if there is none, after [`STABLE_UPTIME`] if nothing differs, and otherwise after
    /// [`FORGET_CHANGES_AFTER`].
    pub(crate) fn note_health(&mut self, now: Timestamp, is_healthy: bool) {
        if !is_healthy {
            self.healthy_since = None;
            return;
        }
        let healthy_for = now.saturating_since(*self.healthy_since.get_or_insert(now));

        if let Some((seconds, _)) = UPTIME_STEPS.into_iter().rfind(|(seconds, _)| healthy_for.as_secs() >= *seconds) {
            let earlier = self.state.worked.as_ref().filter(|worked| self.is_unchanged_since(&worked.with));
            let seconds = seconds.max(earlier.map_or(0, |worked| worked.seconds));
            self.state.worked = Some(WorkingSetup { with: self.current.clone(), seconds });
        }

        if healthy_for >= STABLE_UPTIME {
            self.state.unclean = false;
        }

        let becomes_stable = match &self.state.stable {
            None => true,
            Some(stable) if self.is_unchanged_since(stable) => healthy_for >= STABLE_UPTIME,
            Some(_) => healthy_for >= FORGET_CHANGES_AFTER,
        };
        if becomes_stable {
            self.state.stable = Some(self.current.clone());
        }
    }

    /// Returns `sampled`, but with the files as they were first recorded for this invocation of k3s. A restarted
    /// collector hashes the files again, and may find edits that k3s has not loaded.
    fn fingerprint_as_started(&self, sampled: &Fingerprint) -> Fingerprint {
        let worked = self.state.worked.as_ref().map(|worked| &worked.with);
        let mut known = [Some(&self.current), worked, self.state.stable.as_ref()].into_iter().flatten();
        let Some(earlier) = known.find(|earlier| sampled.run.is_some() && earlier.run == sampled.run) else {
            return Fingerprint { host_at_start: sampled.host.clone(), ..sampled.clone() };
        };

        // An older release recorded no host.
        let host_at_start = if earlier.host_at_start.is_unknown() { &sampled.host } else { &earlier.host_at_start };
        Fingerprint {
            version: earlier.version.clone().or_else(|| sampled.version.clone()),
            kernel: sampled.kernel.clone(),
            generation: sampled.generation.clone(),
            host: sampled.host.clone(),
            host_at_start: host_at_start.clone(),
            ..earlier.clone()
        }
    }

    fn is_unchanged_since(&self, earlier: &Fingerprint) -> bool {
        differences(earlier, &self.current, false).is_empty()
    }

    /// If the record or `experience` has changed, returns a blocking closure that saves it to disk.
    pub(crate) fn take_pending_write(&mut self, experience: &NodeExperience) -> Option<impl FnOnce() + Send + use<>> {
        self.state.experience.clone_from(experience);
        if self.last_saved_state == self.state {
            return None;
        }

        self.last_saved_state = self.state.clone();
        let stored = self.state.clone();
        let path = self.path.clone();
        Some(move || stored.save(&path))
    }

    /// The changes that may have caused `finding`. Changes with which k3s has not worked yet come first. If there are
    /// none, lists those since k3s was last stable, and advises undoing only the ones that the error points at.
    pub(crate) fn changes_for(&self, finding: &Finding) -> Option<ChangeSummary> {
        let stable = self.state.stable.as_ref().unwrap_or(&self.current);
        let worked = self.state.worked.as_ref();

        if let Some(untried) = ChangeSummary::summarise(&self.changes_since_last_working(), &finding.row, |_| true) {
            let has_worked_since_stable =
                worked.is_some_and(|worked| !differences(stable, &worked.with, false).is_empty());
            return Some(untried.prefixed_with_since(if has_worked_since_stable {
                "k3s last worked"
            } else {
                "k3s was last stable"
            }));
        }

        let worked_seconds = worked?.seconds;
        let (_, uptime_text) = UPTIME_STEPS.into_iter().rfind(|(seconds, _)| worked_seconds >= *seconds)?;
        let tried = differences(stable, &self.current, self.state.unclean);
        let error = format!("{} {}", finding.row, finding.detail);
        let changes = ChangeSummary::summarise(&tried, &finding.row, |change| change.is_implicated_by(&error))?;
        Some(ChangeSummary {
            what: format!("Before this fault, {} k3s then worked for over {uptime_text}.", changes.what),
            ..changes
        })
    }

    /// Whether k3s's data is on another file system than it last worked with.
    pub(crate) fn has_data_volume_changed(&self) -> bool {
        self.changes_since_last_working().iter().any(|change| change.kind == ChangeKind::Volume)
    }

    /// The addresses that the host has lost since k3s started.
    pub(crate) fn lost_addresses(&self) -> BTreeSet<IpAddr> {
        let networks = self.current.host_at_start.network.as_ref().zip(self.current.host.network.as_ref());
        networks.map(|(at_start, now)| &at_start.addresses - &now.addresses).unwrap_or_default()
    }

    /// The changes since k3s last worked.
    fn changes_since_last_working(&self) -> Vec<Difference> {
        let worked = self.state.worked.as_ref();
        let last_good = match worked {
            Some(worked) => &worked.with,
            None => self.state.stable.as_ref().unwrap_or(&self.current),
        };
        let is_unclean = self.state.unclean && worked.is_none_or(|worked| worked.seconds == 0);

        differences(last_good, &self.current, is_unclean)
    }
}

impl StoredStability {
    fn file(path: &Path) -> StoredFile<Self> {
        StoredFile::new(path).with_max_bytes(MAX_RECORD_BYTES)
    }

    fn save(&self, path: &Path) {
        if let Err(error) = Self::file(path).write(self) {
            warn!(path = %path.display(), %error, "cannot record the last stable run of k3s");
        }
    }

    /// Notes that `boot` followed an unclean shutdown, unless that has been noted already.
    fn note_unclean_shutdown(&mut self, boot: &str) {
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
