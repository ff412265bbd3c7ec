//! Checks, before a question, that the CLI will start outside the persona's checkout and has the safety flags.

use super::isolation;
use super::prepared::LaunchSpec;
use crate::process::program::ProgramFile;
use crate::process::whole_output;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_harness::{Harness, question};

/// Returns `launch` with the program and the search path that its ticks use, or why the CLI must not be asked. `limit`
/// applies to each of the two commands that this may run.
pub(super) async fn check(mut launch: LaunchSpec, limit: Duration) -> Result<LaunchSpec, String> {
    let Some(cli) = launch.cli else { return Ok(launch) };
    let adapter = cli.adapter();
    if isolation::has_hooks(adapter) {
        return Err(format!("not asked: {} would pass the question to the hooks in its settings", cli.name()));
    }

    let checkout = launch.checkout_dir();
    let mut program = PathBuf::from(launch.command.first().map_or(cli.program(), String::as_str));
    let has_directory = program.components().count() > 1;
    if has_directory && let Some(dir) = &checkout {
        program = dir.join(program);
    }

    let help = question::help_command(cli, &program.to_string_lossy());
    let help = whole_output::read_stdout(&help, checkout.as_deref(), limit).await.unwrap_or_default();
    if let Some(flag) = question::missing_safety_flag(cli, &help) {
        return Err(missing_flag_error(cli, flag));
    }

    if !adapter.question.changes_directory {
        launch.search_path = bypass_shims(&mut program, checkout.as_deref(), limit).await;
    }
    launch.command.splice(..launch.command.len().min(1), [program.to_string_lossy().into_owned()]);
    Ok(launch)
}

fn missing_flag_error(cli: Harness, flag: &str) -> String {
    format!("not asked: this version of {} has no `{flag}`, which keeps a question from using tools", cli.name())
}

/// Asks mise for the checkout's tools, if `program` or its interpreter is one of mise's shims. A shim selects its tool
/// by the working directory. Returns a `PATH` with those tools first, and replaces `program` if it is the shim.
async fn bypass_shims(program: &mut PathBuf, checkout: Option<&Path>, limit: Duration) -> Option<OsString> {
    let found = ProgramFile::find(program.to_str()?, checkout).await?;
    let own_shim = resolve_mise_shim(&found);
    let mise = match &own_shim {
        Some(mise) => mise.clone(),
        None => resolve_mise_shim(&ProgramFile::find(found.interpreter()?, checkout).await?)?,
    };

    let listed =
        whole_output::read_stdout(&[mise.to_str()?.to_owned(), "bin-paths".to_owned()], checkout, limit).await?;
    let tools: Vec<_> = listed.lines().map(PathBuf::from).filter(|dir| dir.is_absolute()).collect();
    if own_shim.is_some() {
        let name = found.path.file_name()?;
        *program = tools.iter().map(|dir| dir.join(name)).find(|path| path.is_file())?;
    }

    let inherited_path = std::env::var_os("PATH").unwrap_or_default();
    std::env::join_paths(tools.into_iter().chain(std::env::split_paths(&inherited_path))).ok()
}

/// The path of mise, if `program` is one of its shims. A shim is a symbolic link to mise itself.
fn resolve_mise_shim(program: &ProgramFile) -> Option<PathBuf> {
    program.path.canonicalize().ok().filter(|real| real.ends_with("mise"))
}
