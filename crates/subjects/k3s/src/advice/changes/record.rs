//! Records the fingerprints with which k3s has worked. The record is in an agent's state directory, so it survives a
//! reboot.
//!
//! * The first healthy invocation is recorded as stable at once. One that differs replaces it after a day of health.
//! * Until then its changes are listed, with how long k3s has worked. Once it has worked at all, they get a way back only
//!   if the error points at them.
//! * An unclean shutdown, by the warden's [record of boots](zeta_bft_published::boots), counts as a change.
//! * An unreadable record is treated as missing, and a failed write is only logged.

use super::{Change, Changes, Kind, differences};
use crate::collector::report::fingerprint::Fingerprint;
use crate::decision::classify::Finding;
use crate::decision::history::STABLE;
use crate::probes::Experience;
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

/// Maximum size of the file in which a [`Record`] is stored, in bytes.
const MAX_RECORD: u64 = 256 * 1024;
/// How long k3s has worked, in seconds and in words. The steps are coarse, because the agents must agree on the text.
/// After the first, the next fault is a new incident.
const WORKED: [(u64, &str); 7] =
    [(10, "10 s"), (60, "1 min"), (300, "5 min"), (600, "10 min"), (1800, "30 min"), (3600, "1 h"), (21_600, "6 h")];
/// After this much health, a change is no longer listed.
const FORGOTTEN: Duration = Duration::from_hours(24);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    stable: Option<Fingerprint>,
    /// Whether the node has had an unclean shutdown since k3s was last stable.
    unclean: bool,
    /// The last boot for which `unclean` was set.
    unclean_boot: Option<String>,
    worked: Option<Worked>,
    experience: Experience,
}

/// The last fingerprint with which k3s was healthy for a step of [`WORKED`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Worked {
    with: Fingerprint,
    /// The highest step that it has reached without a break. An unclean shutdown resets it.
    seconds: u64,
}

/// Remembers the fingerprint (binary and configuration) with which k3s last ran stably.
#[derive(Debug)]
pub struct Record {
    path: PathBuf,
    stored: Stored,
    /// What was last handed out for saving.
    saved: Stored,
    current: Fingerprint,
    /// Since when k3s has been healthy without a change to `current` (its version, configuration and so on). `None`
    /// while it is unhealthy.
    healthy_since: Option<Timestamp>,
    /// Where the record of boots is, until it has been read.
    unread_boots: Option<Paths>,
}

impl Record {
    /// The file in which a persona's agent keeps its record of `subject`.
    pub fn path(paths: &Paths, persona: &PersonaId, subject: &SubjectName) -> PathBuf {
        paths.state().join(format!("agent-{persona}/stable-{}.json", subject.as_str().replace('/', "@")))
    }

    pub fn open(path: PathBuf, paths: &Paths, boot: BootId) -> Self {
        let mut stored = Stored::file(&path).read().unwrap_or_default();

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

    /// Reads the node's record of boots once. The warden may publish it only after this agent has started.
    fn read_boots(&mut self) {
        let Some(record) = self.unread_boots.as_ref().and_then(outages::Record::published) else { return };
        self.unread_boots = None;

        if let Some(boot) = record.present_boot().filter(|boot| boot.is_unclean) {
            self.stored.note_unclean(&boot.id);
        }
    }

    pub(crate) fn experience(&self) -> Experience {
        self.stored.experience.clone()
    }

    /// Takes the fingerprint of a sample.
    pub(crate) fn follow(&mut self, seen: &Fingerprint) {
        self.read_boots();

        let current = self.as_started(seen);
        let previous = std::mem::replace(&mut self.current, current);
        let is_unchanged = previous.run == self.current.run && self.is_same_as(&previous);
        self.healthy_since.take_if(|_| !is_unchanged);
    }

    /// Records whether k3s works with that fingerprint.
    pub(crate) fn note_health(&mut self, now: Timestamp, healthy: bool) {
        self.healthy_since = healthy.then(|| self.healthy_since.unwrap_or(now));
        let Some(healthy_for) = self.healthy_since.map(|since| now.saturating_since(since)) else { return };

        if let Some((seconds, _)) = WORKED.into_iter().rfind(|(seconds, _)| healthy_for.as_secs() >= *seconds) {
            let earlier = self.stored.worked.as_ref().filter(|worked| self.is_same_as(&worked.with));
            let seconds = seconds.max(earlier.map_or(0, |worked| worked.seconds));
            self.stored.worked = Some(Worked { with: self.current.clone(), seconds });
        }

        self.stored.unclean &= healthy_for < STABLE;
        let is_replaced = |stable| healthy_for >= if self.is_same_as(stable) { STABLE } else { FORGOTTEN };
        if self.stored.stable.as_ref().is_none_or(is_replaced) {
            self.stored.stable = Some(self.current.clone());
        }
    }

    /// `seen`, with the files that k3s loaded. A restarted collector hashes them again, and may find later edits.
    fn as_started(&self, seen: &Fingerprint) -> Fingerprint {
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

    fn is_same_as(&self, earlier: &Fingerprint) -> bool {
        differences(earlier, &self.current, false).is_empty()
    }

    /// If the record or `experience` has changed, returns a blocking closure that saves it to disk.
    pub(crate) fn pending_write(&mut self, experience: &Experience) -> Option<impl FnOnce() + Send + use<>> {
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
    pub(crate) fn changes_for(&self, finding: &Finding) -> Option<Changes> {
        let stable = self.stored.stable.as_ref().unwrap_or(&self.current);
        let worked = self.stored.worked.as_ref();

        if let Some(untried) = Changes::of(&self.untried(), &finding.row, |_| true) {
            let has_older = worked.is_some_and(|worked| !differences(stable, &worked.with, false).is_empty());
            return Some(untried.since(if has_older { "k3s last worked" } else { "k3s was last stable" }));
        }

        let (_, time) = WORKED.into_iter().rfind(|(seconds, _)| worked.is_some_and(|it| it.seconds >= *seconds))?;
        let tried = differences(stable, &self.current, self.stored.unclean);
        let error = format!("{} {}", finding.row, finding.detail);
        let changes = Changes::of(&tried, &finding.row, |change| change.is_named_in(&error))?;
        Some(Changes {
            what: format!("Before this fault, {} k3s then worked for over {time}.", changes.what),
            ..changes
        })
    }

    /// Whether k3s's data is on another file system than it last worked with.
    pub(crate) fn has_untried_volume(&self) -> bool {
        self.untried().iter().any(|change| change.kind == Kind::Volume)
    }

    /// The addresses that the host has lost since k3s started.
    pub(crate) fn lost_addresses(&self) -> BTreeSet<IpAddr> {
        let networks = self.current.host_at_start.network.as_ref().zip(self.current.host.network.as_ref());
        networks.map(|(at_start, now)| &at_start.addresses - &now.addresses).unwrap_or_default()
    }

    /// The changes since k3s last worked.
    fn untried(&self) -> Vec<Change> {
        let worked = self.stored.worked.as_ref();
        let last_good = worked.map(|worked| &worked.with).or(self.stored.stable.as_ref()).unwrap_or(&self.current);
        let is_unclean = self.stored.unclean && worked.is_none_or(|worked| worked.seconds == 0);

        differences(last_good, &self.current, is_unclean)
    }
}

impl Stored {
    fn file(path: &Path) -> StoredFile<Self> {
        StoredFile::new(path).max_bytes(MAX_RECORD)
    }

    fn save(&self, path: &Path) {
        if let Err(error) = Self::file(path).write(self) {
            warn!(path = %path.display(), %error, "cannot record the last stable run of k3s");
        }
    }

    /// Notes that `boot` followed an unclean shutdown, unless that has been noted already.
    fn note_unclean(&mut self, boot: &str) {
        if self.unclean_boot.replace(boot.to_owned()).as_deref() != Some(boot) {
            self.unclean = true;
            self.worked.iter_mut().for_each(|worked| worked.seconds = 0);
        }
    }
}
