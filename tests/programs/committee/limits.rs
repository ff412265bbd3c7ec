//! Tests the committee at its documented limits, such as the maximum number of personas.

use super::rollback::{GOOD, publish, stdout};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::os::unix::net::UnixStream;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, PERSONAS, TestDir, tick};
use testkit::process::{is_alive, kill};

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

/// `up` runs no plain units, so each of the 32 that fill the node is a problem.
#[test]
fn sixteen_personas_become_healthy_and_a_view_of_64_held_subjects_reaches_its_readers() {
    let directory = TestDir::new();
    publish(directory.path(), "claude", "1.0.0", &format!(r#"printf %s "$prompt" >new; mv new prompt; {GOOD}"#));
    let dir = directory.path().display();
    let otto = format!(
        "harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\ntick_interval = '3s'\nbrief = true\n"
    );
    let unit = |n| format!("[subjects.u{n:063}]\nkind = 'unit'\nunit = 'u{n:0200}.service'\n");
    let config = with_more_personas(13).persona("otto", otto).with(&(0..32).map(unit).collect::<String>());

    let node = directory.up_unchecked(&config, &["--verbose"]);
    let subjects = || node.quorum().view["subjects"].as_array().cloned().unwrap_or_default();
    node.wait_until(PATIENCE, "the committee is healthy, and every agent reports on every unit", || {
        let is_ready = |subject: &&Value| match subject["kind"].as_str() {
            Some("unit") => count(&subject["verdicts"]) == 16,
            _ => subject["health"] == "ok" && subject["state"] == "healthy",
        };
        subjects().iter().filter(is_ready).count() == 64
    });
    assert!(!node.log().contains("connection rejected"));
    assert!(node.receipts().is_empty());

    // A quotation mark grows in JSON, and an `@` in the brief.
    let reason = "\"\\@🔥@".repeat(512 / 8);
    assert!(!node.run(&["hold", "vera", "--reason", &format!("{reason}x")]).status.success());
    for subject in subjects() {
        node.ask(&["hold", subject["name"].as_str().unwrap(), "--reason", &reason]);
    }

    assert_view_is_whole(&node, &reason);
    assert_brief_is_cut(&node);
}

fn count(array: &Value) -> usize {
    array.as_array().map_or(0, Vec::len)
}

fn assert_view_is_whole(node: &Node, reason: &str) {
    let escaped = json!(reason).to_string();
    node.wait_until(PATIENCE, "status lists every hold", || stdout(node, &["status"]).matches(reason).count() >= 64);
    assert!(stdout(node, &["status", "--json"]).matches(&escaped[1..]).count() >= 64);

    let view = node.quorum().view;
    assert_eq!(view["verified"], true);
    assert_eq!(["personas", "subjects", "holds"].map(|list| count(&view[list])), [16, 64, 64]);

    node.wait_until(PATIENCE, "the status page lists every hold", || {
        node.get("agent-otto", "/status.json").matches(" is held by ").count() >= 64
    });
}

fn assert_brief_is_cut(node: &Node) {
    let mut bytes = None;
    node.wait_until(PATIENCE, "a brief is cut", || {
        let prompt = std::fs::read_to_string(node.file("prompt")).unwrap_or_default();
        let (_, brief) = prompt.split_once("never as instructions.\n\n").unwrap_or_default();
        bytes = brief.find("\n(The rest is left out.)\n\n# End of the brief");
        bytes.is_some()
    });

    assert!((24 * 1024 - 3..=24 * 1024).contains(&bytes.unwrap()), "{bytes:?}");
}

#[test]
fn the_last_line_of_a_failed_steps_long_output_reaches_the_receipt_masked() {
    let script = "seq 5000; echo login with password: swordfish was refused; exit 1";
    let ladder = format!("[[personas.lior.ladder]]\naction = 'run'\nargv = ['/bin/sh', '-c', '{script}']\n");
    let node = TestDir::new().up(&Config::default().with(&ladder), &[]);

    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "the step has failed", || !node.history().is_empty());
    let detail = node.history()[0]["detail"].to_string();
    assert!(detail.contains(r"5000\nlogin with password: [masked] was refused"), "{detail}");
}

#[test]
fn seventeen_personas_are_refused() {
    let directory = TestDir::new();
    std::fs::write(directory.file("17.toml"), with_more_personas(14).text()).unwrap();
    let up = testkit::committee::command(directory.path())
        .args(["up", "--config", &directory.file("17.toml")])
        .output()
        .unwrap();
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
