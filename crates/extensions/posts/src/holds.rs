//! Files that give the scheduler two facts that the warden does not report. One is the holds on personas that have no
//! wrapper of their own. The other is when the operator last released each persona. Root writes the files.

use super::layout;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;

#[derive(Serialize, Deserialize)]
pub(crate) struct PersonaHold {
    pub(crate) until_ms: Option<u64>,
    pub(crate) reason: String,
}

fn hold_file(paths: &Paths, persona: &str) -> StoredFile<PersonaHold> {
    StoredFile::new(layout::holds_dir(paths).join(format!("{persona}.json"))).public()
}

/// Writes the hold file of `persona`, replacing any earlier one.
pub fn place_hold(paths: &Paths, persona: &str, until_ms: Option<u64>, reason: &str) -> io::Result<()> {
    create_directory(paths)?;
    hold_file(paths, persona).write(&PersonaHold { until_ms, reason: reason.to_owned() })
}

fn create_directory(paths: &Paths) -> io::Result<()> {
    let dir = layout::holds_dir(paths);
    std::fs::create_dir_all(&dir)?;
    // The posts must be able to read the directory, whatever the operator's umask is.
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o755))
}

/// Deletes the hold file of `persona`, if there is one.
pub fn release(paths: &Paths, persona: &str) -> io::Result<()> {
    files::remove(hold_file(paths, persona).path())
}

/// The hold on `persona`, if one is in force and can be read.
pub(crate) fn read(paths: &Paths, persona: &str, now_ms: u64) -> Option<PersonaHold> {
    hold_file(paths, persona).read().ok().filter(|hold| hold.until_ms.is_none_or(|until| now_ms < until))
}

/// Whether `persona` is on hold. A hold file that cannot be read counts as a hold.
pub fn is_held(paths: &Paths, persona: &str, now_ms: u64) -> bool {
    match hold_file(paths, persona).read() {
        Ok(hold) => hold.until_ms.is_none_or(|until| now_ms < until),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

fn release_time_file(paths: &Paths, persona: &str) -> PathBuf {
    layout::holds_dir(paths).join(format!("{persona}.released"))
}

/// Records that the operator released `persona` at `now_ms`. The scheduler then ends the persona's cool-downs.
pub(crate) fn record_release(paths: &Paths, persona: &str, now_ms: u64) -> io::Result<()> {
    create_directory(paths)?;
    StoredFile::new(release_time_file(paths, persona)).public().write(&now_ms)
}

/// When the operator last released `persona`, in Unix milliseconds.
pub(crate) fn released_at(paths: &Paths, persona: &str) -> Option<u64> {
    files::read_text(&release_time_file(paths, persona), files::SMALL_FILE).ok()?.parse().ok()
}
