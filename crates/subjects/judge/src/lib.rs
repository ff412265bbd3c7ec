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
pub use observed::{CliRun, CliSettingsState, PersonaTask, SettingsEvidence, SettingsRemedy, TickObservation};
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
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TickFailureCause {
    Obstacle(TickObstacle),
    DamagedSettings(SettingsRemedy),
    Update(Reason),
    OwnSettingsChange(SettingsRemedy),
    Unknown,
}

/// Whether the state of the settings allows the model to be started. It does not if their damage lifts a restriction in
/// act mode, or if they can be restored and no tick has reported that yet. Then call [`judge_tick`] without a run.
pub fn may_start_model(history: &PersonaHistory, settings: &CliSettingsState) -> bool {
    let has_unreported_damage = settings.damage == Some(SettingsRemedy::Restorable) && !history.has_reported_damage;
    !settings.blocks_model_start && !has_unreported_damage
}

/// Makes the next tick run at once if this tick left damaged `settings` behind. That tick reports the damage, and
/// starts no model. This is separate from [`judge_tick`], because the settings can be checked only once the copies are
/// saved.
pub fn schedule_now_if_settings_damaged(
    verdict: TickVerdict,
    history: &PersonaHistory,
    settings: &CliSettingsState,
) -> TickVerdict {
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
            tick.settings.damage_description.clone(),
        ),
    };

    next.persona.last_tick_failed = verdict.classification.fault.is_some();
    next.persona.has_reported_damage = verdict.reports_damaged_settings;

    let is_unconfirmed = verdict.weight == FailureWeight::Unconfirmed || (tick.is_installing && next.cli.is_none());
    let is_logged_out = verdict.classification.reason == Reason::Auth;
    // The time for a first login begins once the CLI is installed.
    let begins_first_login = is_logged_out && history.persona.is_being_set_up;
    let since_ms = match history.persona.unconfirmed_since_ms {
        Some(since_ms) if !begins_first_login => since_ms,
        _ => tick.now_ms,
    };
    next.persona.unconfirmed_since_ms = is_unconfirmed.then_some(since_ms);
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
    /// Returns the verdict, and records the tick in `next`. After a tick that works, the verdict also says whether the
    /// CLI and its settings become the good copies. A failure during an installation is left out of the history.
    fn judge(&self, next: &mut JudgeHistory) -> TickVerdict {
        let tools = calls::record_tick(&mut next.persona, self.before.cli.as_ref(), self.tick, self.run);
        let symptom = self.symptom(tools, &next.persona);
        if self.is_caused_by_installer(symptom) {
            *next = JudgeHistory { cli: None, ..self.before.clone() };
            return self.installer_verdict();
        }

        let cause = self.find_cause(symptom, next);
        let mut verdict = self.base_verdict(symptom, cause, &next.persona);
        verdict.should_save_cli_copy = symptom == TickSymptom::Works
            && !self.tick.is_installing
            && next.cli.as_ref().is_some_and(|cli| !cli.is_on_trial());
        verdict.should_save_settings_copy = symptom == TickSymptom::Works
            && (self.run.tools.all.any_worked() || !next.persona.has_worked)
            && !self.tick.settings.lacks_validation;

        self.set_error_line(&mut verdict, symptom, cause, &next.persona);
        self.schedule_next_tick(&mut verdict, symptom, cause, &mut next.persona);
        verdict
    }

    /// What the tick shows. A failure of the CLI decides by itself. After a reported success, it depends on whether
    /// tool calls that once ran have stopped running.
    fn symptom(&self, tools: ToolEvidence, persona: &PersonaHistory) -> TickSymptom {
        match self.run.evidence() {
            RunEvidence::Suspect(reason) => return TickSymptom::Fails(reason),
            RunEvidence::Unrelated => return TickSymptom::Blocked,
            RunEvidence::Good => {}
        }
        if self.run.ends_at_cost_limit {
            return TickSymptom::Untested;
        }

        let calls_have_stopped_running = persona.has_worked && persona.failed_ticks > 0;
        if !calls_have_stopped_running {
            return TickSymptom::Works;
        }
        if tools == ToolEvidence::CannotRun {
            return TickSymptom::CallsCannotRun;
        }

        // This tick made no call, and only a failed call can show that a repair did not help.
        if self.before.has_unproven_repair() {
            return TickSymptom::Untested;
        }
        if persona.calls_keep_failing() {
            return TickSymptom::CallsCannotRun;
        }
        let update_fails = self.before.cli.as_ref().is_some_and(|cli| cli.is_failing);
        if update_fails { TickSymptom::Untested } else { TickSymptom::Works }
    }

    /// Whether the tick failed while the CLI was being installed. Settings that are damaged and can be restored come
    /// first as the explanation.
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
        let awaits_cli = self.tick.has_installer || self.run.process_end == ProcessEnd::NotStarted;
        let classification = if awaits_cli { reading::AWAITS_INSTALLER } else { reading::environment(Reason::Setup) };
        let error_line = if self.tick.has_installer {
            "npm is still installing the CLI".to_owned()
        } else {
            format!("the installation of its CLI has not finished: {error}")
        };

        // Once the grace period is over, retry early only if the CLI does not start. Only that is sure to cost no
        // tokens.
        let retries_early = !is_overdue || self.is_crash();

        TickVerdict {
            weight: if is_overdue { FailureWeight::Usual } else { FailureWeight::Unconfirmed },
            error_line: Some(error_line),
            next_tick_in: retries_early.then_some(wait),
            ..TickVerdict::new(classification)
        }
    }

    /// How long the current series of unconfirmed failures has lasted. `None` if there is no such series.
    fn unconfirmed_for(&self) -> Option<Duration> {
        self.before.persona.unconfirmed_since_ms.map(|since| Duration::from_millis(self.tick.now_ms.abs_diff(since)))
    }

    fn is_crash(&self) -> bool {
        self.run.classification.reason == Reason::CliBroken
            || self.run.has_crashed_at_start
            || matches!(self.run.process_end, ProcessEnd::Signalled(_) | ProcessEnd::NotStarted)
    }

    /// Finds the cause of a failure, and counts the tick in `next` for the update and for any recent repair. The first
    /// of these applies: an obstacle on the node, damaged settings that can be restored, an update on trial, other
    /// damaged settings, and the persona's own change of its settings.
    fn find_cause(&self, symptom: TickSymptom, next: &mut JudgeHistory) -> TickFailureCause {
        let settings = &self.tick.settings;
        let update_failure_reason = next.cli.as_mut().and_then(|cli| self.count_for_update(symptom, cli));
        if symptom == TickSymptom::Works
            && let Some(restore) = &mut next.restore
        {
            restore.helped = true;
        }

        match (self.run.obstacle, settings.damage, update_failure_reason) {
            (Some(obstacle), ..) => return TickFailureCause::Obstacle(obstacle),
            (_, Some(SettingsRemedy::Restorable), _) => {
                return TickFailureCause::DamagedSettings(SettingsRemedy::Restorable);
            }
            (_, _, Some(reason)) => return TickFailureCause::Update(reason),
            (_, Some(remedy), _) => return TickFailureCause::DamagedSettings(remedy),
            (None, None, None) => {}
        }

        let settings_can_cause_it = match symptom {
            TickSymptom::Fails(_) => true,
            TickSymptom::CallsCannotRun => next.persona.calls_keep_failing(),
            TickSymptom::Blocked => self.run.classification.reason == Reason::NetworkDown && !self.run.has_known_cause,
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
            _ => settings.own_change_remedy.map_or(TickFailureCause::Unknown, TickFailureCause::OwnSettingsChange),
        }
    }

    /// Counts the tick in the trial of an update, or for its rollback. Returns the reason if the update is to blame. It
    /// is not if something else explains the failure, if the same failure came before the update, or if the old version
    /// failed too.
    fn count_for_update(&self, symptom: TickSymptom, cli: &mut CliHistory) -> Option<Reason> {
        let (reason, failure_text) = match symptom {
            TickSymptom::Works => {
                cli.count_good_tick();
                return None;
            }
            TickSymptom::Untested => return None,
            TickSymptom::Fails(reason) => (reason, self.run.error_line.map(|line| format!("{reason}: {line}"))),
            TickSymptom::CallsCannotRun => (Reason::TickFailed, Some("calls cannot run".to_owned())),
            TickSymptom::Blocked => (Reason::TickFailed, None),
        };
        let failure_digest = failure_text.map(|text| Digest::sha256(text.as_bytes()).to_string());

        let is_on_trial = cli.is_on_trial();
        let calls_ran_before = symptom == TickSymptom::CallsCannotRun
            && self.before.persona.calls_have_run_with(self.run.program, Some(cli));
        let is_same_failure = |other: &Option<String>| failure_digest.is_some() && failure_digest == *other;
        let has_other_cause = symptom == TickSymptom::Blocked || self.tick.settings.excuses_update;
        cli.is_failing = is_on_trial && !has_other_cause && !calls_ran_before && !is_same_failure(&cli.earlier_failure);
        if has_other_cause {
            return None;
        }

        if let Some(rollback) = &mut cli.rollback {
            // After a restore of the settings, a good tick would no longer show that the rollback has helped.
            let is_last_test = self.tick.settings.own_change_remedy.is_some();
            rollback.count_failure(is_last_test && is_same_failure(&cli.update_failure));
        }
        if cli.is_failing {
            cli.good_ticks = 0;
            cli.update_failure = failure_digest;
        } else {
            cli.earlier_failure = failure_digest;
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
        let is_conclusive = calls_keep_failing || stays_silent || self.run.keeps_ending_wrapper;
        let weight = if is_conclusive { FailureWeight::Conclusive } else { FailureWeight::Usual };
        let reported = self.run.classification;

        match cause {
            TickFailureCause::Obstacle(obstacle) => {
                TickVerdict { obstacle: Some(obstacle), ..TickVerdict::new(reading::environment(Reason::Setup)) }
            }
            TickFailureCause::DamagedSettings(remedy) => TickVerdict::for_damaged_settings(remedy, None),
            TickFailureCause::Update(reason) => TickVerdict { weight, ..TickVerdict::asking_for_rollback(reason) },
            TickFailureCause::OwnSettingsChange(remedy) => {
                TickVerdict { weight, suspects_settings: true, ..TickVerdict::for_settings_fault(remedy) }
            }
            // A restart does not bring calls back, but the operator's own step may.
            TickFailureCause::Unknown
                if calls_keep_failing && self.tick.has_custom_repair && self.follows_untested_change() =>
            {
                TickVerdict { weight, ..TickVerdict::new(reading::broken(Reason::TickFailed)) }
            }
            // A tick whose calls cannot run does not end an earlier fault either.
            TickFailureCause::Unknown if symptom == TickSymptom::CallsCannotRun => {
                let is_blocked = calls_keep_failing || self.before.persona.last_tick_failed;
                TickVerdict::new(if is_blocked { reading::environment(Reason::TickFailed) } else { reported })
            }
            TickFailureCause::Unknown if self.needs_confirmation() => {
                TickVerdict { weight: FailureWeight::Unconfirmed, ..TickVerdict::new(reported) }
            }
            TickFailureCause::Unknown => {
                let may_be_update = self.tick.is_scan_late && reported.fault == Some(FaultClass::Broken);
                TickVerdict { weight, asks_for_rollback: may_be_update, ..TickVerdict::new(reported) }
            }
        }
    }

    /// Whether the CLI or its settings have changed since calls last ran, and no repair has tested that change.
    fn follows_untested_change(&self) -> bool {
        let cli = self.before.cli.as_ref();
        let is_tested = cli.is_some_and(|cli| cli.rollback.is_some() || cli.is_cleared);
        let has_new_cli = !is_tested && !self.before.persona.calls_have_run_with(self.run.program, cli);
        has_new_cli || (self.tick.settings.has_changed && !self.before.has_unproven_repair())
    }

    /// Whether the failure may pass by itself, so that a later tick must confirm it before the agents are told. That
    /// holds for a first failure that is a stopped turn, follows a full disk, or is a login or setup error after a good
    /// tick. It also holds while the operator may be logging in.
    fn needs_confirmation(&self) -> bool {
        let persona = &self.before.persona;
        let is_refusal =
            matches!(self.run.classification.reason, Reason::Setup | Reason::Auth) && !self.run.has_known_cause;
        let may_be_logging_in = self.run.is_vendor_cli
            && self.run.classification.reason == Reason::Auth
            && (persona.is_being_set_up || self.unconfirmed_for().is_some_and(|time| time < LOGIN_GRACE));

        let is_stopped_turn = self.run.classification == reading::STOPPED_TURN;
        let may_pass = is_stopped_turn
            || self.run.has_disk_space_again
            || (is_refusal && (persona.has_answered || may_be_logging_in));
        may_pass && (!persona.last_tick_failed || may_be_logging_in)
    }

    /// Gives a failure its error line: the CLI's error followed by the changed settings, or the description of damaged
    /// settings. Also records a login fault, and an obstacle if the request was too large.
    fn set_error_line(
        &self,
        verdict: &mut TickVerdict,
        symptom: TickSymptom,
        cause: TickFailureCause,
        persona: &PersonaHistory,
    ) {
        let settings = &self.tick.settings;
        if verdict.classification.fault.is_none() {
            return;
        }

        let call_error = if symptom == TickSymptom::CallsCannotRun { persona.failure.as_deref() } else { None };
        let error = self.run.error_line.or(call_error);

        // For a broken hook, show the note on the damage, because the CLI's error would advise wider permissions.
        let prefers_note = error.is_none() || settings.weakens_restrictions || settings.has_broken_hook;
        if matches!(cause, TickFailureCause::DamagedSettings(_)) && prefers_note {
            verdict.error_line.clone_from(&settings.damage_description);
            return;
        }
        if verdict.classification.reason == Reason::Setup && error.is_some_and(is_request_too_large) {
            verdict.obstacle.get_or_insert(TickObstacle::RequestTooLarge);
        }

        verdict.login_fault = self.run.login_fault;
        verdict.error_names_changed_files = settings.changes.is_some();
        verdict.error_line = match (error, &settings.changes) {
            (Some(error), Some(changes)) => {
                let max_error_chars = LINE_CHARS.saturating_sub(changes.chars().count()).max(MIN_ERROR_CHARS);
                Some(format!("{}; {changes}", shorten_line(error, max_error_chars)))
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

        if self.tick.settings.weakens_restrictions {
            verdict.next_tick_in = None;
            return;
        }
        // The tick that confirms a failure does not count against the limit on early ticks.
        if verdict.weight == FailureWeight::Unconfirmed {
            verdict.next_tick_in = Some(self.retry_wait());
            return;
        }

        let wait = self.early_tick_wait(verdict, symptom, cause, persona);
        verdict.next_tick_in = if persona.brought_forward < MAX_BROUGHT_FORWARD { wait } else { None };
        persona.brought_forward += u32::from(verdict.next_tick_in.is_some());
    }

    /// The wait that makes the next tick start [`RETRY_SPACING`] after this one did, but at least [`AT_ONCE`].
    fn retry_wait(&self) -> Duration {
        RETRY_SPACING.saturating_sub(self.run.duration).max(AT_ONCE)
    }

    /// How soon to run the next tick, if the failure follows a change: of the settings, the CLI or the free disk space.
    /// `None` if the usual wait applies, as it does when a further tick could show nothing new.
    fn early_tick_wait(
        &self,
        verdict: &TickVerdict,
        symptom: TickSymptom,
        cause: TickFailureCause,
        persona: &PersonaHistory,
    ) -> Option<Duration> {
        let is_cause_certain = matches!(cause, TickFailureCause::Obstacle(_) | TickFailureCause::DamagedSettings(_));
        if verdict.weight == FailureWeight::Conclusive || is_cause_certain {
            return None;
        }
        if self.run.has_disk_space_again {
            return Some(AT_ONCE);
        }

        let is_broken = verdict.classification.fault == Some(FaultClass::Broken);
        if matches!(cause, TickFailureCause::OwnSettingsChange(_)) {
            return is_broken.then_some(self.retry_wait());
        }

        // A release that has worked is no likelier a cause than the vendor.
        let has_worked_on_trial = self.before.cli.as_ref().is_some_and(|cli| cli.is_on_trial() && cli.good_ticks > 0);
        if has_worked_on_trial {
            return None;
        }

        // A crash needs no spacing, because no vendor's fault makes a CLI crash, or keeps it from starting.
        let wait_after_update = if self.is_crash() { AT_ONCE } else { self.retry_wait() };
        if matches!(cause, TickFailureCause::Update(_)) {
            return Some(wait_after_update);
        }
        if is_broken {
            return persona.is_new_program(self.run.program).then_some(wait_after_update);
        }

        let calls_began_to_fail = symptom == TickSymptom::CallsCannotRun && !persona.calls_keep_failing();
        if calls_began_to_fail && self.follows_untested_change() { Some(self.retry_wait()) } else { None }
    }
}

/// Turns `text` into one line of at most `max_chars` characters, with its secrets masked.
pub fn shorten_line(text: &str, max_chars: usize) -> String {
    let line = zeta_bft_untrusted::safe_line(text);
    if line.chars().count() <= max_chars { line } else { line.chars().take(max_chars - 1).chain(['…']).collect() }
}
