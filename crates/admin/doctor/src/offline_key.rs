//! Checks that the operator key and the CA key have been moved off the node.

use super::finding::ReportSection;
use std::path::Path;

/// Warns if a key that belongs in offline storage is on this node. `power` describes what the key allows.
pub(super) fn check(id: &'static str, holder: &str, key: &Path, power: &str, section: &mut ReportSection) {
    let name = key.file_name().unwrap_or_default().to_string_lossy();
    match key.try_exists() {
        Ok(false) => {}
        Ok(true) => {
            let text = format!("the {holder} key {} is still on this node", key.display());
            section.warning(id, &name, text, format!("move it to offline storage: {power}"));
        }
        Err(error) => section.skipped(id, &name, format!("cannot check whether {} exists: {error}", key.display())),
    }
}
