//! Draws up to three faults at a time, and the operator's fixes, upgrades, holds, stops and reboots.

use super::judge::has_cause;
use super::node::{Node, PERSONAS, restarting};
use crate::cli::CliChange;
use crate::schedule::{Fault, agent, foreign, k3s, wrapper};
use crate::systemd::{Cause, Fate};
use crate::world::World;
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_core::protocol::types::SubjectName;

const FAULTS_AT_ONCE: usize = 3;
const LONGEST_PAUSE: Duration = Duration::from_hours(1);

#[derive(Debug)]
enum Task {
    DrawFault,
    DrawChore,
    AnswerPages,
    /// The cause goes away by itself.
    End(SubjectName, Cause),
    /// The operator removes the cause and restarts the unit.
    Fix(SubjectName, Cause),
    /// The operator installs a working release.
    Upgrade(SubjectName),
    Start(SubjectName),
}

pub struct Operator {
    rng: Rng,
    longest_fault: Duration,
    /// The subject of the latest fault. Half of all faults and chores go to it, so that they overlap.
    latest: SubjectName,
    agenda: Vec<(Duration, Task)>,
}

impl Operator {
    pub fn new(seed: u64, length: Duration) -> Self {
        let mut rng = Rng::new(!seed);
        let tasks = (0..FAULTS_AT_ONCE).map(|_| Task::DrawFault).chain([Task::DrawChore, Task::AnswerPages]);
        let agenda = tasks.map(|task| (rng.ms(0, 300_000), task)).collect();

        Self { rng, longest_fault: length / 2, latest: wrapper(0), agenda }
    }

    /// Carries out the tasks that are due, unless the node is rebooting.
    pub fn work(&mut self, node: &mut Node) {
        while node.world.core().is_some()
            && let Some(place) = self.agenda.iter().position(|(at, _)| *at <= node.world.elapsed())
        {
            let (_, task) = self.agenda.remove(place);
            let world = &mut node.world;
            world.note(|| format!("task: {task:?}"));

            match task {
                Task::DrawFault => self.draw_fault(world),
                Task::DrawChore => self.draw_chore(world),
                Task::AnswerPages => self.answer_pages(node),
                Task::End(subject, cause) => world.remove_cause(&subject, cause),
                Task::Fix(subject, cause) => {
                    world.remove_cause(&subject, cause);
                    world.restart(&subject);
                }
                Task::Upgrade(subject) => upgrade(world, &subject),
                Task::Start(subject) => world.restart(&subject),
            }
        }
    }

    /// A time from four seconds to `most`. Seconds, minutes and hours are about equally likely.
    fn duration(&mut self, most: Duration) -> Duration {
        let halvings = self.rng.below((most.as_secs() / 4).ilog2().into());
        let limit = most / (1 << halvings);
        self.rng.between(limit / 2, limit)
    }

    fn subject(&mut self) -> SubjectName {
        if self.rng.chance(50) {
            return self.latest.clone();
        }
        // The unit without `Restart=` counts twice, because only zeta-bft brings it back.
        let subjects: Vec<_> = (0..PERSONAS).map(wrapper).chain([foreign(), foreign(), restarting(), k3s()]).collect();
        self.rng.pick(&subjects).clone()
    }

    fn draw_fault(&mut self, world: &mut World) {
        let subject = self.subject();
        let lasts = if self.rng.chance(5) { self.longest_fault } else { self.duration(self.longest_fault) };
        let ends = world.elapsed() + lasts;
        let after = Duration::from_millis(*self.rng.pick(&[50, 3000, 8000]));
        self.latest = subject.clone();

        // Without ticks or a probe, only an exit can be seen.
        let persona = world.persona_of(&subject);
        let is_watched = persona.is_some() || world.plan.probed.contains(&subject);
        match (self.rng.below(9), persona) {
            (0, _) => world.fault(Fault::Crash { subject, fate: Fate::Well }),
            (1, _) if is_watched => world.fault(Fault::Silence { subject, wake_after: None }),
            (2, _) if is_watched => self.begin(world, subject, Cause::Hangs { after }, ends),
            (3, _) if is_watched => self.begin(world, subject, Cause::FailsWork, ends),
            (4, _) if is_watched => self.begin(world, subject, Cause::Exhausted, ends),
            (5 | 6, Some(persona)) => {
                world.fault(Fault::Cli { persona, change: CliChange::BadRelease });
                if self.rng.chance(15) {
                    world.fault(Fault::Cli { persona, change: CliChange::DamageCopy });
                }
                if self.rng.chance(50) {
                    self.agenda.push((ends, Task::Upgrade(subject)));
                }
            }
            _ => self.begin(world, subject, Cause::Exits { after }, ends),
        }

        let next = ends + self.duration(LONGEST_PAUSE);
        self.agenda.push((next, Task::DrawFault));
    }

    fn begin(&mut self, world: &mut World, subject: SubjectName, cause: Cause, ends: Duration) {
        world.note(|| format!("fault: {cause:?} of {subject} until {ends:.0?}"));
        world.add_cause(&subject, cause);

        let end = if self.rng.chance(25) { Task::Fix(subject, cause) } else { Task::End(subject, cause) };
        self.agenda.push((ends, end));
    }

    fn draw_chore(&mut self, world: &mut World) {
        let subject = self.subject();
        let lasts = self.duration(self.longest_fault / 2);
        let ends = world.elapsed() + lasts;

        match self.rng.below(10) {
            0..3 => upgrade(world, &subject),
            3..5 => {
                let subject = self.rng.chance(80).then_some(subject);
                world.fault(Fault::Hold { subject, release_after: Some(lasts) });
            }
            5..7 => {
                world.stop(&subject);
                self.agenda.push((ends, Task::Start(subject)));
            }
            7 => world.fault(Fault::Reboot { down: self.rng.ms(10_000, 120_000) }),
            8 => world.warden_ends(Some(Duration::from_secs(3))),
            _ => world.restart(&agent(self.rng.index(PERSONAS))),
        }

        let next = ends + self.duration(LONGEST_PAUSE);
        self.agenda.push((next, Task::DrawChore));
    }

    /// Brings back the subjects whose pages ask for a person, unless their cause lasts.
    fn answer_pages(&mut self, node: &mut Node) {
        let world = &mut node.world;
        let paged: Vec<_> =
            world.systemd.units.keys().filter(|name| world.pager.asks_for_person(name)).cloned().collect();

        for subject in paged {
            if world.cli_of(&subject).is_some_and(|cli| !cli.works()) {
                upgrade(world, &subject);
            }
            if !world.works(&subject) && !has_cause(world, &subject) {
                world.restart(&subject);
                if self.rng.chance(50) {
                    world.order(OperatorOrder::Release { subject: Some(subject) });
                }
            }
        }

        let next = world.elapsed() + self.rng.between(Duration::from_mins(10), self.longest_fault);
        self.agenda.push((next, Task::AnswerPages));
    }
}

/// Installs a working release. A service needs a restart for it, and a persona uses it from its next tick.
fn upgrade(world: &mut World, subject: &SubjectName) {
    match world.persona_of(subject) {
        Some(persona) => world.fault(Fault::Cli { persona, change: CliChange::GoodRelease }),
        None => world.restart(subject),
    }
}
