//! Which problems are listed, and since when.

use super::*;
use zeta_bft_causes::Cause;

#[test]
fn startup_is_one_problem_until_all_agents_report_or_the_limit_passes() {
    let mut empty = WardenView { vendors_live: 0, ..all_well() };
    for agent in &mut empty.personas {
        agent.live = false;
        agent.session = None;
        agent.heartbeat_at = None;
    }
    let start = tracked(&tracker(), &empty, now(), 0);
    assert_eq!(
        (start.status_text(), start.view.status.as_str(), kinds(&start)),
        ("starting", "lost", vec![Cause::Starting])
    );
    assert_eq!(tracked(&tracker(), &empty, now() + tracker::START_LIMIT, 0).status_text(), "lost");

    let heard = tracker();
    assert_eq!(tracked(&heard, &all_well(), now(), 0).status_text(), "healthy");
    assert_eq!(kinds(&tracked(&heard, &empty, now(), 0))[..2], [Cause::NoQuorum, Cause::Agent]);

    empty.journal_damage = Some("bad checksum".into());
    assert_eq!(tracked(&tracker(), &empty, now(), 0).status_text(), "lost", "a start hides no real problem");
}

#[test]
fn a_persona_without_a_good_tick_is_not_counted_as_ok() {
    for (reason, word, status, kind) in [
        (Reason::Starting, "starting", "healthy", Cause::Starting),
        (Reason::TickNotStarted, "degraded", "degraded", Cause::NoGoodTick),
    ] {
        let found = tracked(&tracker(), &with_otto(Verdict::Up, None, reason), now(), 0);
        assert_eq!((found.status_text(), found.view.status.as_str(), kinds(&found)), (word, status, vec![kind]));
        assert!(found.totals_text().starts_with("2 of 3 subjects ok"));
    }
}

#[test]
fn a_persona_that_waits_for_its_cli_is_a_warning_and_not_healthy() {
    let waiting = with_otto(Verdict::Down, Some(FaultClass::Environment), Reason::TickNotStarted);
    let found = tracked(&tracker(), &waiting, now(), 0);
    assert_eq!((found.status_text(), kinds(&found)), ("degraded", vec![Cause::NoGoodTick]));

    let problem = &found.problems[0];
    assert_eq!(problem.severity, problems::Severity::Warning);
    assert!(problem.text.starts_with("otto: waits for its CLI"), "{}", problem.text);
}

#[test]
fn a_problem_keeps_its_start_time_until_it_ends() {
    let tracker = tracker();
    let mut spent = all_well();
    spent.subjects[1].budget = 0;
    let since = |view, unix_ms| tracked(&tracker, view, now(), unix_ms).problems.first().and_then(|p| p.since_ms);
    let well = all_well();
    assert_eq!(
        [since(&spent, 1), since(&spent, 2), since(&well, 3), since(&spent, 4)],
        [Some(1), Some(1), None, Some(4)]
    );
}

#[test]
fn the_problem_list_round_trips() {
    let sent = tracked(&tracker(), &with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed), now(), 7);
    let received = NodeOverview::decode(sent.clone().encode());
    assert_eq!((&received.view, &received.problems), (&sent.view, &sent.problems));
    assert_eq!(serde_json::from_str::<Cause>("\"FromANewerWarden\"").unwrap(), Cause::Other);
}

#[test]
fn a_silent_fleet_process_and_problems_of_etcd_are_listed() {
    let listed = |silent: u64, unreachable: u64, alerts: &[FleetCause]| {
        let alert = |&cause| FleetAlert { cause, text: String::new(), since_ms: None, absences: Vec::new() };
        let fleet = facts::FleetFacts {
            reported_at: now() - Duration::from_secs(silent),
            reachable_at: now() - Duration::from_secs(unreachable),
            alerts: alerts.iter().map(alert).collect(),
            cleared: None,
        };

        let facts = WardenFacts { at: now(), fleet: Some(fleet), ..WardenFacts::default() };
        let mut listed = Vec::new();
        problems::fleet::add_reported_problems(&mut listed, &facts, &LocalSetup::default(), 0);
        Vec::from_iter(listed.iter().map(|problem| (problem.cause, problem.page_cause().is_some())))
    };

    assert_eq!(listed(14, 14, &[]), []);
    assert_eq!(listed(15, 15, &[]), [(Cause::FleetProcess, true)]);
    assert_eq!(listed(0, 15, &[]), [(Cause::Fleet, false)]);
    assert_eq!(listed(0, 15, &[FleetCause::Unreachable]), [(Cause::FleetUnreachable, true)]);
}

#[test]
fn a_subject_that_works_while_its_page_is_open_is_recovering() {
    let tracker = tracker();
    let mut facts = facts_with(NextAction::Nothing);
    facts.subjects[0].outage.as_mut().unwrap().since_ms = 60_000;
    let mut log = log_of(&facts, 60_000);
    for unix_ms in (70_000..600_000).step_by(10_000) {
        log.observe(zeta_bft_outages::ClockReading { boot: now(), unix_ms }, &facts);
    }
    facts.subjects[0] = SubjectFacts { health: facts::SubjectHealth::Works, outage: None, ..facts.subjects[0].clone() };
    log.observe(zeta_bft_outages::ClockReading { boot: now(), unix_ms: 600_000 }, &facts);
    tracker.facts.replace((facts, log));
    let page = Topic { subject: Some("otto".into()), ..Topic::for_node(Cause::StillDown) };
    tracker.set_pager_state(PagerState { open: [(page, 60_000)].into(), ..Default::default() }, 600_000);

    let overview = tracked(&tracker, &all_well(), now(), 1_080_000);
    let text = "otto works now, but its page is not yet resolved: it was down for 9 min of the last 17 min";
    assert_eq!((overview.status_text(), overview.headline.title.as_str()), ("degraded", text));
    assert_eq!(overview.totals_text(), "2 of 3 subjects ok, 1 recovering, 3 of 3 vendors can vote");
    assert_eq!(overview.view.subjects[1].health.as_deref(), Some("ok"));
    assert!(overview.has_only_warnings());
    assert_eq!((overview.problems[0].since_ms, overview.problems[0].page_cause()), (Some(60_000), None));
    assert_eq!(["otto", "vera"].map(|name| overview.clone().without_warnings(name).problems.len()), [1, 0]);

    let mut settling = all_well();
    settling.subjects[1].state = StateName::Settling;
    assert_eq!(tracked(&tracker, &settling, now(), 1_080_000).headline.title, text);

    let down = with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed);
    tracker.facts.borrow_mut().0 = facts_with(NextAction::Nothing);
    assert_eq!(kinds(&tracked(&tracker, &down, now(), 1_080_000)), [Cause::Failing]);
}

#[test]
fn the_headline_and_the_counts_reach_a_client_that_asks_for_one_subject() {
    let mut sent = tracked(&tracker(), &with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed), now(), 7);
    keep_only_subject(&mut sent.view, Some(&subject("vera")));

    let received = NodeOverview::decode(sent.encode());
    let headline = v1::Headline {
        tone: "error".into(),
        title: "otto: failing: the process was killed by a signal (2 vendors agree)".into(),
        text: "Degraded: 2 of 3 subjects ok, 3 of 3 vendors can vote.".into(),
    };
    assert_eq!((received.headline, received.counts.personas_down), (headline, 1));
}
