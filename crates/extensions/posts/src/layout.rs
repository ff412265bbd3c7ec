//! The unit names, user name and file paths of the guard posts.

pub use zeta_bft_published::staffing::{MAX_POSTS, MIN_POSTS, count_posts, post_subject, post_unit};

use std::path::PathBuf;
use zeta_bft_host::paths::Paths;

pub const USER: &str = "zeta-bft-post";

/// The directory for the posts' shared state and the personas' memory files. Only the posts' user can enter it.
pub(crate) fn state_dir(paths: &Paths) -> PathBuf {
    paths.state().join("posts")
}

pub(crate) fn memory_dir(paths: &Paths, persona: &str) -> PathBuf {
    state_dir(paths).join("memory").join(persona)
}

/// The directory that records when the operator last ran `zeta-bft release` for each persona. It also stores the holds
/// on personas that have no wrapper of their own. Only root can write to it.
pub(crate) fn holds_dir(paths: &Paths) -> PathBuf {
    paths.state().join("post-holds")
}

/// Where a post publishes its heartbeat and status.
pub fn run_dir(paths: &Paths, post: u32) -> PathBuf {
    paths.run().join(post_subject(post).as_str())
}
