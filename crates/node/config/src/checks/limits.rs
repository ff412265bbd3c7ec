//! Counts the tables that have a limit. This comes before the other checks, some of which compare every pair of tables.

use super::personas::has_no_wrapper;
use crate::{ConfigError, Inputs};
use zeta_bft_core::protocol::runbook::MAX_RUNBOOKS;
use zeta_bft_core::wire::{MAX_AGENTS, MAX_ATTESTATIONS};
use zeta_bft_posts::layout::{MAX_POSTS, MIN_POSTS};

/// Rejects a configuration that has too many personas, subjects or runbooks.
pub(super) fn check_table_counts(inputs: &Inputs) -> Result<(), ConfigError> {
    let members =
        inputs.keys_with_locations(|file| &file.personas).keys().filter(|name| !has_no_wrapper(inputs, name)).count();
    // `[subjects."NAME/agent"]` adds no subject. Each member has two: its wrapper and its agent.
    let named =
        inputs.keys_with_locations(|file| &file.subjects).keys().filter(|name| !name.ends_with("/agent")).count();
    let subjects = 2 * members + named + post_count(inputs);
    // One table can define several runbooks, so their reader counts them again.
    let runbooks = inputs.keys_with_locations(|file| &file.runbooks).len();

    for (what, count, limit) in [
        ("personas", members, MAX_AGENTS),
        ("subjects", subjects, MAX_ATTESTATIONS),
        ("runbooks", runbooks, MAX_RUNBOOKS),
    ] {
        if count > limit {
            return Err(inputs.error(format!("too many {what}: {count}; the limit is {limit}")));
        }
    }
    Ok(())
}

/// The number of guard posts, each of which is a subject. A `count` that is out of range is refused later.
fn post_count(inputs: &Inputs) -> usize {
    if !inputs.any_file(|file| file.posts.is_some()) {
        return 0;
    }

    let written = inputs.last_value(|file| file.posts.as_ref()?.count.as_ref());
    written.map_or(MIN_POSTS, |at| *at.value).min(MAX_POSTS) as usize
}
