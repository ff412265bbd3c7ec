//! Tests the restore of a fake CLI's settings under `zeta-bft up`, with the default repair steps and budgets.

use super::rollback::{
    CRASHES, GOOD, await_explained, await_ticks, installed, publish, start, start_with, stdout, steps,
};
use std::fs;
use testkit::committee::{Config, Node, PATIENCE};

/// The fake CLI rejects this file while it has the word "damaged".
const FILE: &str = "cli.json";
const DAMAGE: &str = r#"echo '{"model":"damaged"}' >cli.json"#;
const DAMAGED: &str = "{\"model\":\"damaged\"}\n";
const RULE: &str = r#"{"permissions":{"deny":["Bash(rm:*)"]}}"#;
const COMMAND: [&str; 3] = ["restore-cli", "otto", "--settings"];

fn run_in_next_tick(node: &Node, script: &str) {
    fs::write(node.file("next.new"), script).unwrap();
    fs::rename(node.file("next.new"), node.file("next")).unwrap();
}

fn read(node: &Node, name: &str) -> String {
    fs::read_to_string(node.file(name)).unwrap_or_default()
}

fn await_page(node: &Node, parts: &[&str]) {
    let is_wanted = |page: &str| parts.iter().all(|part| page.contains(part));
    node.wait_until(PATIENCE * 3, &format!("a page with {parts:?}"), || read(node, "pages").lines().any(is_wanted));
}

fn await_good_tick(node: &Node) {
    node.wait_until(PATIENCE * 2, "a good tick", || node.quorum().subject("otto")["health"] == "ok");
}

#[test]
fn with_guard_posts_damaged_settings_are_restored_and_a_good_update_stays() {
    let posts = "[posts]\n[personas.otto.preferences]\nmodel_lines = ['anthropic', 'openai']\n";
    let node = start(|config| config.with(posts));
    publish(node.path(), "update", "1.1.0", GOOD);
    run_in_next_tick(&node, &format!("{DAMAGE}; mv update claude"));

    await_page(&node, &[FILE, "was restored", "rejected-1"]);
    await_good_tick(&node);
    assert!(read(&node, "prompts").contains("Do not repeat that edit"));
    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.1.0", vec![2]));
}

#[test]
fn a_good_update_that_was_rolled_back_for_a_fault_of_the_settings_is_put_back() {
    let node = start(|config| config);
    publish(node.path(), "update", "1.1.0", GOOD);
    run_in_next_tick(&node, r#"echo '{"env":{"PATH":"/missing"}}' >cli.json; mv update claude"#);

    await_page(&node, &[FILE, "was restored"]);
    await_good_tick(&node);
    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.1.0", vec![2, 2]));
}

#[test]
fn damaged_settings_and_a_bad_release_are_both_rolled_back_once_a_hold_ends() {
    let node = start(|config| config);
    node.ask(&["hold", "otto", "--reason", "test"]);
    publish(node.path(), "update", "1.0.1", CRASHES);
    run_in_next_tick(&node, "echo damaged >cli.json; mv update claude");
    await_explained(&node, &COMMAND.join(" "));
    assert_eq!(read(&node, FILE), "damaged\n");

    node.ask(&["release", "otto", "--reason", "test"]);
    await_page(&node, &[FILE, "was restored"]);
    await_good_tick(&node);
    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.0.0", vec![2, 2]));
}

/// Starts a node on which otto's settings have a deny rule.
fn guarded(change: impl FnOnce(Config) -> Config) -> Node {
    let node = start(change);
    run_in_next_tick(&node, &format!("echo '{RULE}' >cli.json"));
    node.wait_until(PATIENCE, "the rule", || !read(&node, FILE).is_empty());
    await_ticks(&node, 2);
    node
}

#[test]
fn no_model_runs_between_the_loss_of_a_deny_rule_and_its_restore() {
    for tables in ["", "[posts]\n"] {
        let node = guarded(|config| config.with(tables));
        for (number, named, damage) in [(1, "syntax error", "truncate -s 9 cli.json"), (2, "deleted", "rm cli.json")] {
            // The next tick that runs copies the settings that it finds.
            run_in_next_tick(
                &node,
                &format!("{damage}; echo 'cat cli.json >found-{number}; echo >>found-{number}' >next"),
            );
            await_page(&node, &[FILE, named, "was restored"]);

            node.wait_until(PATIENCE * 2, "another tick", || !read(&node, &format!("found-{number}")).is_empty());
            assert_eq!(read(&node, &format!("found-{number}")).trim(), RULE, "{damage}");
            await_good_tick(&node);
        }
        assert_eq!(steps(&node), [2, 2]);
    }
}

#[test]
fn a_persona_stays_halted_until_the_operator_saves_a_valid_file() {
    let node = guarded(|config| config);
    node.ask(&["hold", "otto", "--reason", "test"]);
    run_in_next_tick(&node, "rm cli.json; echo 'touch resumed' >next");
    await_explained(&node, "halted");
    await_explained(&node, "To accept the change and resume");
    node.wait_until(PATIENCE, "more checks", || node.log().matches("tick failed").count() > 3);
    assert!(!fs::exists(node.file("resumed")).unwrap());

    fs::write(node.file(FILE), "{}\n").unwrap();
    await_good_tick(&node);
    assert!(fs::exists(node.file("resumed")).unwrap());
}

#[test]
fn observe_mode_pages_for_a_lost_rule_and_lets_the_model_run() {
    let node = guarded(Config::observing);
    run_in_next_tick(&node, "echo {} >cli.json");
    await_page(&node, &[FILE, "removed or loosened", "permissions.deny"]);

    run_in_next_tick(&node, &format!("echo '{RULE}' >cli.json; echo 'rm cli.json' >next"));
    await_page(&node, &[FILE, "runs without some of its restrictions"]);
    await_ticks(&node, 2);
}

#[test]
fn a_restore_while_a_tick_is_prepared_is_told_to_its_model_before_the_brief() {
    let when = "['/bin/sh', '-c', 'while [ -e wait ]; do touch waiting; sleep 0.05; done']";
    let node = start_with(&format!("brief = true\nwhen = {when}\n"), Config::observing);
    run_in_next_tick(&node, &format!("echo '{RULE}' >cli.json"));
    node.wait_until(PATIENCE, "the rule", || !read(&node, FILE).is_empty());
    await_ticks(&node, 2);

    // The damage comes between two ticks, because `when` does not run after a failed one.
    node.ask(&["pause", "otto"]);
    node.wait_until(PATIENCE, "the pause", || stdout(&node, &["ticks", "otto"]).contains("paused"));
    fs::write(node.file(FILE), &RULE[..9]).unwrap();
    fs::write(node.file("wait"), "").unwrap();
    node.ask(&["resume", "otto"]);

    node.wait_until(PATIENCE, "the `when` command", || fs::exists(node.file("waiting")).unwrap());
    node.ask(&COMMAND);
    fs::write(node.file("prompts"), "").unwrap();
    fs::remove_file(node.file("wait")).unwrap();

    await_ticks(&node, 2);
    let prompts = read(&node, "prompts");
    let (before_brief, _) = prompts.split_once("# Brief").unwrap();
    assert!(before_brief.contains("Do not repeat that edit"), "{prompts}");
}

#[test]
fn observe_mode_pages_with_the_file_and_the_command_that_restores_it() {
    let node = start(Config::observing);
    run_in_next_tick(&node, DAMAGE);
    await_page(&node, &[FILE, &COMMAND.join(" ")]);
    assert_eq!(read(&node, FILE), DAMAGED);

    node.ask(&COMMAND);
    node.wait_healthy();
}

#[test]
fn a_restore_that_did_not_help_is_undone_and_only_the_operator_repeats_it() {
    let node = start(|config| config);
    run_in_next_tick(&node, &format!("{DAMAGE}; touch refuse"));
    await_page(&node, &[FILE, "was put back", &COMMAND.join(" ")]);
    await_ticks(&node, 4);
    assert_eq!((read(&node, FILE).as_str(), steps(&node)), (DAMAGED, vec![2]));
    assert!(!stdout(&node, &["status"]).contains("model name"));

    fs::remove_file(node.file("refuse")).unwrap();
    node.ask(&COMMAND);
    await_good_tick(&node);
}

fn await_gone(node: &Node, text: &str) {
    node.wait_until(PATIENCE, &format!("no more {text}"), || !stdout(node, &["status", "--json"]).contains(text));
}

#[test]
fn rules_that_the_cli_skips_are_reported_with_its_line_until_they_load() {
    let node = start_with("permissions = 'full'\n", |config| config);
    let line = "/settings.json (permissions.deny): Invalid permission rule";
    fs::write(node.file("ignored"), format!("These settings entries were skipped:\n  {line}\n")).unwrap();
    run_in_next_tick(&node, &format!("mkdir -p .claude; echo '{RULE}' >.claude/settings.json"));
    await_page(&node, &["runs without some of its rules", line]);

    let findings = stdout(&node, &["doctor", "--json"]);
    assert!(findings.contains(line) && findings.contains("persona-own-rules"), "{findings}");

    run_in_next_tick(&node, "rm ignored; echo >>.claude/settings.json");
    await_gone(&node, line);
    assert!(steps(&node).is_empty());
}

#[test]
fn a_guard_hook_without_its_interpreter_is_reported() {
    let node = start(|config| config);
    let settings = r#"{"hooks":{"PreToolUse":[{"hooks":[{"type":"command","command":"~/guard"}]}]}}"#;
    let guard = "echo '#!/missing/python' >guard; chmod +x guard";
    run_in_next_tick(&node, &format!("{guard}; mkdir -p .claude; echo '{settings}' >.claude/settings.json"));

    await_page(&node, &["guard needs the missing interpreter /missing/python"]);
    assert!(read(&node, "prompts").contains("--include-hook-events"));
}

#[test]
fn a_login_that_ends_within_three_days_is_paged_with_only_its_date() {
    let node = start(|config| config);
    let log_in = |days: u64| {
        let ends_ms = zeta_bft_host::clock::unix_ms() + days * 24 * 3600 * 1000;
        let login = serde_json::json!({"claudeAiOauth": {"refreshToken": "planted", "refreshTokenExpiresAt": ends_ms}});
        fs::create_dir_all(node.file(".claude")).unwrap();
        fs::write(node.file(".claude/.credentials.json"), login.to_string()).unwrap();
    };

    log_in(2);
    await_page(&node, &["login is valid only until", "claude setup-token"]);
    assert!(
        ![node.log(), read(&node, "pages"), stdout(&node, &["explain", "otto", "--json"])].concat().contains("planted")
    );

    let settings = node.file(".claude/settings.local.json");
    fs::write(&settings, r#"{"apiKeyHelper": "/bin/key"}"#).unwrap();
    await_gone(&node, "login is valid only until");
    fs::write(&settings, "{}").unwrap();
    node.wait_until(PATIENCE, "the warning is back", || stdout(&node, &["status"]).contains("claude auth login`"));

    log_in(4);
    await_gone(&node, "login is valid only until");
    node.wait_until(PATIENCE * 3, "the page resolves", || {
        node.log().lines().any(|line| line.contains("page resolved") && line.contains("credential"))
    });
}
