//! Tests `brief` and `quiet_interval` under `zeta-bft up`, with a fake CLI.

use super::rollback::{GOOD, REFUSED, await_explained, installed, publish, start_with, stdout};
use rustix::process::Signal;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in};
use testkit::process::kill;

const KEYS: &str = "brief = true\nquiet_interval = '4h'\n";

fn await_quiet(node: &Node) {
    await_explained(node, "while nothing changes, the model runs every 4 h");
}

fn await_text(node: &Node, file: &str, text: &str) -> String {
    let read = || fs::read_to_string(node.file(file)).unwrap_or_default();
    node.wait_until(PATIENCE, text, || read().contains(text));
    read()
}

#[test]
fn a_quiet_persona_reports_a_new_fault_with_or_without_posts() {
    for tables in ["", "[posts]\n"] {
        let node = start_with(KEYS, |config| config.observing().with(tables));
        await_quiet(&node);

        node.ask(&["hold", "vera", "--reason", "see @notes.txt"]);
        kill(node.pid("lior"), Signal::KILL);
        let prompts = await_text(&node, "prompts", "### lior");
        for text in ["Report on this node", "## Node test", r"see \u0040notes.txt"] {
            assert!(prompts.contains(text), "{text}: {prompts}");
        }
        assert!(!fs::read_to_string(node.file("arguments")).unwrap().contains("Brief"), "every user can read those");
        await_quiet(&node);
    }
}

/// Starts a committee in which otto reports with a CLI whose release ends with `body`.
fn start_reporter(keys: &str, tables: &str, body: &str) -> Node {
    let directory = TestDir::new();
    publish(directory.path(), "claude", "1.0.0", body);
    let dir = directory.path().display();
    let otto = format!(
        "harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\ntick_interval = '1s'\n{KEYS}{keys}"
    );
    directory.up(&Config::default().observing().persona("otto", otto).with(tables), &[])
}

#[test]
fn only_the_default_report_runs_without_tools_with_or_without_posts() {
    for (keys, tables, has_tools) in [
        ("", "", false),
        ("", "[posts]\n", false),
        ("permissions = 'edit'\n", "[posts]\n", true),
        ("prompt = 'Read notes.txt.'\n", "", true),
    ] {
        let node = start_reporter(keys, tables, "answer");
        await_quiet(&node);

        let arguments = await_text(&node, "arguments", "--print");
        assert_eq!(!arguments.contains(" --tools= --strict-mcp-config "), has_tools, "{keys}{tables}{arguments}");
        assert!(
            has_tools || !await_text(&node, "prompts", "Report on").contains("Your memory is"),
            "it cannot read that"
        );
        assert!(!stdout(&node, &["status"]).contains("with tools on"));
    }
}

#[test]
fn a_cli_that_keeps_its_tools_still_reports_with_a_notice() {
    let lacks_flag = r#"case $* in *--tools=*) echo "error: unknown option '--tools='" >&2; exit 1; esac; answer"#;
    for (body, why) in [(lacks_flag, "its CLI has rejected `--tools`"), (GOOD, "a call worked although")] {
        let node = start_reporter("", "", body);
        await_quiet(&node);

        let notice = format!("otto reports with tools on: {why}");
        node.wait_until(PATIENCE, &notice, || stdout(&node, &["status"]).contains(&notice));
        assert!(!node.log().contains("tick failed"));
        let arguments = await_text(&node, "arguments", "--print");
        assert!(
            arguments.lines().all(|line| line.contains("--strict-mcp-config")),
            "the other flags stay: {arguments}"
        );
    }
}

#[test]
fn the_longest_prompt_and_rules_reach_the_cli_whole_together_with_a_brief() {
    let prompt = "🔥é\"x".repeat(100_000 / 8);
    let rules = "語'@$xy".repeat(16 * 1024 / 8);
    let keys = format!("brief = true\nprompt = {}\nidentity.rules = {}\n", json!(prompt), json!(rules));
    let node = start_with(&keys, |config| config.with("[posts]\n"));

    // Each `@` takes six bytes in the brief.
    node.ask(&["hold", "vera", "--reason", &"@".repeat(512)]);
    let prompts = await_text(&node, "prompts", &r"\u0040".repeat(299));
    assert!(prompts.contains(&prompt) && prompts.contains(&rules));

    for subject in ["lior", "lior/agent", "otto/agent", "vera/agent", "post-2", "post-3"] {
        node.ask(&["hold", subject, "--reason", &"@".repeat(512)]);
    }
    for held in ["lior", "vera"] {
        kill(node.pid(held), Signal::KILL);
    }
    await_text(&node, "prompts", "(The rest is left out.)");
    assert!(!node.log().contains("tick failed"));
}

#[test]
fn a_quiet_persona_tests_a_new_release_at_once_and_a_bad_one_is_rolled_back() {
    let node = start_with(KEYS, |config| config);
    await_quiet(&node);

    publish(node.path(), "claude", "1.1.0", GOOD);
    node.wait_until(PATIENCE, "the trial ends", || node.log().matches("saved a last-known-good copy").count() == 2);
    await_quiet(&node);

    publish(node.path(), "claude", "1.2.0", REFUSED);
    await_explained(&node, "a rollback replaced 1.2.0 with 1.1.0");
    await_quiet(&node);
    assert_eq!((installed(&node).as_str(), node.intents("otto").len()), ("1.1.0", 1));
}

#[test]
fn a_quiet_persona_tests_edited_settings_at_once() {
    let node = start_with(KEYS, Config::observing);
    await_quiet(&node);

    fs::write(node.file("cli.json"), "damaged").unwrap();
    await_explained(&node, "cannot load");
}

#[test]
fn a_logout_starts_a_tick_which_decides_and_status_says_when_the_model_last_ran() {
    let node = start_with(KEYS, Config::observing);
    let checks = || lines_in(&node.file("login-checks"));
    let set_login = |is_present: bool| {
        let before = checks();
        let marker = node.file("logged-out");
        if is_present { fs::remove_file(marker) } else { fs::write(marker, "") }.unwrap();
        fs::create_dir_all(node.file(".claude")).unwrap();
        fs::write(node.file(".claude/.credentials.json"), is_present.to_string()).unwrap();
        node.wait_until(PATIENCE, "a login check", || checks() > before);
    };
    await_quiet(&node);
    assert!(stdout(&node, &["status"]).contains("last model runs of quiet personas: otto "));

    fs::write(node.file("key"), "").unwrap();
    set_login(false);
    node.wait_until(PATIENCE, "a tick", || node.log().contains("no longer logged in"));
    // A check that overlaps the write is repeated.
    let before = checks();
    node.holds_for(Duration::from_secs(2), "unchanged files need no check", || checks() <= before + 1);
    assert_eq!(node.log().matches("no longer logged in").count(), 1);
    assert!(!node.log().contains("tick failed"));

    set_login(true);
    fs::remove_file(node.file("key")).unwrap();
    let before = checks();
    node.holds_for(Duration::from_secs(1), "unchanged files need no check", || checks() <= before + 1);
    set_login(false);
    node.wait_until(PATIENCE * 3, "otto is blocked", || node.quorum().subject("otto")["health"] == "blocked");
}

#[test]
fn a_new_login_ends_the_back_off() {
    let directory = TestDir::new();
    publish(directory.path(), "claude", "1.0.0", GOOD);
    let dir = directory.path().display();
    let otto =
        format!("harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\ntick_interval = '100ms'\n");
    let node = directory.up(&Config::default().persona("otto", otto), &[]);

    fs::write(node.file("logged-out"), "").unwrap();
    // The next wait is 6.4 s, less the jitter.
    node.wait_until(PATIENCE * 3, "six longer waits", || node.log().matches("delaying the next tick").count() >= 6);
    let checks = lines_in(&node.file("login-checks"));
    node.wait_until(PATIENCE, "two more checks", || lines_in(&node.file("login-checks")) >= checks + 2);

    fs::remove_file(node.file("logged-out")).unwrap();
    node.wait_healthy();
    assert!(node.log().contains("logged in again"));
}

#[test]
fn the_version_probe_notices_a_broken_cli_that_has_no_rollback() {
    let directory = TestDir::new();
    publish(directory.path(), "library", "1.0.0", GOOD);
    let launcher = directory.file("claude");
    fs::write(&launcher, "#!/bin/sh\necho >>starts\nexec ./library \"$@\"\n").unwrap();
    fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755)).unwrap();

    let dir = directory.path().display();
    let otto =
        format!("harness = 'claude'\nprogram = '{launcher}'\nworking_dir = '{dir}'\ntick_interval = '100ms'\n{KEYS}");
    let node = directory.up(&Config::default().observing().persona("otto", otto), &[]);
    await_quiet(&node);
    // One start may be that of a tick that has not counted itself yet.
    let checks = || lines_in(&node.file("starts")).saturating_sub(lines_in(&node.file("ticks")));
    let before = checks();
    node.holds_for(Duration::from_secs(2), "an unchanged launcher is not started", || checks() <= before + 1);

    fs::remove_file(node.file("library")).unwrap();
    node.wait_until(PATIENCE, "otto fails", || node.quorum().subject("otto")["health"] == "failing");
}

#[test]
fn a_guest_gets_the_brief_and_is_quiet_too() {
    let tables = format!(
        "[posts]\ncount = 4\n[personas.kenji]\ntick_interval = '100ms'\npreferences.model_lines = ['anthropic']\n{KEYS}"
    );
    let node = start_with(KEYS, |config| config.with(&tables));
    let guest_ticks = || await_text(&node, "prompts", "the persona kenji").matches("the persona kenji").count();

    // Its first tick, and at most six for the changing problems of a starting node.
    node.holds_for(Duration::from_secs(3), "few ticks", || guest_ticks() <= 7);
}

#[test]
fn a_failed_question_makes_a_quiet_persona_tick() {
    let directory = TestDir::new();
    let used_up = directory.file("used-up");
    publish(
        directory.path(),
        "claude",
        "1.0.0",
        &format!("test -e {used_up} && refuse '429 rate_limit_error'; answer"),
    );

    let dir = directory.path().display();
    let otto =
        format!("harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\ntick_interval = '200ms'\n{KEYS}");
    let node = directory.up(&Config::default().persona("otto", otto).with("[diagnosis]\n"), &[]);
    await_quiet(&node);

    fs::write(used_up, "").unwrap();
    node.run(&["explain", "lior", "--ask"]);
    node.wait_until(PATIENCE, "otto is blocked", || node.quorum().subject("otto")["health"] == "blocked");
}
