//! The list of the fleet's nodes, signed by the fleet's CA and distributed through etcd. It is stored as one line with
//! the signature in hex, followed by the signed JSON.
//!
//! 1. A node adopts a list only if its serial (version number) is higher than that of the list it has, so etcd cannot
//!    roll one back.
//! 2. Each node also has a root-owned file of enrolled nodes. That file records the serial of the list that it was
//!    written from. Only a list with a higher serial overrides it.
//! 3. A newer list overrides the file for every name that it lists or has removed. Other lines of the file still count.

use super::enrolment::{Enrolment, EnrolmentError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The domain separator for node-list signatures. The same CA key signs certificates, but one signature cannot pass for
/// the other: a list's signed bytes start with this string's length, and a certificate's with the DER tag 0x30.
pub(crate) const NODE_LIST_DOMAIN: &str = "zeta-bft/v1/fleet-list";
/// Starts a comment line in the file of enrolled nodes. The rest of the line is the [`NodeList`]'s serial number.
const SERIAL_COMMENT: &str = "# node list ";

/// The fleet's nodes and etcd endpoints, as signed by the fleet's CA. Later versions may add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeList {
    pub cluster: String,
    pub serial: u64,
    /// The enrolled nodes, in the text format of [`Enrolment`].
    pub nodes: String,
    pub removed: BTreeSet<String>,
    /// The client URLs of etcd's members.
    pub endpoints: Vec<String>,
    pub removed_endpoints: BTreeSet<String>,
}

/// Shows which version of the fleet's node list a node uses, and when its certificates expire. Published as part of the
/// node's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedUpdates {
    pub list_serial: u64,
    /// When the first of the node's own certificates expires, in seconds of Unix time.
    pub certificates_end: Option<u64>,
}

impl NodeList {
    /// Formats this list as the file of enrolled nodes that `fleet join` installs.
    pub(crate) fn to_enrolment_file(&self) -> String {
        format!("{SERIAL_COMMENT}{}\n{}", self.serial, self.nodes)
    }

    /// Returns the locally enrolled nodes (`local`), with this list's removals and additions applied.
    pub(crate) fn apply_to_enrolment(&self, mut local: Enrolment) -> Result<Enrolment, EnrolmentError> {
        local.0.retain(|name, _| !self.removed.contains(name));
        local.0.extend(Enrolment::parse(&self.nodes)?.0);
        Ok(local)
    }
}

/// The serial number of the node list from which an enrolment file was written, as a comment in its `text` gives it. 0
/// if there is no such comment.
pub(crate) fn parse_serial_comment(text: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix(SERIAL_COMMENT)?.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signed_node_list_overrides_the_nodes_it_names_and_keeps_other_local_entries() {
        let line = |name: &str, digit: &str| format!("{name} {}\n", digit.repeat(64));
        let local = Enrolment::parse(&[line("a", "1"), line("gone", "2"), line("guest", "3")].concat()).unwrap();
        let nodes = line("a", "4") + &line("new", "5");
        let list = NodeList { serial: 7, nodes, removed: ["gone".to_owned()].into(), ..NodeList::default() };
        let expected = [line("a", "4"), line("guest", "3"), line("new", "5")].concat();
        assert_eq!(list.apply_to_enrolment(local).unwrap().to_string(), expected);
        assert_eq!((parse_serial_comment(&list.to_enrolment_file()), parse_serial_comment(&list.nodes)), (7, 0));
        assert_eq!(Enrolment::parse(&list.to_enrolment_file()), Enrolment::parse(&list.nodes));
    }
}
