//! Model-checks the protocol with no deliberate defect (compare `broken.rs`). In each test every safety rule must hold,
//! and the search must reach every situation that the test lists.

use crate::explore::{Exploration, explore, paths};
use crate::moves::{ActionResult, Lie, Move, Order};
use crate::scope::{MovesLeft, Scope, persona, rungs, subject, wrapper};
use stateright::Model as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use zeta_bft_core::protocol::evidence::FaultClass::{self, Broken as Failing, Crash, Hang};
use zeta_bft_core::protocol::policy::{Action, Consent};

/// How many moves deeper than usual each scope is explored, from `ZETA_BFT_MODEL_DEPTH`.
fn deeper() -> usize {
    std::env::var("ZETA_BFT_MODEL_DEPTH").ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn holds(mut scope: Scope) {
    scope.moves += deeper();
    let found = explore(&Arc::new(scope));
    assert!(found.broken.is_empty(), "{:?}", found.broken);
    assert!(found.missed.is_empty(), "never reached: {:?}", found.missed);
}

fn otto() -> zeta_bft_core::protocol::types::SubjectName {
    subject("otto")
}

fn harm(class: FaultClass) -> Move {
    Move::Harm(otto(), class)
}

fn vera(what: Lie) -> Move {
    Move::Lie(persona("vera"), what)
}

/// A quorum is possible only with the faulty agent's vote. That agent may vote, withdraw its vote or stay silent.
#[test]
fn a_crash_is_handled_safely_when_the_quorum_needs_a_faulty_agents_vote() {
    let mut scope = Scope::new("crash, a liar votes", 3, &["vera"]).without_agent("otto");
    let voted = vec![harm(Crash), Move::Spread];
    let intended = [voted.clone(), vec![vera(Lie::Approve(otto(), Crash))]].concat();
    let durable = [intended.clone(), vec![Move::Sync]].concat();
    let permitted = [durable.clone(), vec![Move::Reread(otto())]].concat();
    let settling = [permitted.clone(), vec![Move::Act(otto(), ActionResult::Done), Move::Spread, Move::Sync]].concat();
    let heard = [settling.clone(), vec![vera(Lie::Deny), Move::Tick]].concat();

    scope.starts = vec![voted, intended, durable, permitted, settling, heard];
    scope.left = MovesLeft { harms: 1, mends: 1, lies: 2, replays: 1, crashes: 1, orders: 0, ticks: 1, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths![
        "suspect",
        "certified",
        "acting",
        "act",
        "settling",
        "outcome ok",
        "outcome inferred",
        "outcome abandoned",
        "reconciling",
        "abort other_incarnation",
        "refused untouched",
        "WITHDRAW",
        "recovered",
        "quarantined",
        "rejected replay",
        "new_incarnation",
        "crashed_while_settling",
        "no_quorum_of_verdicts",
        "abort unit_unseen",
    ];
    holds(scope);
}

/// The search lets the faulty agent say anything or nothing, while time passes. Rule S1 shows that it causes no repair.
#[test]
fn one_faulty_agent_neither_causes_nor_prevents_the_repair_of_another_vendors_persona() {
    const SECONDS: u8 = 4;
    for class in [Crash, Hang, Failing] {
        let mut scope =
            Scope::new("no veto", 3, &["vera"]).with_policy(|policy| policy.subjects.retain(|name, _| *name == otto()));
        scope.classes = vec![class];
        scope.starts = vec![vec![harm(class)], vec![harm(class), Move::Tick, Move::Tick]];
        scope.left = MovesLeft { lies: 3, ticks: 1, ..MovesLeft::NONE };
        scope.moves = 4;

        // From every state that the search reaches, the correct agents alone must finish the repair.
        let search = Exploration(Arc::new(scope));
        let mut states = search.init_states();
        let mut seen = BTreeSet::new();
        while let Some(mut node) = states.pop() {
            if node.made + 1 < search.0.moves {
                states.extend(
                    search.next_states(&node).into_iter().filter(|next| seen.insert((next.made, next.fingerprint))),
                );
            }

            node.left.calms = SECONDS;
            let end = node.script(&search.0, &vec![Move::Calm; SECONDS.into()]);
            let unit = &end.units[&otto()];
            assert_eq!(end.history.violation, None);
            assert!(unit.state.is_running() && !unit.silent && !unit.broken, "{class}: {node:?}");
        }
        println!("{class}: {} states", seen.len());
    }
}

/// Two subjects crash: `otto` and `db`. otto's agent is the faulty one.
#[test]
fn two_crashes_are_handled_safely_when_one_hits_the_faulty_agents_persona() {
    let mut scope = Scope::new("two crashes", 3, &["otto"]);
    scope.from_rest = false;
    let db = || subject("db");
    let both = vec![harm(Crash), Move::Harm(db(), Crash), Move::Spread];
    let first = [both.clone(), vec![Move::Sync, Move::Reread(db())]].concat();
    scope.starts = vec![both, first];
    scope.left = MovesLeft { harms: 0, mends: 1, lies: 1, replays: 0, crashes: 1, orders: 0, ticks: 2, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths!["acting", "act", "settling", "outcome inferred"];
    holds(scope);
}

#[test]
fn a_silent_process_is_challenged_before_it_is_killed() {
    let mut scope = Scope::new("hang", 3, &["vera"]).without_agent("otto");
    scope.classes = vec![Hang];
    let silent = vec![harm(Hang), Move::Tick, Move::Tick, Move::Spread];
    let challenged = [silent.clone(), vec![vera(Lie::Approve(otto(), Hang))]].concat();
    let breathes = [challenged.clone(), vec![Move::Mend(otto())]].concat();
    let certified = [challenged.clone(), vec![Move::Tick]].concat();
    scope.starts = vec![silent, challenged, breathes, certified];
    scope.left = MovesLeft { harms: 1, mends: 1, lies: 1, replays: 1, crashes: 1, orders: 0, ticks: 2, calms: 1 };
    scope.moves = 3;
    scope.reaches =
        paths!["challenged", "challenge_answered", "certified", "acting", "act", "votes_gone", "outcome ok"];
    holds(scope);
}

/// A process that crashes after a HANG vote has a different fault, which needs new votes.
#[test]
fn a_silent_process_that_crashes_is_voted_on_again() {
    let mut scope = Scope::new("hang, then crash", 3, &["vera"]).without_agent("otto");
    scope.classes = vec![Hang, Crash];
    scope.from_rest = false;
    let silent = vec![harm(Hang), Move::Tick, Move::Tick, Move::Spread];
    scope.starts = vec![[silent, vec![vera(Lie::Approve(otto(), Hang)), Move::Tick, Move::Sync]].concat()];
    scope.left = MovesLeft { harms: 1, ..MovesLeft::NONE };
    scope.moves = 3;
    scope.reaches = paths!["abort state_changed"];
    holds(scope);
}

#[test]
fn failing_ticks_are_checked_again_before_a_repair() {
    let mut scope = Scope::new("broken", 3, &["vera"]).without_agent("otto");
    scope.classes = vec![Failing];
    let failing = vec![harm(Failing), Move::Tick, Move::Spread];
    let challenged = [failing.clone(), vec![vera(Lie::Approve(otto(), Failing))]].concat();
    let again = [challenged.clone(), vec![Move::Spread]].concat();
    let acted = [again.clone(), vec![vera(Lie::Approve(otto(), Failing)), Move::Sync, Move::Reread(otto())]].concat();
    let in_vain = [acted.clone(), vec![Move::Act(otto(), ActionResult::InVain), Move::Spread, Move::Sync]].concat();
    // Let time pass, so that every report is newer than the end of the repair.
    let later = [in_vain.clone(), vec![Move::Tick, Move::Spread, Move::Tick, Move::Spread]].concat();
    scope.starts = vec![failing, challenged, again, acted, in_vain, later];
    scope.left = MovesLeft { harms: 1, mends: 1, lies: 2, replays: 1, crashes: 1, orders: 0, ticks: 1, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths![
        "challenged",
        "not_observed_again",
        "certified",
        "acting",
        "act",
        "settling",
        "outcome ok",
        "not_helped"
    ];
    holds(scope);
}

#[test]
fn operator_commands_are_always_respected() {
    let mut scope = Scope::new("operator", 3, &["otto"]).with_policy(|policy| {
        let otto = policy.subjects.get_mut(&otto()).expect("it is there");
        otto.ladder[0].consent = Consent::QuorumAndOperator;
    });

    let waits = vec![harm(Crash), Move::Spread];
    let approved =
        [waits.clone(), vec![Move::Order(Order::Approve(otto())), Move::Spread, Move::Tick, Move::Spread]].concat();
    let durable = [approved.clone(), vec![Move::Sync]].concat();
    let liar = vec![Move::Lie(persona("otto"), Lie::Twice(subject("db"), Crash))];

    scope.starts = vec![waits.clone(), approved, durable, liar, [waits, vec![Move::Tick; 5]].concat()];
    scope.left = MovesLeft { harms: 1, mends: 0, lies: 0, replays: 0, crashes: 1, orders: 2, ticks: 2, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths![
        "awaiting_approval",
        "approved",
        "approval_expired",
        "acting",
        "act",
        "hold",
        "abort hold",
        "readmitted",
        "operator",
    ];
    holds(scope);
}

#[test]
fn a_used_up_repair_budget_stays_used_up_after_a_restart() {
    let mut scope = Scope::new("spent", 3, &["otto"]).with_policy(|policy| {
        policy.subjects.get_mut(&otto()).expect("it is there").budget.capacity = 1;
        policy.subjects.get_mut(&subject("db")).expect("it is there").ladder = rungs(&[Action::Restart]);
    });

    let db = || subject("db");
    let calm = |count| vec![Move::Calm; count];
    let once = [vec![harm(Crash)], calm(3)].concat();
    let again = [once.clone(), vec![harm(Crash)]].concat();
    let in_vain = vec![
        Move::Harm(db(), Crash),
        Move::Spread,
        Move::Sync,
        Move::Reread(db()),
        Move::Act(db(), ActionResult::InVain),
        Move::Spread,
        Move::Tick,
        Move::Tick,
        Move::Tick,
    ];
    let unheard = [
        vec![
            harm(Crash),
            Move::Spread,
            Move::Sync,
            Move::Reread(otto()),
            Move::Act(otto(), ActionResult::Done),
            Move::Spread,
            Move::Sync,
        ],
        vec![Move::Tick; 5],
    ]
    .concat();
    // Add a starting point where both subjects have crashed. systemd never answers the warden's final check of one
    // unit, while the other unit waits for its repair.
    let late = vec![harm(Crash), Move::Harm(db(), Crash), Move::Spread, Move::Sync, Move::Tick, Move::Tick, Move::Tick];

    scope.starts = vec![once, again, in_vain, unheard, late];
    scope.left = MovesLeft { harms: 1, mends: 0, lies: 0, replays: 0, crashes: 1, orders: 0, ticks: 3, calms: 2 };
    scope.moves = 3;
    scope.reaches = paths![
        "held",
        "published spent budget",
        "published spent ladder",
        "budget",
        "outcome failed",
        "outcome unconfirmed",
        "abort too_late",
    ];
    holds(scope);
}

#[test]
fn a_forged_vote_is_not_counted() {
    let mut scope = Scope::new("forged", 3, &["vera"]).without_agent("otto");
    scope.forges = true;
    scope.from_rest = false;
    // Start from a scripted state in which a renewed vote arrived before the original. The search itself would skip
    // this order, because it ends in the same state as the normal order.
    let renewed = vec![harm(Crash), Move::Spread, Move::Tick, Move::Tick, Move::Deliver(1), Move::Deliver(0)];
    scope.starts = vec![renewed];
    scope.left = MovesLeft { lies: 2, ..MovesLeft::NONE };
    scope.moves = 3;
    scope.reaches = paths![
        "rejected not_fresh",
        "rejected unsupported",
        "rejected other_round",
        "rejected other_rung",
        "rejected other_incarnation",
        "rejected other_set_epoch",
        "rejected wrong_author",
        "rejected quarantined",
        "rejected stale",
        "act",
    ];
    holds(scope);
}

/// The agents of otto and lior each report the other persona as failing. vera's agent is faulty.
#[test]
fn two_personas_that_fail_together_are_repaired_safely() {
    let mut scope = Scope::new("mutual", 3, &["vera"]).with_policy(|policy| {
        policy.subjects = [(subject("lior"), wrapper("lior")), (otto(), wrapper("otto"))].into();
    });
    scope.classes = vec![Failing];
    let both = vec![harm(Failing), Move::Harm(subject("lior"), Failing), Move::Tick];
    // Start where the warden is already challenging one persona when the other persona is accused.
    let challenged = vec![Move::Deliver(0), vera(Lie::Approve(otto(), Failing)), Move::Spread];
    scope.starts = vec![[both, challenged].concat()];
    scope.left = MovesLeft { harms: 1, mends: 1, lies: 2, replays: 0, crashes: 1, orders: 0, ticks: 2, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths!["act"];
    holds(scope);
}

/// Ticks fail in all three wrappers at once. That includes vera, whose agent is faulty.
#[test]
fn repairs_are_paused_when_most_subjects_are_reported_failing_at_once() {
    let mut scope = Scope::new("mass", 3, &["vera"]).with_policy(|policy| {
        let wrappers = ["lior", "otto", "vera"].map(|name| (subject(name), wrapper(name)));
        policy.subjects = wrappers.into();
    });
    scope.classes = vec![Failing];
    let all = ["lior", "otto", "vera"].map(|name| Move::Harm(subject(name), Failing));
    scope.starts = vec![all.into_iter().chain([Move::Tick, Move::Spread]).collect()];
    scope.from_rest = false;
    scope.left = MovesLeft { harms: 0, mends: 1, lies: 1, replays: 0, crashes: 1, orders: 0, ticks: 2, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths!["published mass accusation"];
    holds(scope);
}

#[test]
fn a_rolled_back_journal_is_detected() {
    let mut scope = Scope::new("journal", 3, &["otto"]);
    let repaired = vec![harm(Crash), Move::Calm, Move::Calm];
    scope.starts = vec![repaired];
    scope.left = MovesLeft { harms: 1, mends: 0, lies: 0, replays: 0, crashes: 2, orders: 0, ticks: 1, calms: 1 };
    scope.moves = 3;
    scope.reaches = paths!["published damaged journal"];
    holds(scope);
}

#[test]
fn five_vendors_stay_safe_with_two_faulty_agents() {
    let mut scope = Scope::new("five", 5, &["vera", "riven"]);
    scope.from_rest = false;
    let voted = vec![harm(Crash), Move::Spread];
    let two =
        [vec![harm(Crash), Move::Harm(subject("db"), Crash), Move::Spread], vec![vera(Lie::Approve(otto(), Crash))]]
            .concat();
    scope.starts = vec![voted, two];
    scope.left = MovesLeft { mends: 1, lies: 1, crashes: 1, ticks: 1, ..MovesLeft::NONE };
    scope.moves = 3;
    scope.reaches = paths!["acting", "act", "settling"];
    holds(scope);
}

/// No subject ever has a fault here, so starting any repair would violate safety rule S1 (authorisation).
#[test]
fn two_liars_of_five_cannot_trigger_a_repair_of_a_healthy_subject() {
    let mut scope = Scope::new("two liars", 5, &["vera", "riven"]);
    scope.classes = vec![Hang];
    let accuse = |liar| Move::Lie(persona(liar), Lie::Approve(otto(), Hang));
    scope.starts = vec![vec![accuse("vera"), accuse("riven")]];
    scope.left = MovesLeft { lies: 2, ticks: 1, ..MovesLeft::NONE };
    scope.moves = 3;
    scope.reaches = paths!["suspect"];
    holds(scope);
}

/// The faulty agent signs two versions of one statement, and sends one to a peer and one to the warden. The warden sees
/// the peer's version listed in a heartbeat and replies with its own version. The peer then has both, which proves the
/// equivocation.
#[test]
fn sending_conflicting_statements_to_the_warden_and_a_peer_leads_to_quarantine() {
    let mut scope = Scope::new("told apart", 3, &["vera"]);
    scope.from_rest = false;
    let apart = vec![vera(Lie::Apart(persona("lior"), otto(), Crash))];
    let named = [apart.clone(), vec![Move::Tick]].concat();
    scope.starts = vec![apart, named];
    scope.left = MovesLeft { harms: 1, crashes: 1, ticks: 1, ..MovesLeft::NONE };
    scope.moves = 3;
    scope.reaches = paths!["quarantined"];
    holds(scope);
}
