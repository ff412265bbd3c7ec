//! The files that hold the destinations' secret URLs and tokens.

use crate::destination::Destination;
use encoding_rs::UTF_8;
use std::io::ErrorKind;
use std::path::PathBuf;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager};

const MAX_SECRET: u64 = 16 * 1024;

/// A file that holds a URL or a token.
pub(super) struct SecretFile {
    /// The path at which the operator stores the secret.
    pub(super) source: PathBuf,
    /// The path that this process reads. Under systemd, it is the copy of `source` in `$CREDENTIALS_DIRECTORY`.
    /// Otherwise it is `source` itself.
    pub(super) readable: PathBuf,
}

impl SecretFile {
    /// Locates a destination's secret file. `kind` is `url` or `token`.
    pub(super) fn new(paths: &Paths, destination: Destination, kind: &str) -> Self {
        let name = format!("page-{}-{kind}", destination.config_key());
        let source = paths.keys().join(&name);
        let readable = match std::env::var_os("CREDENTIALS_DIRECTORY") {
            Some(directory) if ServiceManager::for_paths(paths) == ServiceManager::Systemd => {
                PathBuf::from(directory).join(name)
            }
            _ => source.clone(),
        };
        Self { source, readable }
    }
}

/// Reads a secret of `count` lines of printable ASCII. Returns no lines if the file is missing or blank.
pub(super) fn read_secret(file: &SecretFile, count: usize) -> Result<Vec<String>, String> {
    let name = file.source.display();
    let bytes = match files::read_regular(&file.readable, MAX_SECRET) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(|error| format!("cannot read {name}: {error}"))?,
    };

    let (text, ..) = UTF_8.decode(&bytes);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let values: Vec<_> = lines.map(str::to_owned).collect();
    let is_ascii = values.iter().all(|value| value.bytes().all(|byte| byte.is_ascii_graphic()));
    if is_ascii && (values.is_empty() || values.len() == count) {
        return Ok(values);
    }

    match count {
        1 => Err(format!("{name} must hold only the value: one line of ASCII without spaces")),
        _ => {
            Err(format!("{name} must hold {count} lines of ASCII without spaces, one for each \"secret\" in the list"))
        }
    }
}
