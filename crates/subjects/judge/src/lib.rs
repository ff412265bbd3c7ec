//! Judges a tick: from the stored history and what the tick showed to a verdict and the new history. No I/O.
//!
//! The first of these that applies explains a failure:
//!
//! 1. an obstacle on the node, such as a stale lock;
//! 2. damaged settings that votes may restore. The agents may vote at once;
//! 3. an installation in progress. The agents are told only if that lasts;
//! 4. an update of the CLI that is on trial, unless the same failure came before it, or the old version fails too;
//! 5. damaged settings that need the operator;
//! 6. a change that the persona made to its settings. The good copy is tried once;
//! 7. what the CLI reported. A first refusal after a good tick needs a later tick to confirm it.
//!
//! A reported success is a failure too if the persona's calls cannot run. A call that ran and failed is none.

mod calls;
mod history;
mod observed;
#[cfg(test)]
mod tests;
mod verdict;

pub use history::{CliHistory, GOOD_TICKS, JudgeHistory, PersonaHistory, RepairAttempt};
pub use observed::{CliRun, PersonaTask, SettingsEvidence, SettingsFacts, SettingsRemedy, TickObservation};
pub use verdict::{FailureWeight, TickVerdict};

use calls::ToolEvidence;
use observed::RunEvidence;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_harness::{ProcessEnd, is_request_too_large, reading};
use zeta_bft_published::wrapper_notes::TickObstacle;

const AT_ONCE: Duration = Duration::from_secs(1);
/// The time between the starts of two ticks whose failure may be a vendor's blip. Three of them span 30 s.
const RETRY_SPACING: Duration = Duration::from_secs(15);
/// The time between the starts of two ticks while the CLI is being installed.
const INSTALL_SPACING: Duration = Duration::from_secs(10);
/// How long ticks may fail during an installation before the persona is blocked.
const INSTALL_GRACE: Duration = Duration::from_mins(3);
/// How long ticks may fail for lack of a login before the persona is blocked.
const LOGIN_GRACE: Duration = Duration::from_secs(45);
/// How many ticks are brought forward until the persona works again.
const MAX_BROUGHT_FORWARD: u32 = 2;
const LINE_CHARS: usize = 298;
/// The least that is kept of an error when the names of changed files follow it.
const MIN_ERROR_CHARS: usize = 130;

/// What a tick shows, in the light of the ticks before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TickSymptom {
    Works,
    /// The model made no call or was cut short, so the tick does not show whether its calls can run again.
    Untested,
    CallsCannotRun,
    /// A failure that a release or settings can cause, with its reason if it is reported as BROKEN.
    Fails(Reason),
    /// A failure with an outside cause, such as a quota.
    IsBlocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TickFailureCause {
    Obstacle(TickObstacle),
    Damage(SettingsRemedy),
    Update(Reason),
    OwnChange(SettingsRemedy),
    Unknown,
}

/// Whether the state of the settings allows the model to be started. If not, call [`judge_tick`] without a run.
pub fn may_start_model(history: &PersonaHistory, settings: &SettingsFacts) -> bool {
    let has_unreported_damage = settings.damage == Some(SettingsRemedy::Restorable) && !history.has_reported_damage;
    !settings.is_halted && !has_unreported_damage
}

/// Makes the next tick run at once if this tick left damaged `settings` behind. That tick reports the damage, and
/// starts no model. This is separate from [`judge_tick`], because the settings can be checked only once the copies are
/// saved.
pub fn hasten_if_damaged(verdict: TickVerdict, history: &PersonaHistory, settings: &SettingsFacts) -> TickVerdict {
    if may_start_model(history, settings) || verdict.obstacle == Some(TickObstacle::WorkingDir) {
        return verdict;
    }
    TickVerdict { next_tick_in: Some(AT_ONCE), ..verdict }
}

/// Judges one tick in the light of `history`. Returns the verdict and the updated history.
pub fn judge_tick(history: &JudgeHistory, tick: &TickObservation<'_>) -> (TickVerdict, JudgeHistory) {
    let mut next = history.clone();
    let verdict = match &tick.run {
        Some(run) => TickUnderReview { before: history, tick, run }.judge(&mut next),
        None => TickVerdict::for_damaged_settings(
            tick.settings.damage.unwrap_or(SettingsRemedy::NeedsOperator),
            tick.settings.note.clone(),
        ),
    };

    next.persona.last_tick_failed = verdict.reading.fault.is_some();
    next.persona.has_reported_damage = verdict.is_about_damage;

    let is_pending = verdict.standing == FailureWeight::Unconfirmed || (tick.is_installing && next.cli.is_none());
    let is_logged_out = verdict.reading.reason == Reason::Auth;
    // The time for a first login begins once the CLI is installed.
    let begins_first_login = is_logged_out && history.persona.is_being_set_up;
    let since_ms = match history.persona.unconfirmed_since_ms {
        Some(since_ms) if !begins_first_login => since_ms,
        _ => tick.now_ms,
    };
    next.persona.unconfirmed_since_ms = is_pending.then_some(since_ms);
    next.persona.is_being_set_up = !next.persona.has_answered && next.persona.last_tick_failed && !is_logged_out;
    (verdict, next)
}

/// A tick in which the CLI was run, together with the history before it.
struct TickUnderReview<'a> {
    before: &'a JudgeHistory,
    tick: &'a TickObservation<'a>,
    run: &'a CliRun<'a>,
}

impl TickUnderReview<'_> {
    /// Returns the verdict, and records the tick in `next`.
    fn judge(&self, next: &mut JudgeHistory) -> TickVerdict {
        let tools = calls::record_tick(&mut next.persona, self.before.cli.as_ref(), self.tick, self.run);
        let symptom = self.symptom(tools, &next.persona);
        if self.is_caused_by_installer(symptom) {
            *next = JudgeHistory { cli: None, ..self.before.clone() };
            return self.installer_verdict();
        }

        let cause = self.find_cause(symptom, next);
        let mut verdict = self.base_verdict(symptom, cause, &next.persona);
        verdict.saves_cli = symptom == TickSymptom::Works
            && !self.tick.is_installing
            && next.cli.as_ref().is_some_and(|cli| !cli.is_on_trial());
        verdict.saves_settings = symptom == TickSymptom::Works
            && (self.run.tools.all.any_worked() || !next.persona.has_worked)
            && !self.tick.settings.lacks_validation;

        self.set_error_line(&mut verdict, symptom, cause, &next.persona);
        self.schedule_next_tick(&mut verdict, symptom, cause, &mut next.persona);
        verdict
    }

    fn symptom(&self, tools: ToolEvidence, persona: &PersonaHistory) -> TickSymptom {
        let has_unproven_repair = self.before.has_unproven_repair();
        let update_fails = self.before.cli.as_ref().is_some_and(|cli| cli.is_failing);

        match (self.run.evidence(), tools) {
            (RunEvidence::Suspect(reason), _) => TickSymptom::Fails(reason),
            (RunEvidence::Unrelated, _) => TickSymptom::IsBlocked,
            _ if self.run.ends_at_cost_limit => TickSymptom::Untested,
            _ if !persona.has_worked || persona.failed_ticks == 0 => TickSymptom::Works,
            (_, ToolEvidence::CannotRun) => TickSymptom::CallsCannotRun,
            // Only a failed call can show that a repair did not help.
            _ if has_unproven_repair => TickSymptom::Untested,
            _ if persona.calls_keep_failing() => TickSymptom::CallsCannotRun,
            _ if update_fails => TickSymptom::Untested,
            _ => TickSymptom::Works,
        }
    }

    fn is_caused_by_installer(&self, symptom: TickSymptom) -> bool {
        self.tick.is_installing
            && matches!(symptom, TickSymptom::Fails(_) | TickSymptom::CallsCannotRun)
            && self.tick.settings.damage != Some(SettingsRemedy::Restorable)
    }

    /// The verdict on a tick that failed while the CLI was being installed. Any repair would race the installer, so the
    /// persona is at most blocked.
    fn installer_verdict(&self) -> TickVerdict {
        let is_overdue = self.unconfirmed_for().is_some_and(|time| time >= INSTALL_GRACE);
        let error = self.run.error_line.or(self.run.failed_call).unwrap_or("its tool calls cannot run");
        let wait = INSTALL_SPACING.saturating_sub(self.run.duration).max(AT_ONCE);
        let awaits_cli = self.tick.has_installer || self.run.ended == ProcessEnd::NotStarted;
        let reading = if awaits_cli { reading::AWAITS_INSTALLER } else { reading::environment(Reason::Setup) };
        let error_line = if self.tick.has_installer {
            "npm is still installing the CLI".to_owned()
        } else {
            format!("the installation of its CLI has not finished: {error}")
        };

        // Once the grace period is over, retry early only if the CLI does not start. Only that is sure to cost no
        // tokens.
        let retries_early = !is_overdue || self.is_crash();

        TickVerdict {
            standing: if is_overdue { FailureWeight::Usual } else { FailureWeight::Unconfirmed },
            error_line: Some(error_line),
            next_tick_in: retries_early.then_some(wait),
            ..TickVerdict::new(reading)
        }
    }

    /// How long the current series of unconfirmed failures has lasted. `None` if there is no such series.
    fn unconfirmed_for(&self) -> Option<Duration> {
        self.before.persona.unconfirmed_since_ms.map(|since| Duration::from_millis(self.tick.now_ms.abs_diff(since)))
    }

    fn is_crash(&self) -> bool {
        self.run.reading.reason == Reason::CliBroken
            || self.run.has_crashed_at_start
            || matches!(self.run.ended, ProcessEnd::Signalled(_) | ProcessEnd::NotStarted)
    }

    /// Finds the cause, and counts the tick for the update and for any recent repair.
    fn find_cause(&self, symptom: TickSymptom, next: &mut JudgeHistory) -> TickFailureCause {
        let settings = &self.tick.settings;
        let update_fails = next.cli.as_mut().and_then(|cli| self.count_for_cli(symptom, cli));
        if symptom == TickSymptom::Works
            && let Some(restore) = &mut next.restore
        {
            restore.helped = true;
        }

        match (self.run.obstacle, settings.damage, update_fails) {
            (Some(obstacle), ..) => return TickFailureCause::Obstacle(obstacle),
            (_, Some(SettingsRemedy::Restorable), _) => return TickFailureCause::Damage(SettingsRemedy::Restorable),
            (_, _, Some(reason)) => return TickFailureCause::Update(reason),
            (_, Some(blame), _) => return TickFailureCause::Damage(blame),
            (None, None, None) => {}
        }

        let settings_can_cause_it = match symptom {
            TickSymptom::Fails(_) => true,
            TickSymptom::CallsCannotRun => next.persona.calls_keep_failing(),
            TickSymptom::IsBlocked => self.run.reading.reason == Reason::NetworkDown && !self.run.has_known_cause,
            TickSymptom::Works | TickSymptom::Untested => false,
        };
        if !settings_can_cause_it {
            return TickFailureCause::Unknown;
        }

        match &mut next.restore {
            Some(restore) if restore.is_unproven() => {
                restore.failures += 1;
                TickFailureCause::Unknown
            }
            _ => settings.suspect.map_or(TickFailureCause::Unknown, TickFailureCause::OwnChange),
        }
    }

    /// Counts the tick in the trial of an update, or for its rollback. Returns the reason if the update is to blame.
    fn count_for_cli(&self, symptom: TickSymptom, cli: &mut CliHistory) -> Option<Reason> {
        let (reason, failure) = match symptom {
            TickSymptom::Works => {
                cli.count_good_tick();
                return None;
            }
            TickSymptom::Untested => return None,
            TickSymptom::Fails(reason) => (reason, self.run.error_line.map(|line| format!("{reason}: {line}"))),
            TickSymptom::CallsCannotRun => (Reason::TickFailed, Some("calls cannot run".to_owned())),
            TickSymptom::IsBlocked => (Reason::TickFailed, None),
        };
        let failure = failure.map(|text| Digest::of(text.as_bytes()).to_string());

        let is_on_trial = cli.is_on_trial();
        let calls_ran_before = symptom == TickSymptom::CallsCannotRun
            && self.before.persona.calls_have_run_with(self.run.program, Some(cli));
        let is_same_failure = |other: &Option<String>| failure.is_some() && failure == *other;
        let has_other_cause = symptom == TickSymptom::IsBlocked || self.tick.settings.excuses_update;
        cli.is_failing = is_on_trial && !has_other_cause && !calls_ran_before && !is_same_failure(&cli.earlier_failure);
        if has_other_cause {
            return None;
        }

        if let Some(rollback) = &mut cli.rollback {
            // After a restore of the settings, a good tick would no longer show that the rollback has helped.
            let is_last_test = self.tick.settings.suspect.is_some();
            rollback.count_failure(is_last_test && is_same_failure(&cli.update_failure));
        }
        if cli.is_failing {
            cli.good_ticks = 0;
            cli.update_failure = failure;
        } else {
            cli.earlier_failure = failure;
        }

        let is_update_to_blame = cli.is_failing && !cli.is_cleared;
        is_update_to_blame.then_some(reason)
    }

    /// Chooses the classification, its weight and the repair to ask for. The error line and the timing are added later.
    fn base_verdict(&self, symptom: TickSymptom, cause: TickFailureCause, persona: &PersonaHistory) -> TickVerdict {
        let calls_keep_failing = symptom == TickSymptom::CallsCannotRun && persona.calls_keep_failing();
        // A silent tick is conclusive if the update has already failed once, because waiting for more would be slow:
        // each silent tick takes minutes, and so may the checks before it.
        let stays_silent = self.run.is_silent && self.before.cli.as_ref().is_some_and(|cli| cli.is_failing);
        let is_conclusive = calls_keep_failing || stays_silent || self.run.ends_wrapper;
        let standing = if is_conclusive { FailureWeight::Conclusive } else { FailureWeight::Usual };
        let reported = self.run.reading;

        match cause {
            TickFailureCause::Obstacle(obstacle) => {
                TickVerdict { obstacle: Some(obstacle), ..TickVerdict::new(reading::environment(Reason::Setup)) }
            }
            TickFailureCause::Damage(blame) => TickVerdict::for_damaged_settings(blame, None),
            TickFailureCause::Update(reason) => TickVerdict { standing, ..TickVerdict::asking_for_rollback(reason) },
            TickFailureCause::OwnChange(blame) => {
                TickVerdict { standing, suspects_settings: true, ..TickVerdict::for_settings_fault(blame) }
            }
            // A restart does not bring calls back, but the operator's own step may.
            TickFailureCause::Unknown if calls_keep_failing && self.tick.has_custom_repair && self.follows_change() => {
                TickVerdict { standing, ..TickVerdict::new(reading::broken(Reason::TickFailed)) }
            }
            // A tick whose calls cannot run does not end an earlier fault either.
            TickFailureCause::Unknown if symptom == TickSymptom::CallsCannotRun => {
                let is_blocked = calls_keep_failing || self.before.persona.last_tick_failed;
                TickVerdict::new(if is_blocked { reading::environment(Reason::TickFailed) } else { reported })
            }
            TickFailureCause::Unknown if self.is_unconfirmed_refusal() => {
                TickVerdict { standing: FailureWeight::Unconfirmed, ..TickVerdict::new(reported) }
            }
            TickFailureCause::Unknown => {
                let may_be_update = self.tick.is_scan_late && reported.fault == Some(FaultClass::Broken);
                TickVerdict { standing, asks_for_rollback: may_be_update, ..TickVerdict::new(reported) }
            }
        }
    }

    /// Whether the CLI or its settings have changed since calls last ran, and no repair has tested that change.
    fn follows_change(&self) -> bool {
        let cli = self.before.cli.as_ref();
        let is_tested = cli.is_some_and(|cli| cli.rollback.is_some() || cli.is_cleared);
        let has_new_cli = !is_tested && !self.before.persona.calls_have_run_with(self.run.program, cli);
        has_new_cli || (self.tick.settings.has_changed && !self.before.has_unproven_repair())
    }

    /// Whether the failure may pass by itself, so that a later tick must confirm it before the agents are told.
    fn is_unconfirmed_refusal(&self) -> bool {
        let persona = &self.before.persona;
        let is_refusal = matches!(self.run.reading.reason, Reason::Setup | Reason::Auth) && !self.run.has_known_cause;
        let may_be_logging_in = self.run.is_vendor_cli
            && self.run.reading.reason == Reason::Auth
            && (persona.is_being_set_up || self.unconfirmed_for().is_some_and(|time| time < LOGIN_GRACE));

        let is_stopped_turn = self.run.reading == reading::STOPPED_TURN;
        let may_pass =
            is_stopped_turn || self.run.has_room_again || (is_refusal && (persona.has_answered || may_be_logging_in));
        may_pass && (!persona.last_tick_failed || may_be_logging_in)
    }

    /// Gives a failure its error line, which names what has changed.
    fn set_error_line(
        &self,
        verdict: &mut TickVerdict,
        symptom: TickSymptom,
        cause: TickFailureCause,
        persona: &PersonaHistory,
    ) {
        let settings = &self.tick.settings;
        if verdict.reading.fault.is_none() {
            return;
        }

        let call_error = if symptom == TickSymptom::CallsCannotRun { persona.failure.as_deref() } else { None };
        let error = self.run.error_line.or(call_error);

        // For a broken hook, show the note on the damage, because the CLI's error would advise wider permissions.
        let prefers_note = error.is_none() || settings.is_exposed || settings.has_broken_hook;
        if matches!(cause, TickFailureCause::Damage(_)) && prefers_note {
            verdict.error_line.clone_from(&settings.note);
            return;
        }
        if verdict.reading.reason == Reason::Setup && error.is_some_and(is_request_too_large) {
            verdict.obstacle.get_or_insert(TickObstacle::RequestTooLarge);
        }

        verdict.login_fault = self.run.login_fault;
        verdict.names_changes = settings.changes.is_some();
        verdict.error_line = match (error, &settings.changes) {
            (Some(error), Some(changes)) => {
                let chars = LINE_CHARS.saturating_sub(changes.chars().count()).max(MIN_ERROR_CHARS);
                Some(format!("{}; {changes}", shorten_line(error, chars)))
            }
            (Some(error), None) => Some(error.to_owned()),
            (None, changes) => changes.clone(),
        };
    }

    /// Brings the next tick forward if the failure follows a change, because the agents vote only after three failed
    /// ticks. A tick that works resets the count of such early ticks.
    fn schedule_next_tick(
        &self,
        verdict: &mut TickVerdict,
        symptom: TickSymptom,
        cause: TickFailureCause,
        persona: &mut PersonaHistory,
    ) {
        if symptom == TickSymptom::Works {
            persona.has_answered = true;
            persona.brought_forward = 0;
            persona.good_program = self.run.program.map(str::to_owned);
            return;
        }

        let spaced = RETRY_SPACING.saturating_sub(self.run.duration).max(AT_ONCE);
        // A crash needs no spacing, because no vendor's fault makes a CLI crash, or keeps it from starting.
        let after_update = if self.is_crash() { AT_ONCE } else { spaced };
        let is_broken = verdict.reading.fault == Some(FaultClass::Broken);
        let is_new_program = persona.is_new_program(self.run.program);
        let has_worked_on_trial = self.before.cli.as_ref().is_some_and(|cli| cli.is_on_trial() && cli.good_ticks > 0);

        let wait = match (verdict.standing, cause) {
            _ if self.tick.settings.is_exposed => None,
            (FailureWeight::Unconfirmed, _) => {
                verdict.next_tick_in = Some(spaced);
                return;
            }
            (FailureWeight::Conclusive, _) | (_, TickFailureCause::Obstacle(_) | TickFailureCause::Damage(_)) => None,
            _ if self.run.has_room_again => Some(AT_ONCE),
            (_, TickFailureCause::OwnChange(_)) => is_broken.then_some(spaced),
            // A release that has worked is no likelier a cause than the vendor.
            _ if has_worked_on_trial => None,
            (_, TickFailureCause::Update(_)) => Some(after_update),
            _ if is_broken => is_new_program.then_some(after_update),
            _ if symptom == TickSymptom::CallsCannotRun && !persona.calls_keep_failing() => {
                self.follows_change().then_some(spaced)
            }
            _ => None,
        };

        verdict.next_tick_in = if persona.brought_forward < MAX_BROUGHT_FORWARD { wait } else { None };
        persona.brought_forward += u32::from(verdict.next_tick_in.is_some());
    }
}

/// Turns `text` into one line of at most `chars` characters, with its secrets masked.
pub fn shorten_line(text: &str, chars: usize) -> String {
    let line = zeta_bft_untrusted::safe_line(text);
    if line.chars().count() <= chars { line } else { line.chars().take(chars - 1).chain(['…']).collect() }
}
