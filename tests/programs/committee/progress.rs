//! Tests stall detection, the `when` condition and daily limits under `zeta-bft up`, with a fake CLI.

use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in};

/// A fake CLI that logs the time and whether its prompt mentions a stall. Each tick costs $0.25. While the file `rebase`
/// exists, it makes a call that fails. While `status` exists, it then makes one that works.
const CLI: &str = r#"#!/bin/sh
case $1 in --version | --help) echo 1.0.0; exit ;; esac
case "$*" in *"You are stalled"*) told=told ;; *) told=untold ;; esac
echo "$(date +%s%3N) $told" >>ticks
if [ -e rebase ]; then
  echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash","input":{"command":"git rebase"}}]}}'
  echo '{"type":"user","message":{"content":[{"type":"tool_result","is_error":true,"content":"Exit code 128\\nfatal: half done"}]}}'
fi
if [ -e status ]; then
  echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash","input":{"command":"git status"}}]}}'
  echo '{"type":"user","message":{"content":[{"type":"tool_result","content":"rebase in progress"}]}}'
fi
echo '{"type":"assistant","session_id":"s","message":{"content":[{"type":"text","text":"Standing by."}]}}'
echo '{"type":"result","subtype":"success","is_error":false,"num_turns":1,"result":"Standing by.","total_cost_usd":0.25,"usage":{}}'
"#;
const POSTS: &str = "[posts]\n";

fn config(directory: &TestDir, options: &str, tables: &str) -> Config {
    let cli = directory.file("claude");
    fs::write(&cli, CLI).unwrap();
    fs::set_permissions(&cli, fs::Permissions::from_mode(0o755)).unwrap();
    let dir = directory.path().display();
    let otto =
        format!("harness = 'claude'\nprogram = '{cli}'\nworking_dir = '{dir}'\ntick_interval = '200ms'\n{options}");
    Config::default().persona("otto", otto).paging(&directory.file("pages")).with(tables)
}

fn start(options: &str, tables: &str) -> Node {
    let directory = TestDir::new();
    fs::write(directory.file("head"), "1").unwrap();
    // After `head`, this makes it the first byte of the 16 KiB that are compared.
    fs::write(directory.file("rest"), "x".repeat(16 * 1024 - 1)).unwrap();
    let config = config(&directory, options, tables);
    directory.up_unchecked(&config, &["--verbose"])
}

fn await_output(node: &Node, args: &[&str], text: &str) {
    node.wait_until(PATIENCE, text, || String::from_utf8_lossy(&node.run(args).stdout).contains(text));
}

fn read(node: &Node, file: &str) -> String {
    fs::read_to_string(node.file(file)).unwrap_or_default()
}

fn ticks(node: &Node) -> usize {
    lines_in(&node.file("ticks"))
}

#[test]
fn a_stalled_persona_is_warned_and_slowed_and_causes_one_page_but_no_repair() {
    for tables in ["", POSTS] {
        let node = start("progress = { command = ['cat', 'rest', 'head', 'rest'], stalled_after = 3 }\n", tables);
        await_output(&node, &["status"], "otto is stalled");
        node.wait_until(PATIENCE, "a page", || read(&node, "pages").contains("otto is stalled"));
        assert!(read(&node, "pages").contains("its last 3 ticks made no tool call"), "{}", read(&node, "pages"));
        node.wait_until(PATIENCE, "ticks after the page", || ticks(&node) >= 8);
        let log = read(&node, "ticks");
        let log: Vec<_> = log.lines().filter_map(|line| line.split_once(' ')).collect();
        let told: Vec<_> = log[..5].iter().map(|(_, told)| *told).collect();
        assert_eq!(told, ["untold", "untold", "untold", "told", "told"]);
        let at = |tick: usize| log[tick].0.parse::<u64>().unwrap();
        assert!(at(7) - at(6) >= 16 * 200, "{log:?}");
        assert!(!node.log().contains("page resolved"), "{}", node.log());

        fs::write(node.file("head"), "2").unwrap();
        node.wait_until(PATIENCE, "progress", || node.log().contains("making progress again"));
        assert_eq!(read(&node, "pages").lines().filter(|page| page.contains("otto is stalled")).count(), 1);
        assert_eq!((node.starts("otto"), node.receipts().len()), (1, 0));
    }
}

#[test]
fn a_stall_in_which_every_call_fails_names_that_call() {
    let directory = TestDir::new();
    fs::write(directory.file("rebase"), "").unwrap();
    let config = config(&directory, "progress = { command = ['true'], stalled_after = 3 }\n", "");
    let node = directory.up_unchecked(&config, &[]);

    node.wait_until(PATIENCE, "a page", || read(&node, "pages").contains("otto answers, but none of its tool calls"));
    node.wait_until(PATIENCE, "ticks after the page", || ticks(&node) >= 6);
    let pages = read(&node, "pages");
    assert!(pages.lines().count() == 1 && pages.contains("`git rebase` exits with 128: fatal: half done"), "{pages}");
}

#[test]
fn a_stall_names_the_call_that_keeps_failing_although_another_works() {
    for tables in ["", POSTS] {
        let directory = TestDir::new();
        ["rebase", "status"].into_iter().for_each(|file| fs::write(directory.file(file), "").unwrap());
        let config = config(&directory, "progress = { command = ['true'], stalled_after = 3 }\n", tables);
        let node = directory.up_unchecked(&config, &[]);
        let call = "Bash `git rebase` exits with 128: fatal: half done";

        node.wait_until(PATIENCE, "a page", || read(&node, "pages").contains("otto is stalled"));
        let page = read(&node, "pages");
        println!("{page}");
        assert!(
            page.contains("the same tool call failed in each of its last 3 ticks") && page.contains(call),
            "{page}"
        );
        await_output(&node, &["status"], call);
        await_output(&node, &["explain", "otto"], call);

        // The persona gives up, and the cause changes.
        ["rebase", "status"].into_iter().for_each(|file| fs::remove_file(node.file(file)).unwrap());
        await_output(&node, &["status"], "its last 3 ticks made no tool call");
        assert_eq!((read(&node, "pages").lines().count(), node.receipts().len()), (1, 0));
    }
}

#[test]
fn the_model_runs_only_while_the_personas_when_command_reports_work() {
    for tables in ["", POSTS] {
        let node = start("when = ['test', '-e', 'work']\n", tables);
        await_output(&node, &["status"], "reports no work");
        node.wait_healthy();
        assert_eq!(ticks(&node), 0);
        fs::write(node.file("work"), "").unwrap();
        await_output(&node, &["explain", "otto"], "gave the same answer and called no tool");
        fs::remove_file(node.file("work")).unwrap();
        await_output(&node, &["status"], "reports no work");
        let before = ticks(&node);
        node.holds_for(Duration::from_secs(1), "no tick", || ticks(&node) == before);
    }
}

#[test]
fn a_failing_when_command_is_reported_and_ticks_continue() {
    let node = start("when = ['./no-such-program']\n", "");
    await_output(&node, &["status"], "its `when` command fails");

    // The persona can forge this text, so it is quoted.
    let status = String::from_utf8_lossy(&node.run(&["status"]).stdout).into_owned();
    assert!(status.contains("\"its `when` command fails"), "{status}");

    node.wait_until(PATIENCE, "ticks", || ticks(&node) >= 2);
}

#[test]
fn daily_tick_and_cost_limits_apply_without_guard_posts_and_survive_a_restart() {
    for (limits, allowed) in [("limits.ticks_per_day = 3\n", 3), ("limits.cost_usd_per_day = 0.5\n", 2)] {
        let mut directory = TestDir::new();
        testkit::day::avoid_midnight();
        let config = config(&directory, limits, "");
        for _ in 0..2 {
            let node = directory.up(&config, &[]);
            await_output(&node, &["status"], "ticks resume at 00:00 UTC");
            assert_eq!(ticks(&node), allowed, "{limits}");
            directory = node.stop(Signal::TERM).1;
        }
    }
}
