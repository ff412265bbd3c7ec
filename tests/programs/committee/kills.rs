//! Killed wrappers, agents and wardens are restarted.

use rustix::process::Signal;
use std::collections::BTreeSet;
use testkit::committee::{Config, Node, PATIENCE, PERSONAS, TestDir, lines_in, tick};
use testkit::process::{is_alive, kill, pids_in};
use zeta_bft_core::protocol::statement::{ActionKind, ReceiptKind};

/// A tick script that spawns a tree of processes in separate sessions and groups, and lists them in the file `pids`. It
/// first copies to the file `found` the pids from the previous tick that are still alive.
fn process_tree_tick(pids: &str, found: &str) -> String {
    format!(
        r#"for p in $(cat {pids} 2>/dev/null); do kill -0 $p 2>/dev/null && echo $p >> {found}; done; : > {pids}
           setsid -f sh -c 'echo $$ >> {pids}; exec sleep 1000'
           setsid -f sh -c 'echo $$ >> {pids}; sh -c "echo \$\$ >> {pids}; exec sleep 1000" & exec sleep 1000'
           (setsid sh -c 'echo $$ >> {pids}; trap "" TERM HUP; while :; do sleep 1; done' &) &
           echo $$ >> {pids}; exec sleep 1000"#
    )
}

#[test]
fn a_killed_wrapper_is_restarted_once_after_its_ticks_processes_are_gone() {
    let directory = TestDir::new();
    let pids = directory.file("pids");
    let found = directory.file("found");
    let config = Config::default().persona("lior", tick(&process_tree_tick(&pids, &found), "10m"));
    let node = directory.up(&config, &[]);
    node.wait_until(PATIENCE, "the tick has started its processes", || pids_in(&pids).len() >= 5);
    let tree = pids_in(&pids);
    let old = node.unit("lior");

    kill(node.pid("lior"), Signal::KILL);
    let mut new = None;
    node.wait_until(PATIENCE, "lior's wrapper runs again", || {
        new = Some(node.unit("lior")).filter(|unit| unit.is_running() && unit.incarnation != old.incarnation);
        new.is_some()
    });
    let left: Vec<_> = tree.iter().filter(|pid| is_alive(**pid)).collect();
    assert!(left.is_empty(), "{left:?} outlived the wrapper's replacement");
    node.wait_until(PATIENCE, "the new tick has started its processes", || pids_in(&pids).len() >= 5);
    assert_eq!(pids_in(&found), [0_u32; 0], "the new tick found processes of the old one");
    node.wait_healthy();

    let after = node.unit("lior");
    assert_eq!(Some(after.incarnation), new.map(|unit| unit.incarnation), "one kill is one restart");
    let kinds: Vec<_> = node.receipts().iter().map(|receipt| (receipt.kind, receipt.subject.to_string())).collect();
    let lior = || "lior".to_owned();
    assert_eq!(kinds, [(ReceiptKind::Intent, lior()), (ReceiptKind::Outcome, lior())]);
    let history = node.history();
    assert_eq!(history.len(), 1, "{history:?}");
    assert_eq!((&history[0]["subject"], &history[0]["outcome"]), (&"lior".into(), &"ok".into()));
    assert_eq!(history[0]["fault_class"], "CRASH");
    node.verify();
    let (status, _) = node.stop(Signal::TERM);
    assert_eq!(status.code(), Some(0));
}

#[test]
fn a_killed_agent_is_restarted_and_votes_again_without_equivocating() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let old = node.unit("otto/agent");
    kill(node.pid("otto/agent"), Signal::KILL);
    node.wait_until(PATIENCE, "otto's agent runs again", || {
        let unit = node.unit("otto/agent");
        unit.is_running() && unit.incarnation != old.incarnation
    });
    node.wait_healthy();
    node.assert_no_equivocation();
    // No vendor votes on its own agent, so this repair needs the restarted agent's vote.
    let old = node.unit("lior/agent");
    kill(node.pid("lior/agent"), Signal::STOP);
    node.wait_replaced("lior/agent", &old);
    assert_eq!(node.intents("lior/agent").len(), 1);
    assert!(node.history()[0]["voters"].as_array().unwrap().contains(&"otto".into()));
    node.assert_no_equivocation();
    node.verify();
}

/// The configuration is edited, and only the warden restarts and loads it.
#[test]
fn a_warden_restarted_with_a_changed_configuration_regains_its_quorum() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let written = std::fs::read_to_string(node.paths.node_toml()).unwrap();
    let changed = written + "[personas.lior.budget]\ncapacity = 4\n";
    std::fs::write(node.paths.node_toml(), changed).unwrap();
    node.replace_warden();
    node.wait_healthy();
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    node.assert_no_equivocation();
}

#[test]
fn a_killed_warden_is_restarted_and_repairs_without_quarantining_an_agent() {
    let node = TestDir::new().up(&Config::default(), &[]);
    for kills in 1..=2 {
        node.replace_warden();
        node.wait_healthy();
        node.assert_no_equivocation();
        let old = node.unit("lior");
        kill(node.pid("lior"), Signal::KILL);
        node.wait_replaced("lior", &old);
        assert_eq!((node.intents("lior").len(), node.starts("lior")), (kills, kills + 1));
    }
    node.verify();
}

#[test]
fn a_warden_killed_between_intent_and_outcome_executes_nothing_twice() {
    let directory = TestDir::new();
    let ran = directory.file("ran");
    let ladder = format!(
        "[[personas.lior.ladder]]\naction = \"run\"\nargv = [\"/bin/sh\", \"-c\", \"echo ran >> {ran}; sleep 1\"]\nlimit = \"5s\"\n\
         [[personas.lior.ladder]]\naction = \"restart\"\n"
    );
    let node = directory.up(&Config::default().with(&ladder), &["--drill"]);
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "the first step runs", || lines_in(&ran) == 1);
    node.replace_warden();
    node.wait_replaced("lior", &old);
    node.wait_healthy();
    each_attempt_was_executed_once(&node, &ran);

    // Now kill the warden as soon as the journal records the start of a repair, however far the action has got.
    for _ in 0..3 {
        let old = node.unit("vera");
        let intents = node.intents("vera").len();
        kill(node.pid("vera"), Signal::KILL);
        while node.intents("vera").len() == intents {
            std::thread::yield_now();
        }
        node.replace_warden();
        node.wait_replaced("vera", &old);
        node.wait_healthy();
        each_attempt_was_executed_once(&node, &ran);
    }
    node.assert_no_equivocation();
    let old = node.unit("otto");
    kill(node.pid("otto"), Signal::KILL);
    node.wait_replaced("otto", &old);
    node.verify();
}

fn each_attempt_was_executed_once(node: &Node, ran: &str) {
    let intents: Vec<_> = node.receipts().into_iter().filter(|receipt| receipt.kind == ReceiptKind::Intent).collect();
    let attempts: BTreeSet<_> = intents.iter().map(|i| (i.episode, i.rung, i.round)).collect();
    assert_eq!(attempts.len(), intents.len(), "an attempt has two INTENTs: {attempts:?}");
    for name in ["lior", "vera"] {
        let of: Vec<_> = intents.iter().filter(|intent| intent.subject.as_str() == name).collect();
        assert!(node.starts(name) <= 1 + of.len(), "{name} was started more often than there are INTENTs");
        let runs = of.iter().filter(|intent| intent.action == ActionKind::Run).count();
        assert!(name != "lior" || lines_in(ran) <= runs, "a command ran more often than there are INTENTs");
    }
}

#[test]
fn three_wrappers_killed_at_once_are_repaired_one_at_a_time() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let old = PERSONAS.map(|(name, _)| (name, node.unit(name)));
    old.iter().for_each(|(_, unit)| kill(unit.main_pid.expect("it runs"), Signal::KILL));
    old.iter().for_each(|(name, unit)| node.wait_replaced(name, unit));
    node.wait_healthy();
    let mut under_repair = BTreeSet::new();
    for receipt in node.receipts() {
        match receipt.kind {
            ReceiptKind::Intent => assert!(under_repair.insert(receipt.subject.clone())),
            _ => assert!(under_repair.remove(&receipt.subject)),
        }
        assert!(under_repair.len() <= 1, "at once under repair: {under_repair:?}");
    }
    for (name, _) in old {
        assert_eq!((node.intents(name).len(), node.starts(name)), (1, 2), "{name}");
    }
    node.assert_no_equivocation();
    node.verify();
}
