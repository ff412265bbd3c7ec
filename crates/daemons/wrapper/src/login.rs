//! Notices that a quiet persona was logged out, or that a blocked one was logged in. Either only starts a tick, which
//! decides: a key in the environment may work, and a stored login may have expired. Also reads when a login will end.

use crate::process::{Limits, Runner};
use crate::tick::{Job, TickLoop};
use crate::{cli_home, path_variable, probe, repair, until};
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Reason, TickEnd};
use zeta_bft_harness::login::{self, Login};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::Places;
use zeta_bft_harness::{Capture, Harness};
use zeta_bft_host::files;

impl TickLoop {
    /// Records the login with which a tick begins, unless it is known. `None` if the job is stopped first.
    pub(super) async fn remember_login(&mut self, job: &Job<'_>, runner: &Runner<'_>) -> Option<()> {
        if self.login.is_none() && job.reporting.quiet_interval.is_some() {
            self.ask_for_login(job, runner).await?;
        }
        Some(())
    }

    /// Whether the CLI was logged out since the last check. It is asked only if its files have changed. `None` if
    /// the job is stopped first.
    pub(super) async fn was_logged_out(&mut self, job: &Job<'_>, runner: &Runner<'_>) -> Option<bool> {
        let before = self.login;
        let is_unchanged = self.quiet.login_files == Some(stamp_files(job, runner).await);
        if before != Some(Login::Unsupported) && !(is_unchanged && before.is_some()) {
            self.ask_for_login(job, runner).await?;
        }

        let was_logged_out = self.login != before && self.login != Some(Login::Present);
        if was_logged_out {
            tracing::info!(persona = %job.persona, "the CLI is no longer logged in; running a tick");
            self.quiet.demand_tick(job.persona);
        }
        Some(was_logged_out)
    }

    /// Spends the back-off `wait` on asking a logged-out CLI for its login, once per `tick_interval`. Returns what is
    /// left to wait, which is nothing once it is logged in. `None` if the job is stopped first.
    pub(super) async fn await_login(&mut self, job: &Job<'_>, mut wait: Duration) -> Option<Duration> {
        let interval = self.config.settings.tick_interval;
        let working_dir = self.config.settings.working_dir.clone();
        let runner = job.runner(working_dir.as_deref(), repair::NONE);
        if wait > interval {
            self.ask_for_login(job, &runner).await?;
        }

        while wait > interval && self.login == Some(Login::Absent) {
            tokio::select! {
                () = tokio::time::sleep(interval) => wait -= interval,
                () = until(job.stopped.clone()) => return None,
            }
            self.ask_for_login(job, &runner).await?;

            if self.login == Some(Login::Present) {
                tracing::info!(persona = %job.persona, "the CLI is logged in again; running a tick");
                return Some(Duration::ZERO);
            }
        }
        Some(wait)
    }

    /// Forgets the login after a tick that casts doubt on it. Damaged settings can also garble the CLI's answer.
    pub(super) fn review_login(&mut self, end: &TickEnd, is_new_program: bool) {
        let may_be_garbled = self.login == Some(Login::Unsupported) && (end.fault.is_some() || is_new_program);
        if end.reason == Reason::Auth || may_be_garbled {
            self.login = None;
        }
    }

    async fn ask_for_login(&mut self, job: &Job<'_>, runner: &Runner<'_>) -> Option<()> {
        let cli = job.harness.filter(|_| self.config.settings.work.ends_with_prompt);
        let Some((program, arguments)) = job.argv.first().zip(cli.and_then(login::arguments)) else { return Some(()) };
        let argv: Vec<_> = [program.as_str()].iter().chain(arguments).map(|word| (*word).to_owned()).collect();

        let limits = Limits { total: job.limit.min(probe::LIMIT), after_success: None };
        let (logins, _) = stamp_files(job, runner).await;
        let run = runner.run(&argv, limits, Capture::default(), None).await?;
        // claude may write its state file at any start.
        let (_, settings) = stamp_files(job, runner).await;

        let answer = login::read(run.outcome());
        self.quiet.login_files = answer.map(|_| (logins, settings));
        self.login = answer.or(self.login);
        Some(())
    }
}

/// When the login of a claude subscription ends, in Unix milliseconds. Nothing else in its file leaves this function.
pub(super) async fn ends_at_ms(settings: &PersonaSettings) -> Option<u64> {
    let cli = settings.likely_cli().filter(|cli| *cli == Harness::Claude)?;
    if login::CLAUDE_OVERRIDES.iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty())) {
        return None;
    }

    let working_dir = settings.working_dir.clone().unwrap_or_default();
    let read = move || {
        let places = Places { home: &cli_home(), working_dir: &working_dir, variable: path_variable };
        let mut contents =
            places.logins(cli).into_iter().flat_map(|path| files::read_regular(&path, files::SMALL_FILE));
        contents.find_map(|content| login::claude_ends_at_ms(&content))
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

/// The stamps of the CLI's login files and of its settings, which can hold a key.
async fn stamp_files(job: &Job<'_>, runner: &Runner<'_>) -> (u64, u64) {
    let Some(cli) = job.harness.filter(|cli| login::arguments(*cli).is_some()) else { return (0, 0) };
    let working_dir = runner.working_dir.unwrap_or(Path::new(".")).to_owned();

    let read = move || {
        let places = Places { home: &cli_home(), working_dir: &working_dir, variable: path_variable };
        let logins = places.logins(cli).into_iter().filter(|path| !path.is_dir());
        (files::stamp(logins), files::stamp(places.settings(cli).into_iter().map(|file| file.path)))
    };
    tokio::task::spawn_blocking(read).await.unwrap_or_default()
}
