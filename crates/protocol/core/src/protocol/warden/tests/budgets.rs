//! Tests the limits and refills of repair budgets.

use super::bench::*;
use super::*;
use crate::protocol::kernel::{ProposalDenial, StepKind};
use std::collections::BTreeMap;

/// Gives each subject a budget of two repairs and no cool-down. A minute of healthy running earns one repair back.
fn earning() -> Bench {
    Bench::with(|policy| {
        policy.timing.cool_down = Duration::ZERO;
        for subject in policy.subjects.values_mut() {
            subject.budget =
                BudgetPolicy { capacity: 2, refill: 60 * S, per_day: 100, ..crate::fixture::CAPPED_BUDGET };
        }
    })
}

#[test]
fn a_spent_budget_pauses_repairs_until_healthy_running_time_refills_it() {
    let mut bench = earning();
    for _ in 0..3 {
        bench.crash_and_certify("otto");
        bench.pass(6 * S);
    }
    assert_eq!((bench.acts.len(), bench.state("otto")), (2, StateName::Held));
    assert!(bench.pages.contains(&"budget_spent"));
    bench.start("otto");
    bench.pass(61 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 3);
}

#[test]
fn the_kernel_refuses_a_step_during_the_cool_down_and_a_retry_in_the_first_minute() {
    let mut bench = Bench::new();
    for _ in 0..4 {
        bench.crash_and_certify("otto");
        bench.pass(6 * S);
    }
    bench.crash_and_certify("otto");

    let otto = subject("otto");
    assert_eq!(bench.warden.kernel.authorise_step(&otto, StepKind::Ladder), Err(ProposalDenial::CoolDown));

    bench.warden.step_with(bench.now + 2 * S, 0, WardenInput::Timer, |warden| {
        assert_eq!(warden.kernel.authorise_step(&otto, StepKind::Retry), Err(ProposalDenial::CoolDown));
        assert_eq!(warden.kernel.authorise_step(&otto, StepKind::Ladder), Ok(()));
    });
}

#[test]
fn one_lying_agent_cannot_block_a_budget_refill() {
    let mut bench = earning();
    bench.crash_and_certify("otto");
    bench.pass(6 * S);
    for _ in 0..300 {
        bench.tick(250 * MS);
        bench.heartbeat("vera", &[]);
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 2);
}

#[test]
fn a_unit_restart_resets_the_time_until_a_budget_refill() {
    let mut bench = earning();
    bench.crash_and_certify("otto");
    bench.pass(6 * S);
    for _ in 0..5 {
        bench.pass(20 * S);
        bench.start("otto");
    }
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 1);
    bench.pass(61 * S);
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 2);
}

#[test]
fn a_briefly_unreadable_unit_state_does_not_delay_a_budget_refill() {
    let mut bench = earning();
    bench.crash_and_certify("otto");
    bench.pass(56 * S);
    bench.make_unreadable("otto");
    bench.pass(15 * S);
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 2);
}

#[test]
fn time_in_suspend_does_not_refill_the_budget() {
    let mut bench = earning();
    bench.crash_and_certify("otto");
    bench.pass(6 * S);
    bench.now = bench.now + 8 * 3600 * S;
    bench.step(WardenInput::Resumed);
    bench.pass(50 * S);
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 1);
    bench.pass(11 * S);
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 2);
}

#[test]
fn a_running_but_broken_subject_does_not_refill_its_budget() {
    let mut bench = earning();
    for _ in 0..3 {
        bench.crash_and_certify("otto");
        bench.pass(6 * S);
    }
    bench.start("otto");
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.pass_saying(90 * S, &[("otto", FaultClass::Broken)]);
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.pass(61 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

/// Simulates a node that is switched off every night. Three boots of 9 h each must add up to one budget day.
#[test]
fn the_daily_limit_resets_after_24_hours_of_uptime_over_several_boots() {
    let once_a_day = || policy(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().budget.per_day = 1);
    let mut bench = Bench::recovered(once_a_day(), RecoveredJournal::default());
    let mut ledgers = BTreeMap::new();
    for boot in 1..=4 {
        bench.crash_and_certify("otto");
        assert_eq!(bench.acts.len(), usize::from(boot % 3 == 1), "at boot {boot}");
        for _ in 0..9 {
            bench.tick(3600 * S);
        }
        ledgers.extend(bench.ledgers().into_iter().map(|ledger| (ledger.subject.clone(), ledger)));
        let ledgers = ledgers.values().cloned().collect();
        bench = Bench::recovered(
            once_a_day(),
            RecoveredJournal { ledgers, instance: WardenInstance(boot), ..RecoveredJournal::default() },
        );
    }
}

#[test]
fn a_daily_limit_below_the_vendor_count_still_allows_repairs() {
    let mut bench = Bench::with(|policy| policy.node_per_day = Some(2));
    for name in ["otto", "vera", "lior"] {
        bench.crash_and_certify(name);
        bench.pass(6 * S);
    }
    assert_eq!((bench.acts.len(), bench.state("lior")), (2, StateName::Held));
}

#[test]
fn a_vendor_cannot_exceed_its_share_of_the_daily_limit() {
    let mut bench = Bench::with(|policy| {
        policy.timing.cool_down = Duration::ZERO;
        policy.node_per_day = Some(6);
    });
    for name in ["otto", "otto/agent", "otto", "vera"] {
        bench.crash_and_certify(name);
        bench.pass(6 * S);
    }
    let acted: Vec<_> = bench.acts.iter().map(|(name, ..)| name.as_str()).collect();
    assert_eq!(acted, ["otto", "otto/agent", "vera"]);
    assert!(bench.state("otto") == StateName::Held && bench.refused("budget_vendor"));
}
