//! Holds and observe mode prevent repairs.

use rustix::process::Signal;
use std::time::Duration;
use testkit::committee::{Config, PATIENCE, TestDir};
use testkit::process::kill;
use zeta_bft_core::protocol::statement::ReceiptKind;

#[test]
fn a_held_persona_stays_down_until_released_and_quorum_shows_the_hold() {
    let node = TestDir::new().up(&Config::default(), &[]);
    node.ask(&["hold", "lior", "--for", "1h", "--reason", "upgrade"]);
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);

    let is_held = || {
        let quorum = node.quorum();
        let hold = &quorum.view["holds"][0];
        let uid = rustix::process::getuid().as_raw();
        let lior = quorum.subject("lior");
        node.unit("lior").main_pid.is_none()
            && (&hold["subject"], &hold["reason"], &hold["uid"]) == (&"lior".into(), &"upgrade".into(), &uid.into())
            && (&lior["state"], &lior["held_by"]) == (&"held".into(), &"operator".into())
            && quorum.notes().contains("lior is held by ")
            && quorum.code == 1
    };
    node.wait_until(PATIENCE, "lior is down and held", is_held);
    node.holds_for(Duration::from_secs(3), "lior is held", is_held);

    node.replace_warden();
    node.wait_until(PATIENCE, "the hold outlives the warden", is_held);
    node.holds_for(Duration::from_secs(2), "lior is held", is_held);
    assert!(node.intents("lior").is_empty());

    node.ask(&["release", "lior", "--reason", "done"]);
    node.wait_replaced("lior", &old);
    node.wait_healthy();
    node.verify();
    node.assert_no_equivocation();
}

#[test]
fn observe_mode_records_a_repair_without_running_it() {
    let node = TestDir::new().up(&Config::default().observing(), &[]);
    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "a repair is recorded", || !node.receipts().is_empty());
    let is_dead = || node.unit("lior").main_pid.is_none();
    node.holds_for(Duration::from_secs(7), "lior stays down", is_dead);
    let would: Vec<_> = node.receipts().iter().map(|r| (r.kind, r.subject.to_string())).collect();
    assert_eq!(would, [(ReceiptKind::WouldAct, "lior".to_owned())], "once per run and class");
    let history = node.history();
    assert_eq!((&history[0]["outcome"], &history[0]["kind"]), (&"would_act".into(), &"WOULD_ACT".into()));
    assert!(node.ask(&["history"]).contains("restart of lior after CRASH: not run (observe mode)"));
    assert_eq!(node.quorum().view["mode"], "observe");
    node.verify();
}

#[test]
fn every_command_refuses_a_duration_with_a_capital_m() {
    let node = TestDir::new().up(&Config::default(), &[]);
    for command in [
        "hold --all --reason deploy --for",
        "fleet hold --reason deploy --for",
        "pause --all --for",
        "ack --for",
        "apply --wait",
        "adopt --interval",
        "diagnose k3s --time-limit",
    ] {
        let refused = node.run(&Vec::from_iter(command.split(' ').chain(["30M"])));
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success(), "{command}: {refused:?}");
        assert!(error.contains("write `30m` for minutes, or `30months` for months"), "{command}: {error}");
    }
}

#[test]
fn hold_says_when_it_ends_and_release_says_what_it_ended() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let held = node.run(&["hold", "--all", "--for", "30months", "--reason", "deploy"]);
    assert!(held.status.success(), "{held:?}");

    let end = format!("The hold ends at {}.", node.quorum().view["holds"][0]["until"].as_str().unwrap());
    assert!(String::from_utf8_lossy(&held.stdout).contains(&end), "{held:?}");
    assert!(node.ask(&["hold", "--all", "--for", "30m", "--reason", "shorter"]).contains(&end));
    assert!(node.ask(&["hold", "lior", "--reason", "upgrade"]).contains("until you run `zeta-bft release lior`"));

    assert!(node.ask(&["release", "--all"]).contains("That ended the hold: deploy"));
    assert!(node.ask(&["release", "--all"]).ends_with(". The daily limits are reset\n"));
}

#[test]
fn an_order_names_the_user_behind_sudo_only_if_root_gives_it() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let mut hold = testkit::committee::command(node.path());
    let said = hold.env("SUDO_UID", "1").args(["hold", "lior", "--reason", "upgrade"]).output().unwrap();
    assert!(String::from_utf8_lossy(&said.stdout).contains("Its ticks go on. To stop them, run `zeta-bft pause lior`"));

    let is_root = rustix::process::getuid().is_root();
    for said in [node.quorum().notes(), node.ask(&["history", "--operator"])] {
        assert_eq!(said.contains("daemon"), is_root, "{said}");
    }
}
