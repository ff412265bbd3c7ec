//! Repair budgets limit restarts, unless `--drill` lifts them.

use rustix::process::Signal;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;

#[test]
fn an_empty_budget_stops_repairs_and_pages_and_later_refills() {
    let budget = "[personas.lior.budget]\ncapacity = 2\nrefill = \"8s\"\n";
    let directory = TestDir::new();
    let paged = directory.file("paged");
    let config = Config::default()
        .persona("lior", tick("date; exec sleep 1000", "10m"))
        .with(&format!("{budget}[policy]\ncool_down = \"100ms\"\ncool_down_max = \"200ms\"\n"))
        .paging(&paged);
    let node = directory.up(&config, &[]);

    for kills in 1..=2 {
        let old = node.unit("lior");
        kill(node.pid("lior"), Signal::KILL);
        node.wait_replaced("lior", &old);
        assert_eq!(node.intents("lior").len(), kills);
    }

    // The budget can refill at any moment, so keep killing lior until the budget is empty.
    let (repairs, old) = loop {
        let repairs = node.intents("lior").len();
        let old = node.unit("lior");
        assert!(repairs < 8, "the budget does not run out");

        kill(node.pid("lior"), Signal::KILL);
        let mut is_held = false;
        node.wait_until(PATIENCE, "the spent budget holds lior, or lior is repaired", || {
            let quorum = node.quorum();
            let lior = quorum.subject("lior");
            is_held = lior["state"] == "held" && lior["held_by"] == "budget" && quorum.code == 1;
            is_held || node.unit("lior").incarnation != old.incarnation
        });
        if is_held {
            break (repairs, old);
        }
        node.wait_replaced("lior", &old);
    };

    node.wait_until(PATIENCE, "a page is sent", || testkit::committee::lines_in(&paged) > 0);
    assert!(node.metric("zeta_bft_pages_total", &["budget"]) >= 1.0);
    node.wait_until(PATIENCE, "the scrape shows it", || node.metric("zeta_bft_held", &["subject=\"lior\""]) == 1.0);
    node.holds_for(Duration::from_secs(2), "lior stays down", || node.unit("lior").main_pid.is_none());
    assert_eq!(node.intents("lior").len(), repairs);

    // Release lior, because its budget does not refill while it is down.
    node.ask(&["release", "lior", "--reason", "seen"]);
    node.wait_replaced("lior", &old);
    node.wait_until(PATIENCE, "active time earns repairs back", || {
        node.quorum().subject("lior")["budget"].as_u64().is_some_and(|left| left >= 1)
    });

    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
}

#[test]
fn drill_mode_ignores_a_spent_budget_and_a_running_cool_down() {
    let repair = |node: &Node| {
        let old = node.unit("lior");
        kill(node.pid("lior"), Signal::KILL);
        node.wait_replaced("lior", &old);
        node.wait_until(PATIENCE, "lior is healthy", || node.quorum().state("lior") == "healthy");
    };
    let limits = "[personas.lior.budget]\ncapacity = 1\n[policy]\ncool_down = '10m'\ncool_down_max = '10m'\n";
    let config = Config::default().with(limits);
    let node = TestDir::new().up(&config, &[]);
    repair(&node);
    assert_eq!(node.quorum().subject("lior")["budget"], 0);

    let node = node.stop(Signal::TERM).1.up(&config, &["--drill"]);
    for _ in 0..2 {
        repair(&node);
    }
}
