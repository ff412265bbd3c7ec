//! The pages of the gallery that are no subject's outage, and that the protocol core's facts show.

use super::example::{Example, START_MS, first_page};
use crate::page_text::PageText;
use crate::site::LocalSetup;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::fixture::now;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::roster::fixture::{persona, subject};
use zeta_bft_core::protocol::warden::facts::{Blindness, FleetFacts, JournalFault, SubjectHealth, WardenFacts};
use zeta_bft_core::protocol::warden::gate::FleetAlert;

pub(super) fn pages() -> impl Iterator<Item = (&'static str, (Cause, PageText))> {
    let none = WardenFacts::default;
    let stalled = Some(JournalFault::Stalled(Duration::from_secs(30)));

    let cases = [
        ("a write to the journal hangs", WardenFacts { journal_fault: stalled, ..none() }),
        ("systemd does not answer", WardenFacts { blindness: Some(Blindness::NoUnitStates), ..none() }),
        ("most subjects seem down", WardenFacts { is_mass_accused: true, ..none() }),
        ("one agent disagrees", WardenFacts { dissents: vec![(persona("otto"), subject("shop"))], ..none() }),
        ("the fleet process is silent", WardenFacts { at: now() + Duration::from_secs(15), ..of_fleet(Vec::new()) }),
        ("a node of the fleet is silent", of_fleet(vec![silent_node()])),
    ];
    let working = cases.into_iter().map(|(title, facts)| (title, page(&Example::working("shop"), &facts)));
    working.chain([("too few agents vote", of_lost_quorum()), ("a service stays stopped", of_stop())])
}

/// The fleet process words its alerts itself. This text is constructed.
fn silent_node() -> FleetAlert {
    let text = "node-3 has stopped reporting. Check the machine.".to_owned();
    FleetAlert {
        cause: zeta_bft_core::protocol::warden::gate::FleetCause::Stale,
        text,
        since_ms: None,
        absences: Vec::new(),
    }
}

fn of_fleet(alerts: Vec<FleetAlert>) -> WardenFacts {
    WardenFacts {
        fleet: Some(FleetFacts { reported_at: now(), reachable_at: now(), alerts, cleared: None }),
        ..WardenFacts::default()
    }
}

fn of_lost_quorum() -> (Cause, PageText) {
    let example = Example::working("shop").with(|it| it.view.vendors_live = 1);
    page(&example, &WardenFacts { blindness: Some(Blindness::TooFewVoters), ..WardenFacts::default() })
}

fn of_stop() -> (Cause, PageText) {
    let mut example = Example::failing("shop", FaultClass::Operator, Reason::Stopped);
    example.facts.health = SubjectHealth::Stopped { is_own_stop: true };
    example.facts.outage = None;

    page(&example, &WardenFacts { subjects: vec![example.facts.clone()], ..WardenFacts::default() })
}

fn page(example: &Example, facts: &WardenFacts) -> (Cause, PageText) {
    let overview = example.overview(facts, &LocalSetup::from_policy(Some(&example.policy), true), START_MS);
    let (page, now_ms) = first_page(facts, &overview.problems);
    (page.topic.cause, PageText::from_due_page(&page, &overview, now_ms))
}
