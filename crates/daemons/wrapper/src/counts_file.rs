//! Keeps a persona's daily counts across restarts of its wrapper.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Manager, Paths};

pub(super) fn path(paths: &Paths, persona: &PersonaId) -> PathBuf {
    if Manager::of(paths) == Manager::Up {
        return paths.state().join(format!("wrap-{persona}/work.json"));
    }
    super::own_home().join(format!(".local/state/zeta-bft-work/{persona}.json"))
}

pub(super) fn write(file: &Path, counts: &impl Serialize) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(file.parent().unwrap_or(file))?;
    files::replace(file, &serde_json::to_vec(counts)?, 0o600)
}

pub(super) fn read<T: DeserializeOwned + Default>(file: &Path) -> T {
    match files::read_regular(file, files::SMALL_FILE).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(state) => state,
        Err(error) if error.kind() == io::ErrorKind::NotFound => T::default(),
        Err(error) => {
            tracing::warn!(file = %file.display(), %error, "cannot read the tick counts; starting from zero");
            T::default()
        }
    }
}
