//! Tests paging under `zeta-bft up`, with Debian's Alertmanager and ntfy, mocks and a command, all on loopback. Paging
//! through systemd is tested in tests/node/system.

mod ack;
mod alertmanager;
mod causes;
mod delivery;
mod digest;
mod github;
mod heartbeat;
mod incidents;
mod services;
mod sizes;

use testkit::local::Node;

/// Starts a node with the TOML text `keys` added to its `[page]` table. Pages are written to the file `pages`. To make
/// otto's ticks fail, write an error message to the file `error`.
fn start(keys: &str) -> Node {
    start_in("act", keys)
}

fn start_in(mode: &str, keys: &str) -> Node {
    let mut node = configure("a", mode, keys);
    node.start_committee();
    node
}

fn configure(name: &str, mode: &str, keys: &str) -> Node {
    let node = Node::new(name, keys);
    let script = format!("test ! -s {0} && exec date; cat {0} >&2; exit 1", node.file("error").display());
    let otto = format!("['/bin/sh', '-c', '{script}']\ntick_interval = '500ms'\nblocked_retry_max = '1s'");
    let config = node.read("etc/node.toml").replacen("\"act\"", &format!("\"{mode}\""), 1);
    std::fs::write(node.paths.node_toml(), config.replacen("[\"/bin/date\"]", &otto, 1)).unwrap();
    node
}

const QUOTA: &str = "Error: usage limit reached";
const LOGIN: &str = "Error: Invalid API key. Please run /login";
const OVERLOADED: &str =
    r#"API Error: 529 {"type":"error","error":{"type":"overloaded_error","message":"Overloaded"}}"#;

fn write(node: &Node, file: &str, text: &str) {
    let new = node.file("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, node.file(file)).unwrap();
}
