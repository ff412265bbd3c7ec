//! A persona's memory: a small set of text files that follows it from vendor to vendor.
//!
//! The guard posts (docs/posts.md) keep the memory's [`history`]. For each tick the wrapper writes a private
//! [`workspace`] and afterwards reports what changed. The wrapper runs as the same user as the vendor's CLI, so the
//! post checks every change again ([`apply_changes`]).
//!
//! If two ticks change the same file, the later write is kept as a *conflict copy*, `NAME.from-INSTANCE`. Conflict
//! copies have a separate size limit, so they never crowd out the persona's files.

pub mod history;
pub mod workspace;

use std::collections::BTreeMap;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_net::v1::MemoryChange;
use zeta_bft_untrusted as untrusted;
use zeta_bft_untrusted::mask::mask_conservatively;

pub const MAX_FILES: usize = 64;
pub const MAX_FILE_BYTES: usize = 64 * 1024;
pub const MAX_TOTAL_BYTES: usize = 128 * 1024;
/// The total size limit of conflict copies, which are kept when two ticks edit the same memory file. It is large enough
/// for all the changes of two ticks.
pub(crate) const MAX_COPY_BYTES: usize = 2 * MAX_TOTAL_BYTES;
/// Maximum number of conflict copies (files kept when two ticks changed the same file) passed to one tick. Their total
/// size is limited to [`MAX_FILE_BYTES`], so that the request fits into one gRPC message.
const MAX_COPIES_PER_TICK: usize = 8;
const MAX_PATH_BYTES: usize = 160;
const MAX_DEPTH: usize = 4;
/// The maximum number of messages per tick about memory files that could not be saved.
pub const MAX_NOTES: usize = 8;

/// The most that a file adds to a gRPC message besides its text: its path and the fields' tags.
const FILE_OVERHEAD: usize = MAX_PATH_BYTES + 16;
const DIGEST_BYTES: usize = 64;
/// The most bytes of a gRPC message that the result of [`files_for_tick`] takes.
pub(crate) const MAX_TICK_MEMORY_BYTES: usize =
    MAX_TOTAL_BYTES + MAX_FILE_BYTES + (MAX_FILES + MAX_COPIES_PER_TICK) * FILE_OVERHEAD;
/// The most bytes of a gRPC message that a tick's changes take. A tick can write [`MAX_FILES`] files, and delete twice
/// as many.
pub const MAX_CHANGES_BYTES: usize = MAX_TOTAL_BYTES + 3 * MAX_FILES * (FILE_OVERHEAD + DIGEST_BYTES);

/// File names that tools use for credentials or for hooks that they run.
const FORBIDDEN_NAMES: &[&str] =
    &["auth.json", "credentials", "credentials.json", "oauth_creds.json", "hooks", "hooks.json", "settings.json"];
const FORBIDDEN_SUFFIXES: &[&str] = &[".pem", ".key", ".env", ".token"];

/// A persona's memory, the files that it keeps between ticks: the text of each file, by relative path.
pub type MemoryFiles = BTreeMap<String, String>;

/// The tick that made a set of changes to a persona's memory.
#[derive(Clone, Copy, Debug)]
pub struct MemoryAuthor<'a> {
    pub model_line: &'a str,
    pub instance: &'a str,
    /// True if the changes were collected late because the wrapper was down. Later ticks may have filled the persona's
    /// memory since. A change that no longer fits is then saved as a conflict copy, which counts against a separate
    /// size limit.
    pub is_late: bool,
}

/// Why a file that a tick wrote is not saved in the persona's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryRefusal {
    #[error(
        "a path has at most {MAX_DEPTH} parts of letters, digits, `.`, `_` and `-`, and none starts with `.` or `-`"
    )]
    BadName,
    #[error("it looks like a credential or a hook")]
    Sensitive,
    #[error("it is a link, an executable or a special file")]
    NotRegular,
    #[error("it is not plain UTF-8 text")]
    NotText,
    #[error("it is larger than {} KiB", MAX_FILE_BYTES / 1024)]
    TooLarge,
    #[error("memory is limited to {MAX_FILES} files and {} KiB", MAX_TOTAL_BYTES / 1024)]
    Full,
    #[error("a file and a directory would have the same name")]
    Collision,
    #[error("it cannot be read")]
    Unreadable,
}

impl MemoryRefusal {
    pub(crate) fn message_for(self, path: &str) -> String {
        format!("{} was not saved: {self}", path.escape_debug().take(MAX_PATH_BYTES).collect::<String>())
    }
}

pub fn digest(text: &str) -> String {
    Digest::sha256(text.as_bytes()).to_string()
}

/// Refuses a memory file's path if it is too long or too deep, has unusual characters, or looks like a credential or a
/// hook.
pub(crate) fn validate_memory_path(path: &str) -> Result<(), MemoryRefusal> {
    let is_plain = |part: &str| {
        part.starts_with(|c: char| c.is_alphanumeric() || c == '_')
            && part.chars().all(|c| c.is_alphanumeric() || "._-".contains(c))
    };
    if path.len() > MAX_PATH_BYTES || path.split('/').count() > MAX_DEPTH || !path.split('/').all(is_plain) {
        return Err(MemoryRefusal::BadName);
    }

    let path = path.to_ascii_lowercase();
    let is_sensitive = path.split('/').any(|part| FORBIDDEN_NAMES.contains(&part))
        || FORBIDDEN_SUFFIXES.iter().any(|suffix| path.ends_with(suffix));
    if is_sensitive { Err(MemoryRefusal::Sensitive) } else { Ok(()) }
}

/// Masks anything in `text` that looks like a token or password. Refuses text that is too large, or contains a private
/// key or control characters other than tabs and line breaks.
fn sanitise_text(text: &str) -> Result<String, MemoryRefusal> {
    if text.len() > MAX_FILE_BYTES {
        return Err(MemoryRefusal::TooLarge);
    }
    if text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t')) {
        return Err(MemoryRefusal::NotText);
    }
    if text.contains("PRIVATE KEY-----") {
        return Err(MemoryRefusal::Sensitive);
    }

    let masked = text.split('\n').map(mask_conservatively).collect::<Vec<_>>().join("\n");
    if masked.len() > MAX_FILE_BYTES { Err(MemoryRefusal::TooLarge) } else { Ok(masked) }
}

/// Whether `path` has the form `NAME.from-INSTANCE`. Such a conflict copy keeps the later write when two ticks change
/// the same file.
pub(crate) fn is_conflict_copy(path: &str) -> bool {
    path.rsplit_once(".from-").is_some_and(|(_, id)| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Selects which of the persona's memory files a tick receives. It gets all ordinary files, but only a limited number
/// of conflict copies (left by concurrent edits). The other copies wait until a tick has deleted earlier ones.
pub(crate) fn files_for_tick(files: &MemoryFiles) -> MemoryFiles {
    let mut count = 0;
    let mut bytes = 0;
    let mut handed = files.clone();
    handed.retain(|path, text| {
        if !is_conflict_copy(path) {
            return true;
        }
        let fits = count < MAX_COPIES_PER_TICK && bytes + text.len() <= MAX_FILE_BYTES;
        if fits {
            count += 1;
            bytes += text.len();
        }
        fits
    });
    handed
}

/// Applies a tick's changes to the memory files. An edit that conflicts with another tick's is saved as a separate
/// copy. A file whose change is refused keeps its old text. Returns up to [`MAX_NOTES`] messages about refused changes,
/// and about older copies removed to free space.
pub(crate) fn apply_changes(
    files: &mut MemoryFiles,
    changes: &[MemoryChange],
    author: MemoryAuthor<'_>,
) -> Vec<String> {
    let mut changes: Vec<_> = changes.iter().take(3 * MAX_FILES).collect();
    // Apply deletions and shrinking edits first, to free space.
    changes.sort_by_key(|change| change.text.as_ref().map(String::len) > files.get(&change.path).map(String::len));

    let mut notes = Vec::new();
    for MemoryChange { path, text, base } in changes {
        // `base` is the digest of the file as the tick received it. A change without `text` is a deletion.
        let is_unchanged_since = files.get(path).map(|text| digest(text)) == *base;
        let stored = match text.as_deref().map(sanitise_text) {
            None if is_unchanged_since => {
                files.remove(path);
                Ok(())
            }
            None => Ok(()),
            Some(Err(refusal)) => Err(refusal),
            Some(Ok(text)) if is_unchanged_since || files.get(path) == Some(&text) => {
                match insert_file(files, path, &text) {
                    Err(MemoryRefusal::Full | MemoryRefusal::Collision) if author.is_late => {
                        insert_conflict_copy(files, path, &text, author.instance, &mut notes)
                    }
                    stored => stored,
                }
            }
            Some(Ok(text)) => insert_conflict_copy(files, path, &text, author.instance, &mut notes),
        };
        if let Err(refusal) = stored {
            notes.push(refusal.message_for(path));
        }
    }

    notes.iter().take(MAX_NOTES).map(|note| untrusted::safe_line(note)).collect()
}

/// Saves an edit that cannot be applied to `path` as a separate file, `PATH.from-ID`. If space is short, removes such
/// copies from other ticks. Earlier versions of the memory still contain them.
fn insert_conflict_copy(
    files: &mut MemoryFiles,
    path: &str,
    text: &str,
    tick_id: &str,
    notes: &mut Vec<String>,
) -> Result<(), MemoryRefusal> {
    validate_memory_path(path)?;
    let suffix = format!(".from-{tick_id}");
    let mut copy = format!("{path}{suffix}");
    // If the copy's path is too long or clashes, name the copy after the path's digest.
    if validate_memory_path(&copy).is_err() || has_path_collision(files, &copy) {
        copy = format!("{}{suffix}", &digest(path)[..16]);
    }

    while insert_file(files, &copy, text) == Err(MemoryRefusal::Full) {
        let other = files.keys().find(|other| is_conflict_copy(other) && !other.ends_with(&suffix)).cloned();
        let other = other.ok_or(MemoryRefusal::Full)?;
        files.remove(&other);
        notes.push(format!("{other} was never merged and is now only in an earlier version"));
    }
    if files.contains_key(&copy) { Ok(()) } else { Err(MemoryRefusal::Collision) }
}

/// Whether adding `path` would give a file and a directory the same name.
fn has_path_collision(files: &MemoryFiles, path: &str) -> bool {
    let is_below = |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'));
    files.keys().any(|other| is_below(other, path) || is_below(path, other))
}

/// Adds or replaces one file, if its path is allowed and it fits. Conflict copies and ordinary files have separate
/// limits.
fn insert_file(files: &mut MemoryFiles, path: &str, text: &str) -> Result<(), MemoryRefusal> {
    validate_memory_path(path)?;
    if has_path_collision(files, path) {
        return Err(MemoryRefusal::Collision);
    }

    let others = files.iter().filter(|(other, _)| *other != path && is_conflict_copy(other) == is_conflict_copy(path));
    let sizes = others.map(|(_, text)| text.len());
    let limit = if is_conflict_copy(path) { MAX_COPY_BYTES } else { MAX_TOTAL_BYTES };
    if sizes.clone().count() >= MAX_FILES || sizes.sum::<usize>() + text.len() > limit {
        return Err(MemoryRefusal::Full);
    }
    files.insert(path.to_owned(), text.to_owned());
    Ok(())
}
