//! The quorum view and its notes.

use super::*;

#[test]
fn a_committee_without_problems_is_healthy_and_has_no_notes() {
    let view = shown(&all_well());
    assert_eq!((view.status.as_str(), view.vendors_live, view.threshold, view.f), ("healthy", 3, 2, 1));
    assert_eq!((view.node.as_str(), view.mode.as_str(), view.verified), ("node1", "act", true));
    assert_eq!(view.notes, Vec::<String>::new());
    let otto = &view.subjects[1];
    assert_eq!(
        (otto.name.as_str(), otto.kind.as_str(), otto.vendor.as_deref()),
        ("otto", "persona", Some("anthropic"))
    );
    assert_eq!((otto.state.as_str(), otto.pid, otto.budget, otto.episode.as_str()), ("healthy", Some(42), 5, "1.4"));
    assert_eq!(otto.verdicts[0].vendor, "google-gemini");
    assert_eq!((otto.verdicts[0].verdict.as_str(), otto.verdicts[0].age_ms), ("UP", 120));
    assert_eq!(view.personas[0].heartbeat_age_ms, Some(90));
}

#[test]
fn one_silent_vendor_degrades_the_node_and_two_lose_the_quorum() {
    let mut view = all_well();
    view.personas[2].live = false;
    view.personas[2].heartbeat_at = Some(now() - Duration::from_millis(3200));
    view.vendors_live = 2;
    view.subjects[0].margin = -1;
    let one = shown(&view);
    assert_eq!((one.status.as_str(), one.margin), ("degraded", -1));
    assert!(one.notes.contains(&"vera: no heartbeat from its agent for 3 s".to_owned()), "{:?}", one.notes);
    assert!(one.notes.iter().any(|note| note.starts_with("lior cannot be repaired")), "{:?}", one.notes);

    view.personas[0].live = false;
    view.personas[0].session = None;
    view.vendors_live = 1;
    let two = shown(&view);
    assert_eq!(two.status, OverallStatus::Lost);
    assert!(two.notes[0].starts_with("no quorum: 1 of 3 vendors can vote, 2 must agree"), "{:?}", two.notes);
    assert!(two.notes.contains(&"lior has no session: its agent is not connected".to_owned()), "{:?}", two.notes);
}

#[test]
fn a_quota_fault_degrades_the_node_and_shows_the_reset_time() {
    let mut view = all_well();
    let quota = Attestation {
        reason: Reason::Quota,
        resume_at: Some(1_800_000_000),
        ..said("otto", Verdict::Up, Some(FaultClass::Environment))
    };
    view.subjects[1].verdicts = vec![(persona("lior"), quota.clone()), (persona("vera"), quota)];
    let view = shown(&view);
    assert_eq!(view.status, OverallStatus::Degraded);
    assert_eq!(view.subjects[1].resume_at.as_deref(), Some("2027-01-15T08:00:00Z"));
    assert_eq!(
        view.notes,
        ["otto: blocked: quota or rate limit reached, until 2027-01-15T08:00:00Z (2 vendors agree)"]
    );
}

#[test]
fn a_hold_shows_its_user_reason_and_expiry() {
    let mut view = all_well();
    let hold =
        HoldStatus { subject: Some(subject("lior")), uid: 0, reason: "upgrade".into(), until: Some(1_800_000_000) };
    view.holds.push(hold);
    view.subjects[0].state = StateName::Held;
    view.subjects[0].held_by = Some(HeldBy::Operator);
    let view = shown(&view);
    assert_eq!(view.status, OverallStatus::Degraded);
    assert_eq!(view.notes, ["lior is held by root until 2027-01-15T08:00:00Z: upgrade"]);
    assert_eq!(view.subjects[0].held_by.as_deref(), Some("operator"));
    assert_eq!(view.holds[0].until.as_deref(), Some("2027-01-15T08:00:00Z"));
}

#[test]
fn settings_that_weaken_the_committee_are_noted_but_do_not_degrade_it() {
    let policy = Policy { mode: Mode::Observe, drill: true, ..policy() };
    let view = shown_by(&all_well(), &policy, false);
    assert_eq!(
        (view.status.as_str(), view.mode.as_str(), view.drill, view.isolation),
        ("healthy", "observe", true, false)
    );
    assert_eq!(
        view.notes,
        [
            "mode observe: faults are recorded but not repaired",
            "drill: repair budgets and cool-downs are disabled",
            "isolation off: personas share a user, and one could stop another or read its key"
        ]
    );
}

#[test]
fn views_that_differ_only_in_ages_compare_equal() {
    let roster = roster();
    let policy = policy();
    let view = all_well();
    let at = |now| {
        quorum_view(
            &view,
            ViewContext { roster: &roster, policy: &policy, is_isolated: true, has_disk_trouble: false, now },
            None,
            |_| None,
        )
    };
    let early = at(now());
    let late = at(now() + SECOND);
    assert_ne!(early, late);
    assert_eq!(without_ages(&early), without_ages(&late));
    let mut other = view.clone();
    other.subjects[0].state = StateName::Suspect;
    assert_ne!(without_ages(&shown(&other)), without_ages(&shown(&view)));
}

#[test]
fn a_view_can_be_limited_to_one_subject() {
    let roster = roster();
    let policy = policy();
    let background =
        ViewContext { roster: &roster, policy: &policy, is_isolated: true, has_disk_trouble: false, now: now() };
    let view = quorum_view(&all_well(), background, Some(&subject("vera")), |_| None);
    assert_eq!(view.subjects.iter().map(|s| s.name.as_str()).collect::<Vec<_>>(), ["vera"]);
}

#[test]
fn every_state_has_a_sentence() {
    let roster = roster();
    let policy = policy();
    let background =
        ViewContext { roster: &roster, policy: &policy, is_isolated: true, has_disk_trouble: false, now: now() };
    for state in StateName::ALL {
        let status =
            SubjectStatus { state: *state, deadline: Some(now() + SECOND), reason: "some_reason", ..healthy("otto") };
        let sentence = subject_summary(&status, background);
        assert!(sentence.starts_with("otto: ") && sentence.ends_with('.') && !sentence.contains('_'), "{sentence}");
    }
}

#[test]
fn an_out_of_range_time_is_shown_as_a_number() {
    assert_eq!(rfc3339_s(u64::MAX), u64::MAX.to_string());
    assert_eq!(rfc3339_ms(0), "1970-01-01T00:00:00Z");
}

#[test]
fn a_subjects_view_has_its_health_although_no_repair_is_under_way() {
    let otto = shown(&with_otto(Verdict::Up, Some(FaultClass::Environment), Reason::Quota)).subjects.remove(1);

    let shown = (otto.state.as_str(), otto.health.as_deref(), otto.health_reason.as_deref());
    assert_eq!(shown, ("healthy", Some("blocked"), Some("quota")));
}
