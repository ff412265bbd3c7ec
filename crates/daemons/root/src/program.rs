//! The `zeta-bft-root` program. Its commands are `hand`, which runs the executor, and `rung`, which runs one repair
//! step.

use crate::executor::{self, Executor};
use crate::policy::{self, CompiledPolicy, PolicyStore, RootPolicy};
use crate::step::runbook::RunbookTask;
use crate::step::{self, RungError};
use sd_notify::NotifyState;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::service_manager::{self, feed_watchdog, notify};
use zeta_bft_host::systemd::SystemdClient;
use zeta_bft_host::users::{Users, WARDEN};
use zeta_bft_host::{files, log, runtime};
use zeta_bft_policy::steps::PersonaStep;

const USAGE: &str = "\
Carries out zeta-bft's repairs as root. Its systemd units start it.

Usage: zeta-bft-root hand
       zeta-bft-root rung [--persona-only] INSTANCE
";

/// Why a command failed, and what to do about it.
#[derive(Debug)]
pub(crate) struct RootFailure {
    pub(crate) message: String,
    hint: Option<&'static str>,
}

impl RootFailure {
    fn new(message: impl ToString, hint: &'static str) -> Self {
        Self { message: message.to_string(), hint: Some(hint) }
    }

    /// Prints the failure and its hint, and returns the exit code.
    fn report(self) -> ExitCode {
        let hint = self.hint.map(|hint| format!("\n  hint: {hint}")).unwrap_or_default();
        let text = format!("error: {}{hint}", self.message);
        log::flush();
        if !log::report_fatal(&text) {
            let _ = writeln!(io::stderr(), "{text}");
        }
        ExitCode::FAILURE
    }
}

impl<E: std::fmt::Display> From<E> for RootFailure {
    fn from(error: E) -> Self {
        Self { message: error.to_string(), hint: None }
    }
}

/// Parses the command line and runs the subcommand. `ZETA_BFT_DIR`, `ZETA_BFT_LOG_FORMAT` and `RUST_LOG` have the same
/// effect as in `zeta-bft`.
pub fn main(version: &str) -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    let paths = std::env::var_os("ZETA_BFT_DIR").map_or_else(Paths::system, |dir| Paths::below(dir.as_ref()));
    let store = PolicyStore::new(paths, compile_policy);
    log::select_format(match std::env::var("ZETA_BFT_LOG_FORMAT").as_deref() {
        Ok("json") => log::LogStyle::Json,
        Ok("text") => log::LogStyle::Text,
        _ => log::LogStyle::Auto,
    });

    let result = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["hand"] => {
            start_log();
            run_executor(&store)
        }
        ["rung", "--persona-only", instance] => run_step(&store, instance, true),
        ["rung", instance] => run_step(&store, instance, false),
        ["--version" | "-V"] => writeln!(io::stdout(), "zeta-bft-root {version}").map_err(RootFailure::from),
        ["--help" | "-h"] => write!(io::stdout(), "{USAGE}").map_err(RootFailure::from),
        _ => {
            let _ = write!(io::stderr(), "{USAGE}");
            return ExitCode::from(2);
        }
    };

    let code = match result.map_err(RootFailure::report) {
        Ok(()) => ExitCode::SUCCESS,
        Err(code) if service_manager::is_awaiting_readiness() => runtime::wait_before_retry(code).unwrap_or(code),
        Err(code) => code,
    };
    service_manager::clear_status();
    log::flush();
    code
}

fn start_log() {
    let filter = log_filter_from_env().unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    if log::is_structured() {
        return log::start_structured(filter, None, || log::StderrWriter);
    }
    let text =
        tracing_subscriber::fmt::layer().with_writer(|| log::StderrWriter).with_ansi(false).log_internal_errors(false);
    let _ = tracing_subscriber::registry().with(filter).with(text).try_init();
}

/// Parses `RUST_LOG`. Returns `None` if it is unset, empty or invalid.
fn log_filter_from_env() -> Option<Targets> {
    std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty())?.parse().ok()
}

/// The path of `zeta-bft`, which is installed in the same directory as this program.
fn main_program_path() -> io::Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("zeta-bft"))
}

/// Runs `zeta-bft save-config` and returns its standard output. Anything on standard error is a failure.
fn run_save_config(paths: &Paths, flags: &[&str]) -> io::Result<Vec<u8>> {
    let mut command = Command::new(main_program_path()?);
    command.arg("save-config").args(flags).env_clear().envs(paths.dir().map(|dir| ("ZETA_BFT_DIR", dir)));
    let output = command.stdin(Stdio::null()).output();
    let command_error =
        |why: String| io::Error::other(format!("{} save-config: {why}", command.get_program().display()));
    let output = output.map_err(|error| command_error(error.to_string()))?;
    match String::from_utf8_lossy(&output.stderr).trim() {
        "" if output.status.success() => Ok(output.stdout),
        "" => Err(command_error(output.status.to_string())),
        error => Err(command_error(error.to_owned())),
    }
}

fn compile_policy(paths: &Paths) -> io::Result<CompiledPolicy> {
    Ok(serde_json::from_slice(&run_save_config(paths, &["--print-policy"])?)?)
}

fn save_policy(paths: &Paths) -> io::Result<()> {
    run_save_config(paths, &[]).map(drop)
}

/// Extracts the policy from the result of compiling it. Fails if the compiler failed or the configuration is invalid.
fn require_policy(compiled: io::Result<CompiledPolicy>) -> Result<RootPolicy, RootFailure> {
    let compiled = compiled.map_err(|error| format!("cannot compile the policy: {error}"))?;
    compiled.policy.map_err(|why| RootFailure::new(why, "run `zeta-bft check-config`"))
}

/// Runs the executor until SIGTERM or SIGINT. It saves the policy whenever the saved one is stale.
fn run_executor(store: &PolicyStore) -> Result<(), RootFailure> {
    if ServiceManager::for_paths(&store.paths) == ServiceManager::Up {
        let message = "the executor only runs under systemd, without --dir";
        return Err(RootFailure::new(message, "`zeta-bft up` carries out repairs itself"));
    }

    let executor = Executor::new(require_policy(store.recompile())?, store.clone(), SystemdClient::default());
    let warden = Users::OfThisMachine.find(WARDEN);
    let warden =
        warden.ok_or_else(|| RootFailure::new(format!("user {WARDEN} does not exist"), "run systemd-sysusers"))?;

    runtime::block_on(async {
        let shutdown = runtime::stop_signal()?;
        let listener = executor::take_activation_socket()?;
        notify(&[NotifyState::Ready]);
        tokio::select! {
            ended = executor.run(listener, warden.uid, shutdown) => ended?,
            never = policy::keep_saving(store.paths.clone(), policy::is_saved, save_policy) => match never {},
            never = feed_watchdog() => match never {},
        }
        notify(&[NotifyState::Stopping]);
        Ok(())
    })?
}

/// Runs one repair step, prints its output and saves the output for the receipt. With `persona_only`, a step that does
/// not run as a persona is refused.
pub(crate) fn run_step(store: &PolicyStore, instance: &str, persona_only: bool) -> Result<(), RootFailure> {
    if instance.contains('/') || ["", ".", ".."].contains(&instance) {
        return Err(RungError::Unknown(instance.into()).into());
    }
    // Remove the previous output first, so that the receipt cannot quote it if anything below fails.
    let output_file = store.paths.rung_output(instance);
    warn_on_error("cannot remove the previous output", &output_file, files::remove(&output_file));

    let policy = require_policy(store.recompile())?;
    let task = RunbookTask::find(&policy, instance);
    let is_persona_step = task.as_ref().is_some_and(|task| task.runbook.as_persona)
        || step::find_step_by_instance(&policy, instance)
            .is_some_and(|(_, step)| PersonaStep::from_action(&step.action).is_some());
    if persona_only && !is_persona_step {
        return Err(format!("the step of the unit instance `{instance}` does not run as a persona").into());
    }

    let result = match task {
        Some(task) => runtime::block_on(task.carry_out(&store.paths))?,
        None => match runtime::block_on(step::carry_out(&policy, &store.paths, &main_program_path()?, instance))? {
            Err(unknown @ RungError::Unknown(_)) => return Err(unknown.into()),
            result => result.map_err(|error| error.to_string()),
        },
    };

    let has_succeeded = result.is_ok();
    let (Ok(mut output) | Err(mut output)) = result;
    if is_persona_step {
        // Remove control characters, because the persona controls this text and it goes into the log and the receipt.
        output.retain(|c| c == '\n' || c == '\t' || !c.is_control());
    }
    let _ = write!(io::stdout(), "{output}").and_then(|()| io::stdout().flush());
    // Only root may read the file, because the text is not masked until it reaches the warden.
    let saved = files::replace_with_parents(&output_file, output.as_bytes(), 0o600);
    warn_on_error("the step ran, but its output cannot be saved", &output_file, saved);

    if has_succeeded { Ok(()) } else { Err(output.into()) }
}

/// Prints any error in `result` as a warning, because a step must not fail just because its output cannot be saved, for
/// example when `/run` is full.
fn warn_on_error(message: &str, file: &Path, result: io::Result<()>) {
    if let Err(error) = result {
        let _ = writeln!(io::stderr(), "warning: {message}: {}: {error}", file.display());
    }
}
