//! Refuses settings that a user other than root could have written.

use crate::merged::ConfigError;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Checks that root owns a file or directory, and that no other user can write to it.
pub fn check_owned_by_root(path: &Path) -> Result<(), ConfigError> {
    let meta = std::fs::metadata(path).map_err(|source| ConfigError::Unreadable { path: path.into(), source })?;
    let insecure = |why| Err(ConfigError::Insecure { path: path.into(), why });
    if meta.uid() != 0 {
        return insecure(format!("it is owned by uid {}, not by root", meta.uid()));
    }
    if meta.mode() & 0o022 != 0 {
        return insecure(format!("its mode {:04o} lets users other than root write to it", meta.mode() & 0o7777));
    }
    Ok(())
}
