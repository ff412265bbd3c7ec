//! Files that give the scheduler two facts that the warden does not report. One is the holds on personas that have no
//! wrapper of their own. The other is when the operator last released each persona. Root writes the files.

use super::layout;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;

#[derive(Serialize, Deserialize)]
struct Hold {
    until_ms: Option<u64>,
    reason: String,
}

fn file(paths: &Paths, persona: &str) -> PathBuf {
    layout::holds_dir(paths).join(format!("{persona}.json"))
}

pub fn place(paths: &Paths, persona: &str, until_ms: Option<u64>, reason: &str) -> io::Result<()> {
    write(paths, &file(paths, persona), &serde_json::to_vec(&Hold { until_ms, reason: reason.to_owned() })?)
}

fn write(paths: &Paths, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = layout::holds_dir(paths);
    std::fs::create_dir_all(&dir)?;
    // The posts must be able to read the directory and the file, whatever the operator's umask is.
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o755))?;
    files::replace(path, bytes, 0o644)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644))
}

pub fn release(paths: &Paths, persona: &str) -> io::Result<()> {
    files::remove(&file(paths, persona))
}

/// Whether `persona` is on hold. A hold file that cannot be read counts as a hold.
pub fn is_held(paths: &Paths, persona: &str, now_ms: u64) -> bool {
    match files::read_regular(&file(paths, persona), files::SMALL_FILE) {
        Ok(bytes) => {
            let until = serde_json::from_slice::<Hold>(&bytes).ok().and_then(|hold| hold.until_ms);
            until.is_none_or(|until| now_ms < until)
        }
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

fn release_file(paths: &Paths, persona: &str) -> PathBuf {
    layout::holds_dir(paths).join(format!("{persona}.released"))
}

pub(crate) fn note_release(paths: &Paths, persona: &str, now_ms: u64) -> io::Result<()> {
    write(paths, &release_file(paths, persona), now_ms.to_string().as_bytes())
}

/// When the operator last released `persona`, in Unix milliseconds.
pub(crate) fn released_at(paths: &Paths, persona: &str) -> Option<u64> {
    files::read_text(&release_file(paths, persona), files::SMALL_FILE).ok()?.parse().ok()
}
