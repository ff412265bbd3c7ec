//! Names the pages of the manual in hints.

use super::current_platform;

/// Where the NixOS module links the package's manual.
pub const NIXOS_DIRECTORY: &str = "/run/current-system/sw/share/doc/zeta-bft";

/// The path of a page, such as `paging.md`, on this node.
pub fn page_path(name: &str) -> String {
    let directory = if current_platform().is_nixos() { NIXOS_DIRECTORY } else { "/usr/share/doc/zeta-bft" };
    format!("{directory}/docs/{name}")
}
