//! Checks whether the interpreter that a tick's program needs can start.

use crate::job::TickJob;
use crate::process::program::ProgramFile;
use crate::process::{CommandRunner, describe_silent_failure, probe};
use std::collections::BTreeSet;
use zeta_bft_harness::{Harness, ProcessEnd};

/// Interpreters that are known to answer `--version`, without a version suffix. No other program is run.
const RUNTIMES: &[&str] = &["bash", "bun", "deno", "node", "nodejs", "perl", "python", "ruby"];

/// Looks for an interpreter that the job needs and that is missing or does not start. Returns an error line about it.
pub(super) async fn find_broken(job: &TickJob, runner: &CommandRunner<'_>) -> Option<String> {
    let program = ProgramFile::find(job.argv.first()?, runner.working_dir).await?;
    if let Some(name) = program.interpreter()
        && ProgramFile::find(name, runner.working_dir).await.is_none()
    {
        return Some(format!("the interpreter {name} of {} was not found", program.path.display()));
    }

    for name in needed_runtimes(job, runner, &program).await {
        if let Some(line) = probe_start_error(&name, runner).await {
            return Some(line);
        }
    }
    None
}

/// Lists the [`RUNTIMES`] that the job's command or shell script names, or that run a CLI which is named there.
async fn needed_runtimes(job: &TickJob, runner: &CommandRunner<'_>, program: &ProgramFile) -> BTreeSet<String> {
    let mut names: BTreeSet<_> = job.argv.iter().cloned().chain(program.shell_commands().flatten()).collect();
    names.extend(program.interpreter().map(str::to_owned));

    for name in names.clone() {
        if Harness::from_command(std::slice::from_ref(&name)).is_some()
            && let Some(cli) = ProgramFile::find(&name, runner.working_dir).await
        {
            names.extend(cli.interpreter().map(str::to_owned));
        }
    }

    names.retain(|path| {
        let name = path.rsplit('/').next().unwrap_or(path);
        RUNTIMES.contains(&name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
    });
    names
}

/// Runs the interpreter `interpreter` with `--version`, and returns an error line if that shows it to be broken.
async fn probe_start_error(interpreter: &str, runner: &CommandRunner<'_>) -> Option<String> {
    let path = ProgramFile::find(interpreter, runner.working_dir).await?.path.display().to_string();
    let run = runner.run_check(&[path.clone(), "--version".to_owned()], probe::TIME_LIMIT).await?;

    let error = match (run.ended, run.error_line()) {
        (ProcessEnd::TimedOut | ProcessEnd::OutOfMemory { .. }, _) => return None,
        (ProcessEnd::Exited(0), _) if run.capture.stdout().total() + run.capture.stderr().total() > 0 => return None,
        (ProcessEnd::Exited(0), _) => "it prints no version".to_owned(),
        (ended, line) => line.unwrap_or_else(|| describe_silent_failure(ended, probe::TIME_LIMIT)),
    };
    Some(format!("the interpreter {path} does not start: {error}"))
}
