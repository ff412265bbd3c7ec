//! `zeta-bft posts memory`: lists, shows and reverts the versions of a persona's memory files.

use crate::board::time;
use crate::layout;
use crate::memory::history::{History, Version};
use std::io::{self, ErrorKind};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::output::{json_line, plain, print};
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

    let history = History::new(dir.clone());
    if let Some(number) = show {
        let version = history.version(number).map_err(failed)?;
        print(&if json { json_line(&version)? } else { contents(&version) })?;
        return Ok(ExitCode::SUCCESS);
    }

    if let Some(number) = revert {
        // Refuse to revert if no version exists, because reverting would then create the missing history directory as
        // root.
        let exists = history.numbers().map_err(failed)?.first().copied().ok_or(ErrorKind::NotFound.into());
        exists.and_then(|_| history.revert(number, clock::unix_ms())).map_err(failed)?;
    }

    let numbers = history.numbers().map_err(failed)?;
    let versions: Vec<_> = numbers.into_iter().filter_map(|number| history.version(number).ok()).collect();
    let bytes = |version: &Version| version.files.values().map(String::len).sum::<usize>();

    if json {
        let entry = |v: &Version| {
            let files: Vec<_> = v.files.keys().collect();
            serde_json::json!({ "number": v.number, "written_by": v.written_by, "instance": v.instance, "at_ms": v.at_ms, "files": files })
        };
        print(&json_line(&versions.iter().map(entry).collect::<Vec<_>>())?)?;
    } else if versions.is_empty() {
        print(&format!("{persona} has not written any memory yet\n"))?;
    } else {
        let row = |v: &Version| {
            let files = v.files.len().to_string();
            let bytes = bytes(v).to_string();
            [v.number.to_string(), time(v.at_ms), plain(&v.written_by), files, bytes]
        };
        let header = ["VERSION", "TIME", "WRITTEN BY", "FILES", "BYTES"].map(str::to_owned);
        let rows: Vec<_> = [header].into_iter().chain(versions.iter().map(row)).map(Vec::from).collect();
        print(&Terminal::stdout().table(&rows))?;
    }

    Ok(ExitCode::SUCCESS)
}

fn contents(version: &Version) -> String {
    let lines = version.files.iter().flat_map(|(path, text)| {
        [format!("==> {path} <==")].into_iter().chain(text.lines().map(|line| line.replace('\t', "    ")))
    });
    lines.map(|line| plain(&line) + "\n").collect()
}
