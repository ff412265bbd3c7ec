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

pub use history::{Attempt, CliHistory, GOOD_TICKS, History, PersonaHistory};
pub use observed::{Blame, Observed, Run, SettingsFacts, Task, TickResult};
pub use verdict::{Standing, Verdict};

use calls::Tools;
use observed::Evidence;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_harness::{Ended, is_request_too_large, reading};
use zeta_bft_published::wrapper_notes::Obstacle;

const AT_ONCE: Duration = Duration::from_secs(1);
/// The time between the starts of two ticks whose failure may be a vendor's blip. Three of them span 30 s.
const SPACING: Duration = Duration::from_secs(15);
/// The same while the CLI is being installed.
const INSTALL_SPACING: Duration = Duration::from_secs(10);
/// How long ticks may fail during an installation before the persona is blocked.
const INSTALL_GRACE: Duration = Duration::from_mins(3);
/// The same for a missing login.
const LOGIN_GRACE: Duration = Duration::from_secs(45);
/// How many ticks are brought forward until the persona works again.
const MAX_BROUGHT_FORWARD: u32 = 2;
const LINE_CHARS: usize = 298;
/// The least that is kept of an error when the names of changed files follow it.
const MIN_ERROR_CHARS: usize = 130;

/// What a tick shows, in the light of the ticks before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Symptom {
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
enum Cause {
    Obstacle(Obstacle),
    Damage(Blame),
    Update(Reason),
    OwnChange(Blame),
    Unknown,
}

/// Whether the model may be started. If not, [`judge`] needs no run.
pub fn may_run(history: &PersonaHistory, settings: &SettingsFacts) -> bool {
    let is_news = settings.damage == Some(Blame::Restorable) && !history.has_reported_damage;
    !settings.is_halted && !is_news
}

/// Completes a verdict with the `settings` that its tick left behind, which can be checked only once the copies are
/// saved. If they are damaged, the next tick reports that at once, and starts no model.
pub fn conclude(verdict: Verdict, history: &PersonaHistory, settings: &SettingsFacts) -> Verdict {
    if may_run(history, settings) || verdict.obstacle == Some(Obstacle::WorkingDir) {
        return verdict;
    }
    Verdict { next_tick_in: Some(AT_ONCE), ..verdict }
}

pub fn judge(history: &History, tick: &Observed<'_>) -> (Verdict, History) {
    let mut next = history.clone();
    let verdict = match &tick.run {
        Some(run) => Case { before: history, tick, run }.judge(&mut next),
        None => Verdict::of_damage(tick.settings.damage.unwrap_or(Blame::NeedsOperator), tick.settings.note.clone()),
    };

    next.persona.last_tick_failed = verdict.reading.fault.is_some();
    next.persona.has_reported_damage = verdict.is_about_damage;
    let is_pending = verdict.standing == Standing::Unconfirmed || (tick.is_installing && next.cli.is_none());
    let is_logged_out = verdict.reading.reason == Reason::Auth;
    // The time for a first login begins once the CLI is installed.
    let since_ms = history.persona.unconfirmed_since_ms.filter(|_| !(is_logged_out && history.persona.is_being_set_up));
    next.persona.unconfirmed_since_ms = is_pending.then(|| since_ms.unwrap_or(tick.now_ms));
    next.persona.is_being_set_up = !next.persona.has_answered && next.persona.last_tick_failed && !is_logged_out;
    (verdict, next)
}

struct Case<'a> {
    before: &'a History,
    tick: &'a Observed<'a>,
    run: &'a Run<'a>,
}

impl Case<'_> {
    fn judge(&self, next: &mut History) -> Verdict {
        let tools = calls::count(&mut next.persona, self.before.cli.as_ref(), self.tick, self.run);
        let symptom = self.symptom(tools, &next.persona);
        if self.is_due_to_installer(symptom) {
            *next = History { cli: None, ..self.before.clone() };
            return self.await_installer();
        }

        let cause = self.cause(symptom, next);
        let mut verdict = self.verdict(symptom, cause, &next.persona);
        verdict.saves_cli = symptom == Symptom::Works
            && !self.tick.is_installing
            && next.cli.as_ref().is_some_and(|cli| !cli.is_on_trial());
        verdict.saves_settings = symptom == Symptom::Works
            && (self.run.tools.all.any_worked() || !next.persona.has_worked)
            && !self.tick.settings.lacks_validation;
        self.describe(&mut verdict, symptom, cause, &next.persona);
        self.pace(&mut verdict, symptom, cause, &mut next.persona);
        verdict
    }

    fn symptom(&self, tools: Tools, persona: &PersonaHistory) -> Symptom {
        let has_unproven_repair = self.before.has_unproven_repair();
        let update_fails = self.before.cli.as_ref().is_some_and(|cli| cli.is_failing);

        match (self.run.evidence(), tools) {
            (Evidence::Suspect(reason), _) => Symptom::Fails(reason),
            (Evidence::Unrelated, _) => Symptom::IsBlocked,
            _ if self.run.ends_at_cost_limit => Symptom::Untested,
            _ if !persona.has_worked || persona.failed_ticks == 0 => Symptom::Works,
            (_, Tools::CannotRun) => Symptom::CallsCannotRun,
            // Only a failed call can show that a repair did not help.
            _ if has_unproven_repair => Symptom::Untested,
            _ if persona.calls_keep_failing() => Symptom::CallsCannotRun,
            _ if update_fails => Symptom::Untested,
            _ => Symptom::Works,
        }
    }

    fn is_due_to_installer(&self, symptom: Symptom) -> bool {
        self.tick.is_installing
            && matches!(symptom, Symptom::Fails(_) | Symptom::CallsCannotRun)
            && self.tick.settings.damage != Some(Blame::Restorable)
    }

    /// Any repair would race the installer, so the persona is at most blocked.
    fn await_installer(&self) -> Verdict {
        let is_overdue = self.unconfirmed_for().is_some_and(|time| time >= INSTALL_GRACE);
        let error = self.run.error_line.or(self.run.failed_call).unwrap_or("its tool calls cannot run");
        let wait = INSTALL_SPACING.saturating_sub(self.run.duration).max(AT_ONCE);
        let awaits_cli = self.tick.has_installer || self.run.ended == Ended::NotStarted;
        let reading = if awaits_cli { reading::AWAITS_INSTALLER } else { reading::environment(Reason::Setup) };
        let error_line = if self.tick.has_installer {
            "npm is still installing the CLI".to_owned()
        } else {
            format!("the installation of its CLI has not finished: {error}")
        };

        Verdict {
            standing: if is_overdue { Standing::Usual } else { Standing::Unconfirmed },
            error_line: Some(error_line),
            // Only a CLI that does not start is sure to cost no tokens.
            next_tick_in: (!is_overdue || self.is_crash()).then_some(wait),
            ..Verdict::of(reading)
        }
    }

    fn unconfirmed_for(&self) -> Option<Duration> {
        self.before.persona.unconfirmed_since_ms.map(|since| Duration::from_millis(self.tick.now_ms.abs_diff(since)))
    }

    fn is_crash(&self) -> bool {
        self.run.reading.reason == Reason::CliBroken
            || self.run.has_crashed_at_start
            || matches!(self.run.ended, Ended::Signalled(_) | Ended::NotStarted)
    }

    /// Finds the cause, and counts the tick for the update and for any recent repair.
    fn cause(&self, symptom: Symptom, next: &mut History) -> Cause {
        let settings = &self.tick.settings;
        let update_fails = next.cli.as_mut().and_then(|cli| self.count_for_cli(symptom, cli));
        if let Some(restore) = next.restore.as_mut().filter(|_| symptom == Symptom::Works) {
            restore.helped = true;
        }

        match (self.run.obstacle, settings.damage, update_fails) {
            (Some(obstacle), ..) => return Cause::Obstacle(obstacle),
            (_, Some(Blame::Restorable), _) => return Cause::Damage(Blame::Restorable),
            (_, _, Some(reason)) => return Cause::Update(reason),
            (_, Some(blame), _) => return Cause::Damage(blame),
            (None, None, None) => {}
        }

        let settings_can_cause_it = match symptom {
            Symptom::Fails(_) => true,
            Symptom::CallsCannotRun => next.persona.calls_keep_failing(),
            Symptom::IsBlocked => self.run.reading.reason == Reason::NetworkDown && !self.run.has_known_cause,
            Symptom::Works | Symptom::Untested => false,
        };
        match &mut next.restore {
            _ if !settings_can_cause_it => Cause::Unknown,
            Some(restore) if restore.is_unproven() => {
                restore.failures += 1;
                Cause::Unknown
            }
            _ => settings.suspect.map_or(Cause::Unknown, Cause::OwnChange),
        }
    }

    /// Counts the tick in the trial of an update, or for its rollback. Returns the reason if the update is to blame.
    fn count_for_cli(&self, symptom: Symptom, cli: &mut CliHistory) -> Option<Reason> {
        let (reason, failure) = match symptom {
            Symptom::Works => {
                cli.count_good_tick();
                return None;
            }
            Symptom::Untested => return None,
            Symptom::Fails(reason) => (reason, self.run.error_line.map(|line| format!("{reason}: {line}"))),
            Symptom::CallsCannotRun => (Reason::TickFailed, Some("calls cannot run".to_owned())),
            Symptom::IsBlocked => (Reason::TickFailed, None),
        };
        let failure = failure.map(|text| Digest::of(text.as_bytes()).to_string());

        let is_on_trial = cli.is_on_trial();
        let has_passed =
            symptom == Symptom::CallsCannotRun && self.before.persona.calls_have_run_with(self.run.program, Some(cli));
        let is_like = |other: &Option<String>| failure.is_some() && failure == *other;
        let has_other_cause = symptom == Symptom::IsBlocked || self.tick.settings.excuses_update;
        cli.is_failing = is_on_trial && !has_other_cause && !has_passed && !is_like(&cli.earlier_failure);
        if has_other_cause {
            return None;
        }

        if let Some(rollback) = &mut cli.rollback {
            // After a restore of the settings, a good tick would no longer show that the rollback has helped.
            let is_last_test = self.tick.settings.suspect.is_some();
            rollback.count_failure(is_last_test && is_like(&cli.update_failure));
        }
        if cli.is_failing {
            cli.good_ticks = 0;
            cli.update_failure = failure;
        } else {
            cli.earlier_failure = failure;
        }
        (cli.is_failing && !cli.is_cleared).then_some(reason)
    }

    fn verdict(&self, symptom: Symptom, cause: Cause, persona: &PersonaHistory) -> Verdict {
        let calls_keep_failing = symptom == Symptom::CallsCannotRun && persona.calls_keep_failing();
        // Each silent tick takes minutes, and so may the checks before it.
        let stays_silent = self.run.is_silent && self.before.cli.as_ref().is_some_and(|cli| cli.is_failing);
        let is_conclusive = calls_keep_failing || stays_silent || self.run.ends_wrapper;
        let standing = if is_conclusive { Standing::Conclusive } else { Standing::Usual };
        let reported = self.run.reading;

        match cause {
            Cause::Obstacle(obstacle) => {
                Verdict { obstacle: Some(obstacle), ..Verdict::of(reading::environment(Reason::Setup)) }
            }
            Cause::Damage(blame) => Verdict::of_damage(blame, None),
            Cause::Update(reason) => Verdict { standing, ..Verdict::asking_for_rollback(reason) },
            Cause::OwnChange(blame) => Verdict { standing, suspects_settings: true, ..Verdict::of_settings(blame) },
            // A restart does not bring calls back, but the operator's own step may.
            Cause::Unknown if calls_keep_failing && self.tick.has_custom_repair && self.follows_change() => {
                Verdict { standing, ..Verdict::of(reading::broken(Reason::TickFailed)) }
            }
            // A tick whose calls cannot run does not end an earlier fault either.
            Cause::Unknown if symptom == Symptom::CallsCannotRun => {
                let is_blocked = calls_keep_failing || self.before.persona.last_tick_failed;
                Verdict::of(if is_blocked { reading::environment(Reason::TickFailed) } else { reported })
            }
            Cause::Unknown if self.is_unconfirmed_refusal() => {
                Verdict { standing: Standing::Unconfirmed, ..Verdict::of(reported) }
            }
            Cause::Unknown => {
                let may_be_update = self.tick.is_scan_late && reported.fault == Some(FaultClass::Broken);
                Verdict { standing, asks_for_rollback: may_be_update, ..Verdict::of(reported) }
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
    fn describe(&self, verdict: &mut Verdict, symptom: Symptom, cause: Cause, persona: &PersonaHistory) {
        let settings = &self.tick.settings;
        if verdict.reading.fault.is_none() {
            return;
        }

        let of_calls = persona.failure.as_deref().filter(|_| symptom == Symptom::CallsCannotRun);
        let error = self.run.error_line.or(of_calls);
        // The CLI's error about a broken hook would advise wider permissions.
        if matches!(cause, Cause::Damage(_)) && (error.is_none() || settings.is_exposed || settings.has_broken_hook) {
            verdict.error_line.clone_from(&settings.note);
            return;
        }
        if verdict.reading.reason == Reason::Setup && error.is_some_and(is_request_too_large) {
            verdict.obstacle.get_or_insert(Obstacle::RequestTooLarge);
        }

        verdict.login_fault = self.run.login_fault;
        verdict.names_changes = settings.changes.is_some();
        verdict.error_line = match (error, &settings.changes) {
            (Some(error), Some(changes)) => {
                let chars = LINE_CHARS.saturating_sub(changes.chars().count()).max(MIN_ERROR_CHARS);
                Some(format!("{}; {changes}", shorten(error, chars)))
            }
            (error, changes) => error.map(str::to_owned).or_else(|| changes.clone()),
        };
    }

    /// Brings the next tick forward if the failure follows a change, because the agents vote only after three.
    fn pace(&self, verdict: &mut Verdict, symptom: Symptom, cause: Cause, persona: &mut PersonaHistory) {
        if symptom == Symptom::Works {
            persona.has_answered = true;
            persona.brought_forward = 0;
            persona.good_program = self.run.program.map(str::to_owned);
            return;
        }

        let spaced = SPACING.saturating_sub(self.run.duration).max(AT_ONCE);
        // No vendor's fault makes a CLI crash, or keeps it from starting.
        let after_update = if self.is_crash() { AT_ONCE } else { spaced };
        let is_broken = verdict.reading.fault == Some(FaultClass::Broken);
        let is_new_program = persona.is_new_program(self.run.program);
        let has_worked_on_trial = self.before.cli.as_ref().is_some_and(|cli| cli.is_on_trial() && cli.good_ticks > 0);

        let wait = match (verdict.standing, cause) {
            _ if self.tick.settings.is_exposed => None,
            (Standing::Unconfirmed, _) => {
                verdict.next_tick_in = Some(spaced);
                return;
            }
            (Standing::Conclusive, _) | (_, Cause::Obstacle(_) | Cause::Damage(_)) => None,
            _ if self.run.has_room_again => Some(AT_ONCE),
            (_, Cause::OwnChange(_)) => is_broken.then_some(spaced),
            // A release that has worked is no likelier a cause than the vendor.
            _ if has_worked_on_trial => None,
            (_, Cause::Update(_)) => Some(after_update),
            _ if is_broken => is_new_program.then_some(after_update),
            _ if symptom == Symptom::CallsCannotRun && !persona.calls_keep_failing() => {
                self.follows_change().then_some(spaced)
            }
            _ => None,
        };
        verdict.next_tick_in = wait.filter(|_| persona.brought_forward < MAX_BROUGHT_FORWARD);
        persona.brought_forward += u32::from(verdict.next_tick_in.is_some());
    }
}

/// One masked line of at most `chars` characters.
pub fn shorten(text: &str, chars: usize) -> String {
    let line = zeta_bft_untrusted::line(text);
    if line.chars().count() <= chars { line } else { line.chars().take(chars - 1).chain(['…']).collect() }
}
