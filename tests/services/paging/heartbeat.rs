//! Tests the dead man's switch, a heartbeat to an external monitor, against a mock server.

use crate::write;
use rustix::process::Signal;
use testkit::local::{Node, stays_true, wait_until};
use testkit::process::kill;
use testkit::webhook::Webhook;

#[test]
fn the_heartbeat_stops_without_a_quorum_a_running_warden_or_a_journal() {
    let monitor = Webhook::new(None);
    let mut node = Node::new("a", "heartbeat = 'secret'\nheartbeat_interval = '1s'\n");
    node.start_up();
    wait_until("status shows the missing URL", || {
        let status = node.run(&["status"]).text;
        status.contains("the heartbeat cannot be delivered") && status.contains("page-heartbeat-url is missing")
    });
    write(&node, "etc/keys/page-heartbeat-url", &monitor.url("/api/push/hunter2?status=up"));
    let beats = || monitor.requests().len();
    let resumes = || {
        let before = beats();
        wait_until("heartbeats arrive", || beats() >= before + 2);
    };
    // Checks that the heartbeats stop, allowing for one that is still in flight.
    let stops = || {
        let before = beats();
        stays_true(4, "no heartbeat arrives", || beats() <= before + 1);
    };
    let is_withheld = |why: &str| {
        let line = format!("heartbeat: failed: not sent, because {why}");
        wait_until(&line, || node.run(&["test-page"]).text.contains(&line));
        stops();
    };
    resumes();
    wait_until("status is clear", || !node.run(&["status"]).text.contains("heartbeat cannot"));
    assert!(monitor.requests()[0].head.starts_with("GET /api/push/hunter2?status=up HTTP/1.1\r\n"));
    wait_until("test-page sends one", || node.run(&["test-page"]).text == "command: delivered\nheartbeat: delivered\n");
    monitor.answer_once(200, "", "OK (not found)");
    wait_until("an unknown check is logged", || node.read("log").contains("the monitor does not know this check"));

    let agents = ["otto", "lior"].map(|persona| node.child(&["agent", persona]).unwrap());
    agents.iter().for_each(|agent| kill(*agent, Signal::STOP));
    is_withheld("too few vendors can vote");
    agents.iter().for_each(|agent| kill(*agent, Signal::CONT));
    resumes();

    let warden = node.child(&["warden"]).unwrap();
    kill(warden, Signal::STOP);
    stops();
    std::fs::write(node.paths.journal_failure(), "").unwrap();
    node.kill(&["warden"]);
    is_withheld("the journal is unusable");
    std::fs::remove_file(node.paths.journal_failure()).unwrap();
    node.kill(&["warden"]);
    resumes();
    assert!(!node.read("log").contains("hunter2"));
}
