//! Starts committees for these tests, and provides a plain HTTP client.

use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use testkit::etcd::Etcd;
use testkit::local::Node;

/// Starts a committee. While the file `error-PERSONA` exists, that persona's ticks print the file and fail.
/// Every model answers a question with the file `answer`.
pub fn committee(tables: &str) -> Node {
    let node = Node::new("node-1", "");
    let mut text = String::new();
    let model = format!("[ -z \"$ZETA_BFT_QUESTION\" ] || exec cat {}", node.file("answer").display());
    for persona in ["otto", "lior", "vera"] {
        let error = node.file(&format!("error-{persona}"));
        let script = format!("{model}; sleep 0.3; if [ -e {0} ]; then cat {0} >&2; exit 1; fi; date", error.display());
        text += &format!("[personas.{persona}]\ncommand = ['/bin/sh', '-c', '{script}']\ntick_interval = '1s'\n");
    }
    std::fs::create_dir_all(node.paths.conf_d()).unwrap();
    std::fs::write(node.paths.conf_d().join("ticks.toml"), text + tables).unwrap();
    node.started()
}

/// Like [`committee`], with guard posts and a fleet, so that all metrics and all parts of the status page appear.
pub fn full_committee(etcd: &Etcd) -> Node {
    committee(&format!("[posts]\n[fleet]\nendpoints = ['{}']\ninterval = '2s'\n", etcd.url))
}

/// The metrics address of `daemon`, which is a name such as `agent-otto`.
pub fn address(node: &Node, daemon: &str) -> String {
    std::fs::read_to_string(node.paths.metrics_address(daemon)).unwrap().trim().to_owned()
}

pub fn pid(node: &Node, subject: &str) -> u32 {
    let view: Value = serde_json::from_str(&node.run(&["quorum", subject, "--json"]).text).unwrap();
    view["subjects"][0]["pid"].as_u64().unwrap().try_into().unwrap()
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: String,
}

/// Sends `request`, such as `GET /`, with one `Host` header per entry of `hosts`.
pub fn http(address: &str, request: &str, hosts: &[&str]) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(std::time::Duration::from_secs(60)))?;
    let hosts: String = hosts.iter().map(|host| format!("Host: {host}\r\n")).collect();
    stream.write_all(format!("{request} HTTP/1.0\r\n{hosts}\r\n").as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::UnexpectedEof)?;
    Ok(Response { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() })
}
