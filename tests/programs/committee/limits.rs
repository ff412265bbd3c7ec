//! Tests the committee at its documented limits, such as the maximum number of personas.

use super::node::{Config, PATIENCE, PERSONAS, TestDir, tick};
use super::process::{is_alive, kill};
use rustix::process::Signal;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Configures three personas plus `more` extra ones. Heartbeats are slow, so that a debug build keeps up on two cores.
fn with_more_personas(more: usize) -> Config {
    let persona = |n: usize| format!("[personas.extra{n}]\nvendor = \"{}\"\n{}", PERSONAS[n % 3].1, tick("date", "1m"));
    let classes = ["crash", "broken"].map(|class| format!("[policy.{class}]\nvote_ttl = \"12s\"\nsettle = \"10s\"\n"));
    Config::default()
        .with(&(0..more).map(persona).collect::<String>())
        .with("[policy]\nheartbeat = \"3s\"\nping = \"3s\"\n")
        .with("[policy.hang]\npatience = \"9s\"\nvote_ttl = \"12s\"\nsettle = \"10s\"\n")
        .with(&classes.concat())
}

#[test]
fn sixteen_personas_become_healthy_and_none_is_restarted() {
    let node = TestDir::alone().up_unchecked(&with_more_personas(13), &["--verbose"]);
    node.wait_healthy();
    assert_eq!(node.quorum().view["subjects"].as_array().unwrap().len(), 32);
    assert!(!node.log().contains("connection rejected"));
    assert!(node.receipts().is_empty());
}

#[test]
fn seventeen_personas_are_refused() {
    let folder = TestDir::new();
    std::fs::write(folder.file("17.toml"), with_more_personas(14).text()).unwrap();
    let up = super::node::command(folder.path()).args(["up", "--config", &folder.file("17.toml")]).output().unwrap();
    let error = String::from_utf8_lossy(&up.stderr);
    assert!(!up.status.success() && error.contains("too many personas: 17; the limit is 16"), "{error}");
}

#[test]
fn a_wrapper_whose_connection_the_warden_refused_is_not_killed_as_hung() {
    let node = TestDir::new().up(&Config::default(), &["--drill"]);
    // Hold lior, so that its wrapper restarts only after the test has used up every connection on the warden's socket.
    node.ask(&["hold", "lior", "--reason", "test"]);
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "lior is down", || node.quorum().subject("lior")["health"] == "failing");
    let _flood: Vec<_> = (0..100).map(|_| UnixStream::connect(node.paths.warden_socket()).unwrap()).collect();
    node.wait_until(PATIENCE, "the socket is full", || node.log().contains("too many connections"));
    node.ask(&["release", "lior", "--reason", "test"]);
    node.wait_replaced("lior", &old);
    node.wait_healthy();

    let pid = node.pid("lior");
    kill(pid, Signal::STOP);
    let excused = || node.metric("zeta_bft_repairs_refused_total", &["connection_refused"]) > 0.0;
    node.wait_until(PATIENCE, "the challenge ends", || excused() || !is_alive(pid));
    node.holds_for(Duration::from_secs(1), "lior is left alone", || is_alive(pid));
    kill(pid, Signal::CONT);
}
