//! Finds what changed since k3s was last stable, and tells the operator how to undo the changes.
//!
//! The collector publishes a [`Fingerprint`] of k3s's binary, configuration and host. Each agent keeps the last stable
//! one in its state directory ([`record`]) and compares the two. For a saved log, the k3s runs within that log are
//! compared instead (`diagnose::changes`).
//!
//! Changes are only shown to the operator: no diagnosis rule reads them. A value that is unknown on either side is not
//! a change.

mod host;
pub mod record;
mod suspects;

use crate::collector::report::fingerprint::{Fingerprint, HostFacts};
use crate::decision::classify::NO_RULE;
use crate::settings::discovery::drop_ins::is_drop_in;
use std::collections::BTreeSet;
use std::fmt;

/// Maximum number of changed files that a message names. Further files are only counted.
const MAX_FILES_NAMED: usize = 3;

/// Text in an error, or in the name of its rule, that points at k3s's program.
const BINARY_CLUES: [&str; 7] = ["panic: ", "fatal error: ", "SIGSEGV", "SIGILL", "binary-", "binaries-", "downgrade"];

/// The differences between two invocations of k3s and how to undo them, as sentences for the operator.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct ChangeSummary {
    pub what: String,
    pub way_back: String,
    #[serde(skip)]
    pub has_new_binary: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeKind {
    /// The file system that holds k3s's data.
    Volume,
    Binary,
    Kernel,
    /// A file that k3s loads, or the NixOS generation.
    Setting,
    /// The host's name, its network or an unclean shutdown.
    Host,
}

/// One difference between two fingerprints, and how to undo it.
#[derive(Debug)]
struct Difference {
    kind: ChangeKind,
    description: String,
    /// The steps that undo it.
    undo_steps: Vec<String>,
    /// An error that contains one of these points at this change.
    clues: Vec<String>,
}

impl Difference {
    fn new(kind: ChangeKind, what: String, undo_step: String, clues: &[&str]) -> Self {
        let clues = clues.iter().map(|clue| (*clue).to_owned()).collect();
        Self { kind, description: what, undo_steps: vec![undo_step], clues }
    }

    fn is_implicated_by(&self, error: &str) -> bool {
        self.clues.iter().any(|clue| error.contains(clue))
    }
}

impl ChangeSummary {
    /// Compares two fingerprints. Returns `None` if nothing is known to differ. `had_unclean_shutdown` says whether the
    /// node went down without a clean shutdown between the two.
    pub(crate) fn between(before: &Fingerprint, now: &Fingerprint, had_unclean_shutdown: bool) -> Option<Self> {
        Self::summarise(&differences(before, now, had_unclean_shutdown), NO_RULE, |_| true)
    }

    /// Describes all `differences`, and says how to undo those that pass `is_suspect` and can cause the fault of
    /// `rule`. Returns `None` if there are none.
    fn summarise(differences: &[Difference], rule: &str, is_suspect: impl Fn(&Difference) -> bool) -> Option<Self> {
        if differences.is_empty() {
            return None;
        }

        let descriptions: Vec<_> = differences.iter().map(|change| change.description.as_str()).collect();
        let suspects: Vec<_> =
            differences.iter().filter(|change| change.kind.may_cause(rule) && is_suspect(change)).collect();

        let mut seen = BTreeSet::new();
        let steps = suspects.iter().flat_map(|change| &change.undo_steps).filter(|step| seen.insert(*step));
        let way_back = steps.cloned().reduce(|steps, next| format!("{steps} {next}"));

        Some(Self {
            what: descriptions.join("; ") + ".",
            way_back: way_back.unwrap_or_else(|| suspects::nothing_to_undo_text(rule).to_owned()),
            has_new_binary: suspects.iter().any(|change| change.kind == ChangeKind::Binary),
        })
    }

    /// Removes the advice to undo the upgrades that a saved log shows, unless an upgrade can cause the fault of `rule`.
    #[must_use]
    pub fn discount_unrelated_upgrades(self, rule: &str) -> Self {
        if ChangeKind::Binary.may_cause(rule) {
            return self;
        }
        Self { way_back: suspects::nothing_to_undo_text(rule).to_owned(), has_new_binary: false, ..self }
    }

    pub(crate) fn prefixed_with_since(self, when: &str) -> Self {
        Self { what: format!("Since {when}, {}", self.what), ..self }
    }
}

/// Every known difference between two fingerprints. An unclean shutdown between them counts as one more.
fn differences(before: &Fingerprint, after: &Fingerprint, had_unclean_shutdown: bool) -> Vec<Difference> {
    let mut differences = HostFacts::differences(before.baseline_host_for(after), &after.host);
    differences.extend(software_differences(before, after));

    if had_unclean_shutdown {
        let check = "Check the disk, and k3s's data directory for empty or damaged files.";
        differences.push(Difference::new(
            ChangeKind::Host,
            "the node went down without a clean shutdown".into(),
            check.into(),
            &[],
        ));
    }
    differences
}

/// The differences in the NixOS generation, k3s's binary, the kernel and the files that k3s loads. If the generation
/// changed, switching back to the old one is the undo step of them all.
fn software_differences(before: &Fingerprint, after: &Fingerprint) -> Vec<Difference> {
    let kernel = known_and_different(before.kernel.as_ref(), after.kernel.as_ref());
    let generation = known_and_different(before.generation.as_ref(), after.generation.as_ref())
        .filter(|(old, new)| old.system != new.system);
    let switch_step = generation.map(|(old, _)| {
        let reboot = if kernel.is_some() { " and reboot" } else { "" };
        format!("Run `{}`{reboot}.", old.switch_command())
    });
    let switch_or = |step: String| switch_step.clone().unwrap_or(step);

    let mut differences = Vec::new();
    if let Some(((old, new), switch_step)) = generation.zip(switch_step.clone()) {
        let numbers = old.number.zip(new.number).map(|(old, new)| format!(" from {old} to {new}"));
        let what = format!("the NixOS generation changed{}", numbers.unwrap_or_default());
        differences.push(Difference::new(ChangeKind::Setting, what, switch_step, &[]));
    }

    let reinstall = format!("Reinstall k3s {}.", before.version.as_deref().unwrap_or("in its previous version"));
    if let Some(change) = binary_difference(before, after, switch_or(reinstall)) {
        // Use the binary's steps for the generation too, so that the operator copies the datastore before switching.
        if let Some(generation) = differences.first_mut() {
            generation.undo_steps.clone_from(&change.undo_steps);
        }
        differences.push(change);
    }

    if let Some((old, new)) = kernel {
        let what = format!("the kernel changed from {old} to {new}");
        differences.push(Difference::new(
            ChangeKind::Kernel,
            what,
            switch_or(format!("Boot kernel {old}.")),
            &["kernel", "module"],
        ));
    }

    let files = changed_files(before, after);
    let edit_difference = |what, clues: &[&str]| {
        Difference::new(ChangeKind::Setting, what, switch_or("Undo the edit and restart k3s.".into()), clues)
    };
    let (named, unnamed) = files.split_at(files.len().min(MAX_FILES_NAMED));
    differences.extend(named.iter().map(|(path, verb)| edit_difference(format!("{path} {verb}"), &[file_name(path)])));
    if !unnamed.is_empty() {
        let names: Vec<_> = unnamed.iter().map(|(path, _)| file_name(path)).collect();
        differences.push(edit_difference(format!("{} more changed", unnamed.len()), &names));
    }
    differences
}

/// How k3s's version, or else its binary, differs. After an upgrade to a new minor version, `undo_step` gets steps that
/// protect the datastore.
fn binary_difference(before: &Fingerprint, after: &Fingerprint, undo_step: String) -> Option<Difference> {
    let Some((old, new)) = known_and_different(before.version.as_ref(), after.version.as_ref()) else {
        known_and_different(before.binary.as_ref(), after.binary.as_ref())?;
        return Some(Difference::new(ChangeKind::Binary, "the k3s binary changed".into(), undo_step, &BINARY_CLUES));
    };

    let mut change =
        Difference::new(ChangeKind::Binary, format!("k3s changed from {old} to {new}"), undo_step, &BINARY_CLUES);
    if major_and_minor(old) < major_and_minor(new) {
        change.undo_steps.insert(0, "On a server, copy server/db first.".into());
        change.undo_steps.push("A server may also need a datastore backup from before the upgrade.".into());
    }
    Some(change)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl fmt::Display for ChangeSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} Way back: {}", self.what, self.way_back)
    }
}

/// Returns both values if both are known and they differ.
fn known_and_different<'a, T: PartialEq>(before: Option<&'a T>, now: Option<&'a T>) -> Option<(&'a T, &'a T)> {
    before.zip(now).filter(|(before, now)| before != now)
}

/// The major and minor numbers of a version such as `v1.34.1+k3s1`.
fn major_and_minor(version: &str) -> Vec<u32> {
    version.trim_start_matches('v').split('.').take(2).filter_map(|number| number.parse().ok()).collect()
}

/// The path of each file that differs, and what happened to it. Contents are compared if both were hashed with the same
/// key. Otherwise only the files' metadata is.
fn changed_files(before: &Fingerprint, after: &Fingerprint) -> Vec<(String, &'static str)> {
    let Some((old, new)) = before.files.as_ref().zip(after.files.as_ref()) else { return Vec::new() };
    let has_same_hash_key = before.key.is_some() && before.key == after.key;
    let paths: BTreeSet<_> = old.keys().chain(new.keys()).collect();

    let mut changed = Vec::new();
    for path in paths {
        let verb = match (old.get(path), new.get(path)) {
            (Some(old), Some(new)) => {
                let can_compare_content = has_same_hash_key && old.content.is_some() && new.content.is_some();
                if can_compare_content && old.content != new.content {
                    "changed"
                } else if !can_compare_content && old.stamp != new.stamp {
                    "was written to"
                } else {
                    continue;
                }
            }
            // Only one of the fingerprints lists drop-ins, so the file's absence from the other means nothing.
            _ if before.covers_drop_ins != after.covers_drop_ins && is_drop_in(path) => continue,
            (None, _) => "was added",
            (_, None) => "was removed",
        };
        changed.push((path.clone(), verb));
    }
    changed
}

#[cfg(test)]
mod tests;
