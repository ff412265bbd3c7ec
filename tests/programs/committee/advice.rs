//! Tests that following the advice for a problem resolves the problem, and starts nothing that may have been stopped on purpose.
//!
//! Problems that need systemd are tested in tests/node/system/cases/doctor.rs.

use rustix::process::Signal;
use serde_json::Value;
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;

fn status(node: &Node) -> Value {
    serde_json::from_slice(&node.run(&["status", "--json"]).stdout).unwrap()
}

fn problems(node: &Node, kind: &str) -> Vec<Value> {
    status(node)["problems"].as_array().unwrap().iter().filter(|problem| problem["kind"] == kind).cloned().collect()
}

/// The first problem of this kind whose next step contains `advice`. otto stays down, so its problem is left out.
fn problem(node: &Node, kind: &str, advice: &str) -> Option<Value> {
    let is_wanted = |problem: &Value| problem["subject"] != "otto" && problem["next_step"].to_string().contains(advice);
    problems(node, kind).into_iter().find(is_wanted)
}

fn await_problem(node: &Node, kind: &str, advice: &str) -> Value {
    let mut found = None;
    node.wait_until(PATIENCE, &format!("a problem `{kind}` with the advice `{advice}`"), || {
        found = problem(node, kind, advice);
        found.is_some()
    });
    let found = found.unwrap();
    assert!(found["since"].is_string() && found["severity"].is_string(), "{found}");
    found
}

/// Runs the last command in the problem's advice, and waits until no problem of this kind is left.
fn follow(node: &Node, kind: &str, advice: &str) {
    let found = await_problem(node, kind, advice);
    let command = found["next_step"].as_str().unwrap().rsplit('`').nth(1).unwrap();
    println!("{kind}: following `{command}`");
    node.ask(&command.strip_prefix("zeta-bft ").unwrap().split(' ').collect::<Vec<_>>());
    node.wait_until(PATIENCE, &format!("`{kind}` is gone"), || problem(node, kind, "").is_none());
    assert_eq!(node.unit("otto").main_pid, None, "`{command}` started otto");
}

fn with_otto_stopped(node: Node) -> Node {
    kill(node.pid("otto"), Signal::TERM);
    node.wait_until(PATIENCE, "otto is failing", || {
        problems(&node, "failing").iter().any(|problem| problem["subject"] == "otto")
    });
    node
}

#[test]
fn following_the_advice_resolves_each_kind_of_problem() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let pager = directory.file("pager-works");
    let lior = tick(&format!("test ! -e {broken} && date"), "200ms") + "[[personas.lior.ladder]]\naction = 'restart'\n";
    let vera = tick("date", "1s") + "[[personas.vera.ladder]]\naction = 'restart'\nconsent = 'quorum+operator'\n";
    let page = format!("[page]\ncommand = ['/bin/sh', '-c', 'test -e {pager}']\n");
    // Lengthen the heartbeat interval, because an approval is dropped if no agent reports the fault for four
    // heartbeats. Four default heartbeats last only 1 s, which is too short under load.
    let timing = "[policy]\nheartbeat = '1s'\ncrash.vote_ttl = '4s'\nhang.vote_ttl = '4s'\nbroken.vote_ttl = '4s'\n";
    let config = Config::default().persona("lior", lior).persona("vera", vera).with(&page).with(timing);
    let node = with_otto_stopped(directory.up(&config, &[]));

    for target in ["lior", "--all"] {
        node.ask(&["hold", target, "--reason", "test"]);
        follow(&node, "hold", "release");
    }

    kill(node.pid("vera"), Signal::KILL);
    follow(&node, "failing", "approve");
    node.wait_until(PATIENCE, "the restart helped", || node.ask(&["history", "vera"]).contains(": ran and helped"));
    node.wait_until(PATIENCE, "the result is saved", || node.ask(&["history", "--offline"]).contains("and helped"));
    node.replace_warden();
    assert!(node.ask(&["history", "vera"]).contains(": ran and helped"), "the new warden has the result");

    // Make lior's ticks fail until its repair steps are used up. Then kill lior and remove the cause, so that only the
    // advised `release` brings lior back.
    std::fs::write(&broken, "").unwrap();
    await_problem(&node, "failing", "release lior");
    node.wait_until(PATIENCE, "the restart did not help", || {
        node.ask(&["history", "lior"]).contains("restart of lior after BROKEN: ran but did not help")
    });
    await_problem(&node, "pages_undelivered", "test-page");
    node.ask(&["hold", "lior", "--reason", "test"]);
    kill(node.pid("lior"), Signal::KILL);
    std::fs::remove_file(&broken).unwrap();
    follow(&node, "failing", "release lior");

    assert!(node.quorum().notes().contains("undelivered"));
    std::fs::write(&pager, "").unwrap();
    follow(&node, "pages_undelivered", "test-page");

    // Edit the configuration and restart only vera's agent, so that its policy differs from the warden's. The advice
    // must be to run `apply`.
    std::fs::create_dir_all(node.paths.conf_d()).unwrap();
    std::fs::write(node.paths.conf_d().join("budget.toml"), "[personas.lior.budget]\ncapacity = 4\n").unwrap();
    kill(node.pid("vera/agent"), Signal::KILL);
    follow(&node, "agent", "apply");
}

#[test]
fn a_spent_budget_shows_in_every_output_and_the_advice_resolves_it() {
    let budgets = "[personas.lior.budget]\ncapacity = 1\n[personas.vera.budget]\nper_day = 1\n\
                   [policy]\ncool_down = '100ms'\ncool_down_max = '200ms'\n";
    let node = TestDir::new().up(&Config::default().with(budgets), &[]);
    let crash = |name| {
        let old = node.unit(name);
        kill(node.pid(name), Signal::KILL);
        node.wait_replaced(name, &old);
    };
    crash("lior");
    await_problem(&node, "budget", "refill");
    let quorum = node.run(&["quorum"]);
    let text = String::from_utf8_lossy(&quorum.stdout);
    assert!(quorum.status.code() == Some(1) && !text.contains("a failure can be repaired"), "{text}");
    assert!(String::from_utf8_lossy(&node.run(&["doctor"]).stdout).contains("the next fault of lior will page"));
    node.wait_until(PATIENCE, "the metrics agree", || {
        node.metric("zeta_bft_status", &["degraded"]) == 1.0 && node.metric("zeta_bft_problems", &["warning"]) == 1.0
    });

    crash("vera");
    let node = with_otto_stopped(node);
    kill(node.pid("lior"), Signal::KILL);
    follow(&node, "failing", "release lior");

    // Both lior and vera have used up a repair budget. Hold lior to hide its budget warning, so that the advice below
    // is about vera's daily limit.
    node.wait_until(PATIENCE, "lior is repaired", || node.quorum().state("lior") == "healthy");
    node.ask(&["hold", "lior", "--reason", "test"]);
    follow(&node, "budget", "release --all");
}

#[test]
fn a_persona_waits_for_its_cli_only_until_it_has_worked_once() {
    let directory = TestDir::new();
    let cli = directory.file("cli");
    let config = Config::default().persona("lior", format!("command = ['{cli}']\ntick_interval = '200ms'\n"));
    let node = directory.up_unchecked(&config, &["--verbose"]);
    let says = |text: &str| String::from_utf8_lossy(&node.run(&["status"]).stdout).contains(text);

    node.wait_until(PATIENCE, "five failed ticks", || node.log().matches("tick_not_started").count() >= 5);
    node.wait_until(PATIENCE, "lior waits", || says("lior: waits for its CLI"));
    assert_eq!(node.ask(&["history", "--json"]).trim(), "");

    std::os::unix::fs::symlink("/bin/date", &cli).unwrap();
    node.wait_until(PATIENCE, "lior works", || says("healthy: 6 of 6"));

    // The second restart gives the agents a wrapper that has seen no good tick.
    std::fs::remove_file(&cli).unwrap();
    for _ in 0..2 {
        node.ask(&["apply", "--restart-all", "--interrupt-ticks", "--force", "--wait", "1s"]);
    }
    node.wait_until(PATIENCE, "lior is failing", || says("lior: failing"));
    node.wait_until(PATIENCE, "the advice", || says("no saved copy is left. Install it again"));
}

#[test]
fn a_missing_login_is_a_warning_only_until_the_persona_has_worked_once() {
    let directory = TestDir::new();
    let login = directory.file("login");
    let pages = directory.file("pages");
    let script = format!("if test -e {login}; then date; else echo Not logged in; exit 1; fi");
    let lior = format!("{}blocked_retry_max = '200ms'\n", tick(&script, "200ms"));
    let node = directory.up_unchecked(&Config::default().persona("lior", lior).paging(&pages), &[]);
    let status = || String::from_utf8_lossy(&node.run(&["status"]).stdout).into_owned();
    let has_paged = || std::fs::read_to_string(&pages).is_ok_and(|text| text.contains("not logged in"));

    node.wait_until(PATIENCE, "lior is blocked", || status().contains("lior: blocked: not logged in"));
    assert!(!status().contains("1970"), "{}", status());
    node.holds_for(std::time::Duration::from_secs(3), "no page", || !has_paged());

    std::fs::write(&login, "").unwrap();
    node.wait_healthy();
    std::fs::remove_file(&login).unwrap();
    node.wait_until(PATIENCE, "a page", has_paged);
}

#[test]
fn a_persona_is_not_ok_before_its_first_good_tick() {
    let directory = TestDir::new();
    let cli = directory.file("cli");
    let finish = directory.file("finish");
    let missing = format!("command = ['{cli}']\ntick_interval = '1h'\n");
    let slow = tick(&format!("until test -e {finish}; do sleep 0.1; done; date"), "1h");
    let node = directory.up(&Config::default().persona("lior", slow), &[]);
    node.wait_until(PATIENCE, "lior is starting", || {
        node.run(&["status"]).stdout.starts_with(b"test: starting: 5 of 6 subjects ok")
    });
    std::fs::write(&finish, "").unwrap();
    node.wait_until(PATIENCE, "lior is ok", || node.run(&["status"]).stdout.starts_with(b"test: healthy: 6 of 6"));

    std::fs::write(node.paths.node_toml(), Config::default().persona("lior", missing).text()).unwrap();
    node.ask(&["apply"]);
    assert_eq!(await_problem(&node, "no_good_tick", "Install the CLI")["subject"], "lior");
    let status = status(&node);
    assert!(status["status"] == "degraded" && status["summary"].as_str().unwrap().starts_with("5 of 6"), "{status}");
}
