//! Names the pages of the manual in hints.

use super::platform;

/// The path of a page, such as `paging.md`, on this node. NixOS does not install the manual, so there it is the path in
/// the source.
pub fn page(name: &str) -> String {
    let root = if platform().is_nixos() { "" } else { "/usr/share/doc/zeta-bft/" };
    format!("{root}docs/{name}")
}
