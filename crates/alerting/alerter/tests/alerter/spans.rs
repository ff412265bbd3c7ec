//! A subject that comes and goes gets one page, which covers the whole span.

use super::*;

const UNAVAILABLE: NextAction =
    NextAction::NoRepair(RepairObstacle::Restrained { restraint: core::Restraint::AnswersWithError, exit: None });

impl Bench {
    /// Its probe has begun to fail, and no quorum reports a fault yet.
    fn is_unproven(&mut self, name: &str) -> &mut Self {
        let ClockReading { boot: since, unix_ms: since_ms } = at(self.second);
        self.with(name, |subject| {
            subject.outage = Some(Outage { since, since_ms, is_inherited: false, is_only_noticed: false });
            subject.health = SubjectHealth::Unproven;
        })
    }

    fn earlier(&self) -> Option<BadSpells> {
        self.open.last().unwrap().0.span.earlier_spells
    }
}

fn seconds(since: u64, down: u64) -> Option<BadSpells> {
    Some(BadSpells { since_ms: since * 1000, down_ms: down * 1000 })
}

#[test]
fn a_service_that_fails_for_45_s_of_every_minute_gets_one_page_with_its_cause() {
    let mut bench = Bench::new();
    for _ in 0..30 {
        bench.is_unproven("db").run(20).fails("db", "BROKEN probe_failed", UNAVAILABLE).run(25);
        bench.recovers("db").run(15);
    }

    let (page, second) = &bench.open[0];
    assert_eq!(bench.sent, [format!("{second} still_down")]);
    assert!(page.needs_person);
    assert_eq!(page.span.earlier_spells, seconds(0, second / 60 * 45));
}

#[test]
fn a_service_whose_fault_no_quorum_ever_confirms_is_still_paged() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, NextAction::Step).run(25).recovers("db").run(5);
    for _ in 0..40 {
        bench.is_unproven("db").run(25).recovers("db").run(5);
    }

    assert_eq!(bench.sent.len(), 1, "{:?}", bench.sent);
}

#[test]
fn the_span_begins_with_the_first_of_the_same_faults() {
    for (first_fault, works_for, expected) in [(EXIT_1, 60, seconds(0, 5)), (EXIT_2, 60, None), (EXIT_1, 600, None)] {
        let mut bench = Bench::new();
        bench.fails("db", first_fault, NextAction::Step).run(5).recovers("db").run(works_for);
        bench.fails("db", EXIT_1, GIVEN_UP).run(1);

        assert_eq!(bench.earlier(), expected, "{first_fault} after {works_for} s");
    }
}

#[test]
fn the_resolved_notice_adds_up_the_spells_across_a_restart_and_the_next_outage_has_none() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, GIVEN_UP).run(100).recovers("db").run(5);
    bench.fails("db", EXIT_1, GIVEN_UP).run(50).restart_warden().run(50).recovers("db").run(700);
    // The second in which the warden restarts is neither up nor down.
    assert_eq!(bench.resolved_spells, seconds(0, 199));

    bench.fails("db", EXIT_1, GIVEN_UP).run(30);
    assert_eq!(bench.earlier(), None);
    bench.recovers("db").run(300);
    assert_eq!((bench.open.len(), bench.resolved_spells), (0, None));
}

#[test]
fn earlier_spells_do_not_page_a_persona_whose_first_tick_after_a_repair_is_running() {
    for (tick_takes, expected) in [(100, 0), (300, 1)] {
        let mut bench = Bench::new();
        bench.fails("otto", "BROKEN tick_failed", NextAction::Step).run(240).recovers("otto").run(20);
        bench.fails("otto", "BROKEN tick_failed", NextAction::Step).run(30);
        bench.with("otto", |otto| otto.is_fault_past = true).run(tick_takes);

        assert_eq!(bench.sent.len(), expected, "{:?}", bench.sent);
    }
}

#[test]
fn an_open_page_is_reported_with_its_spells_until_it_is_resolved() {
    let mut bench = Bench::new();
    let open_page = |bench: &mut Bench| {
        let from_ms = bench.alerter.paged_start_ms(&bench.open.first()?.0.topic)?;
        Some(bench.outages.downtimes()["db"].ended_since(from_ms).map(|(spells, _)| spells))
    };
    assert_eq!(
        open_page(bench.fails("db", EXIT_1, NextAction::Step).run(5).recovers("db").run(700)),
        None,
        "not paged"
    );

    assert_eq!(open_page(bench.fails("db", EXIT_1, GIVEN_UP).run(100).recovers("db").run(5)), Some(seconds(705, 100)));
    assert_eq!(open_page(bench.restart_warden().run(1)), Some(seconds(705, 100)));
    assert_eq!(open_page(bench.with("db", |db| db.is_held = true).run(1)), Some(seconds(705, 100)));
    assert_eq!(open_page(bench.run(300)), None);
}

#[test]
fn an_outage_from_before_the_warden_is_only_noticed_unless_systemd_dates_it() {
    for (dated_ms, expected) in [(None, (1000, true)), (Some(820_000), (820, false))] {
        let mut bench = Bench::new();
        bench.run(1000).fails("db", EXIT_1, NextAction::Nothing).restart_warden().run(2);
        if let Some(since_ms) = dated_ms {
            bench.with("db", |db| db.outage = db.outage.map(|it| Outage { since_ms, is_only_noticed: false, ..it }));
        }
        let start = |bench: &Bench| (bench.last_since(), bench.open[0].0.span.is_only_noticed);

        assert_eq!(start(bench.run(300)), expected);
        assert_eq!(start(bench.restart_warden().run(HOUR)), expected, "a reminder from another warden");
        assert_eq!(bench.pages("still_down"), [1300, 4900]);
    }
}

#[test]
fn a_listed_problem_has_the_start_that_its_source_knows() {
    let failed = ListedProblem { since_ms: Some(0), is_start_known: true, ..listed("unit_failed", None, None) };

    let mut bench = Bench::new();
    bench.run(600).list([failed]).run(100);
    assert_eq!((bench.last_since(), bench.open[0].0.span.is_only_noticed), (0, false));

    bench.list([]).run(20);
    bench.list([listed("disk_low", None, Some("/srv"))]).run(100);
    assert!(bench.open[0].0.span.is_only_noticed);
}
