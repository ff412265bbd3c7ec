//! Reports a journal whose file is gone, and says how to get one back.

use super::{Problem, Severity};
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use zeta_bft_causes::Cause;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_settings::manual;

/// Reports that `open_file`, the file to which this process appends, is no longer the one at the journal's path.
///
/// The records can still be read through `/proc` until the process exits.
pub fn lost_file_problem(paths: &Paths, open_file: &File) -> Option<Problem> {
    let path = paths.journal();
    let open_metadata = open_file.metadata().ok()?;
    let is_lost = match path.metadata() {
        Ok(on_disk) => (on_disk.dev(), on_disk.ino()) != (open_metadata.dev(), open_metadata.ino()),
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    };
    if !is_lost {
        return None;
    }

    let source = format!("/proc/{}/fd/{}", std::process::id(), open_file.as_raw_fd());
    let directory = path.parent()?.display();
    let path = path.display();
    let save = |owner: &str| {
        format!("install -d{owner} -m 700 {directory} && install --backup=numbered{owner} -m 600 {source} {path}")
    };
    let next_step = match ServiceManager::for_paths(paths) {
        ServiceManager::Up => format!("Do not stop `zeta-bft up` yet. Run `{}`, then restart it.", save("")),
        ServiceManager::Systemd => format!(
            "Do not stop the warden yet. To save its open copy, run `{} && systemctl try-restart zeta-bft-warden \
             'zeta-bft-agent@*'`.",
            save(" -o zeta-bft-warden -g zeta-bft-warden")
        ),
    };

    let text = format!(
        "the journal {path} was deleted or replaced; the repair history, budgets and holds are lost when the warden exits"
    );
    Some(Problem::new(Cause::JournalLost, Severity::Error, text, next_step))
}

/// The next step if the warden cannot start because it has no journal.
pub fn missing_journal_advice(paths: &Paths) -> String {
    const RESETS: &str = "Without one, start a new journal, which resets budgets, holds and quarantines";
    let restore = format!("Restore the journal from a backup; see {}.", manual::page_path("recovery.md"));
    let old = format!("{}* {}", paths.roster().display(), paths.warden_key().display());

    match ServiceManager::for_paths(paths) {
        ServiceManager::Up => format!("{restore} {RESETS}: stop `zeta-bft up`, move {old} away, and start it again."),
        ServiceManager::Systemd => format!(
            "{restore} {RESETS}: run `systemctl stop zeta-bft-warden && mv {old} $(mktemp -d /root/zeta-bft.XXXX) && \
             zeta-bft init --no-start && systemctl start zeta-bft-warden && systemctl try-restart 'zeta-bft-agent@*'`."
        ),
    }
}

#[cfg(test)]
mod tests;
