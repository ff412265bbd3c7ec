//! The nodes that belong to the fleet: a root-owned file with one `NAME KEY [server]` line per node. Only a signed node
//! list ([`super::list`]) overrides it.

use std::collections::BTreeMap;
use std::fmt;
use zeta_bft_core::protocol::types::{NodeId, PublicKey};

/// How many nodes watch every node's status and page for the whole fleet. The number is fixed, so that etcd's load
/// grows only linearly with the fleet's size.
const MONITOR_COUNT: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnrolledNode {
    pub key: PublicKey,
    /// Whether the node is enrolled as a k3s server. The role in the node's published status takes precedence.
    pub is_server: bool,
}

/// The nodes that belong to the fleet, by name, each with the key that signs its status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Enrolment(pub BTreeMap<String, EnrolledNode>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct EnrolmentError {
    line: usize,
    problem: String,
}

impl Enrolment {
    /// Parses the text of an enrolment file. Blank lines and `#` comments are skipped.
    pub fn parse(text: &str) -> Result<Self, EnrolmentError> {
        let mut nodes = BTreeMap::new();
        for (index, line) in text.split(['\n']).enumerate() {
            let error = |problem| EnrolmentError { line: index + 1, problem };
            if line.trim_end().contains('\r') {
                return Err(error("lines must end with a line feed".to_owned()));
            }

            let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
            let (name, key, server) = match words[..] {
                [] => continue,
                [name, key] => (name, key, false),
                // Accept `--server` too, because `fleet key` prints that form.
                [name, key, "server" | "--server"] => (name, key, true),
                _ => return Err(error("expected `NAME KEY` or `NAME KEY server`".to_owned())),
            };

            NodeId::new(name).map_err(|invalid| error(invalid.to_string()))?;
            if nodes
                .insert(name.to_owned(), EnrolledNode { key: parse_key(key).map_err(error)?, is_server: server })
                .is_some()
            {
                return Err(error(format!("{name} is listed twice")));
            }
        }
        Ok(Self(nodes))
    }

    /// Whether `node` is a monitor, which pages for problems anywhere in the fleet. The monitors are the first
    /// [`MONITOR_COUNT`] nodes when sorted with servers before workers, then by name.
    pub(crate) fn is_monitor(&self, node: &str) -> bool {
        self.monitors().any(|name| name == node)
    }

    /// The names of the nodes that page for the whole fleet: the first [`MONITOR_COUNT`], servers before workers.
    pub fn monitors(&self) -> impl Iterator<Item = &String> {
        let servers = self.0.iter().filter(|(_, enrolled)| enrolled.is_server);
        let workers = self.0.iter().filter(|(_, enrolled)| !enrolled.is_server);
        servers.chain(workers).take(MONITOR_COUNT).map(|(name, _)| name)
    }
}

impl fmt::Display for Enrolment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, node)| {
            writeln!(f, "{name} {}{}", node.key, if node.is_server { " server" } else { "" })
        })
    }
}

pub fn parse_key(text: &str) -> Result<PublicKey, String> {
    let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
    let key = bytes.and_then(|bytes| PublicKey::from_slice(&bytes));
    key.ok_or_else(|| "the key must be 64 hex digits, as `zeta-bft fleet key` prints it".to_owned())
}
