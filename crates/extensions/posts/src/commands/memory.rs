//! `zeta-bft posts memory`: lists, shows and reverts the versions of a persona's memory files.

use crate::board::format_time;
use crate::layout;
use crate::memory::history::{MemoryHistory, MemoryVersion};
use std::io::{self, ErrorKind};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::output::{json_line, print, replace_controls};
use zeta_bft_cli::terminal::Terminal;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

/// With `show`, prints that version of the persona's memory. Otherwise reverts to version `revert`, if given, and lists
/// all versions.
pub fn run(
    paths: &Paths,
    persona: &str,
    show: Option<u64>,
    revert: Option<u64>,
    json: bool,
) -> Result<ExitCode, Failure> {
    let dir = layout::memory_dir(paths, persona);
    let unusable = |error| Failure::new(format!("cannot use {}: {error}", dir.display()));
    let failed = |error: io::Error| match (error.kind(), show.or(revert)) {
        (ErrorKind::NotFound, Some(number)) => Failure::new(format!("the memory of {persona} has no version {number}"))
            .hint(format!("`zeta-bft posts memory {persona}` lists the versions")),
        (ErrorKind::PermissionDenied, _) => unusable(error).hint("run it as root"),
        _ => unusable(error),
    };

    let history = MemoryHistory::new(dir.clone());
    if let Some(number) = show {
        let version = history.read_version(number).map_err(failed)?;
        print(&if json { json_line(&version)? } else { render_files(&version) })?;
        return Ok(ExitCode::SUCCESS);
    }

    if let Some(number) = revert {
        // Refuse to revert if no version exists, because reverting would then create the missing history directory as
        // root.
        if history.version_numbers().map_err(failed)?.is_empty() {
            return Err(failed(ErrorKind::NotFound.into()));
        }
        history.revert(number, clock::unix_ms()).map_err(failed)?;
    }

    let numbers = history.version_numbers().map_err(failed)?;
    let versions: Vec<_> = numbers.into_iter().filter_map(|number| history.read_version(number).ok()).collect();
    let bytes = |version: &MemoryVersion| version.files.values().map(String::len).sum::<usize>();

    if json {
        let entry = |version: &MemoryVersion| {
            let files: Vec<_> = version.files.keys().collect();
            serde_json::json!({
                "number": version.number,
                "written_by": version.written_by,
                "instance": version.instance,
                "at_ms": version.at_ms,
                "files": files,
            })
        };
        print(&json_line(&versions.iter().map(entry).collect::<Vec<_>>())?)?;
    } else if versions.is_empty() {
        print(&format!("{persona} has not written any memory yet\n"))?;
    } else {
        let row = |version: &MemoryVersion| {
            let files = version.files.len().to_string();
            let bytes = bytes(version).to_string();
            [
                version.number.to_string(),
                format_time(version.at_ms),
                replace_controls(&version.written_by),
                files,
                bytes,
            ]
        };
        let header = ["VERSION", "TIME", "WRITTEN BY", "FILES", "BYTES"].map(str::to_owned);
        let rows: Vec<_> = [header].into_iter().chain(versions.iter().map(row)).map(Vec::from).collect();
        print(&Terminal::stdout().table(&rows))?;
    }

    Ok(ExitCode::SUCCESS)
}

/// The text of all files of `version`, each under a header with its path.
fn render_files(version: &MemoryVersion) -> String {
    let lines = version.files.iter().flat_map(|(path, text)| {
        [format!("==> {path} <==")].into_iter().chain(text.lines().map(|line| line.replace('\t', "    ")))
    });
    lines.map(|line| replace_controls(&line) + "\n").collect()
}
