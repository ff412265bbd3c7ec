//! Puts one question to a model, through a vendor's CLI or a custom command.

use super::preflight;
use super::prepared::{LaunchSpec, PreparedQuestion};
use crate::WrapperConfig;
use crate::process::{CommandRun, CommandRunner, RunPurpose, TimeLimits, own_secrets};
use crate::run::session::SessionCleanup;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::question::{self, CliQuestion};
use zeta_bft_harness::{Classifier, Harness, ProcessEnd, TokenUsage};
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_host::{clock, files};
use zeta_bft_published::opinion::{MAX_ANSWER, ModelReply, Opinion};
use zeta_bft_untrusted as untrusted;

/// How long a CLI may take to exit after its answer.
const EXIT_GRACE: Duration = Duration::from_secs(3);
/// Each command that prepares a question may take one part in this many of its time limit.
const PREFLIGHT_TIME_DIVISOR: u32 = 4;
/// An error line that has this many bytes in a row in common with the evidence is taken to quote it.
const MIN_QUOTE_BYTES: usize = 32;

/// A way to reach one model.
#[derive(Clone, Debug)]
pub struct ModelClient {
    name: PersonaId,
    vendor: String,
    launch: LaunchSpec,
    manager: ServiceManager,
}

/// The result of asking a model one question.
pub(super) struct QuestionAttempt {
    /// The model's unchecked answer, or why there is none. Both are untrusted.
    pub(super) answer: Result<String, String>,
    pub(super) usage: Option<TokenUsage>,
}

impl ModelClient {
    /// A model that this process's user asks without a committee. `command` is a vendor's CLI or a custom command.
    pub fn from_command(command: Vec<String>) -> Self {
        let cli = Harness::from_command(&command);
        let name =
            PersonaId::new(cli.map_or("command", Harness::name)).expect("a preset's name is a valid persona name");
        let vendor = cli.map_or("custom", Harness::vendor).to_owned();
        let launch =
            LaunchSpec { cli, command, working_dir: None, scratch_parent: std::env::temp_dir(), search_path: None };
        Self { name, vendor, launch, manager: ServiceManager::Up }
    }

    /// The model of the wrapper's persona, or why it cannot be asked.
    pub(super) fn for_persona(wrapper: &WrapperConfig) -> Result<Self, String> {
        let WrapperConfig { persona, paths, settings, .. } = wrapper;
        let cli = settings.cli();

        // Refuse a script that `zeta-bft adopt` generated, because it would ignore the question and run a second tick.
        let is_adopted = |word: &String| Path::new(word).starts_with(paths.config().join("adopted"));
        if cli.is_none() && settings.command.iter().any(is_adopted) {
            return Err(format!("cannot ask the model: {persona} runs an adopted script; set its `harness`"));
        }

        // Drop any launcher or script before the vendor's CLI, because it would run the CLI with the tick's prompt and
        // permissions instead of the question's.
        let is_program = |word: &str| match cli {
            Some(cli) if !settings.work.ends_with_prompt => {
                Path::new(word).ends_with(cli.program()) && !word.contains([' ', '='])
            }
            _ => true,
        };
        let launch = LaunchSpec {
            cli,
            command: settings.command.iter().skip_while(|word| !is_program(word)).cloned().collect(),
            working_dir: settings.working_dir.clone(),
            scratch_parent: paths.wrapper_socket(persona).with_file_name(""),
            search_path: None,
        };
        Ok(Self {
            name: persona.clone(),
            vendor: settings.vendor.to_string(),
            launch,
            manager: ServiceManager::for_paths(paths),
        })
    }

    pub fn name(&self) -> &PersonaId {
        &self.name
    }

    /// Asks which cause `evidence` shows, and checks the answer. Dropping the future kills the model's processes.
    pub async fn diagnose(&self, subject: &str, evidence: &str, limit: Duration) -> Opinion {
        let question = CliQuestion::Diagnosis { subject: subject.to_owned(), evidence: evidence.to_owned() };
        let (_running, stopped) = watch::channel(false);

        let reply = match self.ask(&question, limit, &stopped).await.answer {
            Ok(answer) => ModelReply::from_answer(&answer, evidence),
            Err(why) => ModelReply::Failed { why: untrusted::safe_line(&why) },
        };
        Opinion { persona: self.name.to_string(), vendor: self.vendor.clone(), reply }
    }

    /// Puts the question to the model, and returns its answer or error with secrets masked.
    pub(super) async fn ask(
        &self,
        question: &CliQuestion,
        limit: Duration,
        stopped: &watch::Receiver<bool>,
    ) -> QuestionAttempt {
        let (prepared, run) = match self.run_command(question, limit, stopped).await {
            Ok(ran) => ran,
            Err(why) => return QuestionAttempt { answer: Err(why), usage: None },
        };

        // Pass a dummy date. The classifier needs it only for a quota's reset time, which is not used here.
        let report =
            self.classifier(&prepared).classify(&run.capture, run.ended, run.duration, &jiff::ZonedDateTime::default());
        let has_succeeded =
            run.ended == ProcessEnd::Exited(0) || (self.launch.cli.is_some() && run.capture.is_finished());
        if has_succeeded
            && let Some(answer) = read_answer_file(&prepared).or_else(|| question::extract_answer(&run.capture))
        {
            // The runner has not masked an answer that comes from a file, or from the end of plain output.
            let answer = own_secrets::collect(&[]).mask_known_values(&answer);
            return QuestionAttempt { answer: Ok(answer), usage: report.usage };
        }

        // The error must not quote the evidence, because it is shown to users who may not read that.
        let quotes_evidence = |line: &str| question.evidence().is_some_and(|evidence| has_quote_from(line, evidence));
        let error = match (run.spawn_error, report.error_line) {
            (Some(spawn_error), _) => Some(spawn_error),
            (None, Some(line)) if quotes_evidence(&line) => Some(format!(
                "{}; its error is withheld, because it quotes the evidence",
                describe_end(run.ended, limit)
            )),
            (None, line) => line,
        };
        let error = error.map(|line| own_secrets::mask(&line, &[]));
        QuestionAttempt { answer: Err(describe_failure(run.ended, error, limit)), usage: report.usage }
    }

    /// Checks the CLI, prepares the question's files, runs the command, and removes the session that it has left.
    async fn run_command(
        &self,
        question: &CliQuestion,
        limit: Duration,
        stopped: &watch::Receiver<bool>,
    ) -> Result<(PreparedQuestion, CommandRun), String> {
        let deadline = clock::now() + limit;
        let launch = preflight::check(self.launch.clone(), limit / PREFLIGHT_TIME_DIVISOR).await?;
        let asked = question.clone();
        let prepared = tokio::task::spawn_blocking(move || PreparedQuestion::new(&launch, &asked)).await;
        let prepared = prepared.unwrap_or_else(|error| Err(error.into()));
        let mut prepared = prepared.map_err(|error| format!("cannot write the question's temporary files: {error}"))?;

        let stdin = prepared.stdin.take().map_or_else(Stdio::null, Stdio::from);
        let working_dir = prepared.working_dir.as_deref();
        let runner = CommandRunner {
            persona: &self.name,
            working_dir,
            under_repair: question.subject(),
            env: &prepared.env,
            manager: self.manager,
            stopped,
        };
        let total = deadline.saturating_since(clock::now());
        let limits = TimeLimits { total, after_success: self.launch.cli.is_some().then_some(EXIT_GRACE) };
        let capture = self.classifier(&prepared).capture();

        let session = self.launch.cli.map(SessionCleanup::begin);
        let run = runner.run_command(RunPurpose::Question { stdin }, &prepared.argv, limits, capture).await;
        if let Some(session) = session {
            session
                .remove_files(run.as_ref().and_then(|run| run.capture.session_id()), Some(prepared.directory()))
                .await;
        }
        Ok((prepared, run.ok_or("the wrapper is stopping")?))
    }

    fn classifier(&self, prepared: &PreparedQuestion) -> Classifier<'static> {
        Classifier::new(self.launch.cli, &prepared.argv, &self.vendor, &[])
    }
}

/// The answer that a custom command wrote to `ZETA_BFT_DIAGNOSIS`.
fn read_answer_file(prepared: &PreparedQuestion) -> Option<String> {
    let text = files::read_text(prepared.answer_file.as_ref()?, MAX_ANSWER as u64).ok()?;
    let answer = question::strip_code_fence(&text).to_owned();
    if answer.is_empty() { None } else { Some(answer) }
}

/// Whether `line` has [`MIN_QUOTE_BYTES`] bytes in a row in common with `evidence`.
fn has_quote_from(line: &str, evidence: &str) -> bool {
    (0..line.len()).filter_map(|start| line.get(start..start + MIN_QUOTE_BYTES)).any(|part| evidence.contains(part))
}

/// Says why the model gave no answer: that it timed out, or else the command's `error` or how it ended.
fn describe_failure(ended: ProcessEnd, error: Option<String>, limit: Duration) -> String {
    let end = describe_end(ended, limit);
    if ended == ProcessEnd::TimedOut { end } else { format!("the command failed: {}", error.unwrap_or(end)) }
}

fn describe_end(ended: ProcessEnd, limit: Duration) -> String {
    match ended {
        ProcessEnd::TimedOut => format!("no answer within {} s", limit.as_secs()),
        ProcessEnd::Exited(0) | ProcessEnd::NotStarted => "it did not finish its answer".to_owned(),
        ProcessEnd::Exited(status) => format!("exit status {status}"),
        ProcessEnd::Signalled(_) | ProcessEnd::OutOfMemory { .. } => {
            crate::process::describe_silent_failure(ended, limit)
        }
    }
}
