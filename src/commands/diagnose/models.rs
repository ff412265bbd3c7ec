//! Selects and asks the user's own models, without a committee.

use crate::commands::ask::block_on;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_harness::Harness;
use zeta_bft_harness::question::runs_without_tools;
use zeta_bft_host::runtime;
use zeta_bft_published::opinion::{ModelReply, Opinion};
use zeta_bft_wrapper::ModelClient;

/// How many models should answer if the user names none.
const DEFAULT_OPINIONS: usize = 2;
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
#[group(id = "models")]
pub(super) struct ModelSelection {
    /// Ask this CLI, from PATH.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = cli_parser())]
    cli: Vec<Harness>,
    /// The model that the CLI should use. Default: the CLI's own.
    #[arg(long, requires = "cli")]
    model: Option<String>,
    /// How long one answer may take. Default: 2m.
    #[arg(long, value_name = "DURATION", value_parser = parse_time_limit)]
    time_limit: Option<Duration>,
    /// Ask this command. It reads the file that `ZETA_BFT_QUESTION` names, and prints its answer.
    #[arg(last = true, conflicts_with_all = ["cli", "model"])]
    command: Vec<String>,
}

fn cli_parser() -> impl TypedValueParser<Value = Harness> {
    let names = PossibleValuesParser::new(Harness::ALL.iter().map(|cli| cli.name()));
    names.try_map(|name| Harness::from_name(&name).ok_or("no such preset"))
}

fn parse_time_limit(text: &str) -> Result<Duration, String> {
    let limit = zeta_bft_settings::duration::parse_argument(text).map_err(|error| error.to_string())?;
    if limit.as_secs() == 0 { Err("it must be at least 1s".to_owned()) } else { Ok(limit) }
}

impl ModelSelection {
    pub(super) fn time_limit(&self) -> Duration {
        self.time_limit.unwrap_or(DEFAULT_TIME_LIMIT)
    }

    /// The models that the user has named, if any.
    pub(super) fn named_models(&self) -> Result<Vec<ModelClient>, Failure> {
        if !self.command.is_empty() {
            return Ok(vec![installed_model(self.command.clone())?]);
        }
        if self.model.is_some() && self.cli.len() > 1 {
            return Err(Failure::new("--model applies to one CLI, but --cli names several"));
        }

        let model = self.model.as_ref().map(|model| format!("--model={model}"));
        let clis = Harness::ALL.iter().filter(|cli| self.cli.contains(cli));
        clis.map(|cli| installed_model([cli.program().to_owned()].into_iter().chain(model.clone()).collect())).collect()
    }

    /// Asks the named models, or else two CLIs from `PATH`. If one of those cannot answer, the next takes its place.
    pub(super) fn ask(&self, subject: &'static str, evidence: &str) -> Result<Vec<Opinion>, Failure> {
        let named = self.named_models()?;
        let mut missing = if named.is_empty() { DEFAULT_OPINIONS } else { named.len() };
        let candidates = if named.is_empty() { models_on_path()? } else { named };
        let mut models = candidates.into_iter();

        let limit = self.time_limit();
        let start_asking = |model: ModelClient| {
            complain!("Sending {} bytes of masked evidence to {}.", evidence.len(), model.name());
            let evidence = evidence.to_owned();
            tokio::spawn(async move { model.diagnose(subject, &evidence, limit).await })
        };

        until_interrupted(async {
            let mut opinions = Vec::new();
            while missing > 0 {
                let running: Vec<_> = models.by_ref().take(missing).map(start_asking).collect();
                missing = 0;
                for task in running {
                    let opinion = task.await?;
                    missing += usize::from(matches!(opinion.reply, ModelReply::Failed { .. }));
                    opinions.push(opinion);
                }
            }
            Ok(opinions)
        })
    }
}

/// Returns the model that `command` runs. Fails if its program is not installed.
fn installed_model(mut command: Vec<String>) -> Result<ModelClient, Failure> {
    if let Some(program) = command.first_mut() {
        // Make a relative path absolute, because a vendor's CLI is started in another directory.
        if program.contains('/') {
            *program = std::path::absolute(&program)?.display().to_string();
        }
        if which::which(&program).is_err() {
            return Err(Failure::new(format!("cannot run {program}: not found, or not executable")));
        }
    }
    Ok(ModelClient::from_command(command))
}

/// Finds the vendors' CLIs on `PATH` that can run without tools. Fails if there is none.
fn models_on_path() -> Result<Vec<ModelClient>, Failure> {
    let programs: Vec<_> =
        Harness::ALL.iter().filter(|cli| runs_without_tools(**cli)).map(|cli| cli.program()).collect();
    let found: Vec<_> =
        programs.iter().filter_map(|program| installed_model(vec![(*program).to_owned()]).ok()).collect();
    if found.is_empty() {
        return Err(Failure::new(format!("no model to ask: none of {} is on PATH", programs.join(", "))).hint(
            "run zeta-bft as the user who is logged in to the CLI, and use sudo only for journalctl. kiro and agy keep their \
             read tools, so they are asked only with --cli",
        ));
    }
    Ok(found)
}

/// Runs `work`, and drops it on Ctrl-C. The models run in their own process groups, which that signal does not reach.
pub(super) fn until_interrupted<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    block_on(async {
        let interrupted = runtime::stop_signal()?;
        tokio::select! {
            result = work => result,
            () = interrupted => Err(Failure::new("interrupted")),
        }
    })
}
