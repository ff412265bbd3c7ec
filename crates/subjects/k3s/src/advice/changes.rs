//! Finds what changed since k3s was last stable, and tells the operator how to undo the changes.
//!
//! The collector publishes a [`Fingerprint`] of k3s's binary, configuration and host. Each agent keeps the last stable one in
//! its state directory ([`record`]) and compares the two. For a saved log, the k3s runs within that log are compared
//! instead (`diagnose::changes`).
//!
//! Changes are only shown to the operator: no diagnosis rule reads them. A value that is unknown on either side is not
//! a change.

mod host;
pub mod record;
mod suspects;

use crate::collector::report::fingerprint::{Fingerprint, Host};
use crate::decision::classify::NO_RULE;
use crate::settings::discovery::drop_ins::is_drop_in;
use std::collections::BTreeSet;
use std::fmt;

/// Maximum number of changed files that a message names. Further files are only counted.
const FILES_NAMED: usize = 3;

/// Text in an error, or in the name of its rule, that points at k3s's program.
const BINARY_CLUES: [&str; 7] = ["panic: ", "fatal error: ", "SIGSEGV", "SIGILL", "binary-", "binaries-", "downgrade"];

/// The differences between two invocations of k3s and how to undo them, as sentences for the operator.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Changes {
    pub what: String,
    pub way_back: String,
    #[serde(skip)]
    pub has_new_binary: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The file system that holds k3s's data.
    Volume,
    Binary,
    Kernel,
    /// A file that k3s loads, or the NixOS generation.
    Setting,
    /// Its name, its network or an unclean shutdown.
    Host,
}

/// One difference.
#[derive(Debug)]
struct Change {
    kind: Kind,
    what: String,
    /// The steps that undo it.
    way_back: Vec<String>,
    /// An error that contains one of these points at this change.
    clues: Vec<String>,
}

impl Change {
    fn new(kind: Kind, what: String, way_back: String, clues: &[&str]) -> Self {
        let clues = clues.iter().map(|clue| (*clue).to_owned()).collect();
        Self { kind, what, way_back: vec![way_back], clues }
    }

    fn is_named_in(&self, error: &str) -> bool {
        self.clues.iter().any(|clue| error.contains(clue))
    }
}

impl Changes {
    /// Compares two fingerprints. Returns `None` if nothing is known to differ. Set `unclean` if the node went down
    /// without a clean shutdown between the two.
    pub(crate) fn between(before: &Fingerprint, now: &Fingerprint, unclean: bool) -> Option<Self> {
        Self::of(&differences(before, now, unclean), NO_RULE, |_| true)
    }

    /// Lists `all`, and gives a way back from the suspects among them that can cause the fault of `rule`.
    fn of(all: &[Change], rule: &str, is_suspect: impl Fn(&Change) -> bool) -> Option<Self> {
        let suspects: Vec<_> = all.iter().filter(|change| change.kind.may_cause(rule) && is_suspect(change)).collect();
        let mut seen = BTreeSet::new();
        let steps = suspects.iter().flat_map(|change| &change.way_back).filter(|step| seen.insert(*step));
        let way_back = steps.cloned().reduce(|steps, next| format!("{steps} {next}"));

        Some(Self {
            what: all.iter().map(|change| change.what.clone()).reduce(|all, next| format!("{all}; {next}"))? + ".",
            way_back: way_back.unwrap_or_else(|| suspects::no_way_back(rule).to_owned()),
            has_new_binary: suspects.iter().any(|change| change.kind == Kind::Binary),
        })
    }

    /// Withdraws the way back from the upgrades that a saved log shows, if none can cause the fault of `rule`.
    #[must_use]
    pub fn weigh_upgrades(self, rule: &str) -> Self {
        if Kind::Binary.may_cause(rule) {
            return self;
        }
        Self { way_back: suspects::no_way_back(rule).to_owned(), has_new_binary: false, ..self }
    }

    pub(crate) fn since(self, when: &str) -> Self {
        Self { what: format!("Since {when}, {}", self.what), ..self }
    }
}

fn differences(before: &Fingerprint, now: &Fingerprint, unclean: bool) -> Vec<Change> {
    let mut all = Host::differences(before.host_for(now), &now.host);
    all.extend(software(before, now));
    all.extend(unclean.then(|| {
        let check = "Check the disk, and k3s's data directory for empty or damaged files.";
        Change::new(Kind::Host, "the node went down without a clean shutdown".into(), check.into(), &[])
    }));
    all
}

/// The differences in what is installed. On NixOS, one command undoes them all.
fn software(before: &Fingerprint, now: &Fingerprint) -> Vec<Change> {
    let kernel = differing(before.kernel.as_ref(), now.kernel.as_ref());
    let generation =
        differing(before.generation.as_ref(), now.generation.as_ref()).filter(|(old, new)| old.system != new.system);
    let switch = generation.map(|(old, _)| {
        let reboot = if kernel.is_some() { " and reboot" } else { "" };
        format!("Run `{}`{reboot}.", old.switch_command())
    });
    let undo = |step: String| switch.clone().unwrap_or(step);

    let mut all = Vec::new();
    if let Some(((old, new), switch)) = generation.zip(switch.clone()) {
        let numbers = old.number.zip(new.number).map(|(old, new)| format!(" from {old} to {new}"));
        let what = format!("the NixOS generation changed{}", numbers.unwrap_or_default());
        all.push(Change::new(Kind::Setting, what, switch, &[]));
    }

    let reinstall = format!("Reinstall k3s {}.", before.version.as_deref().unwrap_or("in its previous version"));
    if let Some(change) = binary(before, now, undo(reinstall)) {
        // The copy must come before the switch.
        if let Some(generation) = all.first_mut() {
            generation.way_back.clone_from(&change.way_back);
        }
        all.push(change);
    }

    all.extend(kernel.map(|(old, new)| {
        let what = format!("the kernel changed from {old} to {new}");
        Change::new(Kind::Kernel, what, undo(format!("Boot kernel {old}.")), &["kernel", "module"])
    }));

    let files = changed_files(before, now);
    let edit =
        |what, clues: &[&str]| Change::new(Kind::Setting, what, undo("Undo the edit and restart k3s.".into()), clues);
    let (named, counted) = files.split_at(files.len().min(FILES_NAMED));
    all.extend(named.iter().map(|(path, verb)| edit(format!("{path} {verb}"), &[file_name(path)])));
    if !counted.is_empty() {
        let names: Vec<_> = counted.iter().map(|(path, _)| file_name(path)).collect();
        all.push(edit(format!("{} more changed", counted.len()), &names));
    }
    all
}

fn binary(before: &Fingerprint, now: &Fingerprint, way_back: String) -> Option<Change> {
    let Some((old, new)) = differing(before.version.as_ref(), now.version.as_ref()) else {
        differing(before.binary.as_ref(), now.binary.as_ref())?;
        return Some(Change::new(Kind::Binary, "the k3s binary changed".into(), way_back, &BINARY_CLUES));
    };

    let mut change = Change::new(Kind::Binary, format!("k3s changed from {old} to {new}"), way_back, &BINARY_CLUES);
    if minor(old) < minor(new) {
        change.way_back.insert(0, "On a server, copy server/db first.".into());
        change.way_back.push("A server may also need a datastore backup from before the upgrade.".into());
    }
    Some(change)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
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

/// The path of each file that differs, and what happened to it.
fn changed_files(before: &Fingerprint, now: &Fingerprint) -> Vec<(String, &'static str)> {
    let Some((old, new)) = before.files.as_ref().zip(now.files.as_ref()) else { return Vec::new() };
    let same_key = before.key.is_some() && before.key == now.key;
    let change = |path: &String| {
        let verb = match (old.get(path), new.get(path)) {
            (Some(old), Some(new)) => match old.content.as_ref().zip(new.content.as_ref()).filter(|_| same_key) {
                Some((old, new)) => (old != new).then_some("changed")?,
                None => (old.stamp != new.stamp).then_some("was written to")?,
            },
            _ if before.covers_drop_ins != now.covers_drop_ins && is_drop_in(path) => return None,
            (None, _) => "was added",
            (_, None) => "was removed",
        };
        Some((path.clone(), verb))
    };
    old.keys().chain(new.keys()).collect::<BTreeSet<_>>().into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests;
