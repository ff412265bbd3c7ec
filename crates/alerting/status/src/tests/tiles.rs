//! Tests the status page's headline and tiles.

use super::*;
use crate::overview::tiles::summary_tiles;
use zeta_bft_core::protocol::warden::facts::Blindness;

/// The value and the note of the tile with this label.
fn tile(overview: &NodeOverview, label: &str) -> String {
    let tile = summary_tiles(overview).into_iter().find(|tile| tile.label == label).unwrap();
    [Some(tile.value), tile.note].into_iter().flatten().collect::<Vec<_>>().join(": ")
}

fn held(name: Option<&str>) -> WardenView {
    let mut view = all_well();
    view.holds.push(HoldStatus { subject: name.map(subject), uid: 0, reason: "upgrade".into(), until: Some(7) });
    view
}

#[test]
fn repairs_are_on_only_if_nothing_stands_in_their_way() {
    let listing = |cause| {
        let tracker = tracker();
        tracker.set_surveyed_problems(vec![Problem::new(cause, Severity::Error, "text", "next step")]);
        tracker
    };
    let without_bus = tracker();
    set_facts(&without_bus, WardenFacts { blindness: Some(Blindness::NoUnitStates), ..WardenFacts::default() });
    let mut lacks_vote = all_well();
    lacks_vote.subjects[1].margin = -1;

    for (tracker, view, expected) in [
        (tracker(), all_well(), "on"),
        (listing(Cause::CheckHangs), all_well(), "on"),
        (tracker(), held(None), "off: everything is held"),
        (listing(Cause::Freeze), held(None), "off: everything is held"),
        (tracker(), WardenView { vendors_live: 1, ..all_well() }, "off: there is no quorum"),
        (without_bus, all_well(), "off: D-Bus or systemd does not answer"),
        (listing(Cause::ExecutorDown), all_well(), "off: the executor is down"),
        (listing(Cause::MassAccusation), all_well(), "limited: only crashes are repaired"),
        (tracker(), held(Some("lior")), "limited: not for lior"),
        (tracker(), lacks_vote, "limited: not for otto"),
    ] {
        assert_eq!(tile(&after_start(&tracker, &view), "Repairs"), expected);
    }
}

#[test]
fn a_persona_of_unknown_health_is_counted_as_unknown() {
    let overview = after_start(&tracker(), &with_otto(Verdict::Unknown, None, Reason::CannotSee));

    assert_eq!(tile(&overview, "Personas"), "2 ok, 1 unknown");
    assert!(overview.headline.text.contains("The health of 1 subject is unknown."), "{:?}", overview.headline);
}

#[test]
fn the_headline_names_a_paused_persona() {
    let tracker = tracker();
    let pause = Problem::new(Cause::Paused, Severity::Notice, "otto is paused", "Resume it.");
    tracker.set_surveyed_problems(vec![pause.with_subject("otto")]);
    let overview = after_start(&tracker, &all_well());

    assert_eq!((overview.status_text(), overview.headline.title.as_str()), ("healthy", "Paused: otto"));
}
