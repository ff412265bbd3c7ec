//! Reads configuration files, within limits on their size and number.

use super::{ConfigError, is_fragment};
use std::io;
use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_settings::toml_source::{SourceFile, SourceLocation};

pub const MAX_BYTES: u64 = 4 * 1024 * 1024;
const MAX_FRAGMENTS: usize = 256;

/// Reads `node.toml` or a file of `conf.d`.
pub fn read(path: &Path) -> Result<SourceFile, ConfigError> {
    decode_utf8(path, files::read_regular(path, MAX_BYTES))
}

/// Reads a file named on the command line, which may be a pipe.
pub fn read_argument(path: &Path) -> Result<SourceFile, ConfigError> {
    decode_utf8(path, files::read_regular_or_pipe(path, MAX_BYTES))
}

/// Turns the result of reading `path` into text, without a byte order mark. Rejects UTF-16 and invalid UTF-8.
fn decode_utf8(path: &Path, bytes: io::Result<Vec<u8>>) -> Result<SourceFile, ConfigError> {
    let bytes = bytes.map_err(|source| ConfigError::Unreadable { path: path.into(), source })?;
    let name = path.display().to_string();
    // UTF-16 starts with its byte order mark, or else has a zero in every other byte.
    let is_utf16 = matches!(
        bytes[..],
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..]
    );
    if is_utf16 {
        return Err(ConfigError::Whole { file: name, message: "the file is UTF-16: save it as UTF-8".into() });
    }

    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    let source = SourceFile { name, text: String::from_utf8_lossy(bytes).into_owned() };
    match std::str::from_utf8(bytes) {
        Ok(_) => Ok(source),
        Err(error) => {
            let at = error.valid_up_to();
            let message = format!("byte {:#04x} is not valid UTF-8: save the file as UTF-8", bytes[at]);
            Err(SourceLocation { source: source.into(), span: at..at }.error(message).into())
        }
    }
}

/// The configuration files in `conf.d`, sorted by name. The directory need not exist.
pub(super) fn list_fragments(dir: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { path: dir.into(), source };
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(unreadable(error)),
    };

    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.map_err(unreadable)?.path();
        if is_fragment(&path) {
            paths.push(path);
        }
        if paths.len() > MAX_FRAGMENTS {
            return Err(unreadable(io::Error::other(format!("it has more than {MAX_FRAGMENTS} *.toml files"))));
        }
    }
    paths.sort();
    Ok(paths)
}
