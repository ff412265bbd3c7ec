//! Evaluates the conditions of a rule against a sample.
//!
//! A rule matches only if all its conditions hold. Missing data is not taken as a fault: an unreadable mount does not
//! count as full, nor an unreadable certificate as expiring.

use super::history::Cause;
use crate::collector::certificates::Certificate;
use crate::collector::files::Mount;
use crate::log::ErrorLine;
use crate::log::fatal::Fatal;
use crate::log::record::message;
use crate::probes::sample::{Probe, Sample, shown};
use crate::settings::Role;
use crate::settings::rules::pattern::Quote;
use crate::settings::rules::when::{Checks, When};
use crate::settings::rules::words::{Answer, ClockWord, Port, UnitWord};
use crate::settings::schedule::Turn;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Incarnation;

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
    /// If all conditions hold, returns a description of the evidence for each, and the log line that matched.
    pub(crate) fn matches<'a>(&self, facts: &Facts<'a>) -> Option<(Vec<String>, Option<Quote<'a>>)> {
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
            let runs = if facts.ended_runs == 1 { "run" } else { "runs" };
            why.push(format!("{} {runs} ended since it was last healthy", facts.ended_runs));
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
    pub(crate) fn lasting_cause(&self, facts: &Facts<'_>) -> Option<Cause> {
        let Certificate { place, not_after, .. } = facts.ending(false, self.leaf_within(facts)?)?;
        Some(Cause::Ends { place: place.clone(), not_after: *not_after })
    }

    /// Whether a certificate was already close enough to expiry to match this rule at an earlier time, `ago` before
    /// now.
    pub(crate) fn was_due(&self, facts: &Facts<'_>, ago: Duration) -> bool {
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
pub(crate) fn quoted(line: &str) -> String {
    format!("log: {}", message(line))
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

impl Answer {
    pub(crate) fn is(self, probe: &Probe) -> bool {
        match self {
            Self::Ok => probe.is_ok(),
            Self::Answers => probe.answers(),
            Self::Denied => matches!(probe, Probe::Status { code: 401 | 403 | 404, .. }),
            Self::Error => matches!(probe, Probe::Status { code: 500.., .. }),
            Self::Refused => matches!(probe, Probe::Refused),
            Self::TimedOut => matches!(probe, Probe::TimedOut),
            Self::Fails => probe.fails(),
            Self::Stranger => matches!(probe, Probe::Stranger),
            Self::Unable => matches!(probe, Probe::Unable(_)),
            Self::Off => matches!(probe, Probe::Off),
        }
    }
}
