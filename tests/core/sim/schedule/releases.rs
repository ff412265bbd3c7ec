//! Adds CLI releases, and the `rollback` step, to a plan.

use super::{Fault, Plan};
use crate::cli::CliChange;
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::policy::{Action, Consent, RungPolicy, SubjectKind};

impl Plan {
    /// Puts `rollback` before the last step of each persona's ladder, as `zeta-bft init` does.
    pub fn with_rollback(mut self, limit: Duration) -> Self {
        let step = RungPolicy { action: Action::Rollback { limit }, consent: Consent::Quorum };
        for subject in self.policy.subjects.values_mut() {
            if matches!(subject.kind, SubjectKind::Wrapper(_)) {
                subject.ladder.insert(subject.ladder.len() - 1, step.clone());
            }
        }
        self
    }

    /// Adds a bad release, and often a second change at about the time of its rollback.
    pub(super) fn with_bad_release(mut self, rng: &mut Rng) -> Self {
        use CliChange::{BadRelease, DamageCopy, GoodRelease, RestoreByHand};
        let persona = rng.index(self.personas);
        let at = rng.between(Duration::from_millis(500), self.heal_at);
        self.faults.push((at, Fault::Cli { persona, change: BadRelease }));

        if rng.chance(70) {
            let change = *rng.pick(&[BadRelease, DamageCopy, GoodRelease, RestoreByHand]);
            let later = (at + rng.ms(1000, 3500), Fault::Cli { persona, change });
            self.faults.push(if rng.chance(50) { later } else { (at, Fault::BeforeRollback(change)) });
        }

        self.faults.sort_by_key(|(at, _)| *at);
        self.heal_at = self.heal_at.max(at + Duration::from_millis(3500));
        self.with_rollback(Duration::from_secs(1))
    }
}
