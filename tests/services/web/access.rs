//! Access control and rate limits of the status page.

use crate::stage::{address, committee, http, pid};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use testkit::local::{Node, wait_until};
use testkit::process::kill;
use zeta_bft_host::clock;

#[test]
fn a_foreign_host_gets_metrics_but_not_the_page() {
    let node = committee("[metrics]\nstatus_hosts = ['Node-1.example', '192.0.2.1']\n");
    let agent = address(&node, "agent-otto");
    let status = |request: &str, hosts: &[&str]| http(&agent, request, hosts).unwrap().status;
    let foreign: [&[&str]; 7] = [
        &["other.example"],
        &["localhost.other.example:9465"],
        &["127.0.0.1.other.example"],
        &["localhost:80@other.example"],
        &["192.0.2.2"],
        &["localhost", "other.example"],
        &[],
    ];

    for request in ["GET /", "GET /status.json", "GET /status.js"] {
        for host in [&agent, "localhost:8000", "LOCALHOST", "[::1]:8000", "node-1.example:443", "192.0.2.1"] {
            assert_eq!(status(request, &[host]), 200, "{request} {host}");
        }
        for hosts in foreign {
            assert_eq!(status(request, hosts), 403, "{request} {hosts:?}");
        }
    }

    for request in ["GET /metrics", "GET /livez", "GET /readyz"] {
        for hosts in foreign {
            assert_eq!(status(request, hosts), 200, "{request} {hosts:?}");
        }
    }
    assert_eq!(status("POST /status.json", &["localhost"]), 405);
    assert_eq!(status("GET /other", &["other.example"]), 404);

    let head = http(&agent, "GET /", &["localhost"]).unwrap().head;
    assert!(head.contains("content-security-policy: default-src 'none';") && !head.contains("unsafe"), "{head}");
    assert_eq!(http(&address(&node, "warden"), "GET /", &["localhost"]).unwrap().status, 404);
}

#[test]
fn the_page_can_be_turned_off_and_bad_host_names_are_refused() {
    let node = committee("[metrics]\nstatus_page = false\n");
    for request in ["GET /", "GET /status.json"] {
        assert_eq!(http(&address(&node, "agent-otto"), request, &["localhost"]).unwrap().status, 404);
    }
    wait_until("the banner is complete", || node.read("log").contains("Ctrl-C"));
    assert!(!node.read("log").contains("status page"));

    for host in ["http://node-1", "node-1:9465", "*", "*.example", ""] {
        let node = Node::new("node-1", "");
        let text =
            node.read("etc/node.toml").replace("[metrics]\n", &format!("[metrics]\nstatus_hosts = ['{host}']\n"));
        std::fs::write(node.paths.node_toml(), text).unwrap();
        let checked = node.run(&["check-config"]);
        assert!(checked.code == 1 && checked.text.contains("without scheme, port or wildcard"), "{host}: {checked:?}");
    }
}

/// The number of open connections to the warden's inspection socket.
fn inspections(node: &Node) -> usize {
    let socket = node.paths.inspect_socket();
    let sockets = std::fs::read_to_string("/proc/net/unix").unwrap();
    sockets.lines().filter(|line| line.ends_with(socket.to_str().unwrap())).collect::<BTreeSet<_>>().len()
}

#[test]
fn a_flood_of_page_requests_is_paced_and_stops_no_repair() {
    let node = committee("");
    let agent = address(&node, "agent-otto");
    // No vendor votes on its own agent, so this repair needs otto's vote.
    let victim = pid(&node, "lior/agent");
    let stop = Arc::new(AtomicBool::new(false));
    let idle = inspections(&node);
    let start = clock::now();
    let client = |_| {
        let agent = agent.clone();
        let stop = Arc::clone(&stop);
        std::thread::spawn(move || {
            let mut built_at = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let response = http(&agent, "GET /status.json", &["localhost"]).unwrap();
                built_at.push(serde_json::from_str::<Value>(&response.body).unwrap()["at_ms"].as_u64().unwrap());
            }
            built_at
        })
    };
    let clients: Vec<_> = (0..24).map(client).collect();

    kill(victim, Signal::STOP);
    let mut most = 0;
    wait_until("lior's agent is repaired with the flooded agent's vote", || {
        most = most.max(inspections(&node));
        node.run(&["history"]).text.contains("votes of otto, vera")
            && clock::now().saturating_since(start).as_secs() >= 3
    });
    assert_eq!(http(&agent, "GET /metrics", &["localhost"]).unwrap().status, 200);
    stop.store(true, Ordering::Relaxed);
    let built_at: Vec<_> = clients.into_iter().flat_map(|client| client.join().unwrap()).collect();
    let seconds = clock::now().saturating_since(start).as_secs() as usize + 1;
    let documents = built_at.iter().collect::<BTreeSet<_>>().len();
    println!("{} requests and {documents} documents in {seconds} s", built_at.len());
    assert!((24..=100 * seconds).contains(&built_at.len()) && documents <= seconds);
    // The flood must not open many connections to the warden. Allow one for the status page, one that `history` may
    // still be closing, and two for `up`.
    assert!(most <= idle + 4, "{most} connections, {idle} when idle");
}
