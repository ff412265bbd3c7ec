//! Tests that an invalid edit of the configuration does not stop the committee.

use rustix::process::Signal;
use std::fs;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in, tick};
use testkit::process::kill;

fn read(file: &str) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

fn kill_and_await_repair(node: &Node, name: &str) {
    let old = node.unit(name);
    kill(node.pid(name), Signal::KILL);
    node.wait_replaced(name, &old);
}

fn text_of(node: &Node, args: &[&str], code: i32) -> String {
    let output = node.run(args);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    text
}

#[test]
fn a_config_typo_pages_once_while_ticks_and_repairs_continue() {
    let directory = TestDir::new();
    let ticks = directory.file("ticks");
    let pages = directory.file("pages");
    let config = Config::default().persona("otto", tick(&format!("date | tee -a {ticks}"), "200ms")).with("[posts]\n");
    let node = directory.up(&config, &[]);

    // Make a valid edit without `apply`. Pages use the new setting at once, and must keep using it after a later
    // invalid edit.
    let page = format!(
        "[page]\ncommand_resolved = true\ncommand = ['/bin/sh', '-c', 'echo \"$ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_TEXT\" >>{pages}', 'page']\n"
    );
    fs::write(node.file("etc/conf.d/page.toml"), page).unwrap();
    node.wait_until(PATIENCE, "the edit is saved", || {
        read(&node.file("state/last-valid-config.json")).contains(&pages)
    });
    let valid = config.text();
    fs::write(node.paths.node_toml(), format!("{valid}[personas.otto.limits]\ntick_limt = 'hunter2'\n")).unwrap();
    let place = format!("node.toml:{}", valid.lines().count() + 2);

    for command in ["check-config", "apply"] {
        assert!(text_of(&node, &[command], 1).contains(&place));
    }
    assert!(text_of(&node, &["doctor"], 2).contains(&place));
    assert!(text_of(&node, &["fleet", "join", "bundle"], 1).contains(&place));
    assert!(text_of(&node, &["test-page"], 0).contains(&place));
    for name in ["otto", "lior/agent", "post-1"] {
        kill_and_await_repair(&node, name);
    }
    let before = lines_in(&ticks);
    node.wait_until(PATIENCE, "otto ticks again", || lines_in(&ticks) > before);
    for args in
        [&["hold", "vera", "--reason", "test"][..], &["explain", "vera"], &["release", "vera", "--reason", "test"]]
    {
        node.ask(args);
    }
    node.wait_until(PATIENCE, "status names the line", || {
        String::from_utf8_lossy(&node.run(&["status"]).stdout).contains(&place)
    });

    text_of(&node, &["status"], 1);

    let count =
        |status: &str| read(&pages).lines().filter(|line| line.starts_with(status) && line.contains(&place)).count();
    node.wait_until(PATIENCE, "the page", || count("firing") == 1);
    node.wait_until(PATIENCE, "its delivery is recorded", || read(&node.file("pages.json")).contains("\"queue\":[]"));
    node.replace_warden();
    node.holds_for(Duration::from_secs(14), "a new warden does not page again", || count("firing") == 1);
    assert!(!read(&pages).contains("hunter2"));

    fs::write(node.paths.node_toml(), valid).unwrap();
    node.wait_until(PATIENCE, "the resolved notice", || count("resolved") == 1);
    node.wait_until(PATIENCE, "status is healthy", || node.run(&["status"]).status.success());
}

#[test]
fn nothing_is_repaired_while_an_invalid_node_toml_sets_observe_mode() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let old = node.unit("lior");
    let pid = node.pid("lior");
    fs::write(node.paths.node_toml(), Config::default().observing().text() + "typo\n").unwrap();
    kill(pid, Signal::KILL);
    node.wait_until(PATIENCE, "the warden observes", || node.quorum().view["mode"] == "observe");
    node.wait_until(PATIENCE, "a repair is only recorded", || {
        node.history().iter().any(|entry| entry["subject"] == "lior" && entry["outcome"] == "would_act")
    });
    assert_eq!(node.unit("lior").incarnation, old.incarnation);

    fs::write(node.paths.node_toml(), Config::default().text()).unwrap();
    node.wait_replaced("lior", &old);
}
