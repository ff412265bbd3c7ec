//! Tests what the wrappers read from a real git checkout, under `zeta-bft up`.

use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::process::Command;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in, tick};
use testkit::process::kill;

const WHEN: &str = "when = ['sh', '-c', 'git pull -q --ff-only || exit 2; test -s ../$ZETA_BFT_PERSONA.task']\n";

fn shell(dir: &str, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

/// The `personas` share the clone `work`. Each tick takes and runs its persona's file `NAME.task`.
fn start(personas: &[&'static str], options: &str) -> Node {
    let dir = TestDir::new();
    shell(
        &dir.file(""),
        "git init -q --bare -b main remote; git clone -q remote work 2>/dev/null; cd work
         git config user.name a; git config user.email a@example.org
         git checkout -qB main; git commit -qm first --allow-empty; git push -qu origin main; echo >notes",
    );

    let script = "f=../$ZETA_BFT_PERSONA; mv $f.task $f.taken 2>/dev/null && eval \"$(cat $f.taken)\"; echo done";
    let table = format!("{}\nworking_dir = '{}'\n{options}", tick(script, "200ms"), dir.file("work"));
    let config = personas.iter().fold(Config::default(), |config, name| config.persona(name, table.clone()));
    let config = config.paging(&dir.file("pages"));
    dir.up_unchecked(&config, &["--verbose"])
}

fn give_task(node: &Node, persona: &str, task: &str) {
    fs::write(node.file("task.new"), task).unwrap();
    fs::rename(node.file("task.new"), node.file(&format!("{persona}.task"))).unwrap();
}

fn await_output(node: &Node, args: &[&str], text: &str) -> String {
    let read = || String::from_utf8_lossy(&node.run(args).stdout).into_owned();
    node.wait_until(PATIENCE, text, || read().contains(text));
    read()
}

fn commit_subjects(node: &Node, persona: &str) -> Vec<String> {
    let listed: Value = serde_json::from_str(&node.ask(&["ticks", persona, "--json"])).unwrap();
    let commits = listed["ticks"].as_array().unwrap().iter().flat_map(|tick| tick["commits"].as_array().unwrap());
    let mut subjects: Vec<_> = commits.map(|commit| commit["subject"].as_str().unwrap().to_owned()).collect();
    subjects.sort();
    subjects
}

#[test]
fn overlapping_ticks_get_only_their_own_commits_in_any_worktree() {
    let node = start(&["lior", "otto"], WHEN);
    give_task(
        &node,
        "lior",
        "touch ../began; until [ -e ../ended ]; do sleep 0.1; done; git commit -qm L --allow-empty",
    );
    node.wait_until(PATIENCE, "lior's tick", || fs::exists(node.file("began")).unwrap());

    shell(&node.file("work"), "git switch -qc old; git switch -q main; git commit -qm person --allow-empty");
    give_task(
        &node,
        "otto",
        "git switch -q old; git switch -q - && git branch empty && git commit -qm O1 --allow-empty; git worktree add -q ../tree; git -C ../tree commit -qm O2 --allow-empty",
    );
    node.wait_until(PATIENCE, "otto's commits", || commit_subjects(&node, "otto").len() == 2);
    fs::write(node.file("ended"), "").unwrap();

    let explained =
        await_output(&node, &["explain", "otto"], "of lior and otto has 3 unpushed commits and 1 uncommitted file");
    assert_eq!(explained.matches("unpushed").count(), 1, "{explained}");
    shell(&node.file("work"), "test $(git branch --show-current) = main; git reflog | grep -q 'commit: O1'");
    assert_eq!(
        (commit_subjects(&node, "lior"), commit_subjects(&node, "otto")),
        (vec!["L".into()], vec!["O1".into(), "O2".into()])
    );
}

/// Runs a task of otto's, and returns what its wrapper had read before that tick.
fn run_task(node: &Node, task: &str) -> Value {
    let file = node.paths.state().join("wrap-otto/work.checkout.json");
    give_task(node, "otto", &format!("{task}; cp {} ../before.new; mv ../before.new ../before", file.display()));
    node.wait_until(PATIENCE, task, || fs::exists(node.file("before")).unwrap());
    let record: Value = serde_json::from_slice(&fs::read(node.file("before")).unwrap()).unwrap();
    fs::remove_file(node.file("before")).unwrap();
    record["report"].clone()
}

#[test]
fn a_merged_branch_is_not_stranded_and_editing_one_file_is_work() {
    let node = start(&["otto"], "");
    run_task(&node, "git switch -qc task; git commit -qm done --allow-empty; git push -qu origin task");
    run_task(&node, "git -C ../remote branch -qD task; git fetch -q --prune");
    assert_eq!(run_task(&node, "true")["state"]["unpushed"], 0);
    run_task(&node, "git commit -qm later --allow-empty");
    assert_eq!(run_task(&node, "true")["state"]["unpushed"], 1);

    // The first tick gives the next one its task, so that no idle tick comes between them.
    let next = "cp ../state.json ../edited.new; mv ../edited.new ../edited";
    let state = node.paths.state().join("wrap-otto/work.checkout.json");
    std::os::unix::fs::symlink(state, node.file("state.json")).unwrap();
    give_task(&node, "otto", &format!("echo more >>notes; echo '{next}' >../otto.task"));
    node.wait_until(PATIENCE, "two ticks", || fs::exists(node.file("edited")).unwrap());
    let record: Value = serde_json::from_slice(&fs::read(node.file("edited")).unwrap()).unwrap();
    assert_eq!(record["report"]["activity"], "working");
}

#[test]
fn commits_that_stay_unpushed_page_with_a_command_that_works() {
    let node = start(&["otto"], WHEN);
    give_task(&node, "otto", "git commit -qm done --allow-empty");
    await_output(&node, &["status"], "1 unpushed commit");
    node.wait_healthy();

    // The wrapper's record is made half an hour older.
    node.ask(&["pause", "otto"]);
    await_output(&node, &["ticks", "otto"], "until now: paused");
    let old = node.unit("otto");
    kill(node.pid("otto"), Signal::STOP);
    let file = node.paths.state().join("wrap-otto/work.checkout.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    record["report"]["unpushed_since_ms"] =
        (record["report"]["unpushed_since_ms"].as_u64().unwrap() - 1_800_000).into();
    fs::write(&file, record.to_string()).unwrap();
    kill(node.pid("otto"), Signal::KILL);
    node.wait_replaced("otto", &old);
    node.ask(&["resume", "otto"]);

    let pages = || fs::read_to_string(node.file("pages")).unwrap_or_default();
    node.wait_until(PATIENCE, "a page", || pages().contains("has 1 unpushed commit"));
    let status = node.run(&["status", "--json"]).stdout;
    let status: Value = serde_json::from_slice(&status).unwrap();
    shell("/", status["problems"][0]["next_step"].as_str().unwrap().split('`').nth(1).unwrap());
    node.wait_healthy();
}

#[test]
fn a_failing_when_names_a_checkout_that_has_diverged() {
    let node = start(&["otto"], WHEN);
    node.ask(&["pause", "otto"]);
    await_output(&node, &["ticks", "otto"], "until now: paused");
    let diverge =
        "git commit -qm theirs --allow-empty; git push -q; git reset -q HEAD^; git commit -qm ours --allow-empty";
    shell(&node.file("work"), diverge);
    node.ask(&["resume", "otto"]);

    let status =
        await_output(&node, &["status"], "fails, and its checkout has 1 unpushed commit on a branch that has diverged");
    assert!(status.contains("pull --rebase"), "{status}");
}

#[test]
fn only_a_personas_own_commit_is_progress() {
    let node = start(&["otto"], "progress = { commits = true, stalled_after = 2 }\n");
    give_task(
        &node,
        "otto",
        "git branch empty; env -u GIT_TRACE2_EVENT git commit -qm colleague --allow-empty; git pull -q",
    );
    await_output(&node, &["status"], "otto is stalled");

    give_task(
        &node,
        "otto",
        "echo \"$ZETA_BFT_STALLED\" >../told; git commit -qm own --allow-empty; sleep 1; echo 'exec sleep 600' >../otto.task",
    );
    node.wait_until(PATIENCE, "the stall ends", || node.quorum().code == 0);
    assert!(fs::read_to_string(node.file("told")).unwrap().contains("you have made no commit"));
    assert_eq!(commit_subjects(&node, "otto"), ["own"]);
}

#[test]
fn an_interrupted_tick_is_listed_and_the_next_one_is_told() {
    let node = start(&["otto"], WHEN);
    give_task(
        &node,
        "otto",
        "git commit -qm before --allow-empty; echo half >edit; echo 'echo \"$ZETA_BFT_INTERRUPTED\" >../told' >../otto.task; touch ../began; sleep 600",
    );
    node.wait_until(PATIENCE, "the tick", || fs::exists(node.file("began")).unwrap());
    kill(node.pid("otto"), Signal::KILL);

    node.wait_until(PATIENCE, "the next tick", || lines_in(&node.file("told")) == 1);
    assert!(
        fs::read_to_string(node.file("told"))
            .unwrap()
            .contains("The checkout has 1 unpushed commit and 2 uncommitted files.")
    );
    await_output(&node, &["ticks", "otto"], "interrupted by a crash");
    assert_eq!(commit_subjects(&node, "otto"), ["before"]);
}

#[test]
fn a_cli_that_is_destroyed_while_the_queue_is_empty_is_noticed() {
    let dir = TestDir::new();
    shell(&dir.file(""), "printf '#!/bin/sh\necho 1.0.0\n' >codex; chmod +x codex");
    let otto =
        format!("harness = 'codex'\nprogram = '{}'\nwhen = ['false']\ntick_interval = '200ms'\n", dir.file("codex"));
    let node = dir.up(&Config::default().persona("otto", otto).observing(), &[]);

    fs::write(node.file("codex"), "#!/bin/sh\necho 'Error: Cannot find module' >&2; exit 1\n").unwrap();
    await_output(&node, &["ticks", "otto"], "Cannot find module");
}

#[test]
fn a_probe_that_fails_for_a_cli_that_works_causes_no_further_runs() {
    let dir = TestDir::new();
    let runs = dir.file("runs");
    let otto =
        format!("{}\nprobe = ['false']\nwhen = ['false']\n", tick(&format!("echo >>{runs}; echo done"), "200ms"));
    let node = dir.up_unchecked(&Config::default().persona("otto", otto), &["--verbose"]);

    await_output(&node, &["ticks", "otto"], "found no work");
    node.holds_for(std::time::Duration::from_secs(2), "one run", || lines_in(&runs) == 1);
}

#[test]
fn the_failed_pushes_that_release_0_10_has_stored_go_on_paging() {
    let node = start(&["otto"], WHEN);
    node.ask(&["pause", "otto"]);
    await_output(&node, &["ticks", "otto"], "until now: paused");
    shell(&node.file("work"), "git commit -qm done --allow-empty");

    let old = node.unit("otto");
    let released = testkit::repository().join("tests/fixtures/released/0.10.0/files/activity.json");
    fs::copy(released, node.paths.state().join("wrap-otto/work.activity.json")).unwrap();
    kill(node.pid("otto"), Signal::KILL);
    node.wait_replaced("otto", &old);
    node.ask(&["resume", "otto"]);

    let pages = || fs::read_to_string(node.file("pages")).unwrap_or_default();
    node.wait_until(PATIENCE, "a page", || pages().contains("failed to push some refs"));
}
