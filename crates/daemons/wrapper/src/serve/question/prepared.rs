//! A question's command line, environment and private files.

use super::isolation;
use rustix::fs::{Access, access};
use std::ffi::OsString;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::{env, fs, io};
use zeta_bft_harness::adapter::{CliAdapter, EmptyHome, QuestionIsolation};
use zeta_bft_harness::question::{self, CliQuestion};
use zeta_bft_harness::{Harness, preset};
use zeta_bft_host::files;
use zeta_bft_rollback::home::{cli_home, path_variable};

const QUESTION_FILE: &str = "question.json";

/// How a model is started, whatever the question.
#[derive(Clone, Debug)]
pub(super) struct LaunchSpec {
    pub(super) cli: Option<Harness>,
    /// A custom command, or the command line of `cli` from which the program and the choice of model are taken.
    pub(super) command: Vec<String>,
    pub(super) working_dir: Option<PathBuf>,
    /// The parent of each question's private directory.
    pub(super) scratch_parent: PathBuf,
    /// Replaces `PATH`.
    pub(super) search_path: Option<OsString>,
}

impl LaunchSpec {
    /// The directory in which ticks start the CLI, if it can be entered. A version manager's shim may work only there.
    pub(super) fn checkout_dir(&self) -> Option<PathBuf> {
        let dir = self.working_dir.clone().or_else(|| env::current_dir().ok());
        dir.filter(|dir| access(dir, Access::READ_OK | Access::EXEC_OK).is_ok())
    }
}

/// The command that asks the model. Dropping it removes its files.
pub(super) struct PreparedQuestion {
    pub(super) argv: Vec<String>,
    pub(super) working_dir: Option<PathBuf>,
    pub(super) env: Vec<(String, OsString)>,
    pub(super) stdin: Option<fs::File>,
    /// Where a custom command may write a diagnosis instead of printing it.
    pub(super) answer_file: Option<PathBuf>,
    directories: Vec<ScratchDir>,
}

impl PreparedQuestion {
    /// Writes the question to a private directory, and builds the command and environment that ask it. A vendor's CLI
    /// is also isolated from the user's hooks and memory.
    pub(super) fn new(launch: &LaunchSpec, question: &CliQuestion) -> io::Result<Self> {
        // The runtime directory works even if the disk is full, but has space for only a few documents.
        let scratch = ScratchDir::with_question_file(&launch.scratch_parent, question)
            .or_else(|_| ScratchDir::with_question_file(&env::temp_dir(), question))?;
        let directory = scratch.0.clone();

        let mut prepared = Self {
            argv: launch.command.clone(),
            working_dir: launch.working_dir.clone(),
            env: vec![
                ("ZETA_BFT_QUESTION".to_owned(), directory.join(QUESTION_FILE).into()),
                ("ZETA_BFT_QUESTION_KIND".to_owned(), question.kind().into()),
            ],
            stdin: None,
            answer_file: None,
            directories: vec![scratch],
        };

        if let Some(cli) = launch.cli {
            prepared.use_cli(cli, launch, question, directory)?;
            let adapter = cli.adapter();
            match &adapter.question.isolation {
                QuestionIsolation::Flags => {}
                QuestionIsolation::EmptyHome(home) => prepared.use_empty_home(adapter, home, launch, question)?,
                QuestionIsolation::NoHooks(hooks) => {
                    prepared.env.extend(hooks.foreign_switches.iter().map(|name| ((*name).to_owned(), "false".into())));
                }
            }
        } else if matches!(question, CliQuestion::Diagnosis { .. }) {
            let file = directory.join("answer.json");
            prepared.env.push(("ZETA_BFT_DIAGNOSIS".to_owned(), file.clone().into()));
            prepared.answer_file = Some(file);
        }
        Ok(prepared)
    }

    /// The question's own directory, even if the CLI is started elsewhere.
    pub(super) fn directory(&self) -> &Path {
        &self.directories[0].0
    }

    /// Sets the command line, input, working directory and environment with which `cli` is asked.
    fn use_cli(
        &mut self,
        cli: Harness,
        launch: &LaunchSpec,
        question: &CliQuestion,
        directory: PathBuf,
    ) -> io::Result<()> {
        let adapter = cli.adapter();
        let user_dir = adapter.files.user_dir.path(&cli_home(), path_variable);
        let read_config = |name: &str| files::read_text(&user_dir.join(name), files::SMALL_FILE).unwrap_or_default();
        let command = question::build_command(cli, &self.argv, question, &directory, read_config);
        if let Some((name, text)) = command.file {
            fs::write(directory.join(name), text)?;
        }

        self.argv = command.argv;
        if let Some(text) = command.stdin.as_deref() {
            self.stdin = Some(crate::process::memory_file(text)?);
        }
        self.working_dir = match launch.checkout_dir() {
            Some(checkout) if adapter.question.changes_directory => Some(checkout),
            _ => Some(directory),
        };

        self.env.extend(launch.search_path.clone().map(|dirs| ("PATH".to_owned(), dirs)));
        // Disable the CLI's self-update, because an update during this run would bypass the wrapper's testing of new
        // versions.
        self.env.extend(preset::self_update_off_variable(cli).map(|(name, value)| (name.to_owned(), value.into())));
        Ok(())
    }

    /// Gives the CLI a temporary home directory.
    fn use_empty_home(
        &mut self,
        adapter: &CliAdapter,
        home: &EmptyHome,
        launch: &LaunchSpec,
        question: &CliQuestion,
    ) -> io::Result<()> {
        // The CLI stores the conversation there. Writing the question first shows whether the disk has space for that.
        let empty = ScratchDir::with_question_file(&env::temp_dir(), question)
            .or_else(|_| ScratchDir::new(&launch.scratch_parent))?;

        isolation::create_minimal_home(adapter, home, &empty.0)?;
        self.env.push((home.variable.to_owned(), empty.0.clone().into()));
        // After an API error, gemini writes the whole prompt to a report in the temporary directory.
        self.env.push(("TMPDIR".to_owned(), empty.0.clone().into()));
        self.directories.push(empty);
        Ok(())
    }
}

/// A private directory that is removed on drop.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new(parent: &Path) -> io::Result<Self> {
        let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let path = std::path::absolute(parent)?.join(format!("question-{number:x}"));
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    fn with_question_file(parent: &Path, question: &CliQuestion) -> io::Result<Self> {
        let scratch = Self::new(parent)?;
        files::create_fresh(&scratch.0.join(QUESTION_FILE), 0o600)?.write_all_at(question.to_json().as_bytes(), 0)?;
        Ok(scratch)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
