//! Tests the log on constructed facts.

use SubjectHealth::{Down, Recovering, Runs, Unproven, Unseen, Works};
use zeta_bft_core::fixture;
use zeta_bft_core::protocol::evidence::{Activity, LastExit, UnitContext, UnitState};
use zeta_bft_core::protocol::markers::AGENT_RELOAD_STATUS;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_core::protocol::roster::fixture::{key, roster};
use zeta_bft_core::protocol::statement::{ActionOutcome, StateName};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::types::{Incarnation, PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::WardenEvent;
use zeta_bft_core::protocol::warden::facts::{self, Fault, SubjectFacts, SubjectHealth, WardenFacts};
use zeta_bft_core::protocol::warden::{Warden, WardenConfig, WardenInput};
use zeta_bft_core::protocol::why::StateReason;
use zeta_bft_core::wire::Proto;
use zeta_bft_outages::retention::{MAX_BOOTS, MAX_OUTAGES, MAX_REPAIRS, MAX_SPANS, MAX_SUBJECTS};
use zeta_bft_outages::*;

const START_MS: u64 = 1_800_000_000_000;
const DAY: u64 = 86_400;
const STOPPED: SubjectHealth = SubjectHealth::Stopped { is_own_stop: true };

/// A log with two subjects: `shop`, whose facts a test sets, and `other`. Times are seconds since the start.
struct Scene {
    log: OutageLog,
    facts: WardenFacts,
    now: u64,
    writes: Vec<WriteDestination>,
}

const fn ms(seconds: u64) -> u64 {
    START_MS + seconds * 1000
}

fn at(seconds: u64) -> ClockReading {
    ClockReading { boot: Timestamp::from_nanos(seconds * 1_000_000_000), unix_ms: ms(seconds) }
}

fn resume(record: OutageRecord) -> OutageLog {
    OutageLog::resume(record, Timing::default(), Timestamp::ZERO)
}

const fn seconds(ms: u64) -> u64 {
    (ms - START_MS) / 1000
}

/// A new warden, whose subjects are three personas and otto's agent.
fn warden() -> Warden<Proto> {
    let otto = PersonaId::new("otto").unwrap();
    let mut policy = fixture::policy();
    let mut agent = policy.subjects[&SubjectName::wrapper(&otto)].clone();
    agent.kind = SubjectKind::Agent(otto.clone());
    policy.subjects.insert(SubjectName::agent(&otto), agent);

    let config = WardenConfig {
        key: key("warden"),
        roster: roster().into(),
        policy: policy.into(),
        boot: Default::default(),
        codec: Proto,
        entropy: [7; 32],
        recovered: Default::default(),
        options: Default::default(),
    };
    Warden::new(config, Timestamp::ZERO, START_MS).0
}

impl Scene {
    /// Both subjects have worked for 10 s.
    fn new() -> Self {
        let mut facts = warden().facts();
        let working = SubjectFacts { health: Works, outage: None, ..facts.subjects[0].clone() };
        let named = |name| SubjectFacts { name: SubjectName::new(name).unwrap(), ..working.clone() };
        facts.subjects = vec![named("shop"), named("other")];

        let mut scene = Self { log: resume(OutageRecord::default()), facts, now: 0, writes: Vec::new() };
        scene.pass(10);
        scene
    }

    fn pass(&mut self, length: u64) {
        let end = self.now + length;
        while self.now < end {
            self.log.observe(at(self.now), &self.facts);
            self.writes.extend(self.log.take_due_write());
            self.now = end.min(self.now + 10);
        }
    }

    /// Gives `shop` each health for its time, and dates its outage as the core does.
    fn play(&mut self, script: &[(SubjectHealth, u64)]) {
        for (health, length) in script {
            let since_ms = self.facts.subjects[0].outage.map_or(ms(self.now), |outage| outage.since_ms);
            self.set(*health, since_ms);
            self.pass(*length);
        }
    }

    fn set(&mut self, health: SubjectHealth, since_ms: u64) {
        let shop = &mut self.facts.subjects[0];
        let has_outage = matches!(health, Down | Recovering | Unproven | Unseen) && !shop.is_held;
        shop.health = health;
        shop.outage = has_outage.then_some(facts::Outage {
            since: shop.outage.map_or(at(self.now).boot, |outage| outage.since),
            since_ms,
            is_inherited: false,
            is_only_noticed: false,
        });
    }

    /// Stops the warden, and starts another from the stored bytes after `pause`.
    fn restart(&mut self, pause: u64) {
        self.log.observe(at(self.now), &self.facts);
        let bytes = serde_json::to_vec(self.log.record()).unwrap();
        self.log = resume(serde_json::from_slice(&bytes).unwrap());
        self.now += pause;
        self.facts.subjects[0].outage = None;
    }

    fn shop(&self) -> &SubjectHistory {
        &self.log.record().subjects["shop"]
    }

    /// Each outage's start, end and downtime.
    fn outages(&self) -> Vec<(u64, Option<u64>, u64)> {
        let row = |it: RecordedOutage| (seconds(it.start_ms), it.end.map(|end| seconds(end.at_ms)), it.down_ms / 1000);
        self.shop().outages_since(0, ms(self.now)).map(row).collect()
    }

    fn periods(&self) -> Vec<(UptimeState, u64, u64)> {
        let periods = self.shop().periods(0, ms(self.now));
        periods.iter().map(|it| (it.state, seconds(it.start_ms), seconds(it.end_ms))).collect()
    }

    fn changes_state(&mut self, from: StateName, to: StateName, reason: StateReason) {
        let subject = SubjectName::new("shop").unwrap();
        let event = WardenEvent::StateChanged { subject, from, to, episode: Default::default(), reason };
        self.log.on_event(at(self.now).boot, &event);
    }

    fn fails_with(&mut self, fault: &str, length: u64) {
        self.facts.subjects[0].fault = Fault::parse(fault);
        self.play(&[(Down, length)]);
    }

    fn works(&mut self, length: u64) {
        self.facts.subjects[0].fault = None;
        self.play(&[(Works, length)]);
    }

    fn take_counts(&mut self) -> OutageCounts {
        let mut of_shop = None;
        self.log.take_counts(|name, counts| of_shop = of_shop.or((name == "shop").then_some(counts)));
        of_shop.unwrap()
    }

    fn results(&self) -> Vec<RepairResult> {
        self.shop().repairs.iter().map(|repair| repair.result).collect()
    }
}

#[test]
fn an_outage_lasts_from_the_cores_start_until_the_subject_first_worked() {
    let mut scene = Scene::new();
    scene.play(&[(Unproven, 5), (Down, 60), (Unproven, 3), (Recovering, 10), (Works, 12)]);

    assert_eq!(scene.outages(), [(10, Some(78), 68)]);
    assert_eq!(scene.periods(), [(UptimeState::Up, 0, 10), (UptimeState::Down, 10, 78), (UptimeState::Up, 78, 100)]);
}

#[test]
fn a_failure_continues_the_outage_only_until_the_recovery_is_confirmed() {
    let mut scene = Scene::new();
    scene.play(&[(Down, 20), (Recovering, 5), (Down, 20), (Runs, 5), (Down, 10), (Works, 5), (Down, 7)]);

    assert_eq!(scene.outages(), [(10, Some(70), 55), (75, None, 7)]);
}

#[test]
fn a_persona_is_down_until_its_first_good_tick_unless_it_only_crashed() {
    for (fault, end) in [("ENVIRONMENT auth", 75), ("CRASH exited", 30)] {
        let mut scene = Scene::new();
        scene.facts.subjects[0].fault = zeta_bft_core::protocol::warden::facts::Fault::parse(fault);
        scene.play(&[(Down, 20), (Runs, 45), (Works, 5)]);

        assert_eq!(
            scene.periods(),
            [(UptimeState::Up, 0, 10), (UptimeState::Down, 10, end), (UptimeState::Up, end, 80)],
            "{fault}"
        );
    }
}

#[test]
fn a_restart_of_a_healthy_subject_or_of_the_warden_is_no_outage_and_is_not_up() {
    let mut scene = Scene::new();
    scene.play(&[(Unproven, 4), (Works, 6)]);
    scene.restart(2);
    scene.play(&[(Unseen, 2), (Unproven, 1), (Works, 5)]);

    assert_eq!(scene.outages(), []);
    assert_eq!(scene.periods(), [(UptimeState::Up, 0, 10), (UptimeState::Up, 14, 20), (UptimeState::Up, 25, 30)]);
}

#[test]
fn the_runs_of_a_job_are_not_stored_but_its_failure_is_dated_from_the_start_of_the_run() {
    let mut scene = Scene::new();
    scene.facts.subjects[0].runs.update_from_context(&UnitContext { is_triggered: true, ..UnitContext::default() });
    scene.writes.clear();

    for _ in 0..10 {
        scene.play(&[(Unproven, 2), (Works, 58)]);
    }
    assert!(!scene.writes.contains(&WriteDestination::PublishAndStore));
    assert_eq!(scene.periods(), [(UptimeState::Up, 0, 610)]);

    scene.play(&[(Unproven, 2), (Down, 28), (Works, 10), (Unproven, 60), (Works, 10)]);
    assert_eq!(scene.outages(), [(610, Some(640), 30)]);
    assert_eq!(
        scene.periods()[2..],
        [(UptimeState::Up, 640, 670), (UptimeState::Up, 710, 720)],
        "a long doubt is no uptime"
    );
}

#[test]
fn a_jobs_outage_ends_with_a_good_run_and_not_when_the_next_run_begins() {
    let outages_after = |fault: &str| {
        let mut scene = Scene::new();
        scene.facts.subjects[0].fault = Fault::parse(fault);
        let idle = UnitState::never_started(Incarnation::default());
        for (health, has_succeeded) in [(Down, false), (Works, false), (Works, true)] {
            let context = UnitContext { is_job: true, has_succeeded, ..UnitContext::default() };
            scene.facts.subjects[0].runs.observe(Timestamp::ZERO, &idle, &context);
            scene.play(&[(health, 100)]);
        }
        scene.outages()
    };
    assert_eq!(outages_after("CRASH exited code 1"), [(10, Some(210), 200)]);

    // Its timer was down, and no run has failed.
    assert_eq!(outages_after("OPERATOR exited"), [(10, Some(110), 100)]);
}

#[test]
fn a_subject_that_is_not_shown_to_work_has_an_outage_once_that_is_overdue() {
    let mut scene = Scene::new();
    scene.log.add_page("shop");
    scene.play(&[(Works, 10), (Unproven, 300)]);
    assert_eq!(scene.outages(), []);

    scene.play(&[(Unproven, 30)]);
    scene.log.add_page("shop");
    scene.play(&[(Works, 1)]);
    assert_eq!(scene.outages(), [(20, Some(350), 330)]);
    assert!(scene.shop().outages[0].paged);
}

#[test]
fn only_outages_with_one_cause_are_grouped() {
    let mut scene = Scene::new();
    for (fault, expected_start) in
        [("CRASH exited code 1", 10), ("CRASH exited code 1", 10), ("BROKEN tick_failed", 290)]
    {
        scene.fails_with(fault, 20);
        assert_eq!(scene.shop().span().map(|span| seconds(span.start_ms())), Some(expected_start), "{fault}");
        scene.works(120);
    }

    scene.log.mark_page_shared("shop", 0);
    assert_eq!(
        Vec::from_iter(scene.shop().incidents_since(0, ms(scene.now)).iter().map(RecordedOutage::count)),
        [2, 1]
    );
}

#[test]
fn a_crash_late_in_an_outage_is_a_new_state() {
    let has_changed = |earlier: &dyn Fn(&mut Scene)| {
        let mut scene = Scene::new();
        earlier(&mut scene);
        scene.fails_with("CRASH exited code 1", 16);
        scene.shop().span().unwrap().has_changed_state
    };
    assert!(has_changed(&|scene| scene.fails_with("BROKEN wants_human", 420)));
    assert!(has_changed(&|scene| scene.play(&[(Unproven, 200)])));
    assert!(!has_changed(&|scene| scene.fails_with("CRASH exited code 2", 420)));
}

#[test]
fn earlier_outages_shorten_the_wait_only_for_their_own_cause_unless_there_are_many() {
    let wait_after = |earlier: &[&str]| {
        let mut scene = Scene::new();
        for fault in earlier {
            scene.fails_with(fault, 200);
            scene.works(20);
        }
        (0..).find(|_| {
            scene.fails_with("BROKEN cannot_see", 1);
            scene.log.downtimes()["shop"].is_overdue
        })
    };
    assert_eq!(wait_after(&[]), Some(300));
    assert_eq!(wait_after(&["BROKEN cannot_see"; 2]), Some(90));
    assert_eq!(wait_after(&["CRASH exited"; 2]), Some(300));
    assert_eq!(wait_after(&["CRASH exited"; 6]), Some(20));
}

#[test]
fn a_step_helped_only_if_the_probe_passes_before_the_next_fault() {
    let result = |then: &dyn Fn(&mut Scene)| {
        let mut scene = Scene::new();
        scene.fails_with("CRASH exited code 1", 1);
        scene.log.add_repair(ms(scene.now), "shop", "restart", ActionOutcome::Ok, "1.1", Some(7));
        scene.changes_state(StateName::Settling, StateName::Healthy, StateReason::ProbeNotPassed);
        scene.facts.subjects[0].is_fault_past = true;
        scene.play(&[(Down, 3)]);

        scene.facts.subjects[0].is_fault_past = false;
        then(&mut scene);
        scene.results()[0]
    };
    assert_eq!(result(&|scene| scene.works(1)), RepairResult::Helped);
    assert_eq!(result(&|scene| scene.fails_with("CRASH exited code 1", 1)), RepairResult::DidNotHelp);
    assert_eq!(result(&|scene| scene.fails_with("BROKEN wants_human", 900)), RepairResult::Unknown);
    assert_eq!(result(&|scene| scene.play(&[(STOPPED, 1), (Works, 1)])), RepairResult::Unknown);

    let crashes_again = |scene: &mut Scene| {
        scene.changes_state(StateName::Suspect, StateName::Certified, StateReason::Quorum);
        scene.works(1);
    };
    assert_eq!(result(&crashes_again), RepairResult::DidNotHelp);
}

#[test]
fn a_start_that_the_core_moves_back_replaces_uptime() {
    let mut scene = Scene::new();
    scene.play(&[(Runs, 50), (Down, 1)]);
    scene.set(Down, ms(30));
    scene.pass(9);

    assert_eq!(scene.outages(), [(30, None, 40)]);
    assert_eq!(scene.periods(), [(UptimeState::Up, 0, 30), (UptimeState::Down, 30, 70)]);
}

#[test]
fn paused_time_is_no_uptime_and_a_restart_during_it_shows_no_recovery() {
    let mut scene = Scene::new();
    let set_paused = |scene: &mut Scene, is_paused: bool| {
        scene.facts.subjects[0].is_paused = is_paused;
        scene.facts.subjects[0].is_held = is_paused;
    };
    set_paused(&mut scene, true);
    scene.play(&[(Works, 20)]);
    set_paused(&mut scene, false);
    scene.play(&[(Down, 20)]);
    set_paused(&mut scene, true);
    scene.play(&[(Down, 20), (SubjectHealth::Runs, 30)]);

    let off = UptimeState::Off;
    assert_eq!(scene.periods()[1..3], [(off, 10, 30), (UptimeState::Down, 30, 50)]);
    assert_eq!(scene.shop().state, off);
    assert_eq!(scene.shop().outages[0].end, Some(OutageEnd { at_ms: ms(50), by: OutageEndReason::Pause }));
    assert!(scene.shop().is_in_outage);
}

#[test]
fn a_hold_interrupts_the_outage_a_stop_ends_it_and_neither_is_downtime() {
    let mut scene = Scene::new();
    scene.play(&[(Down, 20)]);
    scene.facts.subjects[0].is_held = true;
    scene.play(&[(Down, 100)]);
    assert_eq!(scene.shop().outages[0].end.unwrap().by, OutageEndReason::Hold);

    // After the release, the core dates the outage from before the hold.
    scene.facts.subjects[0].is_held = false;
    scene.set(Down, ms(10));
    scene.play(&[(Down, 5), (STOPPED, 50), (Unproven, 2), (Works, 3)]);

    assert_eq!(scene.outages(), [(10, Some(135), 25)]);
    assert_eq!(scene.shop().outages[0].end.unwrap().by, OutageEndReason::Stop);
    assert_eq!(scene.periods()[2], (UptimeState::Off, 30, 130));
}

#[test]
fn an_outage_outlasts_a_reboot_whose_time_is_not_counted() {
    let mut scene = Scene::new();
    scene.play(&[(Down, 20)]);
    scene.restart(600);
    scene.play(&[(Unseen, 10), (Down, 30), (Works, 1)]);

    assert_eq!(scene.outages(), [(10, Some(670), 50)]);
    assert_eq!(scene.periods()[1..3], [(UptimeState::Down, 10, 30), (UptimeState::Down, 640, 670)]);
}

#[test]
fn an_outage_goes_on_after_a_shutdown_unless_the_subject_has_recovered() {
    for (case, fault, after_start, outages) in [
        ("the first tick fails", "ENVIRONMENT auth", &[(Runs, 40)][..], 1),
        ("the first tick works", "ENVIRONMENT auth", &[(Runs, 40), (Works, 20)], 2),
        ("a short run", "CRASH exited", &[(Works, 4), (Works, 4)], 1),
        ("a long run", "CRASH exited", &[(Works, 20)], 2),
    ] {
        for is_reboot in [false, true] {
            let mut scene = Scene::new();
            scene.fails_with(fault, 20);
            scene.play(&[(STOPPED, 1)]);
            scene.restart(3600);
            if is_reboot {
                let mut record = scene.log.record().clone();
                record.restart_waits();
                scene.log = resume(record);
            }

            scene.facts.subjects[0].fault = None;
            scene.play(&[(Unseen, 2)]);
            scene.play(after_start);
            scene.fails_with(fault, 20);
            assert_eq!(scene.outages().len(), outages, "{case}, reboot: {is_reboot}");
        }
    }
}

#[test]
fn blindness_a_suspend_and_a_step_of_the_clock_are_not_recorded() {
    let mut scene = Scene::new();
    scene.play(&[(Unseen, 100), (Down, 10), (Works, 11)]);
    scene.now += 3600;
    scene.pass(11);
    scene.now -= 1000;
    scene.pass(5);

    // The outage starts when the core says, as its page does.
    assert_eq!(scene.outages(), [(10, Some(120), 10)]);
    assert_eq!(
        scene.periods()[2..],
        [(UptimeState::Up, 120, 130), (UptimeState::Up, 3731, 3741), (UptimeState::Up, 2742, 2747)]
    );
}

#[test]
fn the_outage_of_a_removed_subject_ends_and_is_forgotten_after_90_days() {
    let mut scene = Scene::new();
    scene.play(&[(Down, 20)]);
    scene.restart(5);
    scene.facts.subjects.remove(0);

    scene.now += 89 * DAY;
    scene.pass(1);
    assert_eq!(scene.shop().outages[0].end, Some(OutageEnd { at_ms: ms(30), by: OutageEndReason::Removal }));

    scene.now += 2 * DAY;
    scene.pass(1);
    assert_eq!(scene.log.record().subjects.keys().collect::<Vec<_>>(), ["other"]);
}

#[test]
fn an_outage_keeps_its_first_cause_and_each_repair_with_its_result() {
    let mut scene = Scene::new();
    scene.facts.subjects[0].fault = Fault::parse("HANG ping_silent");
    scene.play(&[(Down, 5)]);
    scene.facts.subjects[0].fault = Fault::parse("CRASH exited code 1");
    for outcome in [ActionOutcome::Failed, ActionOutcome::Aborted, ActionOutcome::Ok, ActionOutcome::Ok] {
        scene.log.add_repair(ms(scene.now), "shop", "restart", outcome, "1.1", Some(7));
        scene.play(&[(Down, 5)]);
    }
    assert_eq!(scene.results(), [RepairResult::Failed, RepairResult::DidNotHelp, RepairResult::Unknown]);

    scene.changes_state(StateName::Settling, StateName::Suspect, StateReason::NotHelped);
    scene.play(&[(Recovering, 5)]);
    scene.log.add_repair(ms(scene.now), "shop", "runbook unlock", ActionOutcome::Ok, "1.2", None);
    scene.log.judge_runbook("shop", "runbook unlock", RepairResult::Helped);
    scene.changes_state(StateName::Settling, StateName::Suspect, StateReason::NotHelped);
    assert_eq!(scene.results()[2..], [RepairResult::DidNotHelp, RepairResult::Helped]);

    let outage = &scene.shop().outages[0];
    assert_eq!(outage.cause, Some(RecordedCause { class: "HANG".into(), reason: "ping_silent".into() }));
    assert_eq!((outage.repair_count, scene.shop().repairs_during(outage).count()), (4, 4));
}

#[test]
fn the_metrics_count_each_judged_repair_once() {
    let mut scene = Scene::new();
    for outcome in [ActionOutcome::Failed, ActionOutcome::WouldAct, ActionOutcome::Ok, ActionOutcome::Ok] {
        scene.log.add_repair(ms(10), "shop", "restart", outcome, "1.1", Some(7));
    }
    assert_eq!(scene.take_counts(), OutageCounts { did_not_help: 1, ..OutageCounts::default() });

    for reason in [StateReason::NotHelped, StateReason::Recovered] {
        scene.changes_state(StateName::Settling, StateName::Healthy, reason);
    }
    scene.log.add_repair(ms(10), "shop", "runbook unlock", ActionOutcome::Ok, "1.2", None);
    scene.log.judge_runbook("shop", "runbook unlock", RepairResult::Helped);
    scene.log.judge_runbook("shop", "runbook unlock", RepairResult::DidNotHelp);
    assert_eq!(scene.take_counts(), OutageCounts { helped: 1, did_not_help: 1, down_ms: 0 });
    assert_eq!(scene.take_counts(), OutageCounts::default());
}

#[test]
fn the_metrics_count_the_downtime_that_this_warden_has_recorded() {
    let mut scene = Scene::new();
    scene.play(&[(Unproven, 5), (Down, 21)]);
    assert_eq!(scene.take_counts().down_ms, 25_000);

    scene.play(&[(Works, 10), (STOPPED, 50), (Down, 4)]);
    scene.restart(600);
    assert_eq!(scene.take_counts().down_ms, 0);

    scene.play(&[(Down, 30), (Works, 1)]);
    assert_eq!(scene.take_counts().down_ms, 30_000);
}

#[test]
fn the_outages_that_one_page_covers_are_one_incident() {
    let mut scene = Scene::new();
    scene.play(&[(Down, 10), (Works, 980), (Down, 60), (Works, 40), (Down, 60)]);
    scene.log.add_page("shop");
    scene.play(&[(Down, 10), (Works, 30), (Down, 20)]);
    scene.log.mark_page_shared("shop", ms(1000));
    scene.play(&[(Works, 780), (Down, 5), (Works, 1)]);
    scene.restart(1);

    let incidents = |from| {
        let row = |it: &RecordedOutage| (seconds(it.start_ms), it.down_ms / 1000, it.count(), it.paged);
        Vec::from_iter(scene.shop().incidents_since(ms(from), ms(scene.now)).iter().map(row))
    };
    assert_eq!(incidents(0), [(10, 10, 1, false), (1000, 150, 3, true), (2000, 5, 1, false)]);
    assert_eq!(incidents(1210), incidents(0)[1..], "a range that begins within an incident has all of it");
    assert_eq!(scene.outages().len(), 5);
}

#[test]
fn the_time_of_the_present_boot_follows_a_step_of_the_clock() {
    let mut scene = Scene::new();
    let boots = ["old", "new"].map(|id| Boot { id: id.into(), at_ms: ms(0), ..Boot::default() }).into();
    scene.log = resume(OutageRecord { boot_id: Some("new".into()), boots, ..scene.log.record().clone() });

    scene.log.observe(ClockReading { unix_ms: ms(3610), ..at(10) }, &scene.facts);
    assert_eq!(Vec::from_iter(scene.log.record().boots.iter().map(|boot| seconds(boot.at_ms))), [0, 3600]);
}

/// On a busy host, systemd shows the unit as failed before it restarts it.
#[test]
fn an_agent_that_exits_to_load_new_settings_has_no_outage() {
    for (is_agent, status, outages) in [(true, AGENT_RELOAD_STATUS, 0), (true, 1, 1), (false, AGENT_RELOAD_STATUS, 1)] {
        let mut warden = warden();
        let subjects = warden.facts().subjects;
        let name = &subjects.iter().find(|it| matches!(it.kind, SubjectKind::Agent(_)) == is_agent).unwrap().name;

        let idle = UnitState::never_started(Incarnation::default());
        let state = Some(UnitState { activity: Activity::Failed, last_exit: LastExit::Code(status), ..idle });
        warden.step(Timestamp::ZERO, START_MS, WardenInput::UnitChanged { subject: name.clone(), state });

        let mut log = resume(OutageRecord::default());
        log.observe(at(0), &warden.facts());
        assert_eq!(log.record().subjects[name.as_str()].outages.len(), outages, "{name} exits with {status}");
    }
}

#[test]
fn every_kind_of_failing_probe_has_the_cause_probe_failed() {
    for fault in ["BROKEN probe_failed", "BROKEN wants_human", "BROKEN cannot_see"] {
        let mut scene = Scene::new();
        scene.facts.subjects[0].kind = SubjectKind::Unit;
        scene.fails_with(fault, 1);
        assert_eq!(scene.shop().outages[0].cause.as_ref().unwrap().reason, "probe_failed", "{fault}");
    }
}

#[test]
fn a_quiet_node_stores_the_record_once_an_hour() {
    let mut scene = Scene::new();
    scene.writes.clear();
    scene.pass(2 * DAY);

    assert_eq!(scene.writes.iter().filter(|write| **write == WriteDestination::PublishAndStore).count(), 48);
    assert_eq!(scene.writes.len(), 2 * 24 * 60, "the copy is renewed each minute");
}

#[test]
fn a_flapping_subject_keeps_its_total_and_its_newest_outages_and_costs_others_nothing() {
    let mut scene = Scene::new();
    scene.facts.subjects[1].health = Down;
    scene.pass(10);
    scene.facts.subjects[1].health = Works;
    for _ in 0..1000 {
        scene.play(&[(Down, 9), (Works, 3)]);
    }

    let outages = scene.outages();
    assert_eq!((outages.len(), scene.shop().spans.len()), (MAX_OUTAGES, MAX_SPANS));
    assert_eq!(outages[0].0, 20);
    assert!(outages[MAX_OUTAGES / 2..].iter().all(|(_, _, down)| *down == 9));
    assert_eq!(scene.shop().outages.iter().map(|outage| 1 + outage.merged).sum::<u32>(), 1000);

    let down = scene.periods().into_iter().filter(|(state, ..)| *state == UptimeState::Down);
    assert_eq!(down.map(|(_, start, end)| end - start).sum::<u64>(), 9000);
    assert_eq!(outages.iter().map(|(_, _, down)| down).sum::<u64>(), 9000);
    assert_eq!(scene.log.record().subjects["other"].outages[0].down_ms, 10_000);
}

#[test]
fn the_largest_record_fits_its_size_limit() {
    let long = 90 * DAY * 1000;
    let outage = RecordedOutage {
        start_ms: START_MS,
        end: Some(OutageEnd { at_ms: START_MS, by: OutageEndReason::Recovery }),
        down_ms: long,
        cause: Some(RecordedCause { class: "ENVIRONMENT".into(), reason: "certificate_ends".into() }),
        repair_count: u32::MAX,
        paged: false,
        merged: u32::MAX,
        shares_page: true,
        fault: Fault::parse(&format!("ENVIRONMENT certificate_ends cause {}", "f".repeat(64))),
        has_changed_state: true,
        is_only_noticed: true,
        has_several_causes: true,
    };
    let span = UptimeSpan { start_ms: START_MS, end_ms: START_MS, up_ms: long, down_ms: long, off_ms: long };
    let repair = RecordedRepair {
        at_ms: START_MS,
        action: "r".repeat(72),
        result: RepairResult::DidNotHelp,
        step: Some(StepId { episode: "9".repeat(21), seq: u64::MAX }),
        is_pending: true,
    };
    let subject = SubjectHistory {
        spans: vec![span; MAX_SPANS + 1],
        outages: vec![outage; MAX_OUTAGES + 1],
        repairs: vec![repair; MAX_REPAIRS + 1],
        ..SubjectHistory::default()
    };

    let subjects = (0..2 * MAX_SUBJECTS).map(|number| (format!("{number:070}"), subject.clone())).collect();
    let mut record = OutageRecord { subjects, ..OutageRecord::default() };
    let boot = Boot { id: "f".repeat(32), at_ms: START_MS, last_seen_ms: Some(START_MS), ..Boot::default() };
    record.boots = vec![boot; 2 * MAX_BOOTS];
    retention::trim_record(&mut record);

    assert_eq!(record.boots.len(), MAX_BOOTS);
    assert_eq!(record.subjects.len(), MAX_SUBJECTS);
    assert!(serde_json::to_vec(&record).unwrap().len() as u64 <= MAX_BYTES);
}

/// A constructed file of format version 1.
#[test]
fn version_1_of_the_file_is_read() {
    let text = r#"{"version":1,"alive_ms":9,"subjects":{"shop":{
        "spans":[{"start_ms":1,"end_ms":5,"up_ms":1,"down_ms":2,"off_ms":1}],"state":"down","since_ms":5,
        "outages":[{"start_ms":1,"end":{"at_ms":3,"by":"hold"},"down_ms":2,"cause":{"class":"CRASH","reason":"exited"},
        "repair_count":1,"paged":true,"merged":0}],"is_in_outage":false,
        "repairs":[{"at_ms":2,"action":"restart","result":"did_not_help"}]}}}"#;
    let record: OutageRecord = serde_json::from_str(text).unwrap();

    assert_eq!(serde_json::to_string(&record).unwrap(), text.split_whitespace().collect::<String>());
}

#[test]
fn an_exit_continues_a_series_only_if_the_earlier_one_needed_at_most_one_repair() {
    for (repairs, is_series) in [(1, true), (4, false)] {
        let mut scene = Scene::new();
        scene.fails_with("CRASH exited code 1", 30);
        for _ in 0..repairs {
            scene.log.add_repair(ms(scene.now), "shop", "restart", ActionOutcome::Ok, "1.1", None);
        }
        scene.works(60);
        scene.fails_with("CRASH exited code 1", 30);

        assert_eq!(scene.shop().span().unwrap().earlier_spells.is_some(), is_series, "{repairs}");
    }
}
