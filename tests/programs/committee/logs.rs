//! Tests JSON log output, and daemons whose log output is never read.

use rustix::process::Signal;
use serde_json::Value;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use testkit::committee::{Config, PATIENCE, TestDir, comes_true, command, tick};
use testkit::process::kill;

#[test]
fn up_passes_the_json_log_format_to_every_daemon() {
    let directory = TestDir::new();
    let worked = directory.file("worked");
    // A missing login pages at once only after a good tick.
    let script =
        format!("mkdir {worked} 2>/dev/null && exec date; echo 'Invalid API key. Please run /login' >&2; exit 1");
    let config = Config::default().persona("lior", tick(&script, "200ms"));
    let node = directory.up_unchecked(&config, &["--log-format", "json"]);
    kill(node.pid("otto"), Signal::KILL);
    node.wait_until(PATIENCE, "events of `up` and of the warden", || {
        node.log().contains("killed by signal 9") && node.log().contains("page: ")
    });
    let (_, directory) = node.stop(Signal::TERM);
    let log = std::fs::read_to_string(directory.file("stderr")).unwrap();
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let page = events.iter().find(|event| event["message"].as_str().unwrap().starts_with("page: ")).unwrap();
    assert_eq!((&page["level"], &page["fields"]["process"]), (&"ERROR".into(), &"warden".into()));
    assert!(
        page["timestamp"].as_str().unwrap().parse::<jiff::Timestamp>().is_ok() && page["fields"]["cause"].is_string()
    );
}

#[test]
fn with_the_json_log_format_a_fatal_error_is_printed_as_json() {
    let dir = tempfile::tempdir().unwrap();
    let output = command(dir.path()).arg("warden").env("ZETA_BFT_LOG_FORMAT", "json").output().unwrap();
    let event: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert!(event["level"] == "ERROR" && event["message"].as_str().unwrap().contains("node.toml"), "{event}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_logged_value_is_cut_to_8192_characters() {
    let dir = tempfile::tempdir().unwrap();
    let long_path = dir.path().join("é/".repeat(10_000));
    let output = command(&long_path).arg("warden").env("ZETA_BFT_LOG_FORMAT", "json").output().unwrap();
    let event: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(event["message"].as_str().unwrap().chars().count(), 8192, "{event}");
}

#[test]
fn an_unread_log_pipe_does_not_block_any_daemon() {
    let (_reader, mut full) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[b'\n'; 4096]).is_ok() {}
    full.set_nonblocking(false).unwrap();

    let directory = TestDir::new();
    let config = directory.file("given.toml");
    std::fs::write(&config, Config::default().text()).unwrap();
    let mut up = command(directory.path());
    up.args(["up", "--verbose", "--config", &config]).stdout(Stdio::null()).stderr(OwnedFd::from(full));
    let mut up = up.spawn().unwrap();
    let healthy =
        comes_true(PATIENCE, &mut || command(directory.path()).arg("status").output().unwrap().status.success());
    kill(up.id(), Signal::TERM);
    let ended = comes_true(PATIENCE, &mut || up.try_wait().unwrap().is_some());
    let _ = up.kill();
    up.wait().unwrap();
    assert!(healthy && ended, "healthy: {healthy}, ended: {ended}");
}
