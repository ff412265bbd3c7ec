//! Tests with processes stopped by SIGSTOP. Nothing is repaired while the warden or too
//! many agents are stopped.

use std::time::Duration;
use testkit::committee::{Config, Frozen, PATIENCE, TestDir, tick};

/// lior answers its challenge in time, but the warden is paused with SIGSTOP and reads the answer after the deadline.
/// The answer must still count.
#[test]
fn a_challenge_answer_that_is_queued_at_the_deadline_still_counts() {
    // Lengthen two timeouts. The votes must stay valid for a whole round of the test. The challenge must last long
    // enough for the test to stop the warden on a busy machine.
    let config = Config::default()
        .persona("lior", tick("date; exec sleep 1000", "10m"))
        .with("[policy.hang]\nchallenge = \"2s\"\nvote_ttl = \"12s\"\n");
    let node = TestDir::new().up(&config, &[]);
    let old = node.unit("lior");
    let warden = node.warden().expect("the warden runs");
    let voters = [node.pid("lior/agent"), node.pid("otto/agent"), node.pid("vera/agent")];

    let count = |change: &str, reason: &str| {
        node.log().lines().filter(|line| line.contains(change) && line.contains(reason)).count()
    };
    let challenges = || count("subject=lior from=suspect to=challenged", "");
    let answers = || count("subject=lior from=challenged to=healthy", "challenge_answered");

    // The loop suspends the warden until just after the challenge's deadline. If the warden resumes much later, it
    // discards the challenge and the attempt proves nothing. So try up to ten times.
    for round in 1.. {
        assert!(round <= 10, "no round left an answer queued at the deadline:\n{}", node.log());
        let asked = challenges();
        let answered = answers();
        let lior = Frozen::new(&[node.pid("lior")]);
        node.wait_until(PATIENCE, "lior is challenged", || challenges() > asked);

        // Suspend the warden until after the challenge's deadline, and meanwhile resume lior so that it answers.
        // Suspend the voters too, so that they cannot withdraw their votes.
        let voters = Frozen::new(&voters);
        let frozen = Frozen::new(&[warden]);
        drop(lior);
        std::thread::sleep(Duration::from_millis(2300));
        drop(frozen);

        node.wait_until(PATIENCE, "the challenge ends", || node.quorum().state("lior") != "challenged");
        assert_eq!((node.receipts(), node.unit("lior").incarnation), (vec![], old.incarnation), "round {round}");
        drop(voters);
        node.wait_healthy();
        if answers() > answered {
            return;
        }
    }
}

#[test]
fn with_two_of_three_agents_stopped_quorum_names_them_and_nothing_is_repaired() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let before: Vec<_> = SUBJECTS.map(|name| node.unit(name).incarnation).into();
    let frozen = Frozen::new(&[node.pid("otto/agent"), node.pid("vera/agent")]);
    node.wait_until(PATIENCE, "the quorum is lost", || node.quorum().code == 2);
    let quorum = node.quorum();
    assert_eq!((&quorum.view["status"], &quorum.view["vendors_live"]), (&"lost".into(), &1.into()));
    let notes = quorum.notes();
    assert!(
        ["no quorum: 1 of 3", "otto: no heartbeat", "vera: no heartbeat"].iter().all(|n| notes.contains(n)),
        "{notes}"
    );
    node.holds_for(Duration::from_secs(5), "nothing is done without a quorum", || {
        node.quorum().code == 2 && node.receipts().is_empty()
    });
    drop(frozen);
    node.wait_healthy();
    node.holds_for(Duration::from_secs(3), "everything stays healthy", || node.quorum().code == 0);
    let after: Vec<_> = SUBJECTS.map(|name| node.unit(name).incarnation).into();
    assert_eq!(before, after);
    assert!(node.receipts().is_empty());
    node.assert_no_equivocation();
}

#[test]
fn with_one_agent_stopped_a_hung_persona_of_another_vendor_is_repaired() {
    let node = TestDir::new().up(&Config::default(), &[]);
    node.ask(&["hold", "vera/agent", "--reason", "it stays stopped"]);
    let _agent = Frozen::new(&[node.pid("vera/agent")]);

    let old = node.unit("lior");
    testkit::process::kill(node.pid("lior"), rustix::process::Signal::STOP);
    node.wait_until(PATIENCE, "the repair has helped", || node.ask(&["history", "lior"]).contains("ran and helped"));
    assert_ne!(node.unit("lior").incarnation, old.incarnation);
    assert_eq!(node.history()[0]["voters"], serde_json::json!(["lior", "otto"]));
    node.verify();
}

const SUBJECTS: [&str; 6] = ["otto", "lior", "vera", "otto/agent", "lior/agent", "vera/agent"];

#[test]
fn with_a_hung_warden_quorum_shows_unverified_agent_reports_and_exits_3() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let frozen = Frozen::new(&[node.warden().unwrap()]);
    let quorum = node.quorum();
    assert_eq!((quorum.code, &quorum.view["verified"]), (3, &false.into()), "{quorum}");
    assert!(quorum.notes().contains("the warden does not answer"), "{quorum}");
    assert_eq!(quorum.view["subjects"].as_array().unwrap().len(), 6, "{quorum}");
    let table = node.run(&["quorum"]);
    assert_eq!(table.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&table.stdout).contains("(unverified)"));
    drop(frozen);
    node.wait_healthy();
    assert!(node.receipts().is_empty());
    node.assert_no_equivocation();
}

#[test]
fn a_committee_that_keeps_stalling_says_so_repairs_only_a_crash_and_recovers() {
    let node = TestDir::new().up(&Config::default().all_personas(&tick("date", "1h")), &["--drill"]);
    let others = SUBJECTS.iter().filter(|name| **name != "lior").map(|name| node.pid(name));
    let daemons: Vec<_> = others.chain(node.warden()).collect();
    let stall = || {
        let frozen = Frozen::new(&daemons);
        std::thread::sleep(Duration::from_millis(700));
        drop(frozen);
        std::thread::sleep(Duration::from_millis(100));
    };
    let is_too_slow = || String::from_utf8_lossy(&node.run(&["status"]).stdout).contains("too slow: the agents run");

    node.wait_until(PATIENCE, "status says that the node is too slow", || {
        stall();
        stall();
        is_too_slow()
    });

    std::thread::scope(|scope| {
        let frozen = Frozen::new(&daemons);
        let node = &node;
        let commands = [&["history"][..], &["explain", "otto"], &["hold", "vera", "--reason", "test"]];
        let waiting = commands.map(|command| scope.spawn(move || node.run(command)));
        std::thread::sleep(Duration::from_secs(6));
        drop(frozen);
        for output in waiting.map(|command| command.join().unwrap()) {
            assert!(output.status.success(), "a command did not wait for the slow warden: {output:?}");
        }
    });
    assert!(node.run(&["release", "vera"]).status.success());

    let old = node.unit("lior");
    testkit::process::kill(node.pid("lior"), rustix::process::Signal::KILL);
    node.wait_until(PATIENCE, "lior is restarted", || {
        stall();
        node.unit("lior").incarnation != old.incarnation
    });

    node.wait_until(PATIENCE * 2, "the committee is on time again", || !is_too_slow());
    node.wait_healthy();
    assert_eq!(node.history().len(), 1);
}
