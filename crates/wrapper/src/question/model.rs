//! Asks a persona's model which runbook to run, through the vendor's CLI or a command configured for the persona.

use crate::process::{Limits, Run, Runner, describe_silent_failure};
use crate::session::Session;
use crate::{WrapperConfig, cli_home};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, io};
use tokio::sync::watch;
use zeta_bft_core::protocol::runbook::question::{ANSWER_LIMIT, Question};
use zeta_bft_core::protocol::runbook::to_json;
use zeta_bft_harness::question::{self, Choice};
use zeta_bft_harness::{Classifier, Ended, Harness, preset};
use zeta_bft_host::files;

/// How long the model may take to answer. This is less than the warden waits (`ANSWER_LIMIT`), so that the warden
/// learns of a timeout before it gives up, and can mention it when it pages the operator.
const LIMIT: Duration = ANSWER_LIMIT.saturating_sub(Duration::from_secs(20));
/// How long a CLI may take to exit after its answer.
const EXIT_GRACE: Duration = Duration::from_secs(3);
/// The files in the home directory that Gemini CLI needs to log in.
const GEMINI_LOGIN: [&str; 6] = [
    ".env",
    ".gemini/.env",
    ".gemini/settings.json",
    ".gemini/oauth_creds.json",
    ".gemini/google_accounts.json",
    ".gemini/gemini-credentials.json",
];

/// Asks the persona's model the question and returns its choice. Both the choice and the error message contain
/// untrusted text.
pub(super) async fn ask(
    wrapper: &WrapperConfig,
    question: &Question,
    stopped: &watch::Receiver<bool>,
) -> Result<Choice, String> {
    let config = wrapper.clone();
    let asked = question.clone();
    let prepared = tokio::task::spawn_blocking(move || Prepared::new(&config, &asked)).await;
    let prepared = prepared.unwrap_or_else(|error| Err(error.into()));
    let Prepared { cli, argv, working_dir, env, .. } =
        &prepared.map_err(|error| format!("cannot ask the model: {error}"))?;
    let persona = &wrapper.persona;
    let working_dir = working_dir.as_deref();
    let runner = Runner { persona, working_dir, under_repair: &question.subject, env, stopped };
    let classifier = Classifier::new(*cli, argv, wrapper.settings.vendor.as_str(), &[]);
    let limits = Limits { total: LIMIT, after_success: cli.map(|_| EXIT_GRACE) };

    let session = cli.map(Session::begin);
    let run = runner.run_beside_tick(argv, limits, classifier.capture()).await.ok_or("the wrapper is stopping")?;
    if let Some(session) = session {
        session.remove(run.capture.session_id(), working_dir).await;
    }

    if run.ended == Ended::Exited(0) || (cli.is_some() && run.capture.is_finished()) {
        question::read_answer(&run.capture, question)
    } else {
        Err(describe_failure(run, classifier))
    }
}

fn describe_failure(run: Run, classifier: Classifier<'_>) -> String {
    if run.ended == Ended::TimedOut {
        return format!("no answer within {} s", LIMIT.as_secs());
    }
    // Pass a dummy date. The classifier needs it only for a quota's reset time, which is not used here.
    let report = classifier.classify(&run.capture, run.ended, run.duration, &jiff::Zoned::default());
    let error = run.spawn_error.or(report.error_line).unwrap_or_else(|| describe_silent_failure(run.ended, LIMIT));
    format!("the command failed: {error}")
}

/// The command that asks the model, with the temporary directories that hold its input files.
struct Prepared {
    cli: Option<Harness>,
    argv: Vec<String>,
    working_dir: Option<PathBuf>,
    env: Vec<(String, std::ffi::OsString)>,
    directories: Vec<Scratch>,
}

impl Prepared {
    fn new(wrapper: &WrapperConfig, question: &Question) -> io::Result<Self> {
        let WrapperConfig { persona, paths, settings, .. } = wrapper;
        let scratch = Scratch::new(&paths.wrapper_socket(persona).with_file_name(""))?;
        let directory = scratch.0.clone();
        let file = scratch.0.join("question.json");
        fs::write(&file, to_json(question))?;

        let mut prepared = Self {
            cli: settings.cli(),
            argv: settings.command.clone(),
            working_dir: settings.working_dir.clone(),
            env: vec![("ZETA_BFT_QUESTION".to_owned(), file.into())],
            directories: vec![scratch],
        };
        let Some(cli) = prepared.cli else {
            // Refuse a script that `zeta-bft adopt` generated, because it would ignore the question and run a second
            // tick.
            if settings.command.iter().any(|word| Path::new(word).starts_with(paths.config().join("adopted"))) {
                return Err(io::Error::other(format!("{persona} runs an adopted script; set its `harness`")));
            }
            return Ok(prepared);
        };

        // Find where the vendor's CLI starts in the tick's command line. Any launcher or script before it is dropped,
        // because it would run the CLI with the tick's prompt and permissions instead of the question's.
        let is_cli = |word: &String| {
            settings.work.ends_with_prompt || (Path::new(word).ends_with(cli.program()) && !word.contains([' ', '=']))
        };
        let tick = settings.command.iter().position(is_cli).map_or(&[][..], |at| &settings.command[at..]);

        let codex_home = env::var_os("CODEX_HOME").map_or_else(|| cli_home().join(".codex"), PathBuf::from);
        let read_config = |name: &str| files::read_text(&codex_home.join(name), files::SMALL_FILE).unwrap_or_default();
        let command = question::command(cli, tick, question, read_config);
        if let Some((name, text)) = command.file {
            fs::write(directory.join(name), text)?;
        }

        prepared.argv = command.argv;
        prepared.working_dir = Some(directory);
        // Disable the CLI's self-update, because an update during this run would bypass the wrapper's testing of new
        // versions.
        prepared.env.extend(preset::update_switch(cli).map(|(name, value)| (name.to_owned(), value.into())));
        if cli == Harness::Gemini {
            prepared.hide_gemini_memory()?;
        }
        Ok(prepared)
    }

    /// Gives Gemini CLI a temporary home directory with only its login files, because it always loads the memory stored
    /// in its home.
    fn hide_gemini_memory(&mut self) -> io::Result<()> {
        let real = env::var_os("GEMINI_CLI_HOME").map_or_else(cli_home, PathBuf::from);
        let empty = Scratch::new(&env::temp_dir())?;
        fs::create_dir(empty.0.join(".gemini"))?;
        for name in GEMINI_LOGIN.into_iter().filter(|name| real.join(name).exists()) {
            symlink(real.join(name), empty.0.join(name))?;
        }
        self.env.push(("GEMINI_CLI_HOME".to_owned(), empty.0.clone().into()));
        self.directories.push(empty);
        Ok(())
    }
}

/// A private directory that is removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new(parent: &Path) -> io::Result<Self> {
        let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let path = std::path::absolute(parent)?.join(format!("question-{number:x}"));
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
