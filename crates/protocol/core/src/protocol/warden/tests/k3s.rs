//! Tests which repair step each k3s fault gets, and which faults page instead.

use super::bench::*;
use super::*;
use crate::protocol::policy::Consent;

const RESTART: usize = 2;

pub(super) fn ladder() -> Vec<RungPolicy> {
    let aside = |path: &str| path.to_owned();
    let actions = [
        Action::MoveAside { path: aside("/var/lib/rancher/k3s/agent") },
        Action::CopyAside { path: aside("/var/lib/rancher/k3s/server/db") },
        Action::Restart,
        Action::Page,
    ];
    actions.map(|action| RungPolicy { action, consent: Consent::Quorum }).into()
}

fn with_k3s() -> Bench {
    with_k3s_in(Mode::Act)
}

fn with_k3s_in(mode: Mode) -> Bench {
    let mut bench = Bench::recovered(k3s_policy(mode, ladder()), RecoveredJournal::default());
    bench.pages.clear();
    bench
}

pub(super) fn k3s_policy(mode: Mode, ladder: Vec<RungPolicy>) -> Policy {
    policy(|policy| {
        policy.mode = mode;
        let k3s = SubjectPolicy {
            kind: SubjectKind::K3s,
            vendor: None,
            unit: "k3s.service".into(),
            uid: None,
            exit_zero: ExitZero::Operator,
            ladder,
            budget: Policy::K3S_BUDGET,
            rules: crate::fixture::EAGER_RULES,
        };
        policy.subjects.insert(subject("k3s"), k3s);
    })
}

/// Returns a warden that was restarted just after starting a repair step for a k3s crash. The unit still shows the
/// crashed invocation.
fn restarted_during_step(reason: Reason) -> Bench {
    let mut bench = with_k3s();
    bench.acts_return = false;
    bench.on_act = |_, _| {};
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, reason);
    let open = bench.open_intent();
    let ledgers = bench.ledgers();
    let ended = bench.units[&subject("k3s")];
    let recovered = RecoveredJournal {
        open_intents: vec![open],
        ledgers,
        instance: WardenInstance(1),
        ..RecoveredJournal::default()
    };
    Bench::recovered_where(k3s_policy(Mode::Act, ladder()), recovered, |bench, name| match name {
        "k3s" => bench.set(name, |unit| *unit = ended),
        _ => bench.start(name),
    })
}

impl Bench {
    /// Makes two vendors vote to repair k3s for `reason`. They vote once per ladder step, because the warden starts a
    /// new round, which needs new votes, whenever it moves to another step.
    pub(super) fn accuse_k3s(&mut self, class: FaultClass, reason: Reason) {
        for _ in 0..ladder().len() {
            for voter in ["lior", "otto"] {
                self.vote_because(voter, class, reason);
            }
            // If the warden has challenged the fault, vote again to confirm it.
            for voter in ["lior", "otto"] {
                if self.episodes[&subject("k3s")].challenge.is_some() {
                    self.vote_because(voter, class, reason);
                }
            }
        }
    }

    fn vote_because(&mut self, voter: &str, class: FaultClass, reason: Reason) {
        let mut vote = self.make_vote(voter, "k3s", class);
        vote.attestation.reason = reason;
        self.submit_vote(voter, &vote);
    }

    fn rungs_taken(&self) -> Vec<usize> {
        self.acts.iter().map(|(_, attempt, _)| attempt.rung.0 as usize).collect()
    }
}

#[test]
fn ordinary_k3s_faults_get_a_restart_without_moving_or_copying_files() {
    for (class, reason) in [(FaultClass::Broken, Reason::ProbeFailed), (FaultClass::Broken, Reason::CertificateEnds)] {
        let mut bench = with_k3s();
        bench.accuse_k3s(class, reason);
        assert_eq!(bench.rungs_taken(), [RESTART], "{reason}");
    }
    let mut bench = with_k3s();
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    assert_eq!(bench.rungs_taken(), [RESTART]);
}

#[test]
fn an_empty_key_file_is_moved_aside_and_a_damaged_datastore_is_copied() {
    for (reason, rung) in [(Reason::EmptyFile, 0), (Reason::Datastore, 1)] {
        let mut bench = with_k3s();
        bench.kill("k3s");
        bench.accuse_k3s(FaultClass::Crash, reason);
        assert_eq!(bench.rungs_taken(), [rung], "{reason}");
    }
}

#[test]
fn a_fault_that_recurs_after_a_restart_pages_and_pauses_repairs() {
    let mut bench = with_k3s();
    bench.accuse_k3s(FaultClass::Broken, Reason::CameBack);
    assert_eq!(bench.acts, []);
    assert_eq!((bench.state("k3s"), bench.pages.as_slice()), (StateName::Held, ["ladder_spent"].as_slice()));
}

#[test]
fn a_datastore_found_damaged_after_a_k3s_restart_is_still_copied() {
    let mut bench = with_k3s();
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    assert_eq!(bench.rungs_taken(), [RESTART]);
    bench.pass(2 * S);
    bench.kill("k3s");
    for _ in 0..2 {
        bench.tick(5 * S);
        bench.accuse_k3s(FaultClass::Crash, Reason::Datastore);
    }
    assert_eq!(
        bench.rungs_taken(),
        [RESTART, 1],
        "the copy comes before the restart in the ladder, and is still untried"
    );
}

#[test]
fn a_damaged_datastore_is_copied_once_however_often_k3s_crashes() {
    let mut bench = with_k3s();
    for _ in 0..3 {
        bench.kill("k3s");
        bench.tick(5 * S);
        bench.accuse_k3s(FaultClass::Crash, Reason::Datastore);
        bench.pass(2 * S);
    }
    assert_eq!(bench.rungs_taken(), [1]);
    assert_eq!((bench.state("k3s"), bench.pages.as_slice()), (StateName::Held, ["copied_aside"].as_slice()));
}

#[test]
fn a_restart_that_did_not_help_is_not_repeated() {
    let mut bench = with_k3s();
    for _ in 0..3 {
        bench.kill("k3s");
        bench.tick(5 * S);
        bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
        bench.pass(2 * S);
    }
    assert_eq!(bench.rungs_taken(), [RESTART]);
    assert_eq!((bench.state("k3s"), bench.pages.as_slice()), (StateName::Held, ["ladder_spent"].as_slice()));
}

#[test]
fn observe_mode_records_the_chosen_k3s_step_once() {
    for (reason, rung) in [(Reason::EmptyFile, 0), (Reason::Datastore, 1), (Reason::Killed, RESTART)] {
        let mut bench = with_k3s_in(Mode::Observe);
        bench.kill("k3s");
        for _ in 0..5 {
            bench.accuse_k3s(FaultClass::Crash, reason);
            bench.tick(S);
        }
        let told: Vec<_> =
            bench.receipts(ReceiptKind::WouldAct).iter().map(|receipt| receipt.rung.0 as usize).collect();
        assert_eq!((told.as_slice(), bench.acts.len()), ([rung].as_slice(), 0), "{reason}");
    }
}

#[test]
fn copying_the_datastore_pages_on_success_and_on_failure() {
    for result in [Ok(()), Err(ActionError::Failed("no room".into()))] {
        let mut bench = with_k3s();
        bench.acts_return = false;
        bench.on_act = |_, _| {};
        bench.kill("k3s");
        bench.accuse_k3s(FaultClass::Crash, Reason::Datastore);
        let attempt = bench.acts[0].1;
        bench.step(WardenInput::Acted { attempt, result, output: "aside".into() });
        assert_eq!(bench.pages, ["copied_aside"]);
    }
}

/// The copy step stops k3s and does not start it again, so the operator must be told.
#[test]
fn a_warden_restart_during_a_datastore_copy_pages_the_operator() {
    let bench = restarted_during_step(Reason::Datastore);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Abandoned));
    assert_eq!(bench.pages, ["copied_aside"]);
}

#[test]
fn an_abandoned_restart_step_can_be_tried_again() {
    let mut bench = restarted_during_step(Reason::Killed);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Abandoned));
    bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    assert_eq!((bench.rungs_taken(), bench.pages.as_slice()), (vec![RESTART], [].as_slice()));
}

/// Observe mode must not record that all steps failed. That record would pause k3s repairs as soon as the node switched
/// to act mode.
#[test]
fn observe_mode_does_not_pause_k3s_repairs_when_no_step_applies() {
    let restart = RungPolicy { action: Action::Restart, consent: Consent::Quorum };
    let mut bench = Bench::recovered(k3s_policy(Mode::Observe, vec![restart]), RecoveredJournal::default());
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, Reason::Datastore);
    assert_eq!((bench.state("k3s"), bench.receipts(ReceiptKind::WouldAct).len()), (StateName::Healthy, 0));
    assert!(!bench.ledgers().iter().any(|ledger| ledger.exhausted));
}

#[test]
fn a_restarted_k3s_gets_its_startup_time_before_any_page() {
    let mut bench = with_k3s();
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    let starting = [("k3s", Verdict::Unknown, Some(FaultClass::Unknown), Reason::Grace)];
    for _ in 0..4 * 100 {
        bench.tick(250 * MS);
        ["lior", "otto", "vera"].iter().for_each(|name| bench.send_verdicts(name, &starting));
    }
    assert_eq!((bench.state("k3s"), bench.pages.as_slice()), (StateName::Settling, [].as_slice()));
    bench.pass(90 * S);
    assert_eq!((bench.state("k3s"), bench.pages.as_slice()), (StateName::Healthy, [].as_slice()));
    assert_eq!(bench.rungs_taken(), [RESTART]);
}

#[test]
fn one_vendor_neither_chooses_a_step_nor_skips_one() {
    for lie in [Reason::Datastore, Reason::EmptyFile, Reason::WantsHuman] {
        let mut bench = with_k3s();
        bench.kill("k3s");
        let truth = Reason::Killed;
        for _ in 0..ladder().len() {
            bench.vote_because("lior", FaultClass::Crash, lie);
            bench.vote_because("otto", FaultClass::Crash, truth);
            assert!(bench.rungs_taken().iter().all(|rung| *rung == RESTART), "{lie}");
            assert_ne!(bench.state("k3s"), StateName::Held, "{lie}");
            bench.vote_because("vera", FaultClass::Crash, truth);
        }
        assert_eq!(bench.rungs_taken(), [RESTART], "{lie}: the two that agree decide");
    }
}

#[test]
fn the_reason_in_the_votes_does_not_choose_a_personas_repair_step() {
    let mut bench = Bench::new();
    bench.kill("otto");
    for voter in ["lior", "vera"] {
        let mut vote = bench.make_vote(voter, "otto", FaultClass::Crash);
        vote.attestation.reason = Reason::Datastore;
        bench.submit_vote(voter, &vote);
    }
    assert_eq!(bench.rungs_taken(), [0]);
}

#[test]
fn a_hung_start_is_repaired_for_k3s_but_not_for_a_wrapper() {
    for (name, acts) in [("k3s", 1), ("otto", 0)] {
        let mut bench = with_k3s();
        bench.set(name, |unit| {
            unit.activity = Activity::Activating;
            unit.job_pending = true;
        });
        for _ in 0..2 * ladder().len() {
            for voter in ["lior", "vera"] {
                bench.vote(voter, name, FaultClass::Broken);
            }
        }
        assert_eq!(bench.acts.len(), acts, "{name}");
    }
}

#[test]
fn a_fault_without_an_automatic_repair_pages_once_and_changes_nothing() {
    for reason in [Reason::WrongPeer, Reason::WantsHuman, Reason::Dependency] {
        let mut bench = with_k3s();
        let says = [("k3s", Verdict::Unknown, Some(FaultClass::Unknown), reason)];
        bench.send_verdicts("lior", &says);
        assert_eq!(bench.pages, Vec::<&str>::new(), "one vendor cannot cause a page");
        for _ in 0..4 {
            bench.send_verdicts("lior", &says);
            bench.send_verdicts("otto", &says);
        }
        assert_eq!(bench.pages, ["wants_human"], "{reason}");
        assert_eq!((bench.acts.len(), bench.state("k3s")), (0, StateName::Healthy));
    }
}

#[test]
fn a_quorum_that_blames_the_host_pauses_k3s_repairs_except_for_crashes() {
    let mut bench = with_k3s();
    let says = [("k3s", Verdict::Unknown, Some(FaultClass::Unknown), Reason::HostInDoubt)];
    bench.send_verdicts("lior", &says);
    assert_eq!(bench.state("k3s"), StateName::Healthy, "one vendor alone freezes nothing");
    bench.send_verdicts("otto", &says);
    assert_eq!(bench.state("k3s"), StateName::Frozen);
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    assert_eq!(bench.rungs_taken(), [RESTART], "hard evidence is never frozen");
}

#[test]
fn a_queued_repair_stays_authorised_only_while_a_quorum_of_votes_answers_the_challenge() {
    let mut bench = with_k3s();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("vera");
    bench.accuse_k3s(FaultClass::Broken, Reason::ProbeFailed);
    assert_eq!((bench.acts.len(), bench.state("k3s")), (1, StateName::Certified), "it waits for the slot");
    for looked_again in [true, false] {
        let mut vote = bench.make_vote("vera", "k3s", FaultClass::Broken);
        vote.attestation.reason = Reason::ProbeFailed;
        vote.challenge = vote.challenge.filter(|_| looked_again);
        bench.submit_vote("vera", &vote);
        let who = if looked_again { "otto" } else { "lior" };
        let withdrawal = Vote { choice: VoteChoice::Withdraw, ..bench.make_vote(who, "k3s", FaultClass::Broken) };
        bench.submit_vote(who, &withdrawal);
        assert_eq!(
            bench.state("k3s") == StateName::Certified,
            looked_again,
            "both remaining votes must have answered the challenge"
        );
        bench.vote_because(who, FaultClass::Broken, Reason::ProbeFailed);
    }
}

#[test]
fn a_page_step_in_mid_ladder_pages_once_and_the_ladder_continues() {
    let run = Action::Run { argv: vec!["/usr/local/bin/look".into()], limit: S };
    let ladder = [Action::Restart, Action::Page, run].map(|action| RungPolicy { action, consent: Consent::Quorum });
    let mut bench = Bench::recovered(k3s_policy(Mode::Act, ladder.into()), RecoveredJournal::default());
    for _ in 0..4 {
        bench.kill("k3s");
        bench.tick(10 * S);
        bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
        bench.pass(2 * S);
    }
    assert_eq!(bench.rungs_taken(), [0, 2]);
    assert_eq!((bench.state("k3s"), bench.pages.as_slice()), (StateName::Held, ["ladder_page"].as_slice()));
}

/// One vendor's units can stay hung for a long time, for example if their repairs are paused. The warden must not
/// mistake that for a host-wide failure, which would pause the k3s repair.
#[test]
fn one_vendors_hung_units_do_not_block_a_k3s_repair() {
    let mut bench = with_k3s();
    let says = [("lior", FaultClass::Hang), ("lior/agent", FaultClass::Hang), ("k3s", FaultClass::Broken)];
    for voter in ["otto", "vera"] {
        bench.heartbeat(voter, &says);
    }
    for _ in 0..2 * ladder().len() {
        for voter in ["otto", "vera"] {
            bench.vote_because(voter, FaultClass::Broken, Reason::ProbeFailed);
        }
    }
    assert_eq!((bench.rungs_taken(), bench.pages.as_slice()), (vec![RESTART], [].as_slice()));
}

/// One agent reports `CameBack`: the fault returned after a restart. A newly started agent knows nothing of that
/// restart, and reports `Killed`.
#[test]
fn the_operator_is_paged_if_agents_keep_disagreeing_on_the_cause_of_a_crash() {
    let mut bench = with_k3s();
    bench.kill("k3s");
    for _ in 0..180 {
        bench.vote_because("lior", FaultClass::Crash, Reason::Killed);
        bench.vote_because("otto", FaultClass::Crash, Reason::CameBack);
        bench.tick(S);
    }
    assert_eq!((bench.acts.len(), bench.pages.as_slice()), (0, ["no_quorum"].as_slice()));
}
