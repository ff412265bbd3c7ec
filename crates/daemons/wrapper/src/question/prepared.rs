//! A question's command line, environment and private files.

use crate::cli_home;
use rustix::fs::{MemfdFlags, memfd_create};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};
use zeta_bft_harness::question::{self, Question};
use zeta_bft_harness::{Harness, preset};
use zeta_bft_host::files;

const QUESTION_FILE: &str = "question.json";
/// The files in the home directory that Gemini CLI needs to log in.
const GEMINI_LOGIN: [&str; 6] = [
    ".env",
    ".gemini/.env",
    ".gemini/settings.json",
    ".gemini/oauth_creds.json",
    ".gemini/google_accounts.json",
    ".gemini/gemini-credentials.json",
];

/// How a model is started, whatever the question.
#[derive(Clone, Debug)]
pub(super) struct Launch {
    pub(super) cli: Option<Harness>,
    /// A custom command, or the command line of `cli` from which the program and the choice of model are taken.
    pub(super) command: Vec<String>,
    pub(super) working_dir: Option<PathBuf>,
    /// The parent of each question's private directory.
    pub(super) scratch: PathBuf,
}

/// The command that asks the model. Dropping it removes its files.
pub(super) struct Prepared {
    pub(super) argv: Vec<String>,
    pub(super) working_dir: Option<PathBuf>,
    pub(super) env: Vec<(String, std::ffi::OsString)>,
    pub(super) stdin: Option<fs::File>,
    /// Where a custom command may write a diagnosis instead of printing it.
    pub(super) answer_file: Option<PathBuf>,
    directories: Vec<Scratch>,
}

impl Prepared {
    pub(super) fn new(launch: &Launch, question: &Question) -> io::Result<Self> {
        // The runtime directory works even if the disk is full, but has space for only a few documents.
        let scratch =
            Scratch::holding(&launch.scratch, question).or_else(|_| Scratch::holding(&env::temp_dir(), question))?;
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
            prepared.use_cli(cli, question, directory)?;
            if cli == Harness::Gemini {
                prepared.hide_gemini_memory(launch, question)?;
            }
        } else if matches!(question, Question::Diagnosis { .. }) {
            let file = directory.join("answer.json");
            prepared.env.push(("ZETA_BFT_DIAGNOSIS".to_owned(), file.clone().into()));
            prepared.answer_file = Some(file);
        }
        Ok(prepared)
    }

    fn use_cli(&mut self, cli: Harness, question: &Question, directory: PathBuf) -> io::Result<()> {
        let codex_home = env::var_os("CODEX_HOME").map_or_else(|| cli_home().join(".codex"), PathBuf::from);
        let read_config = |name: &str| files::read_text(&codex_home.join(name), files::SMALL_FILE).unwrap_or_default();
        let command = question::command(cli, &self.argv, question, read_config);
        if let Some((name, text)) = command.file {
            fs::write(directory.join(name), text)?;
        }

        self.argv = command.argv;
        self.stdin = command.stdin.as_deref().map(in_memory).transpose()?;
        self.working_dir = Some(directory);
        // Disable the CLI's self-update, because an update during this run would bypass the wrapper's testing of new
        // versions.
        self.env.extend(preset::update_switch(cli).map(|(name, value)| (name.to_owned(), value.into())));
        Ok(())
    }

    /// Gives Gemini CLI a temporary home directory with only its login files, because it always loads the memory stored
    /// in its home.
    fn hide_gemini_memory(&mut self, launch: &Launch, question: &Question) -> io::Result<()> {
        let real = env::var_os("GEMINI_CLI_HOME").map_or_else(cli_home, PathBuf::from);
        // It stores the conversation there. Writing the question first shows whether the disk has space for that.
        let empty = Scratch::holding(&env::temp_dir(), question).or_else(|_| Scratch::new(&launch.scratch))?;

        fs::create_dir(empty.0.join(".gemini"))?;
        for name in GEMINI_LOGIN.into_iter().filter(|name| real.join(name).exists()) {
            symlink(real.join(name), empty.0.join(name))?;
        }
        self.env.push(("GEMINI_CLI_HOME".to_owned(), empty.0.clone().into()));
        // After an API error, it writes the whole prompt to a report in the temporary directory.
        self.env.push(("TMPDIR".to_owned(), empty.0.clone().into()));
        self.directories.push(empty);
        Ok(())
    }
}

/// A file without a name, which takes no space on any file system.
fn in_memory(text: &str) -> io::Result<fs::File> {
    let file = fs::File::from(memfd_create("prompt", MemfdFlags::CLOEXEC)?);
    file.write_all_at(text.as_bytes(), 0)?;
    Ok(file)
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

    fn holding(parent: &Path, question: &Question) -> io::Result<Self> {
        let scratch = Self::new(parent)?;
        files::make_anew(&scratch.0.join(QUESTION_FILE), 0o600)?.write_all_at(question.to_json().as_bytes(), 0)?;
        Ok(scratch)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
