//! Scripted faults under the same judge, with tighter limits than hold for every history.

use super::node::{self, Node, restarting};
use crate::cli::CliChange;
use crate::schedule::{Fault, foreign, wrapper};
use crate::systemd::{Cause, Fate};
use crate::world::World;
use std::time::Duration;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::SubjectName;

const MINUTE: Duration = Duration::from_mins(1);
const EXITS_AT_ONCE: Cause = Cause::Exits { after: Duration::from_millis(50) };

impl Node {
    fn run_for(&mut self, time: Duration) {
        let end = self.world.elapsed() + time;
        while self.world.elapsed() < end {
            self.advance();
            assert_eq!(self.violations(), Vec::<String>::new());
        }
    }

    fn suffer(&mut self, subject: &SubjectName, cause: Cause, lasts: Duration) {
        self.world.add_cause(subject, cause);
        self.run_for(lasts);
        self.world.remove_cause(subject, cause);
    }

    /// Runs until the subject works and has no open page.
    fn expect_recovery(&mut self, subject: &SubjectName, within: Duration) {
        let end = self.world.elapsed() + within;
        while !self.world.works(subject) || self.world.pager.open(subject).next().is_some() {
            assert!(self.world.elapsed() < end, "{subject} is still down or paged after {within:?}");
            self.run_for(Duration::from_secs(1));
        }
    }

    fn change_cli(&mut self, change: CliChange) {
        self.world.fault(Fault::Cli { persona: 0, change });
    }
}

/// Agents cannot see that a unit without a probe hangs, so the judge must object.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn the_judge_reports_a_fault_that_goes_unnoticed() {
    let mut node = Node::new(0, Mode::Act);
    node.world.fault(Fault::Silence { subject: restarting(), wake_after: None });
    while node.world.elapsed() < 7 * MINUTE {
        node.advance();
    }

    let properties: Vec<_> = node.violations().iter().map(|text| text[..2].to_owned()).collect();
    assert_eq!(properties, ["O1", "O2", "O4"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_unit_without_restart_returns_after_its_dependency() {
    let mut node = Node::new(0, Mode::Act);
    node.suffer(&foreign(), EXITS_AT_ONCE, 2 * MINUTE);
    node.expect_recovery(&foreign(), 5 * MINUTE);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_crash_loop_under_restart_always_is_paged_in_both_modes() {
    for mode in [Mode::Act, Mode::Observe] {
        let mut node = Node::new(0, mode);
        node.suffer(&restarting(), Cause::Exits { after: Duration::from_secs(3) }, 6 * MINUTE);
        node.expect_recovery(&restarting(), 5 * MINUTE);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_persona_that_recovered_from_failed_repairs_is_repaired_again() {
    let mut node = Node::new(0, Mode::Act);
    node.suffer(&wrapper(0), EXITS_AT_ONCE, Duration::from_secs(10));
    node.expect_recovery(&wrapper(0), 5 * MINUTE);

    node.world.fault(Fault::Silence { subject: wrapper(0), wake_after: None });
    node.expect_recovery(&wrapper(0), MINUTE);

    node.change_cli(CliChange::BadRelease);
    node.expect_recovery(&wrapper(0), 5 * MINUTE);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_bad_release_costs_one_repair() {
    let mut node = Node::new(0, Mode::Act);
    node.change_cli(CliChange::BadRelease);
    node.expect_recovery(&wrapper(0), 5 * MINUTE);

    node.run_for(2 * MINUTE);
    assert_eq!(node.world.actions_on(&wrapper(0)), ["run"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_bad_release_without_a_usable_copy_asks_for_a_person() {
    let mut node = Node::new(0, Mode::Act);
    node.change_cli(CliChange::DamageCopy);
    node.change_cli(CliChange::BadRelease);
    node.run_for(9 * MINUTE);
    assert!(node.world.pager.asks_for_person(&wrapper(0)));

    node.change_cli(CliChange::GoodRelease);
    node.expect_recovery(&wrapper(0), 5 * MINUTE);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_crashing_wrapper_does_not_cost_the_operators_upgrade() {
    let mut node = Node::new(0, Mode::Act);
    node.change_cli(CliChange::GoodRelease);
    node.suffer(&wrapper(0), EXITS_AT_ONCE, MINUTE);
    node.expect_recovery(&wrapper(0), 5 * MINUTE);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_warden_with_an_eighth_of_the_time_restarts_55_crashed_services_and_sends_no_page() {
    let services: Vec<_> = (0..55).map(|n| SubjectName::new(&format!("s{n}")).unwrap()).collect();
    let mut plan = node::plan(0, Mode::Act);
    plan.policy.node_per_day = None;
    for name in &services {
        let unit = plan.policy.subjects[&foreign()].clone();
        plan.policy.subjects.insert(name.clone(), unit);
    }
    let mut world = World::new(0, plan);
    world.run_for(Duration::from_secs(30));

    for subject in &services {
        world.fault(Fault::SlowStart { subject: subject.clone(), takes: Duration::from_secs(1) });
        world.fault(Fault::Crash { subject: subject.clone(), fate: Fate::Well });
    }
    let end = world.elapsed() + Duration::from_secs(130);
    while !services.iter().all(|subject| world.works(subject)) {
        assert!(world.elapsed() < end, "not all services were restarted");
        world.fault(Fault::FreezeWarden { lasts: Duration::from_millis(175) });
        world.run_for(Duration::from_millis(200));

        assert_eq!(world.checker.violation, None);
        let paged: Vec<_> = services.iter().flat_map(|subject| world.pager.open(subject)).collect();
        assert!(paged.is_empty(), "{paged:?}");
    }
}
