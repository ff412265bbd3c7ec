//! Tests the commands `mode`, `apply`, `member` and `rotate-key` while `zeta-bft up` is running.

mod in_force;
mod invalid;

use rustix::process::Signal;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use testkit::committee::{Config, Node, PATIENCE, TestDir, command, lines_in, tick};
use testkit::process::kill;

fn start(config: impl FnOnce(&TestDir) -> Config) -> Node {
    let directory = TestDir::new();
    let config = config(&directory).paging(&directory.file("pages"));
    directory.up(&config, &[])
}

fn files_in(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| {
        if path.is_dir() { files_in(&path) } else { [(path.clone(), std::fs::read(path).unwrap())].into() }
    };
    paths.flat_map(read).collect()
}

fn edit(node: &Node, from: &str, to: &str) {
    let text = std::fs::read_to_string(node.paths.node_toml()).unwrap();
    assert!(text.contains(from), "{text}");
    std::fs::write(node.paths.node_toml(), text.replacen(from, to, 1)).unwrap();
}

/// Runs a command that must fail without changing a file, and returns its error.
fn refused(node: &Node, args: &[&str]) -> String {
    let before = files_in(node.paths.config());
    let output = node.run(args);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{args:?}: {error}");
    assert!(files_in(node.paths.config()) == before, "{args:?} changed a file");
    error
}

fn assert_no_repair_and_no_page(node: &Node) {
    assert_eq!(node.history(), Vec::<serde_json::Value>::new());
    assert_eq!(std::fs::read_to_string(node.file("pages")).unwrap_or_default(), "");
}

#[test]
fn slower_timings_are_applied_without_an_accusation_and_repair_a_kill_and_a_hang() {
    let node = start(|_| Config::default().all_personas(&tick("date", "1h")));
    let drop_ins = node.paths.config().join("conf.d");
    std::fs::create_dir_all(&drop_ins).unwrap();
    let quick = "[policy]\nheartbeat = '250ms'\nhang.patience = '600ms'\n";

    for timings in [quick, ""] {
        std::fs::write(drop_ins.join("timings.toml"), timings).unwrap();
        node.ask(&["apply"]);
        node.wait_healthy();
    }
    assert_no_repair_and_no_page(&node);
    assert!(!node.log().contains("/agent verdict=DOWN class=\"HANG\""), "{}", node.log());

    for (subject, fault) in [("lior", Signal::KILL), ("otto", Signal::STOP)] {
        let old = node.unit(subject);
        kill(node.pid(subject), fault);
        node.wait_replaced(subject, &old);
        node.wait_healthy();
    }
    assert_eq!(node.history().len(), 2);
}

fn number(node: &Node, field: &str) -> u64 {
    node.quorum().view[field].to_string().trim_matches('"').parse().unwrap()
}

#[test]
fn mode_switches_the_running_committee_and_keeps_holds_and_personas() {
    let node = start(|_| Config::default().observing());
    node.ask(&["hold", "lior", "--reason", "mine"]);
    let before = files_in(node.paths.config());
    let otto = node.pid("otto");
    let agent = node.pid("otto/agent");

    let plan = node.ask(&["mode", "act", "--dry-run"]);
    assert!(plan.contains("mode = \"act\"") && plan.contains("restart the warden"), "{plan}");
    assert!(files_in(node.paths.config()) == before && node.pid("otto/agent") == agent);
    assert_eq!(node.ask(&["mode"]), "observe\n");

    let progress = node.ask(&["mode", "act"]);
    let planned: Vec<_> = plan.lines().filter_map(|line| Some(line.split_once(". ")?.1)).collect();
    assert_eq!(progress.lines().take(planned.len()).collect::<Vec<_>>(), planned);
    let quorum = node.quorum();
    assert_eq!((&quorum.view["mode"], &quorum.view["vendors_live"]), (&"act".into(), &3.into()), "{quorum}");
    assert_eq!(quorum.view["holds"][0]["reason"], "mine");
    assert_eq!(node.pid("otto"), otto);
    assert!(node.ask(&["mode", "act"]).starts_with("nothing to do"));
    assert_no_repair_and_no_page(&node);
}

#[test]
fn apply_waits_for_a_tick_and_restarts_only_the_changed_persona() {
    let node = start(|directory| {
        let began = directory.file("began");
        let go = directory.file("go");
        let ended = directory.file("ended");
        let script = format!("echo >> {began}; until [ -e {go} ]; do sleep 0.1; done; date | tee -a {ended}");
        Config::default().persona("otto", tick(&script, "1h"))
    });
    node.wait_until(PATIENCE, "otto's tick runs", || lines_in(&node.file("began")) == 1);
    let otto = node.pid("otto");
    let lior = node.pid("lior");

    edit(&node, "f = 1", "f = 1 # a comment changes nothing");
    assert!(node.ask(&["apply"]).starts_with("nothing to do"));
    edit(&node, "\"1h\"", "\"2 moons\"");
    assert!(refused(&node, &["apply"]).contains("node.toml"));

    // Fix the interval and also change the budget, which changes the policy digest. `apply` must then restart the
    // warden and the agents too, because the warden counts only votes from agents with the same digest.
    edit(&node, "\"2 moons\"", "\"2h\"\nbudget.capacity = 4");
    let error = String::from_utf8(node.run(&["apply", "--wait", "1s"]).stderr).unwrap();
    assert!(error.contains("still in a tick after 1s, and so unchanged: otto's wrapper"), "{error}");
    assert_eq!(node.pid("otto"), otto);

    let mut apply = command(node.path()).arg("apply").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(apply.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "wait up to 30m for the tick of otto's wrapper"));
    assert!(refused(&node, &["mode", "observe"]).contains("another zeta-bft command is changing this node"));
    std::fs::write(node.file("go"), "").unwrap();
    assert!(apply.wait().unwrap().success());

    node.wait_until(PATIENCE, "both ticks ran to their end", || lines_in(&node.file("ended")) == 2);
    assert_eq!(lines_in(&node.file("began")), 2);
    assert!(node.pid("otto") != otto && node.pid("lior") == lior);
    node.wait_healthy();
    assert_no_repair_and_no_page(&node);
}

#[test]
fn apply_with_interrupt_ticks_ends_a_running_tick_without_a_repair_or_page() {
    let node = start(|directory| {
        Config::default().persona("otto", tick(&format!("echo >> {}; sleep 600", directory.file("began")), "1h"))
    });
    node.wait_until(PATIENCE, "otto's tick runs", || lines_in(&node.file("began")) == 1);
    let progress = node.ask(&["apply", "--restart-all", "--wait", "0s", "--interrupt-ticks"]);
    assert!(progress.contains("interrupt the tick of") && progress.contains("restart lior's wrapper"), "{progress}");
    node.wait_until(PATIENCE, "a new tick runs", || lines_in(&node.file("began")) == 2);
    assert_no_repair_and_no_page(&node);
}

#[test]
fn members_join_and_leave_and_a_stopped_persona_stays_stopped() {
    let node = start(|_| Config::default());
    assert!(refused(&node, &["member", "remove", "vera"]).contains("f = 1 needs at least 3 distinct vendors"));
    assert!(refused(&node, &["member", "remove", "Vrea"]).contains("did you mean `vera`?"));
    assert!(refused(&node, &["member", "add", "riven", "--vendor", "xai"]).contains("unknown vendor `xai`"));
    kill(node.pid("lior"), Signal::TERM);
    node.wait_until(PATIENCE, "lior is stopped", || node.quorum().state("lior") == "operator");

    assert!(!node.ask(&["member", "add", "riven", "--vendor", "xai-grok"]).contains("q = 3"));
    let alexa = ["member", "add", "alexa", "--vendor", "amazon-nova"];
    assert!(node.ask(&[&alexa[..], &["--dry-run"]].concat()).contains("with 5 vendors, q = 3 is safer"));
    node.ask(&[&alexa[..], &["--quorum", "3"]].concat());
    assert_eq!(["vendors_live", "threshold", "roster_epoch"].map(|field| number(&node, field)), [5, 3, 3]);

    node.ask(&["hold", "vera", "--reason", "mine"]);
    let wrapper = node.pid("vera");
    node.ask(&["member", "remove", "zeta-vera.service"]);
    assert!(!testkit::process::is_alive(wrapper) && node.paths.keys().join("vera.pem").exists());
    assert_eq!(number(&node, "vendors_live"), 4);
    assert_eq!(node.quorum().view["holds"][0]["subject"], "vera", "a hold outlives its subject");
    assert!(node.ask(&["release", "vera"]).contains("no longer configured"));
    assert_eq!(node.quorum().view["holds"].as_array().map(Vec::len), Some(0));
    assert!(node.ask(&["member", "remove", "vera"]).contains("nothing to do"));
    assert!(refused(&node, &["member", "remove", "riven"]).contains("pass `--quorum 2`"));
    assert_eq!(node.unit("lior").main_pid, None);
    assert_no_repair_and_no_page(&node);
}

#[test]
fn a_key_rotation_killed_at_any_point_is_finished_by_running_it_again() {
    let node = start(|_| Config::default());
    let steps = node.ask(&["rotate-key", "vera", "--dry-run"]).lines().count() - 1;
    assert_eq!(steps, 8);
    let mut interrupted = 0;
    for step in 0..steps {
        let epoch = number(&node, "roster_epoch");
        let mut rotate = command(node.path()).args(["rotate-key", "vera"]).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(rotate.stdout.take().unwrap()).lines().nth(step).unwrap().unwrap();
        rotate.kill().unwrap();
        rotate.wait().unwrap();
        // The key rotation may have finished before it was killed, so handle both cases.
        let mut rotations = 1;
        if node.paths.keys().join("pending-change.json").exists() {
            interrupted += 1;
            let output = node.ask(&["rotate-key", "vera"]);
            assert!(output.contains("did not finish; continuing it"), "{line}");
            rotations += output.matches("replacing the key again").map(|_| 1).next().unwrap_or(0);
        }
        assert_eq!([number(&node, "roster_epoch"), number(&node, "vendors_live")], [epoch + rotations, 3], "{line}");
    }
    assert!(interrupted > 0);
    node.assert_no_equivocation();
    assert_no_repair_and_no_page(&node);
}

/// Runs a command, and interrupts it once it starts restarting daemons.
fn interrupt(node: &Node, args: &[&str]) {
    let mut child = command(node.path()).args(args).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.find(|line| line.as_ref().unwrap().contains("restart")).unwrap().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(node.paths.keys().join("pending-change.json").exists());
}

#[test]
fn rotate_key_finishes_an_interrupted_rotation_and_still_makes_a_new_key() {
    let node = start(|_| Config::default());
    interrupt(&node, &["rotate-key", "vera"]);
    let node = node.stop(Signal::TERM).1.up(&Config::default(), &[]);
    let pending = node.paths.keys().join("pending-change.json");
    let mut largest = std::fs::read(&pending).unwrap();
    largest.resize(64 << 20, b' ');
    std::fs::write(pending, largest).unwrap();

    let key = || std::fs::read(node.paths.keys().join("vera.pem")).unwrap();
    let leaked = key();
    node.ask(&["rotate-key", "vera"]);
    assert_ne!(key(), leaked);

    let [second, third] = ["operator-2.pem", "operator-3.pem"].map(|name| node.file(name));
    interrupt(&node, &["rotate-key", "operator", "--new-key", &second]);
    let doctor = || String::from_utf8(node.run(&["doctor"]).stdout).unwrap();
    assert!(doctor().contains("`zeta-bft rotate-key operator"), "{}", doctor());
    node.ask(&["rotate-key", "operator", "--new-key", &third]);
    assert!(!doctor().contains("has not finished"), "{}", doctor());
    assert!(refused(&node, &["rotate-key", "otto", "--operator-key", &second]).contains("is not the operator key"));
    node.ask(&["rotate-key", "otto", "--operator-key", &third, "--dry-run"]);
    // `mode` must refuse, because this `up` process got its mode from a `--config` file.
    assert!(refused(&node, &["mode", "observe"]).contains("hold --all"));
}

#[test]
fn receipts_stay_verifiable_after_each_kind_of_key_is_replaced() {
    let node = start(|_| Config::default());
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "a repair began", || !node.intents("lior").is_empty());
    // Rotate the warden's key during the repair. The rotation must wait for the repair's outcome, or the new warden
    // would refuse to start.
    node.ask(&["rotate-key", "warden"]);
    node.wait_replaced("lior", &old);
    assert!(!node.paths.keys().join("warden.pem.previous").exists());

    let offline = node.file("operator-2.pem");
    node.ask(&["rotate-key", "operator", "--new-key", &offline]);
    assert!(refused(&node, &["rotate-key", "otto"]).contains("is not the operator key"));
    node.ask(&["rotate-key", "otto", "--operator-key", &offline]);
    assert_eq!((number(&node, "roster_epoch"), node.history().len()), (4, 1));
    node.verify();
}

#[test]
fn while_an_agent_is_hung_mode_act_is_refused_but_rotating_that_agents_key_works() {
    let node = start(|_| Config::default().observing());
    let _frozen = testkit::committee::Frozen::new(&[node.pid("vera/agent")]);
    node.wait_until(PATIENCE, "vera is missing", || node.quorum().view["vendors_live"] == 2);
    assert!(refused(&node, &["mode", "act"]).contains("already short: vera's agent does not report"));
    node.ask(&["rotate-key", "vera"]);
    assert_eq!(number(&node, "vendors_live"), 3);
}

#[test]
fn configuration_changes_reach_guard_posts() {
    let directory = TestDir::new();
    let node = directory.up_unchecked(&Config::default().with("[posts]\ncount = 3\n"), &[]);
    node.wait_healthy();
    let post = node.pid("post-1");
    node.ask(&["mode", "observe"]);
    assert_eq!(node.pid("post-1"), post);
    edit(&node, "count = 3", "count = 4");
    node.ask(&["member", "add", "riven", "--vendor", "xai-grok"]);
    assert_ne!(node.pid("post-1"), post);
    node.wait_until(PATIENCE, "four posts are staffed", || {
        String::from_utf8_lossy(&node.run(&["posts"]).stdout).contains("4 of 4")
    });
    assert_eq!(node.history().len(), 0);
    edit(&node, "[posts]\ncount = 4\n", "");
    assert!(refused(&node, &["apply"]).contains("guard posts cannot be turned off while the committee runs"));
}

#[test]
fn even_force_does_not_replace_the_wardens_key_while_its_journal_is_damaged() {
    let node = start(|_| Config::default());
    // Add later records, so that damage to the first one cannot be mistaken for a torn final write.
    node.replace_warden();
    let journal = std::fs::OpenOptions::new().write(true).open(node.paths.journal()).unwrap();
    journal.write_all_at(&[0xff; 4], 64).unwrap();
    kill(node.warden().unwrap(), Signal::KILL);
    node.wait_until(PATIENCE, "repairs are paused", || node.quorum().view["subjects"][0]["held_by"] == "journal");
    let error = refused(&node, &["rotate-key", "warden", "--force"]);
    assert!(error.contains("while its journal has a problem"), "{error}");
}

#[test]
fn a_change_of_one_personas_pace_restarts_only_its_wrapper() {
    let node = start(|_| Config::default().persona("otto", tick("date", "59m")));
    let others = || (["lior", "otto/agent", "vera/agent"].map(|name| node.pid(name)), node.warden());
    let before = others();
    let otto = node.pid("otto");

    edit(&node, "59m", "58m");
    node.ask(&["apply"]);
    assert_ne!(node.pid("otto"), otto);
    assert_eq!(others(), before);
}
