//! Tests that a fleet's node list, signed by the third release, is still followed and can be continued.

use crate::node::Node;
use std::fs;
use zeta_bft_fleet::identity::{self, SIGNED_LIST};
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_host::paths::Paths;

const NEWEST: &str = "fleet-init/authority/nodes.signed";

/// Stores `signed` on the node that joined, as its fleet process would, and returns the nodes that it then trusts.
fn trusted_with(node: &Node, signed: &str) -> Vec<String> {
    let paths = FleetPaths(Paths::below(&node.path("joined")));
    fs::create_dir_all(paths.state_dir()).unwrap();
    fs::write(paths.state_dir().join(SIGNED_LIST), signed).unwrap();

    let settings = zeta_bft_config::load(&paths.0).unwrap().fleet.unwrap();
    identity::read_enrolled_nodes(&paths, &settings).unwrap().0.into_keys().collect()
}

#[test]
fn a_released_node_list_is_followed_unless_it_was_altered_and_the_next_one_continues_it() {
    let node = Node::with_open_runbook("verifying");
    let released = node.read(NEWEST);
    assert_eq!(trusted_with(&node, &released), ["node-1", "node-2", "node-3", "node-5"]);
    assert_eq!(trusted_with(&node, &released.replace("node-5", "node-6")), ["node-1", "node-2", "node-3", "node-4"]);

    node.stdout("fleet init fleet-init --worker node-6");
    assert_eq!(trusted_with(&node, &node.read(NEWEST)), ["node-1", "node-2", "node-3", "node-5", "node-6"]);
}
