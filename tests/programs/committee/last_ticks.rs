//! Tests what `ticks` and `explain PERSONA` show of a persona's ticks, with a fake CLI.

use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;

const CLI: &str = r#"
echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash"},{"type":"tool_use","name":"Read"}]}}'
echo '{"type":"user","message":{"content":[{"type":"tool_result","is_error":true},{"type":"tool_result"}]}}'
echo '{"type":"result","subtype":"success","result":"'$ZETA_BFT_PERSONA' saw K3S_TOKEN=s3cret","total_cost_usd":0.25}'
"#;

fn explain(node: &Node, args: &[&str]) -> String {
    String::from_utf8(node.run(&[&["explain"], args].concat()).stdout).unwrap()
}

fn await_ticks(node: &Node, persona: &str, count: usize) -> Vec<Value> {
    let mut ticks = Vec::new();
    node.wait_until(PATIENCE, &format!("{count} ticks of {persona}"), || {
        let json: Value = serde_json::from_str(&explain(node, &[persona, "--json"])).unwrap_or_default();
        ticks = json["last_ticks"].as_array().cloned().unwrap_or_default();
        ticks.len() >= count
    });
    ticks
}

#[test]
fn the_last_ticks_are_masked_and_survive_a_restart() {
    let node = TestDir::new().up(&Config::default().persona("otto", tick(CLI, "1h")), &[]);
    await_ticks(&node, "otto", 1);
    kill(node.pid("otto"), Signal::KILL);
    assert_eq!(await_ticks(&node, "otto", 2)[0]["answer"], "otto saw K3S_TOKEN=[masked]");

    node.wait_until(PATIENCE, "the text", || {
        let text = explain(&node, &["otto"]);
        ["Z  ok, ", "2 tool calls (1 failed)", "$0.2500", "K3S_TOKEN=[masked]"].iter().all(|part| text.contains(part))
    });
}

#[test]
fn with_guard_posts_a_guests_ticks_are_shown_as_its_own() {
    let posts = "[posts]\ncount = 4\n[personas.kenji]\ntick_interval = '200ms'\n\
                 [personas.kenji.preferences]\nmodel_lines = ['anthropic']\n";
    let node = TestDir::new().up(&Config::default().persona("otto", tick(CLI, "200ms")).with(posts), &[]);

    for (persona, host) in [("otto", None), ("kenji", Some("otto"))] {
        for tick in await_ticks(&node, persona, 2) {
            assert_eq!(tick["answer"], format!("{persona} saw K3S_TOKEN=[masked]"));
            assert_eq!(tick["guest_of"].as_str(), host);
        }
    }
}

#[test]
fn a_tick_is_listed_with_totals_and_limits_and_shown_whole() {
    let long = "x".repeat(400);
    let cli = format!(
        r#"
printf '%s\n' '{{"type":"assistant","message":{{"content":[{{"type":"tool_use","id":"1","name":"Bash","input":{{"command":"make {long} END #\r ls \u202e"}}}}]}}}}'
printf '%s\n' '{{"type":"user","message":{{"content":[{{"type":"tool_result","tool_use_id":"1","content":"\u001b[2Jone\nK3S_TOKEN=s3cret"}}]}}}}'
printf '%s\n' '{{"type":"result","subtype":"success","result":"Built.\nAll is well.","total_cost_usd":0.25,"usage":{{"input_tokens":7}}}}'
"#
    );
    for tables in ["", "[posts]\n"] {
        let otto = tick(&cli, "200ms") + "\nlimits.ticks_per_day = 2\n";
        testkit::day::avoid_midnight();
        let node = TestDir::new().up_unchecked(&Config::default().persona("otto", otto).with(tables), &[]);
        let totals = "otto: 2 ok, 0 failed, 0 stopped, 2 tool calls, 14 tokens, $0.5000. Today (UTC): 2 of 2 ticks";
        node.wait_until(PATIENCE, totals, || String::from_utf8_lossy(&node.run(&["ticks"]).stdout).contains(totals));

        let listed: Value = serde_json::from_str(&node.ask(&["ticks", "otto", "--json"])).unwrap();
        let whole = node.ask(&["ticks", "otto", listed["ticks"][0]["id"].as_str().unwrap()]);
        let call = format!("1. Bash: ok\n  > make {long} END #\\r ls \\u202e\n    one\n    K3S_TOKEN=[masked]\n");
        assert!(whole.contains(&call) && whole.ends_with("Answer:\n  Built.\n  All is well.\n"), "{whole}");
        assert_eq!(node.run(&["ticks", "otto", "abc"]).status.code(), Some(1));

        let refusal = String::from_utf8(node.run(&["tick", "otto"]).stderr).unwrap();
        assert!(refusal.contains("has reached a daily limit: 2 of 2 ticks"), "{refusal}");
    }
}

#[test]
fn a_request_for_a_person_pages_once_and_its_answer_reaches_one_tick() {
    for tables in ["", "[posts]\n"] {
        let directory = TestDir::new();
        let answer = directory.file("answer");
        fs::write(&answer, r"I stopped.\nNEEDS HUMAN: keep A or B? K3S_TOKEN=s3cret").unwrap();
        let cli = format!(r#"printf '{{"type":"result","subtype":"success","result":"%s"}}\n' "$(cat {answer})""#);
        let heard = directory.file("heard");
        let cli = format!(r#"[ -z "$ZETA_BFT_MESSAGE" ] || echo "$ZETA_BFT_MESSAGE" >>{heard}; {cli}"#);
        let config = Config::default().persona("otto", tick(&cli, "200ms")).paging(&directory.file("pages"));
        let node = directory.up_unchecked(&config.with("command_digest = true\n").with(tables), &["--verbose"]);
        let pages = || fs::read_to_string(node.file("pages")).unwrap_or_default();

        node.wait_until(PATIENCE, "a page", || pages().contains("otto asks for a person"));
        assert!(pages().contains("keep A or B? K3S_TOKEN=[masked]"), "{}", pages());
        assert!(!node.get("agent-lior", "/status.json").contains("keep A"));

        fs::write(&answer, "NEEDS HUMAN: and C?").unwrap();
        node.wait_until(PATIENCE, "it joins", || node.run(&["status"]).stdout.windows(6).any(|it| it == b"1 more"));
        assert!(!pages().contains("and C?"), "{}", pages());

        fs::write(&answer, "A line with NEEDS HUMAN: in its middle.").unwrap();
        node.ask(&["tick", "otto", "--say", "keep A"]);
        node.ask(&["test-page", "--digest"]);
        assert!(pages().contains("otto asked: \"and C?\""), "{}", pages());
        node.wait_until(PATIENCE * 2, "the requests end", || node.quorum().code == 0);
        assert_eq!(fs::read_to_string(&heard).unwrap(), "A message from your operator:\nkeep A\n");
        node.wait_healthy();
        assert_eq!((node.starts("otto"), node.receipts().len()), (1, 0));
    }
}

#[test]
fn old_git_locks_are_removed_once_in_a_boot() {
    let directory = TestDir::new();
    let lock = directory.file("work/.git/index.lock");
    let leave_lock = || {
        fs::File::create(&lock).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    };
    fs::create_dir_all(directory.file("work/.git")).unwrap();
    leave_lock();
    let otto = format!("{}\nworking_dir = '{}'\n", tick(CLI, "1h"), directory.file("work"));
    let node = directory.up(&Config::default().persona("otto", otto), &[]);
    await_ticks(&node, "otto", 1);
    assert!(!fs::exists(&lock).unwrap(), "{}", node.log());

    leave_lock();
    kill(node.pid("otto"), Signal::KILL);
    await_ticks(&node, "otto", 2);
    assert!(fs::exists(&lock).unwrap());
}

#[test]
fn the_operators_message_is_in_no_command_line() {
    for harness in ["agy", "kiro"] {
        let directory = TestDir::new();
        let [program, arguments, input] = ["cli", "arguments", "input"].map(|name| directory.file(name));
        let script = format!("#!/bin/sh\necho \"$@\" >>{arguments}; cat >>{input}; echo done\n");
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();

        let otto = format!("harness = '{harness}'\nprogram = '{program}'\nprompt = 'Work.'\ntick_interval = '1h'\n");
        let node = directory.up_unchecked(&Config::default().persona("otto", otto), &[]);
        await_ticks(&node, "otto", 1);
        node.ask(&["tick", "otto", "--say", "keep A"]);

        let read = |file: &str| fs::read_to_string(file).unwrap_or_default();
        node.wait_until(PATIENCE, "the message", || {
            read(&input).ends_with("Work.\n\nA message from your operator:\nkeep A")
        });
        assert!(!read(&arguments).contains("keep A"), "{harness}");
    }
}
