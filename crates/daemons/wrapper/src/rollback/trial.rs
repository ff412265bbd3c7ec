//! Decides whether an updated CLI, one that differs from the saved copy, is good or should be rolled back. No I/O.
//!
//! * An updated CLI is on trial until it completes [`GOOD_TICKS`] good ticks with no suspect failure between them.
//! * A suspect failure is one that a bad CLI release can cause. During a trial it counts as BROKEN and asks for a
//!   rollback.
//! * A tick that reports success is suspect too if its tools all failed, and have only ever worked with other releases.
//! * A failure that began before the update does not count against it. The tick during which the CLI changed does not
//!   show that.
//! * If the restored version also has suspect failures before any good tick, the update was probably not the cause.
//!   While that rollback is remembered, the same update is blamed again only if the updated CLI cannot even start.

use super::record::Record;
use super::settings::checksum;
use super::tools::Worked;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::{Ended, Reading, ToolUse};
use zeta_bft_published::wrapper_notes::{CliChange, Stage};

pub(super) const GOOD_TICKS: u32 = 3;

/// What a tick's result says about whether the installed CLI works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    Good,
    /// A failure that the installed CLI version could have caused. Holds the reason to use if the tick is reported as
    /// BROKEN.
    Suspect(Reason),
    /// A failure that the CLI's version cannot explain: quota, login, an outage or a problem of the node.
    Unrelated,
}

impl Evidence {
    pub(crate) const fn of(reading: Reading, ended: Ended) -> Self {
        match (reading.fault, reading.reason, ended) {
            (None, ..) => Self::Good,
            (_, _, Ended::OutOfMemory { .. }) => Self::Unrelated,
            (Some(FaultClass::Broken), reason, _) => Self::Suspect(reason),
            (_, Reason::Setup, _) => Self::Suspect(Reason::TickFailed),
            (_, Reason::VendorSilent, Ended::TimedOut) => Self::Suspect(Reason::TickTimeout),
            (_, Reason::VendorSilent, Ended::Exited(0)) => Self::Suspect(Reason::TickHollow),
            _ => Self::Unrelated,
        }
    }
}

/// Tracks the installed CLI's tick results, to decide whether an update is kept or rolled back.
#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    pub installed: String,
    /// The id of the CLI's saved last-known-good copy, if there is one.
    pub saved: Option<String>,
    pub record: Record,
    good_ticks: u32,
    is_failing: bool,
    /// The tools that have worked with the installed release.
    tools_worked: Worked,
}

impl Trial {
    /// Records a scan of the installation. If the installation has changed, its count of good ticks starts again.
    pub fn observe(&mut self, installed: String, saved: Option<String>, record: Record) {
        if installed != self.installed {
            let before_restart = record.tools_of_update.as_ref().filter(|(update, _)| *update == installed);
            self.tools_worked = before_restart.map(|(_, worked)| *worked).unwrap_or_default();
            self.good_ticks = 0;
            self.is_failing = false;
        }
        self.installed = installed;
        self.saved = saved;
        self.record = record;
    }

    fn is_saved(&self) -> bool {
        self.saved.as_ref() == Some(&self.installed)
    }

    /// Whether the installed CLI is an update that has had fewer than `GOOD_TICKS` successful ticks. False if no
    /// earlier version is saved, because there is nothing to roll back to.
    pub fn is_on_trial(&self) -> bool {
        self.saved.is_some() && !self.is_saved() && self.good_ticks < GOOD_TICKS
    }

    /// The ID of the CLI update that was last rolled back, if it now looks innocent: the update is able to start, and
    /// the restored version fails too.
    fn cleared(&self) -> Option<&str> {
        let replaced = &self.record.rollback.as_ref().filter(|rollback| rollback.old_fails_too())?.replaced;
        self.record.release(replaced).is_none_or(|release| release.starts).then_some(replaced)
    }

    /// Whether a CLI update that was rolled back should be installed again, because the old version fails too.
    pub fn wants_update_back(&self) -> bool {
        self.is_saved() && self.cleared().is_some()
    }

    /// Whether the restored version is installed, and has neither had a good tick nor been found to fail too.
    pub fn has_unproven_rollback(&self) -> bool {
        self.is_saved() && self.record.rollback.as_ref().is_some_and(|it| !it.helped && !it.old_fails_too())
    }

    /// Corrects the evidence of a tick that reported success by how its tools fared.
    ///
    /// Tools also fail for reasons outside the CLI, for example while k3s is down. After a rollback for failing tools,
    /// the restored version therefore takes the same test.
    pub(super) fn weigh_tools(&mut self, evidence: Evidence, tools: ToolUse) -> Evidence {
        self.tools_worked.add(tools);
        self.record.tools_worked.add(tools);
        self.record.tools_of_update = self.is_on_trial().then(|| (self.installed.clone(), self.tools_worked));
        let unproven = self.record.tools_worked.without(self.tools_worked);

        // Tools that already fail are not expected of the next release.
        let is_judged = self.is_on_trial() || self.record.rollback.as_ref().is_some_and(|rollback| !rollback.helped);
        let suspected = if is_judged { unproven } else { Worked::default() };
        self.record.tools_worked = self.record.tools_worked.without(Worked::failed_in(tools).without(suspected));

        if evidence != Evidence::Good || unproven.is_empty() {
            return evidence;
        }

        if self.is_on_trial() && unproven.fail_in(tools) {
            self.record.tools_failed = Some(self.installed.clone());
        }
        let update = match &self.record.rollback {
            _ if self.is_on_trial() => &self.installed,
            Some(rollback) if self.is_saved() && !rollback.helped => &rollback.replaced,
            _ => return evidence,
        };

        if self.record.tools_failed.as_ref() != Some(update) {
            evidence
        } else if unproven.fail_in(tools) {
            Evidence::Suspect(Reason::TickFailed)
        } else {
            // A model that has given up on its tools does not show that they work.
            Evidence::Unrelated
        }
    }

    /// Whether a tick on trial failed just as the last one before the update did. Call this for every tick.
    pub(super) fn repeats_earlier_failure(&mut self, evidence: Evidence, error_line: Option<&str>) -> bool {
        match evidence {
            Evidence::Suspect(reason) => {
                let failure = error_line.map(|line| checksum(format!("{reason}: {line}").as_bytes()));
                if self.is_on_trial() {
                    return failure.is_some() && failure == self.record.earlier_failure;
                }
                self.record.earlier_failure = failure;
            }
            Evidence::Good => self.record.earlier_failure = None,
            Evidence::Unrelated => {}
        }
        false
    }

    /// Counts a tick's result. Returns whether the tick failed because of the update.
    pub fn count(&mut self, evidence: Evidence) -> bool {
        let is_saved = self.is_saved();
        let is_on_trial = self.is_on_trial();
        if let Some(rollback) = self.record.rollback.as_mut().filter(|_| is_saved) {
            match evidence {
                Evidence::Good => (rollback.failures, rollback.helped) = (0, true),
                Evidence::Suspect(_) => rollback.failures = rollback.failures.saturating_add(1),
                Evidence::Unrelated => {}
            }
        }
        self.is_failing = is_on_trial && matches!(evidence, Evidence::Suspect(_));
        self.record.failing = self.is_failing.then(|| self.installed.clone());
        if self.is_failing {
            self.good_ticks = 0;
        } else if evidence == Evidence::Good {
            self.good_ticks = self.good_ticks.saturating_add(1);
        }
        self.is_failing && self.cleared() != Some(&self.installed)
    }

    pub fn note(&self, has_update_switch: bool) -> Option<CliChange> {
        let saved = self.saved.as_ref()?;
        let on_trial = self.is_on_trial();
        let (new, stage) = match &self.record.rollback {
            _ if on_trial && self.good_ticks == 0 && self.cleared() == Some(&self.installed) => {
                (&self.installed, Stage::OldFailsToo { runs_new: true })
            }
            _ if on_trial && self.is_failing => (&self.installed, Stage::FailsOnTrial),
            _ if on_trial => (&self.installed, Stage::OnTrial { good_ticks: self.good_ticks, needed: GOOD_TICKS }),
            Some(rollback) if self.is_saved() && rollback.old_fails_too() => {
                (&rollback.replaced, Stage::OldFailsToo { runs_new: false })
            }
            Some(rollback) if self.is_saved() => {
                let held_until = self.record.updates_held_until().filter(|_| has_update_switch).map(|ms| ms / 1000);
                (&rollback.replaced, Stage::RolledBack { held_until })
            }
            _ => return None,
        };
        let (new_version, old_version) = self.record.names(new, saved);
        Some(CliChange { stage, new_version, old_version })
    }
}
