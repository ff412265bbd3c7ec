//! Turns a seed into a schedule of faults and operator actions.

use super::faults::{Cause, FAULTS, Fault, SLOW_FAULTS};
use super::subjects::{SUBJECTS, Subject};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The most faults that the schedule has in force at once.
const AT_ONCE: usize = 3;
/// A run of at least this many seconds also has the slow faults.
pub const LONG_RUN: u64 = 600;
/// How long a fault lasts, in seconds. The longest outlasts every deadline for a page.
const DURATIONS: [Range<u64>; 5] = [5..15, 20..60, 60..150, 150..210, 460..500];

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Inject(&'static Subject, &'static Fault),
    Remove(&'static Subject, &'static Fault),
    /// The operator removes the cause and restarts the unit.
    Fix(&'static Subject, &'static Fault),
    /// The operator answers a page that asks for a person: repairs the subject, restarts it and releases it.
    Rescue(&'static Subject),
    /// The operator installs a good release. A service is restarted, and a persona uses it from its next tick.
    Upgrade(&'static Subject),
    Hold(&'static Subject),
    Release(&'static Subject),
    Stop(&'static Subject),
    Start(&'static Subject),
    Reboot,
    RestartDbus,
}

impl Action {
    /// The subject, or `None` for an action on the whole node.
    pub fn subject(self) -> Option<&'static Subject> {
        match self {
            Self::Inject(subject, _)
            | Self::Remove(subject, _)
            | Self::Fix(subject, _)
            | Self::Rescue(subject)
            | Self::Upgrade(subject)
            | Self::Hold(subject)
            | Self::Release(subject)
            | Self::Stop(subject)
            | Self::Start(subject) => Some(subject),
            Self::Reboot | Self::RestartDbus => None,
        }
    }

    pub fn starts_unit(self) -> bool {
        match self {
            Self::Fix(..) | Self::Rescue(_) | Self::Start(_) | Self::Reboot => true,
            Self::Upgrade(subject) => subject.is_service(),
            _ => false,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inject(_, fault) => write!(f, "FAULT {}", fault.name),
            Self::Remove(_, fault) => write!(f, "FAULT {} ends", fault.name),
            Self::Fix(_, fault) => write!(f, "OPERATOR fixes {}", fault.name),
            Self::Rescue(_) => f.write_str("OPERATOR answers the page"),
            Self::Upgrade(_) => f.write_str("OPERATOR upgrades"),
            Self::Hold(_) => f.write_str("OPERATOR holds"),
            Self::Release(_) => f.write_str("OPERATOR releases"),
            Self::Stop(_) => f.write_str("OPERATOR stops"),
            Self::Start(_) => f.write_str("OPERATOR starts"),
            Self::Reboot => f.write_str("OPERATOR reboots"),
            Self::RestartDbus => f.write_str("OPERATOR restarts D-Bus"),
        }
    }
}

#[derive(Debug)]
pub struct Step {
    pub at: Duration,
    pub action: Action,
}

/// Draws the steps, in order. Every external cause, hold and stop ends within `length`.
pub fn draw(seed: u64, length: Duration) -> Vec<Step> {
    let random = ChaCha8Rng::seed_from_u64(seed);
    let mut planner = Planner { random, length: length.as_secs(), incidents: Vec::new(), steps: Vec::new() };

    for _ in 0..AT_ONCE {
        planner.add_series(Planner::add_fault);
    }
    planner.add_series(Planner::add_operator_action);

    planner.steps.sort_by_key(|step| step.at);
    planner.steps
}

struct Incident {
    subject: &'static Subject,
    fault: &'static Fault,
    time: Range<u64>,
}

/// Times are seconds since the start of the run.
struct Planner {
    random: ChaCha8Rng,
    length: u64,
    incidents: Vec<Incident>,
    steps: Vec<Step>,
}

impl Planner {
    /// Calls `add` with one start time after another. It returns the time at which its steps end.
    fn add_series(&mut self, add: fn(&mut Self, u64) -> u64) {
        let mut start = self.number(0..30);
        while start + 30 <= self.length {
            start = add(self, start) + self.number(10..90);
        }
    }

    fn add_fault(&mut self, start: u64) -> u64 {
        // Recovery from a long fault takes long too, so leave time for it.
        let longest = (self.length - start) * 2 / 3;
        let durations = DURATIONS[self.index(DURATIONS.len())].clone();
        let end = start + self.number(durations).min(longest);

        let fault = self.rarest_fault();
        let subject = self.subject(start, fault.applies_to);
        let is_duplicate = self.incidents.iter().any(|other| {
            let overlaps = other.time.start <= end && start <= other.time.end;
            overlaps && other.fault.name == fault.name && other.subject.name == subject.name
        });
        if is_duplicate {
            return start;
        }

        self.incidents.push(Incident { subject, fault, time: start..end });
        self.push(start, Action::Inject(subject, fault));
        if self.number(0..4) == 0 {
            self.push(end, Action::Fix(subject, fault));
        } else if fault.cause == Cause::External {
            self.push(end, Action::Remove(subject, fault));
        }
        end
    }

    fn add_operator_action(&mut self, start: u64) -> u64 {
        let subject = self.subject(start, Subject::is_workload);
        let end = self.length.min(start + self.number(20..120));

        match self.number(0..8) {
            0 | 1 => {
                self.push(start, Action::Hold(subject));
                self.push(end, Action::Release(subject));
            }
            2 | 3 => {
                self.push(start, Action::Stop(subject));
                self.push(end, Action::Start(subject));
            }
            4 | 5 => self.push(start, Action::Upgrade(subject)),
            6 => self.push(start, Action::Reboot),
            _ => self.push(start, Action::RestartDbus),
        }
        end
    }

    /// Draws one of the faults that were drawn least often, so that a long run has them all.
    fn rarest_fault(&mut self) -> &'static Fault {
        let uses = |fault: &Fault| self.incidents.iter().filter(|incident| incident.fault.name == fault.name).count();
        let faults = FAULTS.iter().chain(if self.length >= LONG_RUN { SLOW_FAULTS } else { &[] });
        let fewest = faults.clone().map(uses).min();
        let rarest: Vec<_> = faults.filter(|fault| Some(uses(fault)) == fewest).collect();
        rarest[self.index(rarest.len())]
    }

    /// Draws a subject. One that has a fault at that time is three times as likely as another.
    fn subject(&mut self, at: u64, fits: fn(&Subject) -> bool) -> &'static Subject {
        let current = self.incidents.iter().filter(|incident| incident.time.contains(&at));
        let faulty = current.flat_map(|incident| [incident.subject; 2]);
        let candidates: Vec<_> = SUBJECTS.iter().chain(faulty).filter(|subject| fits(subject)).collect();
        candidates[self.index(candidates.len())]
    }

    fn push(&mut self, at: u64, action: Action) {
        self.steps.push(Step { at: Duration::from_secs(at), action });
    }

    fn index(&mut self, count: usize) -> usize {
        self.number(0..count as u64) as usize
    }

    fn number(&mut self, range: Range<u64>) -> u64 {
        range.start + self.random.next_u64() % (range.end - range.start)
    }
}
