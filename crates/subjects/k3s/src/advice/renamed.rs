//! Warns about the Node that a host leaves behind when it registers under another name. That Node's pods no longer run.

use super::warning;
use crate::probes::FormerNode;
use crate::probes::sample::Probe;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::warnings::Warning;

/// A Node that stays Ready for this long belongs to another host, for example the one from which this one was cloned.
const TAKEN_OVER_AFTER: Duration = Duration::from_mins(10);
/// Maximum number of names that are remembered.
const MAX_NAMES: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct RenameMonitor {
    ready_since: BTreeMap<String, Timestamp>,
}

impl RenameMonitor {
    /// Warns about each of this host's `former_nodes` that is not Ready. Returns `None` if the state of one is unknown.
    ///
    /// Also adds `current_name` to the host's `registered_names`, and removes the name of a Node that was deleted or
    /// belongs to another host.
    pub(crate) fn warnings(
        &mut self,
        now: Timestamp,
        registered_names: &mut BTreeSet<String>,
        current_name: &str,
        former_nodes: &[FormerNode],
    ) -> Option<Vec<Warning>> {
        let mut warnings = Vec::new();
        let mut are_all_known = registered_names
            .iter()
            .all(|name| name == current_name || former_nodes.iter().any(|node| node.name == *name));
        self.ready_since
            .retain(|name, _| former_nodes.iter().any(|node| node.name == *name && node.is_ready == Some(true)));

        for FormerNode { name, answer, is_ready } in former_nodes {
            let should_forget = match (answer, is_ready) {
                (Probe::Status { code: 404, .. }, _) => true,
                (_, Some(true)) => {
                    let ready_since = *self.ready_since.entry(name.clone()).or_insert(now);
                    now.saturating_since(ready_since) >= TAKEN_OVER_AFTER
                }
                (_, Some(false)) => {
                    warnings.push(former_node_warning(name, current_name));
                    false
                }
                (_, None) => {
                    are_all_known = false;
                    false
                }
            };
            if should_forget {
                registered_names.remove(name);
            }
        }

        if registered_names.len() < MAX_NAMES {
            registered_names.insert(current_name.to_owned());
        }
        are_all_known.then_some(warnings)
    }
}

/// The key of the warning about the Node `name`.
pub(crate) fn warning_key(name: &str) -> String {
    format!("renamed:{name}")
}

fn former_node_warning(name: &str, current: &str) -> Warning {
    let text = format!("this host now registers as {current}, and its former Node {name} is not Ready");
    let next_step = format!(
        "To go back, set node-name to {name} and restart k3s. To keep the new name, first move any local volumes, \
         which are bound to the old one, and then run `kubectl delete node {name}`."
    );
    warning::paging(warning_key(name), text, next_step)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives a host that was `old` and is now `new` these answers about `old`, each a minute later. Returns the number
    /// of warnings after the last, and whether `old` is still remembered.
    fn after(answers: &[(u16, Option<bool>)]) -> (Option<usize>, bool) {
        let mut renames = RenameMonitor::default();
        let mut names = BTreeSet::new();
        let mut warnings = renames.warnings(Timestamp::ZERO, &mut names, "old", &[]);

        for (minute, &(code, is_ready)) in (0..).zip(answers) {
            let former =
                FormerNode { name: "old".into(), answer: Probe::Status { code, said: String::new() }, is_ready };
            warnings = renames.warnings(Timestamp::ZERO + Duration::from_mins(minute), &mut names, "new", &[former]);
        }
        (warnings.map(|all| all.len()), names.contains("old"))
    }

    #[test]
    fn a_former_node_warns_from_when_it_is_not_ready_until_it_is_deleted() {
        assert_eq!(after(&[(200, Some(true))]), (Some(0), true));
        assert_eq!(after(&[(200, Some(true)), (200, Some(false))]), (Some(1), true));
        assert_eq!(after(&[(200, Some(false)), (500, None)]), (None, true));
        assert_eq!(after(&[(200, Some(false)), (404, None)]), (Some(0), false));
    }

    #[test]
    fn the_node_of_the_host_that_this_one_was_cloned_from_is_forgotten() {
        assert_eq!(after(&[(200, Some(true)); 11]), (Some(0), false));
    }
}
