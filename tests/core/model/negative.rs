//! Negative tests: each disables one rule, and the checker must report exactly the matching violation.

use crate::broken::Broken;
use crate::explore::explore;
use crate::moves::{ActionResult, Lie, Move};
use crate::scope::{MovesLeft, S, Scope, persona, rungs, subject, vendor, wrapper};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::FaultClass::{Broken as Failing, Crash, Hang};
use zeta_bft_core::protocol::policy::{Action, Consent, Policy};

/// Runs the model checker on `scope`. Asserts that it finds exactly one violation, of `rule`, with a message that
/// contains `why`.
fn breaks(scope: Scope, rule: &'static str, why: &str) {
    let found = explore(&Arc::new(scope)).broken;
    let is_it = matches!(&found[..], [(broken, _, what)] if *broken == rule && what.contains(why));
    assert!(is_it, "with a rule disabled, the model must find only {rule} broken by {why:?}: {found:?}");
}

fn harm(name: &str) -> Move {
    Move::Harm(subject(name), Crash)
}

fn lie(by: &str, what: Lie) -> Move {
    Move::Lie(persona(by), what)
}

/// Two faulty agents form a quorum in a committee that tolerates only one.
#[test]
fn the_checker_detects_a_quorum_made_only_of_liars() {
    let mut scope = Scope::new("q = f", 3, &["lior", "vera"]);
    scope.is_misled = true;
    scope.classes = vec![Failing];
    let otto = || subject("otto");
    let accuse = |liar| lie(liar, Lie::Approve(otto(), Failing));
    scope.from_rest = false;
    scope.starts = vec![vec![accuse("lior"), accuse("vera")]];
    scope.left = MovesLeft { lies: 2, ..MovesLeft::NONE };
    scope.moves = 3;
    breaks(scope, "S1", "no correct voter is behind the INTENT on otto");
}

#[test]
fn the_checker_detects_ignored_withdrawals() {
    let mut scope = Scope::new("no WITHDRAW", 3, &["vera"]);
    scope.broken = Some(Broken::HearsNoWithdraw);
    scope.from_rest = false;
    scope.starts =
        vec![vec![harm("otto"), Move::WardenSees(subject("otto")), Move::GuardSees(persona("lior"), subject("otto"))]];
    scope.left = MovesLeft { lies: 2, ..MovesLeft::NONE };
    scope.moves = 4;
    breaks(scope, "S4", "has no vote that stands on otto");
}

#[test]
fn the_checker_detects_a_repair_that_did_not_recheck_the_unit_first() {
    let mut scope = Scope::new("no compare-and-act", 3, &["otto"]);
    scope.broken = Some(Broken::LooksNoMore);
    scope.from_rest = false;
    scope.starts = vec![vec![harm("otto"), Move::Spread]];
    scope.left = MovesLeft { mends: 1, ..MovesLeft::NONE };
    scope.moves = 4;
    breaks(scope, "S3", "of which another run runs");
}

/// The warden uses f = 2 and repairs two subjects at once, while the checker expects f = 1.
#[test]
fn the_checker_detects_two_repairs_at_once() {
    let mut scope = Scope::new("two slots", 5, &[]);
    scope.truth.f = 1;
    scope.is_misled = true;
    scope.from_rest = false;
    let see = |who| Move::GuardSees(persona(who), subject("db"));
    let other = vec![harm("db"), Move::WardenSees(subject("db")), see("lior"), see("otto"), see("vera")];
    scope.starts = vec![[vec![harm("otto"), Move::Spread], other].concat()];
    scope.moves = 3;
    breaks(scope, "S5", "INTENT on db while others are under repair");
}

#[test]
fn the_checker_detects_a_session_key_reused_after_a_restart() {
    let mut scope = Scope::new("self-chosen incarnation", 3, &["vera"]);
    scope.broken = Some(Broken::ChoosesIncarnation);
    scope.left = MovesLeft { crashes: 1, calms: 4, ..MovesLeft::NONE };
    scope.moves = 6;
    breaks(scope, "S8", "is proven to equivocate, and never did");
}

#[test]
fn the_checker_detects_an_action_before_the_journal_is_synced() {
    let mut scope = Scope::new("act before journal", 3, &["otto"]);
    scope.broken = Some(Broken::ActsBeforeJournal);
    scope.left = MovesLeft { harms: 1, ..MovesLeft::NONE };
    scope.moves = 8;
    breaks(scope, "S2", "acts on otto before INTENT");
}

/// Restarting one persona normally voids the votes on the others. This test turns that rule off while two personas
/// hang, and expects the checker to notice.
#[test]
fn the_checker_detects_votes_that_predate_another_repair() {
    let mut scope =
        Scope::new("per-subject epoch", 5, &["vera", "riven"]).without_agent("alexa").with_policy(|policy| {
            policy.subjects.insert(subject("lior"), wrapper("lior"));
        });
    scope.broken = Some(Broken::EpochPerSubject);
    scope.classes = vec![Hang];
    scope.from_rest = false;
    let approve = |name: &str| lie("vera", Lie::Approve(subject(name), Hang));
    scope.starts = vec![vec![
        Move::Harm(subject("otto"), Hang),
        Move::Harm(subject("lior"), Hang),
        Move::Tick,
        Move::Tick,
        Move::Spread,
        approve("otto"),
        // The challenge to otto times out, so the warden starts a repair. The votes on lior are still in flight.
        Move::Tick,
        approve("lior"),
        Move::GuardHears(persona("lior")),
    ]];
    scope.left = MovesLeft { ticks: 1, ..MovesLeft::NONE };
    scope.moves = 3;
    breaks(scope, "S4", "voted on lior before an action on another persona");
}

/// A vote is in flight when its round ends. Only the nonce distinguishes it from a vote for the next round.
#[test]
fn the_checker_detects_a_vote_from_an_earlier_round() {
    let mut scope = Scope::new("no nonce", 3, &["vera"]).without_agent("otto").with_policy(|policy| {
        policy.timing.cool_down = Duration::ZERO;
        policy.timing.cool_down_max = Duration::ZERO;
    });
    scope.broken = Some(Broken::IgnoresNonce);
    scope.from_rest = false;
    let otto = || subject("otto");
    scope.starts = vec![vec![
        harm("otto"),
        Move::Spread,
        lie("vera", Lie::Approve(otto(), Crash)),
        Move::Sync,
        Move::Reread(otto()),
        // Let a second pass, so that the agents renew their votes.
        Move::Tick,
        Move::Act(otto(), ActionResult::Untouched),
    ]];
    // Allow one more second to pass, because the warden retries an aborted action after one second.
    scope.left = MovesLeft { lies: 1, ticks: 1, ..MovesLeft::NONE };
    scope.moves = 4;
    breaks(scope, "S1", "lior voted for another round of otto");
}

/// The deliberate defect: the warden counts two honest personas of one vendor as two vendors.
#[test]
fn the_checker_detects_a_vendor_counted_twice() {
    let members = [("lior", "google-gemini"), ("olga", "another"), ("otto", "anthropic"), ("vera", "openai")];
    let mut scope = Scope::new("vendor counted twice", 3, &[]).misled_roster(&members, 1, 2);
    scope.truth.vendors.insert(persona("olga"), vendor("anthropic"));
    scope.from_rest = false;
    let see = |who| Move::GuardSees(persona(who), subject("db"));
    scope.starts = vec![vec![harm("db"), Move::WardenSees(subject("db")), see("otto"), see("olga")]];
    scope.moves = 2;
    breaks(scope, "S1", "1 vendors voted on db, 2 must");
}

/// The checker takes `db` for an agent of otto's vendor. The warden does not, and so counts that vendor's vote.
#[test]
fn the_checker_detects_a_vendor_voting_on_its_own_agent() {
    let mut scope = Scope::new("subject's vendor counted", 3, &["otto"]);
    scope.truth.own.insert(subject("db"), vendor("anthropic"));
    scope.is_misled = true;
    scope.from_rest = false;
    scope.starts = vec![vec![harm("db"), Move::WardenSees(subject("db"))]];
    scope.left = MovesLeft { lies: 1, ..MovesLeft::NONE };
    scope.moves = 4;
    breaks(scope, "S1", "anthropic voted on its own db");
}

#[test]
fn the_checker_detects_agents_that_copy_votes() {
    let mut scope = Scope::new("hearsay votes", 3, &["vera"]);
    scope.broken = Some(Broken::CountsHearsay);
    scope.classes = vec![Failing];
    scope.left = MovesLeft { lies: 2, ..MovesLeft::NONE };
    scope.moves = 3;
    breaks(scope, "S1", "says BROKEN of otto, which never was");
}

#[test]
fn the_checker_detects_budgets_lost_in_a_restart() {
    let mut scope = Scope::new("budget not persisted", 3, &["otto"]).with_policy(|policy| {
        let otto = policy.subjects.get_mut(&subject("otto")).expect("it is there");
        otto.budget.capacity = 1;
        otto.ladder = rungs(&[Action::Restart, Action::Restart]);
    });
    scope.broken = Some(Broken::ForgetsBudgets);
    scope.from_rest = false;
    scope.starts = vec![[vec![harm("otto")], vec![Move::Calm; 5], vec![harm("otto")]].concat()];
    scope.left = MovesLeft { crashes: 1, calms: 2, ..MovesLeft::NONE };
    scope.moves = 3;
    breaks(scope, "S6", "repair 2 of otto, 1 are allowed");
}

#[test]
fn the_checker_detects_votes_that_never_expire() {
    let mut scope = Scope::new("TTL ignored", 3, &["vera"]).misled(|policy| policy.timing.crash.vote_ttl = 1000 * S);
    scope.from_rest = false;
    let otto = || subject("otto");
    let voted = vec![Move::GuardSees(persona("lior"), otto()), lie("vera", Lie::Approve(otto(), Crash))];
    scope.starts = vec![[vec![harm("otto"), Move::WardenSees(otto())], voted, vec![Move::Tick; 4]].concat()];
    scope.left = MovesLeft { ticks: 1, ..MovesLeft::NONE };
    scope.moves = 3;
    breaks(scope, "S4", "is not fresh");
}

/// The checker's policy requires the operator's approval, but the warden's policy does not.
#[test]
fn the_checker_detects_a_missing_operator_approval() {
    let wants = |policy: &mut Policy, consent| {
        policy.subjects.get_mut(&subject("otto")).expect("it is there").ladder[0].consent = consent;
    };
    let mut scope = Scope::new("no consent", 3, &["otto"])
        .with_policy(|policy| wants(policy, Consent::QuorumAndOperator))
        .misled(|policy| wants(policy, Consent::Quorum));
    scope.from_rest = false;
    scope.starts = vec![vec![harm("otto"), Move::Spread, Move::Sync]];
    scope.moves = 1;
    breaks(scope, "S7", "without the operator's consent");
}
