//! Scripted runbook scenarios, with default budgets.

use std::sync::Arc;
use std::time::Duration;
use testkit::protocol::runbook_node::Effect::*;
use testkit::protocol::runbook_node::Move::*;
use testkit::protocol::runbook_node::{Effect, Node, Setup};
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::policy::{Mode, SubjectKind};
use zeta_bft_core::protocol::roster::fixture::{PERSONAS, subject, vendor};
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::warden::gate::{GRANT_LIFE, SlotGrant};

pub(super) fn by_check(effects: &[Effect]) -> Setup {
    Setup::new(ChosenBy::Check, effects).quick()
}

#[test]
fn a_runbook_follows_the_default_ladder_twice_in_a_row_and_only_five_minutes_of_downtime_page() {
    let mut node = Node::new(Setup { fault: Some(FaultClass::Crash), ..Setup::new(ChosenBy::Check, &[Fixes]) });
    for pages in [&[][..], &["still_down"]] {
        node.expect(&[Break, Run(100)], &[]).expect(&[Run(70)], &["run r0"]);
        assert_eq!(Vec::from_iter(node.pages.iter().map(|page| page.cause.as_str())), pages);
    }
    node.expect(&[Break, Run(200)], &[]);
    assert!(node.page("runbook_approval").contains("daily repair limit"));
}

#[test]
fn at_most_three_runbooks_are_tried_once_each_even_across_reboots() {
    let setup = Setup { fault: Some(FaultClass::Crash), ..by_check(&[Nothing, Fails, Nothing, Fixes]) };
    let mut node = Node::new(setup);
    node.expect(&[Break, Run(60)], &["run r0", "run r1", "undo r1", "run r2", "undo r2", "undo r0"]);
    node.expect(&[PowerCut, Run(90)], &[]);
    assert_eq!(node.pages.len(), 1, "the page about the failures also offers the fourth runbook");
    assert!(node.page("runbook_failed").contains(r#"RunbookApproval { names: ["r3"]"#));
    node.expect(&[OrderRun(3), Run(10)], &["run r3"]);
}

#[test]
fn a_fault_and_the_request_to_approve_its_runbook_are_one_page_despite_a_release() {
    let mut node = Node::new(Setup::new(ChosenBy::Operator, &[Fixes]));
    node.expect(&[Break, Run(200), Release, Run(200), OrderRun(0), Run(30)], &["run r0"]);
    assert_eq!(Vec::from_iter(node.pages.iter().map(|page| page.cause.as_str())), ["runbook_approval"]);
}

#[test]
fn a_fault_that_no_runbook_fits_pages_as_before() {
    let mut node = Node::new(by_check(&[Inapplicable]));
    assert!(node.expect(&[Lie, Break, Run(3)], &[]).page("environment").contains("NoRepair(Environment"));
}

#[test]
fn a_different_fault_just_after_a_runbook_has_helped_is_paged_and_undoes_nothing() {
    let mut setup = by_check(&[Fixes]);
    setup.runbooks[0].0.verify = Duration::from_mins(5);
    let mut node = Node::new(setup);
    node.expect(&[Break, Run(5)], &["run r0"]);

    let setup = Arc::make_mut(&mut node.setup);
    setup.fault = Some(FaultClass::Crash);
    setup.runbooks[0].1 = Inapplicable;
    node.expect(&[Break, Run(30)], &[]).page("ladder_spent");
    assert_eq!(node.warden.0.runbook_overview().transactions, []);
}

#[test]
fn a_runbook_that_did_not_help_is_tried_again_only_for_a_different_fault() {
    for (next, executed) in [(FaultClass::Crash, ["run r0", "undo r0"].as_slice()), (FaultClass::Environment, &[])] {
        let mut node = Node::new(by_check(&[Nothing]));
        node.expect(&[Break, Run(20), Heal, Run(15)], &["run r0", "undo r0"]);

        Arc::make_mut(&mut node.setup).fault = Some(next);
        node.history.tried.clear();
        node.expect(&[Break, Run(40)], executed);
    }
}

#[test]
fn a_step_that_breaks_another_subject_is_undone() {
    let mut node = Node::new(by_check(&[Harms]));
    assert!(
        node.expect(&[Break, Run(20)], &["run r0", "undo r0"]).page("runbook_failed").contains("web began to fail")
    );
}

#[test]
fn a_short_gap_in_the_verdicts_undoes_nothing_but_a_long_one_does() {
    let mut node = Node::new(by_check(&[Fixes]));
    node.expect(&[Break, Run(2), Silence, Run(10), Restart, Silence, Run(30)], &["run r0"]);
    node.expect(&[Break, Run(2), Silence, Run(30)], &["run r0", "undo r0"]);
}

#[test]
fn a_failed_undo_holds_the_subject_and_a_release_does_not_repeat_the_step() {
    let mut node = Node::new(by_check(&[Nothing, Sticks]));
    node.expect(&[Break, Run(20), PowerCut, Run(20)], &["run r0", "run r1", "undo r1"]);
    assert!(node.page("runbook_undo_failed").contains("is_held: true"));
    node.expect(&[Release, Run(20)], &["undo r0"]);
}

#[test]
fn the_undo_waits_while_the_operator_has_the_subject() {
    for (take_over, hand_back) in [(Hold, Release), (Stop, Restart)] {
        let mut node = Node::new(by_check(&[Nothing]));
        node.expect(&[Break, Run(2), take_over, Run(60)], &["run r0"]).expect(&[hand_back, Run(30)], &["undo r0"]);
    }
}

#[test]
fn a_runbook_that_the_operator_undid_runs_again_only_on_an_order() {
    let mut node = Node::new(by_check(&[Fixes]));
    node.expect(&[Break, Run(10), OrderUndo(0), Run(30)], &["run r0", "undo r0"]);
    node.expect(&[OrderUndo(0), Heal, Run(90), PowerCut, Release, Break, Run(30)], &[]);
    node.expect(&[OrderRun(0), Run(10), Break, Run(10)], &["run r0", "run r0"]);
}

#[test]
fn an_undo_that_left_the_configuration_is_not_replaced_by_another() {
    let mut node = Node::new(by_check(&[Nothing]));
    node.expect(&[Break, Run(2)], &["run r0"]);
    Arc::make_mut(&mut node.setup).runbooks[0].0.undo = vec!["/bin/other".into()];
    assert!(node.expect(&[KillWarden, Run(30)], &[]).page("runbook_undo_failed").contains("/bin/undo"));
}

#[test]
fn observe_mode_records_the_runbook_and_act_mode_then_runs_it() {
    let mut setup = Setup { fault: Some(FaultClass::Crash), ..by_check(&[Fixes]) };
    setup.policy.mode = Mode::Observe;
    let mut node = Node::new(setup);
    assert!(node.expect(&[Break, Run(20), OrderRun(0), Run(5)], &[]).history.facts.contains("would run"));
    Arc::make_mut(&mut node.setup).policy.mode = Mode::Act;
    node.expect(&[KillWarden, Run(30)], &["run r0"]);
}

#[test]
fn only_matching_answers_of_two_vendors_start_a_runbook() {
    let asking =
        |answers| Node::new(Setup { answers, ..Setup::new(ChosenBy::Models, &[Nothing, Fixes, Inapplicable]) });
    asking([Some("r1"), None, Some("r1")]).expect(&[Break, Run(40)], &["run r1"]);
    for answers in [[Some("r0"), Some("r1"), Some("none")], [Some("r1"), None, None], [Some("r2"); 3]] {
        let mut node = asking(answers);
        let page = node.expect(&[Break, Run(310)], &[]).page("runbook_approval");
        assert!(page.contains("reason 0") && PERSONAS.iter().all(|(name, _)| page.contains(name)), "{page}");
    }
}

#[test]
fn the_subjects_own_vendor_is_not_asked_and_its_answer_does_not_count() {
    let mut setup = Setup { answers: [Some("r0"), Some("r0"), None], ..Setup::new(ChosenBy::Models, &[Fixes]) };
    setup.policy.subjects.get_mut(&subject("tunnel")).unwrap().vendor = Some(vendor(PERSONAS[0].1));
    let asked = Node::new(setup).expect(&[Break, Run(60)], &[]).warden.0.runbook_overview().calls.remove(0).asked;
    assert!(asked.len() == 2 && !asked.contains(&PERSONAS[0].0.to_owned()), "{asked:?}");
}

#[test]
fn a_preventive_runbook_helps_only_if_its_precondition_turns_false() {
    for (effect, executed) in [(Nothing, &["run r0", "undo r0"][..]), (Fixes, &["run r0"])] {
        let mut setup = Setup { fault: None, ..by_check(&[effect]) };
        setup.runbooks[0].0.preventive = true;
        Node::new(setup).expect(&[Run(10)], &[]).expect(&[Break, Run(60)], executed);
    }
}

#[test]
fn a_runbook_on_a_running_k3s_needs_a_fleet_slot_and_keeps_it_for_the_undo() {
    let mut setup = Setup { in_fleet: true, ..by_check(&[Nothing]) };
    setup.policy.subjects.get_mut(&subject("tunnel")).unwrap().kind = SubjectKind::K3s;
    let mut node = Node::new(setup);
    let gate = node.expect(&[Break, Run(40)], &[]).gate(None);
    assert!(gate.wants_slot && node.page("fleet_wait").contains("next_action: Slot"));
    node.gate(Some(SlotGrant { episode: gate.episode, until: node.now + GRANT_LIFE }));
    assert!(node.expect(&[Run(2), KillWarden], &["run r0"]).gate(None).is_repairing);
    let gate = node.expect(&[Run(20)], &["undo r0"]).gate(None);
    assert!(!gate.is_repairing && !gate.wants_slot && gate.last_restart > 0);
}

#[test]
fn a_unit_whose_health_is_unknown_gets_a_runbook_only_with_approval() {
    let mut node = Node::new(Setup { fault: Some(FaultClass::Unknown), ..by_check(&[Fixes]) });
    assert!(node.expect(&[Break, Run(30)], &[]).page("runbook_approval").contains(r#"names: ["r0"]"#));
}

#[test]
fn a_release_does_not_undo_a_failed_step_if_the_operator_has_fixed_the_subject() {
    let mut node = Node::new(by_check(&[Fails]));
    node.expect(&[Break, Second, Second, Sync, Hold, Run(2), Heal, Release, Run(30)], &["run r0"]);
    assert!(node.page("runbook_failed").contains("has recovered since"));
}

#[test]
fn a_step_that_missed_its_incarnation_is_retried_soon() {
    let mut node = Node::new(Setup::new(ChosenBy::Check, &[Fixes]));
    node.expect(&[Break, Second, Second, Restart, Run(1)], &[]).expect(&[Run(12)], &["run r0"]);
}
