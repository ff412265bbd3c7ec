//! Tests the record of outages, through `history --outages`.

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;

const FILE: &str = "state/warden/outages.json";

/// The lines of this `kind` in `history --outages --json`.
fn listed(node: &Node, kind: &str, args: &[&str]) -> Vec<Value> {
    let text = node.ask(&[&["history", "--outages", "--json"], args].concat());
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["kind"] == kind).collect()
}

/// Waits until the subject's last outage has `value` at the JSON `pointer`, and returns that outage.
fn await_outage(node: &Node, subject: &str, pointer: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    let last = || listed(node, "outage", &["--subject", subject]).pop().unwrap_or_default();
    node.wait_until(PATIENCE, &format!("{subject}'s outage has {pointer} {value}"), || {
        last().pointer(pointer) == Some(&value)
    });
    last()
}

#[test]
fn a_repaired_crash_is_recorded_and_kept_but_an_apply_is_no_outage() {
    let config = Config::default().all_personas(&tick("date", "1s"));
    let node = TestDir::new().up(&config, &[]);
    node.ask(&["mode", "observe"]);
    node.ask(&["mode", "act"]);
    node.wait_healthy();
    assert!(node.ask(&["history", "--outages"]).starts_with("no outages found\n"));

    kill(node.pid("lior"), Signal::KILL);
    await_outage(&node, "lior", "/ended_by", "recovery");
    let outage = await_outage(&node, "lior", "/repairs/0/result", "helped");
    assert_eq!(
        json!([outage["fault_class"], outage["repairs"][0]["action"], outage["paged"]]),
        json!(["CRASH", "restart", false])
    );
    assert!(outage["down_ms"].as_u64() > Some(0), "{outage}");
    assert_eq!(listed(&node, "total", &["lior"])[0]["down_ms"], outage["down_ms"]);

    let text = node.ask(&["history", "--outages", "--since", "1h"]);
    assert!(text.contains("  lior down for ") && text.contains("; not paged; restart: helped\n"), "{text}");
    assert_eq!(listed(&node, "outage", &["--since", "2999-01-01"]), Vec::<Value>::new());
    assert_eq!(node.run(&["history", "--outages", "loir"]).status.code(), Some(3));

    let (_, directory) = node.stop(Signal::TERM);
    let node = directory.up(&config, &[]);
    assert_eq!(listed(&node, "outage", &[]), [outage]);
}

#[test]
fn a_logout_is_one_paged_outage_across_a_killed_warden_until_a_hold_ends_it() {
    let directory = TestDir::new();
    let logout = directory.file("logout");
    let script = format!("test ! -e {logout} && exec date; echo Invalid API key. Please run /login >&2; exit 1");
    let node = directory.up(&Config::default().persona("lior", tick(&script, "1s")).observing(), &[]);

    std::fs::write(logout, "").unwrap();
    let open = await_outage(&node, "lior", "/paged", true);
    assert_eq!(json!([open["reason"], open["end"]]), json!(["auth", null]));
    let text = node.ask(&["history", "--outages", "lior"]);
    assert!(text.contains("not logged in, or credentials refused; still down; paged; no repair\n"), "{text}");

    node.replace_warden();
    node.wait_until(PATIENCE, "the outage goes on", || node.ask(&["history", "--outages"]).contains("still down"));
    node.ask(&["hold", "lior", "--reason", "logging in"]);
    assert_eq!(await_outage(&node, "lior", "/ended_by", "hold")["start"], open["start"]);
    assert_eq!(listed(&node, "outage", &[]).len(), 1);
    assert!(!std::fs::read_to_string(node.file(FILE)).unwrap().contains("API key"));

    kill(node.pid("otto"), Signal::KILL);
    await_outage(&node, "otto", "/repairs/0/result", "not_run");
}

#[test]
fn a_record_that_cannot_be_written_stops_no_repair() {
    let node = TestDir::new().up(&Config::default(), &[]);
    node.wait_until(PATIENCE, "a directory takes the file's place", || {
        let _ = std::fs::remove_file(node.file(FILE));
        std::fs::create_dir(node.file(FILE)).is_ok()
    });

    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    await_outage(&node, "lior", "/repairs/0/action", "restart");
    node.wait_until(PATIENCE, "the warden logs it", || node.log().contains("cannot store the record of outages"));
}
