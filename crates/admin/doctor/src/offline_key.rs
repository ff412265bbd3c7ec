//! Checks that the operator key and the CA key have been moved off the node.

use super::finding::ReportSection;
use std::path::Path;

/// Warns if a key that belongs in offline storage is on this node. `key_capability` describes what the key allows.
pub(super) fn warn_if_on_node(
    id: &'static str,
    key_owner: &str,
    key_path: &Path,
    key_capability: &str,
    section: &mut ReportSection,
) {
    let name = key_path.file_name().unwrap_or_default().to_string_lossy();
    match key_path.try_exists() {
        Ok(false) => {}
        Ok(true) => {
            let text = format!("the {key_owner} key {} is still on this node", key_path.display());
            section.warning(id, &name, text, format!("move it to offline storage: {key_capability}"));
        }
        Err(error) => {
            section.skipped(id, &name, format!("cannot check whether {} exists: {error}", key_path.display()))
        }
    }
}
