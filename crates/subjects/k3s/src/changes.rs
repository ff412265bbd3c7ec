//! Finds what changed since k3s was last stable, and tells the operator how to undo the changes.
//!
//! The collector publishes a [`Fingerprint`] of k3s's binary and configuration. Each agent keeps the last stable one in
//! its state directory ([`record`]) and compares the two. For a saved log, the k3s runs within that log are compared
//! instead (`log::changes`).
//!
//! Changes are only shown to the operator: no diagnosis rule reads them. A value that is unknown on either side is not
//! a change.

pub mod fingerprint;
pub mod record;

pub use fingerprint::Fingerprint;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// How long k3s must stay healthy to count as stable. A shorter time could mistake the brief healthy phases of a crash
/// loop for stability.
pub(crate) const STABLE: Duration = Duration::from_secs(10 * 60);
/// Maximum number of changed files that a message names. Further files are only counted.
const FILES_NAMED: usize = 3;

/// The differences between two invocations of k3s and how to undo them, as sentences for the operator.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Changes {
    pub what: String,
    pub way_back: String,
    #[serde(skip)]
    pub has_new_binary: bool,
}

impl Changes {
    /// Compares two fingerprints. Returns `None` if nothing is known to differ. Set `unclean` if the node went down
    /// without a clean shutdown between the two.
    pub(crate) fn between(before: &Fingerprint, now: &Fingerprint, unclean: bool) -> Option<Self> {
        let generation = differing(before.generation.as_ref(), now.generation.as_ref())
            .filter(|(before, now)| before.system != now.system);
        let kernel = differing(before.kernel.as_ref(), now.kernel.as_ref());
        let version = differing(before.version.as_ref(), now.version.as_ref());
        let new_binary = version.is_some() || differing(before.binary.as_ref(), now.binary.as_ref()).is_some();
        let files = changed_files(before, now);

        let mut what = Vec::new();
        what.extend(generation.map(|(before, now)| match before.number.zip(now.number) {
            Some((before, now)) => format!("the NixOS generation changed from {before} to {now}"),
            None => "the NixOS generation changed".to_owned(),
        }));
        what.extend(match version {
            Some((before, now)) => Some(format!("k3s changed from {before} to {now}")),
            None => new_binary.then(|| "the k3s binary changed".to_owned()),
        });
        what.extend(kernel.map(|(before, now)| format!("the kernel changed from {before} to {now}")));
        what.extend(unclean.then(|| "the node went down without a clean shutdown".to_owned()));
        what.extend(files.iter().take(FILES_NAMED).cloned());
        what.extend((files.len() > FILES_NAMED).then(|| format!("{} more changed", files.len() - FILES_NAMED)));

        let mut steps = Vec::new();
        if let Some((before, _)) = generation {
            let reboot = if kernel.is_some() { " and reboot" } else { "" };
            steps.push(format!("Run `{}`{reboot}.", before.switch_command()));
        } else {
            let previous = before.version.as_deref().unwrap_or("in its previous version");
            steps.extend(new_binary.then(|| format!("Reinstall k3s {previous}.")));
            steps.extend(kernel.map(|(before, _)| format!("Boot kernel {before}.")));
            steps.extend((!files.is_empty()).then(|| "Undo the edit and restart k3s.".to_owned()));
        }
        if version.is_some_and(|(before, now)| minor(before) < minor(now)) {
            steps.insert(0, "On a server, copy server/db first.".to_owned());
            steps.push("A server may also need a datastore backup from before the upgrade.".to_owned());
        }
        steps
            .extend(unclean.then(|| "Check the disk, and k3s's data directory for empty or damaged files.".to_owned()));
        (!what.is_empty()).then(|| Self {
            what: what.join("; ") + ".",
            way_back: steps.join(" "),
            has_new_binary: new_binary,
        })
    }

    /// Withdraws the advice to undo the changes, because they are not the likely cause.
    fn cleared(self) -> Self {
        let way_back = "Probably not needed. k3s has worked since, and this fault has a cause of its own.".to_owned();
        Self { way_back, has_new_binary: false, ..self }
    }

    pub(crate) fn since(self, when: &str) -> Self {
        Self { what: format!("Since {when}, {}", self.what), ..self }
    }
}

impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} Way back: {}", self.what, self.way_back)
    }
}

fn differing<'a, T: PartialEq>(before: Option<&'a T>, now: Option<&'a T>) -> Option<(&'a T, &'a T)> {
    before.zip(now).filter(|(before, now)| before != now)
}

/// The major and minor numbers of a version such as `v1.34.1+k3s1`.
fn minor(version: &str) -> Vec<u32> {
    version.trim_start_matches('v').split('.').take(2).filter_map(|number| number.parse().ok()).collect()
}

fn changed_files(before: &Fingerprint, now: &Fingerprint) -> Vec<String> {
    let Some((old, new)) = before.files.as_ref().zip(now.files.as_ref()) else { return Vec::new() };
    let same_key = before.key.is_some() && before.key == now.key;
    let change = |path: &String| {
        let verb = match (old.get(path), new.get(path)) {
            (Some(old), Some(new)) => match old.content.as_ref().zip(new.content.as_ref()).filter(|_| same_key) {
                Some((old, new)) => (old != new).then_some("changed")?,
                None => (old.stamp != new.stamp).then_some("was written to")?,
            },
            (None, _) => "was added",
            (_, None) => "was removed",
        };
        Some(format!("{path} {verb}"))
    };
    old.keys().chain(new.keys()).collect::<BTreeSet<_>>().into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests;
