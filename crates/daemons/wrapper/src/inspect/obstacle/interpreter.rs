//! Checks whether the interpreter that a tick's program needs can start.

use crate::job::Job;
use crate::process::program::Program;
use crate::process::{Runner, describe_silent_failure, probe};
use std::collections::BTreeSet;
use zeta_bft_harness::{Ended, Harness};

/// Interpreters that are known to answer `--version`, without a version suffix. No other program is run.
const RUNTIMES: &[&str] = &["bash", "bun", "deno", "node", "nodejs", "perl", "python", "ruby"];

/// An error line that names the interpreter, if one is missing or does not start.
pub(super) async fn find_broken(job: &Job, runner: &Runner<'_>) -> Option<String> {
    let program = Program::find(job.argv.first()?, runner.working_dir).await?;
    if let Some(name) = program.interpreter()
        && Program::find(name, runner.working_dir).await.is_none()
    {
        return Some(format!("the interpreter {name} of {} was not found", program.path.display()));
    }

    for name in runtimes(job, runner, &program).await {
        if let Some(line) = try_to_start(&name, runner).await {
            return Some(line);
        }
    }
    None
}

/// The known interpreters that the command or its shell script names, and those of the CLIs that they name.
async fn runtimes(job: &Job, runner: &Runner<'_>, program: &Program) -> BTreeSet<String> {
    let mut names: BTreeSet<_> = job.argv.iter().cloned().chain(program.shell_commands().flatten()).collect();
    names.extend(program.interpreter().map(str::to_owned));

    for name in names.clone() {
        if Harness::of_command(std::slice::from_ref(&name)).is_some()
            && let Some(cli) = Program::find(&name, runner.working_dir).await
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

async fn try_to_start(name: &str, runner: &Runner<'_>) -> Option<String> {
    let path = Program::find(name, runner.working_dir).await?.path.display().to_string();
    let run = runner.run(&[path.clone(), "--version".to_owned()], probe::LIMIT).await?;

    let error = match (run.ended, run.error_line()) {
        (Ended::TimedOut | Ended::OutOfMemory { .. }, _) => return None,
        (Ended::Exited(0), _) if run.capture.stdout().total() + run.capture.stderr().total() > 0 => return None,
        (Ended::Exited(0), _) => "it prints no version".to_owned(),
        (ended, line) => line.unwrap_or_else(|| describe_silent_failure(ended, probe::LIMIT)),
    };
    Some(format!("the interpreter {path} does not start: {error}"))
}
