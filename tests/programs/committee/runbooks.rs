//! Tests runbooks under `zeta-bft up`, with the default budgets. lior's ticks fail while the file `lock` exists.

mod models;

use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in, tick};

const ONE_STEP: &str = "[[personas.lior.ladder]]\naction = 'restart'\n";
const FIX: [&str; 3] = ["test -e lock", "mv lock lock.old", "mv lock.old lock"];

/// The configuration of a runbook for lior. Its scripts run in the test's directory. Each time the `run` script starts,
/// it appends the runbook's name to the file `ran`.
fn runbook(directory: &TestDir, name: &str, chosen_by: &str, [check, run, undo]: [&str; 3]) -> String {
    let sh = |script: &str| json!(["/bin/sh", "-c", format!("cd {}; {script}", directory.path().display())]);
    let check = sh(check);
    let run = sh(&format!("echo {name} >>ran; {run}"));
    let undo = sh(undo);
    format!(
        "[runbooks.{name}]\nsubject = 'lior'\ndescription = 'A test.'\nchosen_by = '{chosen_by}'\nverify = '2s'\n\
         check = {check}\nrun = {run}\nundo = {undo}\n"
    )
}

fn config(directory: &TestDir) -> Config {
    let lior = tick(&format!("test ! -e {} && date", directory.file("lock")), "200ms");
    let pager = json!([
        "/bin/sh",
        "-c",
        r#"printf '%s\n' "$ZETA_BFT_PAGE_CAUSE $ZETA_BFT_PAGE_TEXT" >>"$0""#,
        directory.file("pages")
    ]);
    Config::default().persona("lior", lior).with(&format!("[page]\ncommand = {pager}\n"))
}

/// Starts a committee with a ladder of one step and the runbook `clear-lock`.
fn start(chosen_by: &str, scripts: [&str; 3]) -> Node {
    let directory = TestDir::new();
    let config = config(&directory).with(ONE_STEP).with(&runbook(&directory, "clear-lock", chosen_by, scripts));
    directory.up(&config, &[])
}

fn lock(node: &Node) {
    std::fs::write(node.file("lock"), "").unwrap();
}

fn exists(node: &Node, file: &str) -> bool {
    Path::new(&node.file(file)).exists()
}

fn events(node: &Node, event: &str) -> Vec<Value> {
    node.history().into_iter().filter(|entry| entry["runbook"]["event"] == event).collect()
}

/// Waits until the history has at least `count` runbook events of one kind, and returns the `count`th.
fn await_event(node: &Node, event: &str, count: usize) -> Value {
    node.wait_until(PATIENCE * 2, &format!("`{event}` number {count}"), || events(node, event).len() >= count);
    events(node, event).swap_remove(count - 1)
}

/// Waits for a page that contains `text`, and returns it.
fn await_page(node: &Node, text: &str) -> String {
    let pages = || std::fs::read_to_string(node.file("pages")).unwrap_or_default();
    node.wait_until(PATIENCE, &format!("a page with `{text}`"), || pages().contains(text));
    pages().lines().find(|page| page.contains(text)).unwrap().to_owned()
}

/// A command's exit code, and all that it prints.
fn run(node: &Node, line: &str) -> (i32, String) {
    let output = node.run(&line.split(' ').collect::<Vec<_>>());
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    println!("{text}");
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}

#[track_caller]
fn assert_prints(node: &Node, line: &str, code: i32, parts: &[&str]) {
    let (exit, text) = run(node, line);
    assert_has(&text, parts);
    assert_eq!(exit, code, "{line}");
}

fn await_output(node: &Node, line: &str, parts: &[&str]) {
    let mut text = String::new();
    node.wait_until(PATIENCE, &format!("`{line}` prints {parts:?}"), || {
        text = run(node, line).1;
        parts.iter().all(|part| text.contains(part))
    });
    println!("{text}");
}

#[test]
fn a_runbook_fixes_a_fault_twice_in_a_row_after_the_default_ladder() {
    let directory = TestDir::new();
    let config = config(&directory).with(&runbook(&directory, "clear-lock", "check", FIX));
    let node = directory.up(&config, &[]);
    for count in 1..=2 {
        lock(&node);
        await_event(&node, "kept", count);
        node.wait_healthy();
        assert_eq!((lines_in(&node.file("ran")), exists(&node, "lock")), (count, false));
    }
    assert_eq!(node.metric("zeta_bft_pages_total", &["ladder_spent"]), 0.0);
    assert_prints(&node, "quorum", 0, &["last repair: runbook clear-lock, helped and was kept"]);
    let step = "chosen by check, votes of ";
    assert_prints(&node, "history", 0, &["runbook clear-lock of lior after BROKEN: ran (", step]);
    assert_prints(&node, &format!("verify {}", node.paths.journal().display()), 0, &["runbook clear-lock", step]);
    node.verify();

    let export = node.ask(&["history", "--json"]).replace(r#""name":"clear-lock""#, r#""name":"other""#);
    std::fs::write(node.file("edited"), export).unwrap();
    assert_prints(&node, &format!("verify {}", node.file("edited")), 1, &["its `runbook` differs"]);
}

#[test]
fn a_runbook_that_does_not_help_is_undone_and_no_output_says_that_it_helped() {
    let node = start("check", ["true", "touch changed; until test -e go; do sleep 0.1; done", "rm changed"]);
    lock(&node);
    await_output(&node, "status", &["runbook clear-lock is running", "shows each step"]);
    std::fs::write(node.file("go"), "").unwrap();
    let undo = await_event(&node, "undo", 1);
    assert_eq!([&undo["outcome"], &undo["runbook"]["undone_because"]], ["ok", "lior did not recover"]);
    assert!(!exists(&node, "changed"));
    assert_has(
        &await_page(&node, "runbook_failed"),
        &["It was undone", "For the runbook's output, see `zeta-bft history lior`"],
    );
    await_output(&node, "runbooks", &["chosen by check): tried"]);
    assert_eq!(node.metric("zeta_bft_repairs_total", &["\"lior\"", "\"run\""]), 1.0);

    let episode = format!("explain {}", undo["episode"].as_str().unwrap());
    for is_restarted in [false, true] {
        if is_restarted {
            node.replace_warden();
        }
        for line in ["history", "quorum", "explain lior", &episode] {
            let text = run(&node, line).1;
            assert_has(&text, &["undo of runbook clear-lock"]);
            for wrong in ["and helped", "was kept", "step 100", "checkpoint", " run: "] {
                assert!(!text.contains(wrong), "`{line}` says `{wrong}`");
            }
        }
    }
    assert_eq!(lines_in(&node.file("ran")), 1);
    node.verify();
}

#[test]
fn a_failed_undo_holds_the_subject_and_pages() {
    let node = start("check", ["true", "exit 1", "test -e mended || { echo no way back; exit 1; }"]);
    lock(&node);
    let commands = ["`zeta-bft runbooks undo clear-lock`", "`zeta-bft release lior`"];
    assert_has(&await_page(&node, "runbook_undo_failed"), &[commands[0], commands[1], "no way back"]);
    assert_eq!(node.quorum().subject("lior")["held_by"], "operator");
    await_output(&node, "status", &commands);
    assert_prints(&node, "runbooks run clear-lock", 1, &["lior is held"]);
    assert_prints(&node, "runbooks undo clear-lock", 1, &["of lior: failed", "no way back"]);
    std::fs::write(node.file("mended"), "").unwrap();
    assert_prints(&node, "runbooks undo clear-lock", 0, &["undo of runbook clear-lock of lior: ran"]);
    node.verify();
}

#[test]
fn observe_mode_only_records_a_runbook_and_the_list_explains_the_others() {
    let directory = TestDir::new();
    let config = config(&directory)
        .observing()
        .with(&runbook(&directory, "clear-lock", "check", FIX))
        .with(&runbook(&directory, "bad-check", "check", ["exit 2", "true", "true"]))
        .with(&runbook(&directory, "another", "check", ["false", "true", "true"]));
    let node = directory.up(&config, &[]);
    await_output(&node, "runbooks", &["lior is healthy. Agents check only during a fault"]);
    lock(&node);
    let step = await_event(&node, "step", 1);
    assert_eq!([&step["outcome"], &step["runbook"]["name"]], ["would_act", "clear-lock"]);
    await_output(&node, "runbooks", &["bad-check (lior, chosen by check): NOT CHECKED", "is false", "check_as_root"]);
    await_output(&node, "runbooks --json", &[r#""applies":true"#, r#""state":"unchecked""#]);
    assert_prints(&node, "runbooks run clear-lock", 1, &["observe mode"]);
    assert!(!exists(&node, "ran"));
    node.verify();
}

#[test]
fn the_operator_approves_a_runbook_with_the_command_in_the_page() {
    let node = start("operator", FIX);
    assert_prints(&node, "runbooks run clear-lok", 1, &["did you mean `clear-lock`?"]);
    assert_prints(&node, "runbooks undo clear-lock", 1, &["nothing to undo"]);
    assert_prints(&node, "runbooks run clear-lock --dry-run", 1, &["precondition is false"]);
    assert_prints(&node, "runbooks run clear-lock", 1, &["aborted", "precondition"]);
    lock(&node);
    assert_has(&await_page(&node, "runbook_approval"), &["`zeta-bft runbooks run clear-lock`", "--dry-run"]);
    await_output(&node, "status", &["Next step: To approve, run `zeta-bft runbooks run clear-lock`"]);
    assert_prints(&node, "runbooks run clear-lock --dry-run", 0, &[FIX[0], FIX[1], FIX[2], "Result:    true"]);
    assert!(!exists(&node, "ran"));
    assert_prints(&node, "runbooks run clear-lock --reason stale", 0, &["ordered by ", "\"stale\""]);
    assert!(!exists(&node, "lock"));
    await_event(&node, "kept", 1);
    node.verify();
}

#[test]
fn a_runbook_that_the_operator_undid_does_not_start_again_by_itself() {
    let node = start("check", FIX);
    lock(&node);
    await_event(&node, "kept", 1);
    assert_prints(&node, "runbooks undo clear-lock --dry-run", 0, &[FIX[2]]);
    assert!(!exists(&node, "lock"));
    assert_prints(&node, "runbooks undo clear-lock", 0, &["will not start by itself"]);
    await_output(&node, "runbooks", &["needs approval", "The operator undid it"]);
    node.holds_for(Duration::from_secs(3), "the lock stays", || exists(&node, "lock"));
    assert_eq!(lines_in(&node.file("ran")), 1);
    node.verify();
}
