//! Tests a persona that answers but cannot work, and how soon one is repaired after a change. The CLI is a fake.

use super::rollback::{CRASHES, GOOD, LADDER, await_explained, await_ticks, installed, publish, start, stdout, steps};
use rustix::process::Signal;
use std::fs;
use testkit::committee::{Config, Node, PATIENCE, TestDir};
use testkit::process::kill;

const FAILED_CALL: &str = "Bash `git pull` exits with 127: fatal: https://";
/// Limits the wait before a page.
const SOON: &str = "[policy]\npage_interval = '2s'\n";
const POSTS: &str = "[posts.failover]\nretry = '1s'\nretry_max = '1s'\n";

fn read(node: &Node, name: &str) -> String {
    fs::read_to_string(node.file(name)).unwrap_or_default()
}

fn await_health(node: &Node, health: &str) {
    node.wait_until(PATIENCE * 2, health, || node.quorum().subject("otto")["health"] == health);
}

#[test]
fn a_persona_whose_calls_cannot_run_is_blocked_and_paged_with_the_call_but_never_restarted() {
    for tables in [SOON.to_owned(), format!("{SOON}{POSTS}")] {
        let node = start(|config| config.with(&tables));
        fs::write(node.file("outage"), "").unwrap();
        await_health(&node, "blocked");
        node.wait_until(PATIENCE, "a page", || read(&node, "pages").contains(FAILED_CALL));
        await_ticks(&node, 2);

        for text in [read(&node, "pages"), stdout(&node, &["explain", "otto"])] {
            assert!(text.contains("`zeta-bft ticks otto last`") && !text.contains("hunter2"), "{text}");
            assert!(text.contains("`zeta-bft tick otto`"), "{text}");
        }
        fs::remove_file(node.file("outage")).unwrap();
        await_health(&node, "ok");
        assert!(steps(&node).is_empty());
    }
}

#[test]
fn a_tick_whose_calls_cannot_run_does_not_end_an_earlier_fault_even_after_a_restart() {
    let node = start(|config| config);
    let good_ticks = || node.log().matches("tick succeeded persona=otto").count();
    let failed_calls = || node.log().matches(FAILED_CALL).count();

    for is_restarted in [false, true] {
        fs::write(node.file("refuse"), "").unwrap();
        await_health(&node, "blocked");
        let good_before = good_ticks();
        let failed_before = failed_calls();

        fs::write(node.file("outage"), "").unwrap();
        fs::remove_file(node.file("refuse")).unwrap();
        if is_restarted {
            kill(node.pid("otto"), Signal::KILL);
        }
        node.wait_until(PATIENCE, "the failed call", || failed_calls() > failed_before);
        await_ticks(&node, 3);
        assert_eq!(good_ticks(), good_before, "is_restarted: {is_restarted}");

        fs::remove_file(node.file("outage")).unwrap();
        await_health(&node, "ok");
        assert_eq!(steps(&node).len(), usize::from(is_restarted));
    }
}

#[test]
fn the_personas_own_edit_is_taken_back_although_no_error_names_the_file() {
    let node = start(|config| config);
    for (number, settings) in [(1, r#"{"env":{"PATH":"/a"}}"#), (2, r#"{"env":{"BASE_URL":"http://nowhere"}}"#)] {
        fs::write(node.file("next.new"), format!("echo '{settings}' >cli.json")).unwrap();
        fs::rename(node.file("next.new"), node.file("next")).unwrap();

        node.wait_until(PATIENCE * 2, "a restore", || read(&node, "pages").contains(&format!("rejected-{number}")));
        await_health(&node, "ok");
        assert!(!read(&node, "cli.json").contains("env"));
    }
    assert_eq!(steps(&node), [2, 2]);
}

#[test]
fn one_refusal_or_a_command_that_fails_after_an_edit_is_not_repaired_or_paged() {
    for tables in [SOON.to_owned(), format!("{SOON}{POSTS}")] {
        let node = start(|config| config.with(&tables));
        fs::write(node.file("once"), "").unwrap();
        await_ticks(&node, 3);

        fs::write(node.file("next.new"), r#"echo '{"theme":"dark"}' >cli.json; touch offline"#).unwrap();
        fs::rename(node.file("next.new"), node.file("next")).unwrap();
        await_ticks(&node, 7);

        assert_eq!(node.log().matches("tick failed persona=otto number").count(), 1);
        assert_eq!((read(&node, "pages").as_str(), steps(&node)), ("", vec![]));
        assert!(read(&node, "cli.json").contains("dark"));
    }
}

#[test]
fn calls_that_are_all_denied_page_a_warning_that_names_the_setting() {
    let directory = TestDir::new();
    publish(directory.path(), "claude", "1.0.0", "answer");
    let dir = directory.path().display();
    let otto =
        format!("harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\ntick_interval = '200ms'\n");
    let config = Config::default().persona("otto", otto).paging(&directory.file("pages"));
    let node = directory.up(&config, &[]);

    // The ticks so far have made no call.
    fs::write(node.file("denied"), "").unwrap();
    node.wait_until(PATIENCE, "a page", || read(&node, "pages").contains("`permissions` allow none of its tool calls"));
    assert!(read(&node, "pages").contains("git pull"));
    await_health(&node, "ok");
}

#[test]
fn a_huge_instruction_file_is_named_and_left_in_place() {
    let node = start(|config| config);
    fs::write(node.file("CLAUDE.md"), "note\n".repeat(500_000)).unwrap();
    await_explained(&node, "Shorten");
    await_explained(&node, "~/CLAUDE.md");
    assert!(steps(&node).is_empty());
}

#[test]
fn a_bad_release_is_confirmed_and_its_rollback_tested_without_waiting_for_the_next_tick() {
    let directory = TestDir::new();
    publish(directory.path(), "claude", "1.0.0", GOOD);
    let dir = directory.path().display();
    let otto = format!(
        "harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\nladder = {LADDER}\ntick_interval = '1h'\n"
    );
    let node = directory.up(&Config::default().persona("otto", otto), &[]);
    node.wait_until(PATIENCE, "a copy", || node.log().contains("saved a last-known-good copy"));

    // A new wrapper ticks at once.
    publish(node.path(), "claude", "1.0.1", CRASHES);
    kill(node.pid("otto"), Signal::KILL);
    node.wait_until(PATIENCE * 2, "a second good tick", || read(&node, "ticks").lines().count() == 2);

    node.wait_healthy();
    // A failure before the installation has settled is not BROKEN.
    let broken = node.log().lines().filter(|line| line.contains("tick failed") && line.contains("BROKEN")).count();
    assert_eq!((installed(&node).as_str(), broken), ("1.0.0", 3));
}
