//! Makes one cause come and go. Times are in seconds.

use crate::schedule::Fault;
use crate::systemd::{Cause, Fate};
use crate::world::World;
use std::ops::RangeInclusive;
use testkit::rng::Rng;
use zeta_bft_core::protocol::types::SubjectName;

pub struct Pattern {
    pub cause: Cause,
    pub down: RangeInclusive<u64>,
    pub up: RangeInclusive<u64>,
    /// Whether each bad spell is a slow start after a crash.
    pub begins_with_kill: bool,
}

impl Pattern {
    pub fn regular(cause: Cause, down: u64, up: u64) -> Self {
        Self { cause, down: down..=down, up: up..=up, begins_with_kill: false }
    }

    pub fn draw(cause: Cause, rng: &mut Rng) -> Self {
        Self {
            cause,
            down: rng.pick(&[120..=270, 120..=270, 20..=400, 300..=1200]).clone(),
            up: rng.pick(&[25..=45, 5..=120, 30..=400]).clone(),
            begins_with_kill: cause == Cause::Unavailable && rng.chance(30),
        }
    }
}

pub struct Spells {
    subject: SubjectName,
    pattern: Pattern,
    is_down: bool,
    left: u64,
}

impl Spells {
    pub fn new(subject: SubjectName, pattern: Pattern) -> Self {
        Self { subject, pattern, is_down: false, left: 0 }
    }

    pub fn pass_a_second(&mut self, world: &mut World, rng: &mut Rng) {
        self.left = self.left.saturating_sub(1);
        if self.left > 0 {
            return;
        }

        self.is_down ^= true;
        let length = if self.is_down { &self.pattern.down } else { &self.pattern.up };
        self.left = length.start() + rng.below(length.end() - length.start() + 1);
        if !self.is_down {
            return world.remove_cause(&self.subject, self.pattern.cause);
        }

        world.add_cause(&self.subject, self.pattern.cause);
        if self.pattern.begins_with_kill {
            world.fault(Fault::Crash { subject: self.subject.clone(), fate: Fate::Well });
        }
    }

    pub fn end(self, world: &mut World) {
        if self.is_down {
            world.remove_cause(&self.subject, self.pattern.cause);
        }
    }
}
