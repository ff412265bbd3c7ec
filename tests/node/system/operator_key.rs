//! Follows the manual's steps that move the operator key off a node.

use testkit::system::node::Node;

const KEY: &str = "/etc/zeta-bft/keys/operator.pem";

/// Runs the block that prints the key, and pastes its output into the block that deletes it.
///
/// Before that, checks that the second block keeps the key when it gets no copy, or an incomplete one.
#[track_caller]
pub fn move_operator_key(node: &Node, print_block: &str, delete_block: &str) {
    let printed = node.exec(&["bash", "-c", print_block]);
    assert!(printed.ok() && printed.out.contains("PRIVATE KEY"), "{printed}");

    let paste = |copy: &str| node.exec(&["bash", "-c", "printf %s \"$1\" | bash -c \"$0\"", delete_block, copy]);
    let has_key = || node.exec(&["test", "-e", KEY]).ok();

    for bad_copy in ["", &printed.out[..printed.out.len() / 2]] {
        let refused = paste(bad_copy);
        assert!(!refused.ok() && has_key(), "{refused}");
    }

    let deleted = paste(&printed.out);
    assert!(deleted.ok() && !has_key(), "{deleted}");
}
