//! Reads settings files and their stored copies.

use super::document::SettingsFormat;
use crate::error::{AtPath as _, RollbackError};
use std::io::ErrorKind;
use std::path::Path;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::files;

const MAX_BYTES: u64 = 16 << 20;

pub(super) fn read_stored_copy(path: &Path) -> Result<Vec<u8>, RollbackError> {
    files::read_regular(path, MAX_BYTES).at(path)
}

/// Reads a settings file. A missing one has no settings. `None` if it is unreadable, too large or not a regular file.
pub(super) fn read_settings(path: &Path) -> Option<Vec<u8>> {
    match files::read_regular(path, MAX_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Some(SettingsFormat::from_path(path).empty_content().to_vec())
        }
        content => content.ok(),
    }
}

pub(crate) fn checksum(content: &[u8]) -> String {
    Digest::sha256(content).to_string()
}
