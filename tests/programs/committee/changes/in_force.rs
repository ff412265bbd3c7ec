//! Tests that an edit is in force after `apply`, and that `status` lists it until then.

use super::{assert_no_repair_and_no_page, start};
use crate::rollback;
use serde_json::Value;
use std::fs::{self, File};
use std::time::{Duration, UNIX_EPOCH};
use testkit::committee::{Config, Frozen, Node, PATIENCE, lines_in, tick};

fn idle_node() -> Node {
    start(|_| Config::default().all_personas(&tick("date", "1h")))
}

fn write_edit(node: &Node, text: &str) {
    fs::create_dir_all(node.paths.conf_d()).unwrap();
    fs::write(node.file("etc/conf.d/edit.toml"), text).unwrap();
}

fn restarts_a_wrapper(node: &Node, args: &[&str]) -> bool {
    node.ask(&[args, &["--dry-run"]].concat()).contains("wrapper")
}

#[test]
fn apply_restarts_the_wrappers_for_broken_ticks() {
    let node = idle_node();
    let otto = node.pid("otto");

    write_edit(&node, "policy.broken_ticks = 10");
    node.ask(&["apply"]);

    assert_ne!(node.pid("otto"), otto);
    assert!(node.ask(&["apply"]).starts_with("nothing to do"));
}

#[test]
fn an_edit_of_page_is_in_force_without_a_restart() {
    let node = idle_node();
    let pages = node.file("new-pages");

    write_edit(&node, &format!("page.command = ['/bin/sh', '-c', 'echo >>{pages}']"));
    let progress = node.ask(&["apply"]);
    node.ask(&["test-page"]);

    assert!(progress.starts_with("nothing to do"), "{progress}");
    assert_eq!(lines_in(&pages), 1);
}

#[test]
fn only_apply_restarts_a_wrapper_from_before_an_upgrade() {
    let node = idle_node();
    let file = node.file("run/wrap-lior/loaded.json");
    let mut other_build: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    other_build["digest"] = "another digest".into();
    other_build["program"]["bytes"] = 1.into();
    fs::write(file, other_build.to_string()).unwrap();

    assert!(!restarts_a_wrapper(&node, &["mode", "observe"]));
    assert!(restarts_a_wrapper(&node, &["apply"]));
    write_edit(&node, "personas.otto.tick_interval = '2h'");
    assert!(restarts_a_wrapper(&node, &["mode", "observe"]));
}

#[test]
fn after_mode_act_a_wrapper_halts_for_a_lost_rule_even_if_the_warden_is_silent() {
    let node = rollback::start(Config::observing);
    let run_in_next_tick = |script: &str| {
        fs::write(node.file("next.new"), script).unwrap();
        fs::rename(node.file("next.new"), node.file("next")).unwrap();
    };
    run_in_next_tick(r#"echo '{"permissions":{"deny":["Bash(rm:*)"]}}' >cli.json"#);
    node.wait_until(PATIENCE, "the rule is written", || lines_in(&node.file("cli.json")) == 1);
    rollback::await_ticks(&node, 2);

    let otto = node.pid("otto");
    node.ask(&["mode", "act"]);
    let _frozen = Frozen::new(&[node.warden().unwrap()]);
    run_in_next_tick("rm cli.json; echo 'touch resumed' >next");
    let has_resumed = || fs::exists(node.file("resumed")).unwrap();
    node.wait_until(PATIENCE, "two more ticks", || has_resumed() || node.log().matches("tick failed").count() > 2);

    assert!(!has_resumed());
    assert_eq!(node.pid("otto"), otto);
}

#[test]
fn an_edit_that_waits_for_apply_is_a_notice() {
    let node = idle_node();
    let unapplied = || {
        let status: Value = serde_json::from_slice(&node.run(&["status", "--json"]).stdout).unwrap();
        status["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == "config_unapplied").cloned()
    };

    write_edit(&node, "personas.otto.tick_interval = '123m'");
    let copy = node.file("state/last-valid-config.json");
    node.wait_until(PATIENCE, "the edit is saved", || fs::read_to_string(&copy).is_ok_and(|it| it.contains("123m")));
    // An edit is listed only once it is a minute old.
    for file in [copy.into(), node.paths.roster()] {
        File::open(file).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1_700_000_000)).unwrap();
    }
    node.wait_until(PATIENCE, "status lists the edit", || unapplied().is_some());

    let problem = unapplied().unwrap();
    let text = problem["text"].as_str().unwrap();
    assert_eq!(problem["severity"], "notice");
    assert!(text.contains("otto's wrapper") && !text.contains("lior's wrapper"), "{text}");
    node.ask(&["status"]);

    node.ask(&["apply"]);
    node.wait_until(PATIENCE, "the notice ends", || unapplied().is_none());
    assert_no_repair_and_no_page(&node);
}
