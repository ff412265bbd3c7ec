//! Tests what is said about a tick that stops printing. The CLI is a fake.

use super::rollback::stdout;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir};

/// Begins a call, and prints nothing more until the file `warn` or `end` exists.
const CLI: &str = r#"#!/bin/sh
case $1 in --version | --help) echo 1.0.0; exit ;; esac
echo '{"type":"system","subtype":"init","session_id":"s"}'
echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash","input":{"command":"deploy '$DEPLOY_TOKEN'"}}]}}'
until [ -e end ]; do
  if [ -e warn ]; then rm warn; printf . >&2; fi
  sleep 0.2
done
echo '{"type":"user","message":{"content":[{"type":"tool_result","content":"done"}]}}'
echo '{"type":"result","subtype":"success","num_turns":1,"result":"Done."}'
"#;

fn start(tick_limit: &str, tables: &str) -> Node {
    let directory = TestDir::new().with_variable("DEPLOY_TOKEN", "planted-value");
    let cli = directory.file("claude");
    fs::write(&cli, CLI).unwrap();
    fs::set_permissions(&cli, fs::Permissions::from_mode(0o755)).unwrap();

    let otto = format!(
        "harness = 'claude'\nprogram = '{cli}'\nworking_dir = '{}'\ntick_interval = '200ms'\n\
         blocked_retry_max = '300ms'\ntick_limit = '{tick_limit}'\n",
        directory.path().display()
    );
    let config = Config::default().persona("otto", otto).paging(&directory.file("pages")).with(tables);
    fs::write(directory.file("end"), "").unwrap();
    let node = directory.up(&config, &[]);
    fs::remove_file(node.file("end")).unwrap();
    node
}

fn pages(node: &Node) -> String {
    fs::read_to_string(node.file("pages")).unwrap_or_default()
}

fn gauge(node: &Node, name: &str) -> f64 {
    let scrape = node.scrape("wrap-otto");
    scrape.lines().find_map(|line| line.strip_prefix(&format!("zeta_bft_tick_{name} "))).unwrap().parse().unwrap()
}

#[test]
fn the_metrics_time_a_silence_until_a_byte_on_stderr_ends_it() {
    let node = start("10m", "");
    node.wait_until(PATIENCE, "3 s of silence", || gauge(&node, "silence_seconds") >= 3.0);
    let deadline = gauge(&node, "deadline_timestamp_seconds");
    let left = deadline - zeta_bft_host::clock::since_unix_epoch().as_secs_f64();
    assert!((500.0..598.0).contains(&left), "{left}");

    fs::write(node.file("warn"), "").unwrap();
    node.wait_until(PATIENCE, "a new silence", || gauge(&node, "silence_seconds") < 3.0);
    assert!((gauge(&node, "deadline_timestamp_seconds") - deadline).abs() < 1.0);

    fs::write(node.file("end"), "").unwrap();
    node.wait_until(PATIENCE, "the tick's end", || gauge(&node, "deadline_timestamp_seconds") == 0.0);
}

#[test]
fn the_page_about_tick_limit_has_the_silence_and_the_open_call() {
    let node = start("4s", "[policy]\npage_interval = '2s'\n");
    node.wait_until(PATIENCE * 2, "a page", || pages(&node).contains("otto"));

    let page = pages(&node);
    println!("{page}");
    let (_, rest) = page.split_once("Timeout: the last tick had printed nothing for ").expect(&page);
    let (seconds, rest) = rest.split_once(" s, ").expect(&page);
    assert!(seconds.parse::<u32>().unwrap() >= 1 && rest.contains("Bash `deploy [masked]`"), "{page}");
    assert!(!page.contains("planted-value"), "{page}");

    fs::write(node.file("end"), "").unwrap();
    node.wait_until(PATIENCE, "a good tick", || !stdout(&node, &["explain", "otto"]).contains("Timeout"));
}

#[test]
#[ignore = "takes five minutes"]
fn five_minutes_without_output_are_shown_and_cause_no_fault_vote_or_page() {
    const TEXT: &str = "no output for 5 min; the tick will be ended in 5 min";
    let node = start("10m", "");
    let views =
        || [stdout(&node, &["status"]), stdout(&node, &["explain", "otto"]), node.get("agent-otto", "/status.json")];

    node.wait_until(Duration::from_mins(6), "the notice", || {
        std::thread::sleep(Duration::from_secs(1));
        stdout(&node, &["status"]).contains("no output")
    });
    assert!(gauge(&node, "silence_seconds") >= 300.0);
    node.wait_until(PATIENCE, TEXT, || views().iter().all(|view| view.contains(TEXT)));
    println!("{}\n{}", views()[0], views()[1]);
    node.holds_for(Duration::from_secs(10), "a healthy node", || node.run(&["status"]).status.success());

    fs::write(node.file("warn"), "").unwrap();
    node.wait_until(PATIENCE, "the notice ends", || views().iter().all(|view| !view.contains("no output")));
    assert_eq!((pages(&node).as_str(), node.receipts().len(), node.starts("otto")), ("", 0, 1));
}
