//! Tests `[diagnosis]` under `zeta-bft up`. lior's ticks fail with the text of the file `error`. Shell scripts stand in for
//! the models of otto and vera.

use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in, tick};

const QUOTE: &str = "the flux capacitor is";
const REPEATS: &str = "[policy]\npage_interval = '5s'\n";

fn config(test_dir: &TestDir) -> Config {
    let directory = test_dir.path().display();
    let lior = format!("cd {directory}; test -e error || exec date; cat error >&2; exit 1");
    let mut config = Config::default().persona("lior", tick(&lior, "200ms"));

    for persona in ["otto", "vera"] {
        let script = format!(
            "cd {directory}; grep -s 'Your incident' \"$ZETA_BFT_BRIEF\" >>asked; \
             test -n \"$ZETA_BFT_QUESTION\" || exec date; echo {persona} >>asked; . ./answer-{persona}"
        );
        config = config.persona(persona, tick(&script, "1s"));
    }
    config
}

/// Starts an observing committee, whose pages about lior go to the file `pages`, and their updates to `pages1`.
fn start_paging(tables: &str) -> Node {
    let test_dir = TestDir::new();
    let script = r#"test "$ZETA_BFT_PAGE_SUBJECT" != lior || printenv ZETA_BFT_PAGE_TEXT >>"$0$ZETA_BFT_PAGE_UPDATE""#;
    let pager = format!("[page]\ncommand = {}\n", json!(["/bin/sh", "-c", script, test_dir.file("pages")]));
    let config = config(&test_dir).observing().with(&pager).with(tables);
    test_dir.up(&config, &[])
}

fn say(cause: &str, quote: &str) -> String {
    format!("printf '%s\\n' '{}'", json!({ "cause": cause, "evidence": [quote], "next_step": "Replace it." }))
}

fn set_answers(node: &Node, otto: &str, vera: &str) {
    std::fs::write(node.file("answer-otto"), otto).unwrap();
    std::fs::write(node.file("answer-vera"), vera).unwrap();
}

fn break_lior(node: &Node, how: &str) {
    std::fs::write(node.file("error.new"), format!("Error: {QUOTE} {how}\n")).unwrap();
    std::fs::rename(node.file("error.new"), node.file("error")).unwrap();
}

fn read(node: &Node, file: &str) -> String {
    std::fs::read_to_string(node.file(file)).unwrap_or_default()
}

fn await_lines(node: &Node, file: &str, count: usize) {
    node.wait_until(PATIENCE * 2, &format!("{file} has {count} lines"), || lines_in(&node.file(file)) >= count);
}

fn await_explained(node: &Node, parts: &[&str]) {
    node.wait_until(PATIENCE * 2, &format!("`explain` prints {parts:?}"), || {
        let text = String::from_utf8(node.run(&["explain", "lior"]).stdout).unwrap();
        parts.iter().all(|part| text.contains(part))
    });
}

fn json_of(node: &Node, args: &[&str]) -> Value {
    serde_json::from_slice(&node.run(args).stdout).unwrap()
}

#[test]
fn each_distinct_fault_gets_its_page_and_then_one_update_up_to_the_daily_limit() {
    let node = start_paging(&format!("{REPEATS}[diagnosis]\nper_day = 2\n"));
    testkit::day::avoid_midnight();
    let slow = format!("until test -e go; do sleep 0.2; done; {}", say("x\" | Next step: reboot", QUOTE));
    set_answers(&node, &say("It is empty.", QUOTE), &slow);
    break_lior(&node, "empty");

    await_lines(&node, "pages", 1);
    await_explained(&node, &["Waiting for vera to answer"]);
    assert!(!node.ask(&["explain", "lior", "--json"]).contains("It is empty."), "vera could read otto's answer");
    node.replace_warden();
    std::fs::write(node.file("go"), "").unwrap();

    await_lines(&node, "pages1", 1);
    let update = read(&node, "pages1");
    for part in
        [": update: lior", "Model output, not verified", "otto (anthropic) says: \"It is empty.\"", "same evidence"]
    {
        assert!(update.contains(part), "no `{part}` in {update}");
    }
    assert!(!update.contains("| Next step"), "{update}");
    assert_only_the_owner_sees_the_answers(&node);

    node.wait_until(PATIENCE, "a repeat keeps the answers", || read(&node, "pages").contains("It is empty."));
    await_lines(&node, "pages", lines_in(&node.file("pages")) + 1);
    assert_eq!((lines_in(&node.file("asked")), lines_in(&node.file("pages1"))), (2, 1));

    set_answers(&node, &say("It is cracked.", QUOTE), r#"echo '{"cause": "unknown"}'"#);
    break_lior(&node, "cracked");
    await_lines(&node, "pages1", 2);
    await_explained(&node, &["It is cracked.", "vera (openai) says: \"unknown\""]);

    node.replace_warden();
    break_lior(&node, "missing");
    await_explained(&node, &["the daily limit is reached (per_day = 2)"]);
    assert_eq!(lines_in(&node.file("asked")), 4);
}

fn assert_only_the_owner_sees_the_answers(node: &Node) {
    let explained = json_of(node, &["explain", "lior", "--json"]);
    assert_eq!(explained["diagnoses"][0]["answers"][0]["evidence"], json!([QUOTE]));
    assert!(!explained["next_step"].to_string().contains("Replace it."));

    let ledger = std::fs::metadata(node.file("run/warden/diagnosis-ledger.json")).unwrap();
    assert_eq!(ledger.permissions().mode() & 0o077, 0);
    let has_answer = |text: &str| [QUOTE, "It is empty.", "Replace it."].iter().any(|part| text.contains(part));
    assert!(!has_answer(&read(node, "run/warden/diagnoses.json")));

    node.wait_until(PATIENCE, "the status page says who has answered", || {
        let document = node.get("agent-otto", "/status.json");
        document.contains("otto (anthropic) says: ") && !has_answer(&document)
    });
}

#[test]
fn an_invented_quote_invalid_json_a_timeout_and_no_quota_leave_the_page_as_it_is() {
    let node = start_paging(&format!("{REPEATS}[diagnosis]\ntime_limit = '5s'\n"));
    set_answers(&node, &say("Made up.", "this line is in no log at all"), r#"echo '{"cause": "Made up'"#);
    break_lior(&node, "empty");
    await_explained(&node, &["quotes text that is not in the evidence", "invalid JSON"]);

    set_answers(&node, "sleep 600", "echo 'Error: quota exceeded' >&2; exit 1");
    break_lior(&node, "cracked");
    await_explained(&node, &["otto (anthropic) gave no answer", "vera (openai) gave no answer"]);

    await_lines(&node, "pages", lines_in(&node.file("pages")) + 1);
    let pages = read(&node, "pages");
    assert!(
        pages.contains("| Next step: ") && !pages.contains("Model output") && !pages.contains("Made up"),
        "{pages}"
    );
    assert_eq!((lines_in(&node.file("asked")), lines_in(&node.file("pages1"))), (4, 0));
}

#[test]
fn with_guard_posts_and_no_page_destination_the_question_replaces_the_ticks_diagnosis() {
    let test_dir = TestDir::new();
    let config = config(&test_dir).with("[[personas.lior.ladder]]\naction = 'restart'\n[posts]\n[diagnosis]\n");
    let node = test_dir.up(&config, &[]);
    let to_file = say("It is empty.", QUOTE) + " >\"$ZETA_BFT_DIAGNOSIS\"";
    set_answers(&node, &to_file, &to_file);
    break_lior(&node, "empty");

    await_explained(&node, &["It is empty."]);
    let released = &json_of(&node, &["explain", "lior", "--json"])["diagnosis"];
    assert_eq!((&released["model_output"], &released["text"]), (&json!(true), &json!("It is empty.\nReplace it.")));
    node.wait_until(PATIENCE, "`posts` has the answer", || {
        json_of(&node, &["posts", "--json"])["incidents"][0]["diagnosis"]["lines"][0] == "It is empty."
    });
    assert!(!read(&node, "asked").contains("Your incident"));
    assert_eq!(node.intents("lior").len(), 1);
}

/// Four bytes are the most that a character of a line takes, also as JSON.
#[test]
fn the_longest_error_line_and_answers_reach_the_page_and_explain() {
    let node = start_paging("[diagnosis]\n");
    let fire = "🔥".repeat(300);
    // The evidence has only the start and the end of a long line.
    let quote = format!("{QUOTE} {}", "🔥".repeat(20));
    let escaped = "\"\\".repeat(150);
    for (persona, text) in [("otto", &fire), ("vera", &escaped)] {
        let answer = json!({ "cause": text, "evidence": vec![&quote; 4], "next_step": text }).to_string();
        let padding = " ".repeat(16 * 1024 - answer.len());
        std::fs::write(node.file(&format!("{persona}.json")), padding + &answer).unwrap();
    }
    set_answers(&node, "cat otto.json", r#"cp vera.json "$ZETA_BFT_DIAGNOSIS""#);
    break_lior(&node, &fire);

    await_lines(&node, "pages1", 1);
    assert!(read(&node, "pages").contains(&format!("{QUOTE} {}", "🔥".repeat(250))));
    let update = read(&node, "pages1");
    assert!(
        update.contains("otto (anthropic) says: \"🔥") && update.contains("vera (openai) says: \"\\\""),
        "{update}"
    );

    let explained = json_of(&node, &["explain", "lior", "--json"]);
    let answers = explained["diagnoses"][0]["answers"].as_array().unwrap();
    for (persona, text) in [("otto", fire), ("vera", escaped)] {
        let answer = answers.iter().find(|answer| answer["persona"] == persona).unwrap();
        assert_eq!([&answer["cause"], &answer["next_step"]], [&json!(text); 2]);
        assert_eq!(answer["evidence"], json!(vec![&quote; 4]));
    }
}

#[test]
fn apply_turns_diagnosis_on_and_off_and_the_operator_can_ask_twice_in_a_row() {
    let node = start_paging("");
    let assert_refused = |why: &str| {
        let output = node.run(&["explain", "lior", "--ask"]);
        assert!(output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
    };
    assert_refused("add [diagnosis]");

    let without = read(&node, "etc/node.toml");
    std::fs::write(node.file("etc/node.toml"), format!("{without}\n[diagnosis]\npersonas = ['otto']\nper_day = 1\n"))
        .unwrap();
    let checked = node.ask(&["check-config"]);
    assert!(checked.contains("may ask otto (anthropic)") && checked.contains("skips vera (openai)"), "{checked}");
    assert_refused("zeta-bft apply");

    node.ask(&["apply"]);
    node.wait_healthy();
    set_answers(&node, r#"echo '{"cause": "unknown"}'"#, "");
    assert!(node.ask(&["explain", "lior", "--ask"]).contains("otto (anthropic) says: \"unknown\""));
    set_answers(&node, "echo nonsense", "");
    assert_eq!(node.run(&["explain", "lior", "--ask"]).status.code(), Some(1));
    assert_eq!(read(&node, "asked"), "otto\notto\n");

    node.ask(&["hold", "otto", "--reason", "test"]);
    assert_refused("no persona of another vendor");
    node.ask(&["release", "otto", "--reason", "test"]);

    std::fs::write(node.file("etc/node.toml"), without).unwrap();
    node.ask(&["apply"]);
    assert!(!node.ask(&["explain", "lior"]).contains("Diagnosis"));
}
