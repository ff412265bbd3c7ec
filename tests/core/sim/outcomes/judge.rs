//! Checks the outcome properties from the services' real state, the open pages and `status`. It knows nothing of
//! episodes, ladders or budgets.
//!
//! * **O1** A subject that stays down is paged in time, and the page resolves when it is back.
//! * **O2** Once the cause is gone, the subject comes back without the operator, unless a page says that a person must
//!   act.
//! * **O3** Nothing healthy is restarted, and no working fix, hold or stop of the operator's is undone.
//! * **O4** `status` does not keep saying healthy while a subject is down.
//!
//! The time limits of O1 and O2 start again after a hold, a stop or a restart of the warden.

use super::node::POLL;
use super::status;
use crate::world::{Repair, World};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::SubjectName;

/// The time from the detection of a fault to its page.
const PAGE_WITHIN: Duration = Duration::from_mins(5);
/// Enough for a good tick, or for the three minutes in which k3s settles.
const RESOLVE_WITHIN: Duration = Duration::from_mins(5);
const FIRST_RETRY_WITHIN: Duration = Duration::from_mins(5);
/// The longest interval between two retries.
const RETRY_WITHIN: Duration = Duration::from_hours(1);

/// How long agents may take to see a fault: three ticks, or a grace period and three probes.
fn detection(world: &World, subject: &SubjectName) -> Duration {
    Duration::from_secs(match world.systemd.unit(subject).kind {
        SubjectKind::Wrapper(_) => 250,
        SubjectKind::K3s => 150,
        _ if world.plan.probed.contains(subject) => 100,
        _ => 45,
    })
}

/// Whether the subject has a fault that neither a restart nor a rollback can fix.
pub fn has_cause(world: &World, subject: &SubjectName) -> bool {
    !world.systemd.unit(subject).causes.is_empty()
        || world.cli_of(subject).is_some_and(|cli| !cli.works() && !cli.has_usable_copy())
}

/// How long a condition has held without a break.
#[derive(Default)]
struct Streak(Duration);

impl Streak {
    fn count(&mut self, holds: bool) -> Duration {
        self.0 = if holds { self.0 + POLL } else { Duration::ZERO };
        self.0
    }
}

/// The recent past of one subject.
#[derive(Default)]
struct History {
    is_left_to_operator: bool,
    needed_rollback: bool,
    up: Streak,
    down: Streak,
    /// The longest good spell of a subject that has come and gone without a page.
    good_spell: Duration,
    was_paged: bool,
    repairable: Streak,
    /// The time since the subject last worked for [`RESOLVE_WITHIN`].
    troubled: Streak,
    /// The time shown as healthy in this outage, less the time shown otherwise. A flicker does not reset it.
    shown_healthy: Duration,
}

#[derive(Default)]
pub struct Judge {
    subjects: BTreeMap<SubjectName, History>,
    pub violations: BTreeMap<&'static str, String>,
}

impl Judge {
    pub fn check(&mut self, world: &mut World) {
        let repairs = std::mem::take(&mut world.repairs);

        for subject in world.systemd.units.keys() {
            let history = self.subjects.entry(subject.clone()).or_default();
            let results = [
                ("O3", history.check_harm(world, subject, &repairs)),
                ("O1", history.check_pages(world, subject)),
                ("O2", history.check_return(world, subject)),
                ("O4", history.check_status(world, subject)),
            ];

            for (property, result) in results {
                if let Err(why) = result {
                    let text = format!("{property}: at {:.0?}, {subject} {why}", world.elapsed());
                    self.violations.entry(property).or_insert(text);
                }
            }
        }
    }
}

impl History {
    fn is_guarded(&self, world: &World) -> bool {
        !self.is_left_to_operator && world.core().is_some()
    }

    fn check_harm(&mut self, world: &World, subject: &SubjectName, repairs: &[Repair]) -> Result<(), String> {
        let was_left_to_operator = self.is_left_to_operator;
        self.is_left_to_operator = world.checker.is_held(subject) || world.systemd.unit(subject).state.stop_requested;

        for repair in repairs.iter().filter(|repair| repair.subject == *subject) {
            if let Some(harm) = repair.harm {
                return Err(harm.to_owned());
            }
            if was_left_to_operator && world.checker.is_held(subject) {
                return Err("was repaired during a hold".to_owned());
            }
        }
        Ok(())
    }

    fn check_pages(&mut self, world: &World, subject: &SubjectName) -> Result<(), String> {
        let is_guarded = self.is_guarded(world);
        let is_paged = world.pager.open(subject).next().is_some();
        if std::mem::replace(&mut self.was_paged, is_paged) && !is_paged {
            self.good_spell = Duration::ZERO;
        }
        if !world.works(subject) && !is_paged {
            self.good_spell = if self.up.0 < PAGE_WITHIN { self.good_spell.max(self.up.0) } else { Duration::ZERO };
        }

        let up = self.up.count(is_guarded && world.works(subject));
        let down = self.down.count(is_guarded && !world.works(subject));

        if down > detection(world, subject) + PAGE_WITHIN && world.pager.open(subject).next().is_none() {
            return Err(format!("has been down for {down:?}, and no page is open"));
        }
        match world.pager.open(subject).find(|alert| up > alert.calm.max(2 * self.good_spell) + RESOLVE_WITHIN) {
            Some(alert) => Err(format!("has been back for {up:?}, and `{}` is still open", alert.cause)),
            None => Ok(()),
        }
    }

    fn check_return(&mut self, world: &World, subject: &SubjectName) -> Result<(), String> {
        let is_excused = !self.is_guarded(world) || has_cause(world, subject) || world.pager.asks_for_person(subject);
        let needs_rollback = world.cli_of(subject).is_some_and(|cli| !cli.works());
        let is_same_need = std::mem::replace(&mut self.needed_rollback, needs_rollback) == needs_rollback;
        let waited = self.repairable.count(!world.works(subject) && !is_excused && is_same_need);

        // Retries slow down as a fault lasts. A rollback is no retry, and may have to wait for a refill.
        let lasted = self.troubled.count(self.up.0 < RESOLVE_WITHIN) - waited;
        let limit = if needs_rollback { RETRY_WITHIN } else { RETRY_WITHIN.min(FIRST_RETRY_WITHIN + lasted * 3) };

        if waited > detection(world, subject) + limit {
            return Err(format!("is down {waited:?} after its cause ended, and no page asks for a person"));
        }
        Ok(())
    }

    fn check_status(&mut self, world: &World, subject: &SubjectName) -> Result<(), String> {
        self.shown_healthy = if world.works(subject) {
            Duration::ZERO
        } else if status::says_healthy(world, subject) {
            self.shown_healthy + POLL
        } else {
            self.shown_healthy.saturating_sub(POLL)
        };

        if self.shown_healthy > detection(world, subject) {
            return Err(format!("is down, and status has said healthy for {:?}", self.shown_healthy));
        }
        Ok(())
    }
}
