//! Notices that a quiet persona was logged out, or that a blocked one was logged in. Either only starts a tick, which
//! decides: a key in the environment may work, and a stored login may have expired. Also reads when a login will end.

use crate::job::Job;
use crate::process::probe;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_harness::login::{self, Login};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::{Places, managed_rules};
use zeta_bft_harness::{Reading, preset};
use zeta_bft_host::files;
use zeta_bft_rollback::home::{cli_home, path_variable};

#[derive(Debug, Default)]
pub(crate) struct LoginWatch {
    /// What the CLI last said. Only a persona that is quiet or logged out asks.
    login: Option<Login>,
    /// The stamps of its login files and of its settings at that time.
    pub(super) files: Option<(u64, u64)>,
}

impl LoginWatch {
    /// Records the login with which a tick begins, unless it is known. `None` if the job is stopped first.
    pub(crate) async fn remember(&mut self, job: &Job) -> Option<()> {
        if self.login.is_none() {
            self.ask(job).await?;
        }
        Some(())
    }

    /// Whether the CLI was logged out since the last check. It is asked only if its files have changed. `None` if
    /// the job is stopped first.
    pub(crate) async fn was_logged_out(&mut self, job: &Job) -> Option<bool> {
        let before = self.login;
        let is_unchanged = self.files == Some(stamp_files(job).await);
        if before != Some(Login::Unsupported) && !(is_unchanged && before.is_some()) {
            self.ask(job).await?;
        }

        let was_logged_out = self.login != before && self.login != Some(Login::Present);
        if was_logged_out {
            tracing::info!(persona = %job.persona, "the CLI is no longer logged in; running a tick");
        }
        Some(was_logged_out)
    }

    /// Spends the back-off `wait` on asking a logged-out CLI for its login, once per `tick_interval`. Returns what is
    /// left to wait, which is nothing once it is logged in. `None` if the job is stopped first.
    pub(crate) async fn await_login(&mut self, job: &Job, mut wait: Duration) -> Option<Duration> {
        let interval = job.wrapper.settings.tick_interval;
        if wait > interval {
            self.ask(job).await?;
        }

        while wait > interval && self.login == Some(Login::Absent) {
            job.unless_stopped(tokio::time::sleep(interval)).await?;
            wait -= interval;
            self.ask(job).await?;

            if self.login == Some(Login::Present) {
                tracing::info!(persona = %job.persona, "the CLI is logged in again; running a tick");
                return Some(Duration::ZERO);
            }
        }
        Some(wait)
    }

    /// Forgets the login after a tick that casts doubt on it. Damaged settings can also garble the CLI's answer.
    pub(crate) fn review(&mut self, reading: Reading, is_new_program: bool) {
        let may_be_garbled = self.login == Some(Login::Unsupported) && (reading.fault.is_some() || is_new_program);
        if reading.reason == Reason::Auth || may_be_garbled {
            self.login = None;
        }
    }

    async fn ask(&mut self, job: &Job) -> Option<()> {
        let cli = job.harness.filter(|_| job.wrapper.settings.work.ends_with_prompt);
        let Some((program, arguments)) = job.argv.first().zip(cli.and_then(login::arguments)) else { return Some(()) };
        let argv: Vec<_> = [program.as_str()].iter().chain(arguments).map(|word| (*word).to_owned()).collect();

        let (logins, _) = stamp_files(job).await;
        let run = job.runner().run(&argv, job.limit.min(probe::LIMIT)).await?;
        // claude may write its state file at any start.
        let (_, settings) = stamp_files(job).await;

        let answer = login::read(run.outcome());
        self.files = answer.map(|_| (logins, settings));
        self.login = answer.or(self.login);
        Some(())
    }
}

/// When the CLI's stored login ends, in Unix milliseconds. Nothing else in its file leaves this function.
pub(crate) async fn ends_at_ms(settings: &PersonaSettings) -> Option<u64> {
    let cli = settings.likely_cli()?;
    let end = preset::adapter(cli).login.end.as_ref()?;
    let working_dir = settings.working_dir.clone().unwrap_or_default();
    let read = move || {
        let places = Places { home: &cli_home(), working_dir: &working_dir, variable: path_variable };
        let content = |path: PathBuf| files::read_regular(&path, files::SMALL_FILE);
        let ends_ms = places.logins(cli).into_iter().flat_map(content).find_map(|it| login::ends_at_ms(end, &it))?;

        let mut paths: Vec<_> =
            places.settings(cli).into_iter().filter(|file| !file.is_state).map(|file| file.path).collect();
        if let Some((managed, dir)) = managed_rules(cli) {
            let drop_ins = dir.path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
            paths.extend(managed.iter().map(PathBuf::from).chain(drop_ins.filter(|path| dir.covers(path))));
        }
        let settings: Vec<_> = paths.into_iter().flat_map(content).collect();
        (!login::has_other_credential(end, &settings, |name| std::env::var(name).ok())).then_some(ends_ms)
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

/// The stamps of the CLI's login files and of its settings, which can hold a key.
async fn stamp_files(job: &Job) -> (u64, u64) {
    let Some(cli) = job.harness.filter(|cli| login::arguments(*cli).is_some()) else { return (0, 0) };
    let working_dir = job.working_dir().unwrap_or(Path::new(".")).to_owned();

    let read = move || {
        let places = Places { home: &cli_home(), working_dir: &working_dir, variable: path_variable };
        let logins = places.logins(cli).into_iter().filter(|path| !path.is_dir());
        (files::stamp(logins), files::stamp(places.settings(cli).into_iter().map(|file| file.path)))
    };
    tokio::task::spawn_blocking(read).await.unwrap_or_default()
}
