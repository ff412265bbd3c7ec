//! The conditions of a rule, and their evaluation against a sample.
//!
//! A rule matches only if all its conditions hold. Missing data is not taken as a fault: an unreadable mount does not
//! count as full, nor an unreadable certificate as expiring.

use super::fatal::Fatal;
use super::history::Cause;
use super::log::ErrorLine;
use super::log::record::message;
pub use super::pattern::LinePattern;
use super::pattern::Quote;
use super::settings::Role;
pub use super::words::{Answer, ClockWord, Port, UnitWord};
use super::{Certificate, Mount, Probe, Sample};
use crate::schedule::Turn;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Incarnation;

/// A condition on which checks `livez` or `readyz` reports as failed. A name that ends in `*` matches by prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checks {
    /// At least one check fails, and all that fail are in this list.
    Only(Vec<String>),
    /// At least one check in this list fails.
    Any(Vec<String>),
    /// The responses to k3s's health probes do not name any failed check.
    Unnamed,
}

/// The conditions of a rule. All that are set must hold.
#[derive(Clone, Debug, Default)]
pub struct When {
    pub role: Option<Role>,
    /// The unit is in one of these states.
    pub unit: Vec<UnitWord>,
    /// The unit has been starting or running for at least this long.
    pub older_than: Option<Duration>,
    /// Each listed port's probe has one of its listed results.
    pub ports: BTreeMap<Port, Vec<Answer>>,
    /// At least one probe has one of these results.
    pub any: Vec<Answer>,
    /// Every probe has one of these results.
    pub all: Vec<Answer>,
    /// At least one of `ping`, `livez` and `readyz` has one of these results.
    pub api: Vec<Answer>,
    /// Each of these ports has responded at least once since k3s last started.
    pub answered: Vec<Port>,
    /// A condition on the checks that `livez` and `readyz` report as failed.
    pub checks: Option<Checks>,
    /// Matches if the Kubernetes node's Ready condition has this value.
    pub node_ready: Option<bool>,
    /// A pattern that a log line must match. Built from the rule's `fatal` and `log` keys.
    pub fatal: Option<LinePattern>,
    /// Whether a fatal line (a log line that explains why k3s exited) must be present or absent, whatever its text.
    pub fatal_line: Option<bool>,
    /// At least this many invocations of k3s logged the same fatal line.
    pub same_fatal: Option<u32>,
    /// k3s has exited at least this many times since it was last healthy.
    pub ended_runs: Option<u32>,
    /// Matches if a file system has fewer free bytes than this. For a file system under 1 GiB, the threshold is capped
    /// at 5 % of its size.
    pub free_bytes_below: Option<u64>,
    /// A file system has fewer free inodes than this. For a file system under 1 GiB, the threshold is at most 5 % of
    /// its inodes.
    pub free_inodes_below: Option<u64>,
    /// Whether a file system is read-only.
    pub disk_read_only: Option<bool>,
    /// A leaf certificate has expired or expires within this time. If the rule also sets `in_window = true`, each node
    /// subtracts its own offset ([`Turn`]) from the time. Nodes whose certificates expire together then restart k3s at
    /// different times.
    pub certificate_within: Option<Duration>,
    /// A CA certificate has expired or expires within this time.
    pub ca_within: Option<Duration>,
    /// Whether the maintenance window is open.
    pub in_window: Option<bool>,
    /// The clock's synchronisation status is one of these.
    pub clock: Vec<ClockWord>,
    /// Whether there are empty key or certificate files.
    pub empty_files: Option<bool>,
    /// Matches if at least this percentage of the probed API servers on other nodes fail. Does not match if none was
    /// probed.
    pub others_failing: Option<u8>,
    /// `true` matches if no probed API server on another node is failing. `false` matches if any is.
    pub others_well: Option<bool>,
    /// Whether there is evidence that the datastore works.
    pub datastore_well: Option<bool>,
}

/// The inputs that conditions are evaluated against.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    pub sample: &'a Sample,
    pub unit: UnitWord,
    pub role: Role,
    /// The fatal line, if it applies to the sampled invocation of k3s.
    pub last_words: Option<&'a Fatal>,
    /// How many invocations of k3s logged the same fatal line as the `last_words` field holds.
    pub same_fatal: u32,
    /// How many times k3s has exited since it was last healthy.
    pub ended_runs: u32,
    /// Whether the maintenance window is open.
    pub in_window: bool,
    /// This node's time offset for planned restarts, which keeps nodes from restarting together.
    pub turn: Turn,
    /// For each port, the last invocation of k3s in which the port responded.
    pub answered: &'a BTreeMap<Port, Incarnation>,
    /// How many recent invocations of k3s ended with the same error line as the sampled one.
    pub same_last_error: u32,
    /// How many times k3s crashed recently.
    pub crashes: u32,
}

impl<'a> Facts<'a> {
    /// Whether k3s is healthy: the unit is active, at least one probe gets a response, and none fails. A listener that
    /// cannot be verified as k3s counts as a failure.
    pub fn is_well(&self) -> bool {
        let any = |is: fn(&Probe) -> bool| Port::probes(self.sample).any(|(_, probe)| is(probe));
        let bad = any(|probe| probe.fails() || matches!(probe, Probe::Stranger));
        self.unit == UnitWord::Active && any(Probe::answers) && !bad
    }

    /// The fatal log line that explains k3s's current state. If k3s has exited, the line must come from the invocation
    /// that exited. If k3s is running but unhealthy, it must come from an earlier invocation, because the current one
    /// has not died of it. While k3s is starting, a line from any invocation counts.
    pub fn fatal(&self) -> Option<&'a str> {
        let counts = |fatal: &&Fatal| match self.unit {
            UnitWord::Active => !self.is_well() && !self.is_own(fatal),
            UnitWord::Activating => true,
            _ => self.is_own(fatal),
        };
        self.last_words.filter(counts).map(|fatal| &*fatal.line)
    }

    /// The errors that the sampled invocation of k3s logged, most significant first.
    pub fn errors(&self) -> &'a [ErrorLine] {
        self.sample.run_log().map_or(&[], |log| &log.errors)
    }

    /// The lines of those [`Self::errors`] that describe the present state.
    pub(crate) fn current_errors(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.errors().iter().filter(|error| error.is_current()).map(|error| error.line.as_str())
    }

    /// The last error line, if k3s exited without a fatal line.
    pub fn last_error(&self) -> Option<&'a str> {
        self.sample.run_log()?.last_error.as_deref().filter(|_| self.unit.has_exited() && self.fatal().is_none())
    }

    /// Whether the fatal line (the log line that explains an exit) comes from an earlier invocation of k3s than the
    /// sampled one.
    pub fn is_of_before(&self) -> bool {
        self.last_words.is_some_and(|fatal| !self.is_own(fatal))
    }

    fn is_own(&self, fatal: &Fatal) -> bool {
        self.sample.run.is_some_and(|run| run.invocation == fatal.run)
    }

    fn has_answered(&self, port: Port) -> bool {
        self.sample.run.is_some_and(|run| self.answered.get(&port) == Some(&run))
    }

    /// Whether there is evidence that the datastore works. Any one of these is enough: `/readyz` passes, its failing
    /// checks do not include etcd, or other API servers were probed and are healthy. Always false if an etcd check or
    /// another API server fails.
    pub fn is_datastore_well(&self) -> bool {
        let (asked, failing) = self.sample.others;
        let named: Vec<_> = named_by(&self.sample.readyz).collect();
        let refuses = named.iter().any(|check| check.starts_with("etcd"));
        failing == 0 && !refuses && (asked > 0 || self.sample.readyz.is_ok() || !named.is_empty())
    }

    fn clock(&self) -> ClockWord {
        match self.sample.clock_synchronised {
            Some(true) => ClockWord::Synchronised,
            Some(false) => ClockWord::Unsynchronised,
            None => ClockWord::Unknown,
        }
    }

    fn ending(&self, ca: bool, within: Duration) -> Option<&Certificate> {
        let by = self.sample.unix.saturating_add(within.as_secs());
        let kind = self.sample.certificates.iter().filter(|certificate| certificate.is_ca == ca);
        kind.filter(|certificate| certificate.not_after <= by).min_by_key(|certificate| certificate.not_after)
    }
}

impl When {
    /// Whether the rule sets no condition, apart from the node's k3s role (server or worker).
    pub fn is_empty(&self) -> bool {
        let lists = self.unit.is_empty() && self.clock.is_empty();
        let counted = [self.same_fatal, self.ended_runs].iter().all(Option::is_none);
        let flags =
            [self.fatal_line, self.in_window, self.empty_files, self.disk_read_only].iter().all(Option::is_none);
        let lengths = [self.older_than, self.certificate_within, self.ca_within].iter().all(Option::is_none);
        let disk = self.free_bytes_below.is_none() && self.free_inodes_below.is_none();
        let rest = self.fatal.is_none() && self.others_failing.is_none() && self.others_well.is_none();
        lists && counted && flags && lengths && disk && rest && !self.is_soft()
    }

    /// Whether any condition uses probe results. Such a rule applies only after the grace period, and only if several
    /// consecutive samples match.
    pub fn is_soft(&self) -> bool {
        let ports = self.ports.is_empty() && self.answered.is_empty();
        !(ports && self.any.is_empty() && self.all.is_empty() && self.api.is_empty())
            || self.checks.is_some()
            || [self.node_ready, self.datastore_well].iter().any(Option::is_some)
    }

    /// Whether any condition depends on the fatal line in k3s's log.
    pub fn asks_last_words(&self) -> bool {
        self.fatal.is_some() || self.fatal_line == Some(true) || self.same_fatal.is_some()
    }

    /// Whether any condition depends on k3s's keys or certificates.
    pub(crate) fn asks_key_files(&self) -> bool {
        self.empty_files == Some(true) || self.certificate_within.is_some() || self.ca_within.is_some()
    }

    /// If all conditions hold, returns a description of the evidence for each, and the log line that matched.
    pub(super) fn matches<'a>(&self, facts: &Facts<'a>) -> Option<(Vec<String>, Option<Quote<'a>>)> {
        let mut why = Vec::new();
        self.unit_holds(facts, &mut why)?;
        self.probes_hold(facts.sample, &mut why)?;
        require(self.answered.iter().all(|port| facts.has_answered(*port)))?;
        require(self.fatal_line.is_none_or(|wanted| wanted == facts.fatal().is_some()))?;
        let quote = if self.asks_last_words() { Some(self.matching_line(facts, &mut why)?) } else { None };
        self.host_holds(facts, &mut why)?;
        self.certificates_hold(facts, &mut why)?;
        Some((why, quote))
    }

    fn unit_holds(&self, facts: &Facts<'_>, why: &mut Vec<String>) -> Option<()> {
        require(self.role.is_none_or(|role| role == facts.role))?;
        require(self.unit.is_empty() || self.unit.contains(&facts.unit))?;
        if !self.unit.is_empty() {
            why.push(format!("the unit is {}", facts.unit));
        }
        if let Some(least) = self.older_than {
            let age = facts.sample.age.filter(|age| *age >= least)?;
            why.push(format!("for {} s", age.as_secs()));
        }
        if let Some(least) = self.ended_runs {
            require(facts.ended_runs >= least)?;
            why.push(format!("{} runs ended since it was last healthy", facts.ended_runs));
        }
        Some(())
    }

    fn probes_hold(&self, sample: &Sample, why: &mut Vec<String>) -> Option<()> {
        for (port, wanted) in &self.ports {
            let probe = port.of(sample);
            require(wanted.iter().any(|answer| answer.is(probe)))?;
            why.push(format!("{port} {}", shown(probe)));
        }

        if !self.any.is_empty() {
            let found = Port::probes(sample).find(|(_, probe)| self.any.iter().any(|answer| answer.is(probe)));
            let (port, probe) = found?;
            if !self.ports.contains_key(&port) {
                why.push(format!("{port} {}", shown(probe)));
            }
        }

        let fits = |probe: &Probe| self.all.iter().any(|answer| answer.is(probe));
        require(self.all.is_empty() || Port::probes(sample).all(|(_, probe)| fits(probe)))?;
        if !self.api.is_empty() {
            let api = [Port::Ping, Port::Livez, Port::Readyz];
            let found = api.into_iter().find(|port| self.api.iter().any(|answer| answer.is(port.of(sample))))?;
            why.push(format!("{found} {}", shown(found.of(sample))));
        }

        if let Some(checks) = &self.checks {
            let failed = failed_checks(sample);
            require(checks.hold(&failed))?;
            if !failed.is_empty() {
                why.push(format!("failed checks: {}", failed.join(", ")));
            }
        }

        if let Some(ready) = self.node_ready {
            require(sample.node_ready == Some(ready))?;
            why.push(format!("the node is {}", if ready { "Ready" } else { "not Ready" }));
        }
        Some(())
    }

    /// Finds the k3s log line that matches this rule. The fatal line is tried first. If k3s exited without one, its
    /// last error line is tried. Finally, any current error line may match.
    fn matching_line<'a>(&self, facts: &Facts<'a>, why: &mut Vec<String>) -> Option<Quote<'a>> {
        let often_enough = |runs: u32| self.same_fatal.is_none_or(|least| runs >= least);
        let exits = [
            (facts.fatal().map(Quote::Fatal), facts.same_fatal),
            (facts.last_error().map(Quote::Error), facts.same_last_error),
        ];
        for (quote, runs) in exits {
            let fits = |quote: &Quote<'_>| self.fatal.as_ref().is_none_or(|pattern| pattern.is_match(quote.line()));
            if quote.as_ref().is_some_and(fits) && often_enough(runs) {
                why.extend(self.same_fatal.map(|_| format!("{runs} runs ended with this error")));
                return quote;
            }
        }

        let patterns = self.fatal.as_ref()?;
        let counts = |error: &&ErrorLine| match facts.unit {
            UnitWord::Active if facts.is_well() && !facts.sample.is_degraded() => {
                patterns.even_if_healthy && error.is_repeating()
            }
            UnitWord::Active => error.is_current(),
            // k3s is still starting, so every error since its last progress message counts.
            UnitWord::Activating => true,
            UnitWord::Failed | UnitWord::AutoRestart => error.is_current() && often_enough(facts.crashes),
            _ => false,
        };

        let pattern = patterns.log.as_ref()?;
        facts
            .errors()
            .iter()
            .filter(counts)
            .filter(|error| pattern.is_match(&error.line))
            .min_by_key(|error| !error.is_recent())
            .map(|error| Quote::Error(&error.line))
    }

    fn host_holds(&self, facts: &Facts<'_>, why: &mut Vec<String>) -> Option<()> {
        let sample = facts.sample;
        if let Some(least) = self.free_bytes_below {
            let full = |mount: &&Mount| mount.free_bytes < least_of(mount, least, mount.bytes);
            let Mount { path, free_bytes, .. } = sample.mounts.iter().find(full)?;
            why.push(format!("{} has {} KiB left", path.display(), free_bytes / 1024));
        }

        if let Some(least) = self.free_inodes_below {
            let full = |mount: &&Mount| mount.inodes > 0 && mount.free_inodes < least_of(mount, least, mount.inodes);
            let Mount { path, free_inodes, .. } = sample.mounts.iter().find(full)?;
            why.push(format!("{} has {free_inodes} inodes left", path.display()));
        }

        if let Some(wanted) = self.disk_read_only {
            let found = sample.mounts.iter().find(|mount| mount.read_only);
            require(found.is_some() == wanted)?;
            why.extend(found.map(|mount| format!("{} is read-only", mount.path.display())));
        }

        if !self.clock.is_empty() {
            require(self.clock.contains(&facts.clock()))?;
            why.push(format!("the clock is {}", facts.clock()));
        }

        if let Some(wanted) = self.empty_files {
            require(sample.empty_files.is_empty() != wanted)?;
            why.extend(sample.empty_files.iter().map(|file| format!("{} is empty", file.display())));
        }

        if let Some(least) = self.others_failing {
            let (asked, failing) = sample.others;
            require(failing > 0 && u64::from(failing) * 100 >= u64::from(asked) * u64::from(least))?;
            why.push(format!("{failing} of {asked} other API servers fail"));
        }

        require(self.others_well.is_none_or(|wanted| wanted == (sample.others.1 == 0)))?;
        require(self.datastore_well.is_none_or(|wanted| wanted == facts.is_datastore_well()))?;
        require(self.in_window.is_none_or(|wanted| wanted == facts.in_window))
    }

    fn certificates_hold(&self, facts: &Facts<'_>, why: &mut Vec<String>) -> Option<()> {
        for (ca, within) in [(false, self.leaf_within(facts)), (true, self.ca_within)] {
            let Some(within) = within else { continue };
            let Certificate { place, not_after, .. } = facts.ending(ca, within)?;
            why.push(match not_after.checked_sub(facts.sample.unix) {
                Some(left) => format!("{place} expires in {} h", left / 3600),
                None => format!("{place} expired {} h ago", (facts.sample.unix - not_after) / 3600),
            });
        }
        Some(())
    }

    /// How close to expiry a leaf certificate must be for the rule to match. If the rule sets `in_window`, this is
    /// shortened by a per-node offset, so that nodes do not restart together.
    fn leaf_within(&self, facts: &Facts<'_>) -> Option<Duration> {
        let within = self.certificate_within?;
        let others = if self.in_window == Some(true) { facts.turn.share(within) } else { Duration::ZERO };
        Some(within.saturating_sub(others))
    }

    /// The expiring certificate that the rule matched. If k3s still uses it after a restart, the restart did not help.
    pub(super) fn lasting_cause(&self, facts: &Facts<'_>) -> Option<Cause> {
        let Certificate { place, not_after, .. } = facts.ending(false, self.leaf_within(facts)?)?;
        Some(Cause::Ends { place: place.clone(), not_after: *not_after })
    }

    /// Whether a certificate was already close enough to expiry to match this rule at an earlier time, `ago` before
    /// now.
    pub(super) fn was_due(&self, facts: &Facts<'_>, ago: Duration) -> bool {
        let within = self.leaf_within(facts).and_then(|within| within.checked_sub(ago));
        within.is_some_and(|within| facts.ending(false, within).is_some())
    }
}

impl Checks {
    fn hold(&self, failed: &[&str]) -> bool {
        let named = |names: &[String], check: &str| {
            names.iter().any(|name| match name.strip_suffix('*') {
                Some(beginning) => check.starts_with(beginning),
                None => name == check,
            })
        };
        match self {
            Self::Only(names) => !failed.is_empty() && failed.iter().all(|check| named(names, check)),
            Self::Any(names) => failed.iter().any(|check| named(names, check)),
            Self::Unnamed => failed.is_empty(),
        }
    }
}

/// The names of the checks that `livez` and `readyz` report as failed, without duplicates. Parses lines such as
/// `[-]etcd failed: reason withheld` (kubernetes `staging/src/k8s.io/apiserver/pkg/server/healthz/healthz.go`).
pub fn failed_checks(sample: &Sample) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    named_by(&sample.livez).chain(named_by(&sample.readyz)).filter(|name| seen.insert(*name)).collect()
}

fn named_by(probe: &Probe) -> impl Iterator<Item = &str> {
    let body = if let Probe::Status { code: 500.., said } = probe { said.as_str() } else { "" };
    let names = body.lines().filter_map(|line| line.trim().strip_prefix("[-]")?.split([' ', ':']).next());
    names.filter(|name| !name.is_empty())
}

/// Formats a log line for quoting in a finding.
pub(super) fn quoted(line: &str) -> String {
    format!("log: {}", message(line))
}

pub(super) fn shown(probe: &Probe) -> String {
    match probe {
        Probe::Off => "is not probed".into(),
        Probe::Status { code, .. } => format!("returns HTTP {code}"),
        Probe::Refused => "is refused".into(),
        Probe::TimedOut => "times out".into(),
        Probe::Stranger => "gets no answer from a verified k3s".into(),
        Probe::Unable(why) => format!("cannot be probed: {why}"),
    }
}

/// The number of free bytes or inodes below which `mount` counts as full. `asked` is the rule's threshold and `all` is
/// the mount's total. Under 1 GiB, the threshold is capped at 5% of the total. Otherwise a small file system, such as
/// an in-memory `/var/log`, could always count as full.
fn least_of(mount: &Mount, asked: u64, all: u64) -> u64 {
    if mount.bytes < 1 << 30 { asked.min(all / 20) } else { asked }
}

const fn require(holds: bool) -> Option<()> {
    if holds { Some(()) } else { None }
}
