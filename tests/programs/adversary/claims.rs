//! Tests that one compromised agent cannot cause a wrong repair, and how the committee responds to its attacks.

use crate::control::{Order, Twist};
use crate::stage::{Stage, all_along, until};
use libtest_mimic::{Failed, Trial};
use rustix::process::Signal;
use std::future::Future;
use std::time::Duration;
use testkit::process::{kill, resident};

macro_rules! claims {
    ($($name:ident,)+) => {
        pub fn all() -> Vec<Trial> {
            vec![$(Trial::test(stringify!($name), || on_runtime($name()))),+]
        }
    };
}

claims![
    a_flood_grows_neither_memory_nor_the_journal_and_stops_no_repair,
    false_accusations_cause_no_repair_and_leave_no_lasting_state,
    two_personas_that_fail_together_are_repaired_without_a_freeze,
    replayed_and_mismatched_votes_are_rejected_with_the_right_reason,
    an_agent_that_reuses_a_sequence_number_loses_its_vote_until_readmitted,
    equivocation_between_warden_and_peer_is_proven_to_every_daemon,
    an_agent_that_withholds_its_votes_stops_no_repair_that_does_not_need_it,
];

/// The subjects that do not belong to the compromised agent.
const OTHERS: [&str; 4] = ["otto", "otto/agent", "vera", "vera/agent"];

fn on_runtime(claim: impl Future<Output = ()>) -> Result<(), Failed> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(claim);
    Ok(())
}

async fn false_accusations_cause_no_repair_and_leave_no_lasting_state() {
    let stage = Stage::set("5s", false).await;
    let runs = stage.runs().await;
    for false_runs in [false, true] {
        for class in ["CRASH", "HANG", "BROKEN"] {
            stage.accuse(&OTHERS, class, false_runs).await;
            all_along(2, "nothing moves", async || stage.runs().await == runs).await;
            if !false_runs {
                until("the accusation makes otto suspect", async || stage.state("otto").await == "suspect").await;
            }
        }
    }
    assert_eq!(stage.intents(), 0);
    assert!(stage.rejected("other_incarnation") > 0);

    // While lior keeps lying, repairs that do not need lior's vote must still happen.
    stage.accuse(&OTHERS, "CRASH", false).await;
    stage.repair_of("lior").await;
    assert_eq!(stage.intents(), 1);
    stage.accuse_nobody().await;
    stage.all_is_well().await;
    let after = stage.runs().await;
    assert!(runs.iter().zip(&after).all(|(then, now)| (then == now) == (then.0 != "lior")), "{runs:?} {after:?}");
    assert_eq!(stage.intents(), 1);
}

async fn two_personas_that_fail_together_are_repaired_without_a_freeze() {
    let stage = Stage::set("200ms", false).await;
    let before = stage.runs().await;
    stage.accuse(&["otto", "vera"], "BROKEN", false).await;
    until("the freeze after the warden's start has ended", async || !stage.has_just_started()).await;
    stage.ticks_fail(true);

    for subject in ["otto", "vera"] {
        until("it is restarted", async || {
            assert_ne!(stage.state(subject).await, "frozen");
            before.iter().zip(&stage.runs().await).any(|(then, now)| then.0 == subject && then != now)
        })
        .await;
    }
}

async fn replayed_and_mismatched_votes_are_rejected_with_the_right_reason() {
    let stage = Stage::set("5s", true).await;
    // Start with a real repair of otto, authorised by the votes of lior and vera.
    stage.accuse(&["otto"], "CRASH", false).await;
    stage.repair_of("otto").await;
    stage.accuse_nobody().await;
    stage.all_is_well().await;
    let report = stage.order(Order::Report).await;
    assert!(report.signed > 0 && report.heard.get("vera").is_some_and(|votes| *votes > 0), "{report:?}");
    assert_eq!(stage.intents(), 1);

    // Crash otto again. lior votes correctly, but the other agents are stopped, so one vote is missing.
    stage.accuse(&["otto"], "CRASH", false).await;
    let others = [stage.pid("otto/agent").await, stage.pid("vera/agent").await];
    others.iter().for_each(|agent| kill(*agent, Signal::STOP));
    stage.signal("otto", Signal::KILL).await;
    until("lior's vote stands", async || stage.subject("otto").await.votes.len() == 1).await;
    let replayed = stage.rejected("replay");
    stage.order(Order::Replay).await;
    until("every vote is recognised", async || {
        stage.rejected("replay") >= replayed + u64::try_from(report.signed + report.heard["vera"]).unwrap()
    })
    .await;
    for (twist, reason) in [
        (Twist::OtherCluster, "wrong_cluster"),
        (Twist::OtherNode, "wrong_node"),
        (Twist::OtherBoot, "wrong_boot"),
        (Twist::OtherAuthor, "wrong_author"),
        (Twist::EndedSession, "old_session"),
        (Twist::Earlier, "other_round"),
        (Twist::OtherRound, "other_round"),
        (Twist::OtherNonce, "other_round"),
        (Twist::OtherRun, "other_incarnation"),
        (Twist::OtherBootOfSubject, "other_incarnation"),
        (Twist::OtherRung, "other_rung"),
        (Twist::OtherSetEpoch, "other_set_epoch"),
        (Twist::OldObservation, "not_fresh"),
        (Twist::FutureObservation, "not_fresh"),
        (Twist::TwoTimes, "unsupported"),
        (Twist::Unsupported, "unsupported"),
        (Twist::NotVotable, "malformed"),
        (Twist::ForgedSignature, "bad_signature"),
    ] {
        let before = stage.rejected(reason);
        stage.order(Order::Vote { on: "otto".into(), class: "CRASH".into(), twist }).await;
        until(&format!("{twist:?} is rejected as {reason}"), async || stage.rejected(reason) > before).await;
    }
    for (on, reason) in [("lior/agent", "own_vendor"), ("nobody", "unknown_subject")] {
        let before = stage.rejected(reason);
        stage.order(Order::Vote { on: on.into(), class: "CRASH".into(), twist: Twist::None }).await;
        until(&format!("a vote on {on} is rejected as {reason}"), async || stage.rejected(reason) > before).await;
    }
    let down = stage.subject("otto").await;
    assert!(down.pid.is_none() && down.votes.len() == 1, "{down:?}");
    assert_eq!(stage.intents(), 1);

    // Resume the agents, whose votes complete the quorum.
    others.iter().for_each(|agent| kill(*agent, Signal::CONT));
    until("otto runs", async || stage.subject("otto").await.pid.is_some()).await;
    stage.accuse_nobody().await;
    stage.all_is_well().await;
}

async fn an_agent_that_reuses_a_sequence_number_loses_its_vote_until_readmitted() {
    let stage = Stage::set("5s", true).await;
    let session = stage.order(Order::SpeakTwice { apart: false }).await.session;
    let daemons = ["warden", "agent-otto", "agent-vera"];
    until("the warden has the proof", async || stage.equivocations("warden") == 1).await;
    until("it pages", async || stage.pages("equivocation") == 1).await;

    // Kill vera's wrapper while its agent is stopped. The repair then needs the vote of lior, which is quarantined.
    stage.signal("vera/agent", Signal::STOP).await;
    stage.accuse(&["vera"], "CRASH", false).await;
    stage.signal("vera", Signal::KILL).await;
    let before = stage.rejected("quarantined");
    until("lior's votes are rejected", async || stage.rejected("quarantined") > before + 5).await;
    let down = stage.subject("vera").await;
    assert!(down.pid.is_none() && down.votes.iter().all(|vote| vote.persona == "otto"), "{down:?}");
    assert_eq!(stage.intents(), 0);

    // Restart lior's agent, which must not end its quarantine.
    stage.signal("lior/agent", Signal::KILL).await;
    until("lior has a new session", async || stage.order(Order::Report).await.session != session).await;
    stage.accuse(&["vera"], "CRASH", false).await;
    let before = stage.rejected("quarantined");
    until("lior's votes are rejected", async || stage.rejected("quarantined") > before + 5).await;
    assert_eq!(stage.intents(), 0);

    let readmitted = stage.command(&["readmit", "lior", "--reason", "examined"]);
    assert!(readmitted.status.success(), "{}", String::from_utf8_lossy(&readmitted.stderr));
    until("lior's vote counts and vera runs", async || stage.subject("vera").await.pid.is_some()).await;
    stage.signal("vera/agent", Signal::CONT).await;
    stage.accuse_nobody().await;
    stage.all_is_well().await;
    assert_eq!(stage.intents(), 1);
    for daemon in daemons {
        assert!(stage.equivocations(daemon) <= 1, "{daemon} counts one equivocation twice");
    }
}

async fn equivocation_between_warden_and_peer_is_proven_to_every_daemon() {
    let stage = Stage::set("5s", true).await;
    stage.order(Order::SpeakTwice { apart: true }).await;
    for daemon in ["warden", "agent-otto", "agent-vera"] {
        until(&format!("{daemon} knows"), async || stage.equivocations(daemon) == 1).await;
    }
    let view = stage.view().await.unwrap();
    assert!(view.personas.iter().all(|persona| persona.quarantined == (persona.persona == "lior")), "{view:?}");

    // Readmit lior while the agent process that equivocated is still running. lior may vote again only after that
    // process restarts.
    let readmitted = stage.command(&["readmit", "lior", "--reason", "examined"]);
    assert!(readmitted.status.success(), "{}", String::from_utf8_lossy(&readmitted.stderr));

    // With vera's agent stopped, the repair needs lior's vote.
    stage.signal("vera/agent", Signal::STOP).await;
    stage.accuse(&["vera"], "CRASH", false).await;
    stage.signal("vera", Signal::KILL).await;
    let before = stage.rejected("unknown_session");
    until("the burnt session is worth nothing", async || stage.rejected("unknown_session") > before + 5).await;
    assert_eq!(stage.intents(), 0);
    stage.signal("lior/agent", Signal::KILL).await;
    stage.accuse(&["vera"], "CRASH", false).await;
    until("lior's vote counts and vera runs", async || {
        stage.accuse(&["vera"], "CRASH", false).await;
        stage.subject("vera").await.pid.is_some()
    })
    .await;
    stage.signal("vera/agent", Signal::CONT).await;
    stage.accuse_nobody().await;
    stage.all_is_well().await;
}

async fn an_agent_that_withholds_its_votes_stops_no_repair_that_does_not_need_it() {
    let stage = Stage::set("5s", true).await;
    stage.order(Order::Withhold(true)).await;
    until("lior is silent", async || {
        stage.view().await.unwrap().personas.iter().any(|persona| persona.persona == "lior" && !persona.live)
    })
    .await;
    stage.repair_of("lior").await;
    stage.repair_of("vera").await;

    // Repeat this on every poll, because the agent may be restarted for its silence.
    until("lior speaks again", async || {
        stage.order(Order::Withhold(false)).await;
        stage.view().await.unwrap().personas.iter().all(|persona| persona.live)
    })
    .await;

    stage.accuse_nobody().await;
    stage.all_is_well().await;
}

/// The maximum duration of a flood, in milliseconds.
const FLOOD: u64 = 60_000;
/// The least number of statements that counts as a flood.
const STATEMENTS: u64 = 10_000;
const REPAIRS: usize = 5;
/// The allowed memory growth of a daemon, in KiB.
const GROWTH: u64 = 20 * 1024;

async fn a_flood_grows_neither_memory_nor_the_journal_and_stops_no_repair() {
    let stage = Stage::set("5s", true).await;
    let processes = [stage.warden_pid().await, stage.pid("otto/agent").await, stage.pid("vera/agent").await];
    let before = processes.map(resident);
    let mut peak = before;
    let mut measure = || peak = std::array::from_fn(|which| peak[which].max(resident(processes[which])));

    let journal = stage.journal_len();
    let begun = stage.order(Order::Flood { millis: FLOOD }).await.thrown;
    all_along(5, "the warden answers", async || {
        measure();
        stage.view().await.is_some()
    })
    .await;
    until("it is a flood", async || stage.order(Order::Report).await.thrown - begun >= STATEMENTS).await;
    assert_eq!(stage.journal_len(), journal, "votes and heartbeats never reach the disk");
    assert_eq!(stage.intents(), 0);

    // Alternate quiet and flooded repairs, so that other load affects both equally.
    let mut quiet = Vec::new();
    let mut flooded = Vec::new();
    for _ in 0..REPAIRS {
        stage.order(Order::Flood { millis: 0 }).await;
        quiet.push(repair(&stage).await);
        stage.order(Order::Flood { millis: FLOOD }).await;
        flooded.push(repair(&stage).await);
        measure();
    }
    stage.order(Order::Flood { millis: 0 }).await;
    println!("median repair: {:?} in quiet, {:?} in a flood", median(quiet), median(flooded));
    println!("memory: {before:?} to {peak:?} KiB");
    for (before, peak) in before.iter().zip(peak) {
        assert!(peak < before + GROWTH, "memory grew from {before} to {peak} KiB");
    }
    let refused = "zeta_bft_statements_rejected_total{reason=\"rate_limited\"}";
    for daemon in ["warden", "agent-otto", "agent-vera"] {
        assert!(stage.metric(daemon, refused) > 0, "{daemon} was not flooded");
    }
    stage.all_is_well().await;
    assert_eq!(stage.intents(), 2 * REPAIRS);
}

/// Times a repair of lior's wrapper, which needs only otto's and vera's votes.
async fn repair(stage: &Stage) -> Duration {
    until("lior is healthy", async || stage.state("lior").await == "healthy").await;
    stage.repair_of("lior").await
}

fn median(mut took: Vec<Duration>) -> Duration {
    took.sort();
    took[took.len() / 2]
}
