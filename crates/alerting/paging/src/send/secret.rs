//! The files that hold the destinations' secret URLs and tokens.

use crate::destination::Destination;
use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;

const MAX_SECRET: u64 = 16 * 1024;

/// A file that holds a URL or a token.
pub(super) struct SecretFile {
    name: String,
    /// The path at which the operator stores the secret.
    pub(super) source: PathBuf,
}

impl SecretFile {
    /// Locates a destination's secret file. `kind` is `url` or `token`.
    pub(super) fn new(paths: &Paths, destination: Destination, kind: &str) -> Self {
        let name = file_name(destination, kind);
        Self { source: paths.keys().join(&name), name }
    }
}

fn file_name(destination: Destination, kind: &str) -> String {
    format!("page-{}-{kind}", destination.config_key())
}

/// The content of each secret file that exists, or why it cannot be read.
#[derive(Default, Serialize, Deserialize)]
pub struct Secrets(BTreeMap<String, Result<Vec<u8>, String>>);

impl Secrets {
    /// Reads all secret files in `directory`.
    pub fn read(directory: &Path) -> Self {
        let names = Destination::all().flat_map(|to| ["url", "token"].map(|kind| file_name(to, kind)));
        let read = |name: String| match files::read_regular(&directory.join(&name), MAX_SECRET) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            content => Some((name, content.map_err(|error| error.to_string()))),
        };
        Self(names.filter_map(read).collect())
    }

    /// A file's content, which is empty if it is missing.
    pub(super) fn bytes(&self, file: &SecretFile) -> Result<&[u8], String> {
        match self.0.get(&file.name) {
            None => Ok(&[]),
            Some(Ok(bytes)) => Ok(bytes),
            Some(Err(error)) => Err(format!("cannot read {}: {error}", file.source.display())),
        }
    }

    /// A secret of `count` lines of printable ASCII. Returns no lines if the file is missing or blank.
    pub(super) fn lines(&self, file: &SecretFile, count: usize) -> Result<Vec<String>, String> {
        let name = file.source.display();
        let (text, ..) = UTF_8.decode(self.bytes(file)?);
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let values: Vec<_> = lines.map(str::to_owned).collect();
        let is_ascii = values.iter().all(|value| value.bytes().all(|byte| byte.is_ascii_graphic()));
        if is_ascii && (values.is_empty() || values.len() == count) {
            return Ok(values);
        }

        match count {
            1 => Err(format!("{name} must hold only the value: one line of ASCII without spaces")),
            _ => Err(format!(
                "{name} must hold {count} lines of ASCII without spaces, one for each \"secret\" in the list"
            )),
        }
    }
}
