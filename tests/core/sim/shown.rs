//! Checks rule L5: every subject is working, or is stopped or held by the operator, or is paged within 5 minutes.
//! A job counts as working while it runs, because the backend then shows its unit as active. A warning about a job, or a
//! note about a stop, must not stand in for a page.
//!
//! The real warden gets random unit states, contexts and verdicts, agents that fall silent, and restarts. Each field is drawn by
//! itself, so most combinations are ones that no rule names, and some that no real node produces. The judge knows only
//! what was drawn and what was paged.

use crate::list::{Moment, ProblemList};
use crate::number;
use std::time::Duration;
use testkit::protocol::pager::Sent;
use testkit::protocol::runbook_node::{Move, Node, Setup};
use testkit::rng::Rng;
use zeta_bft_causes::Cause;
use zeta_bft_core::fixture::said;
use zeta_bft_core::protocol::evidence::{
    Activity, Attestation, DownCause, DownUnit, Enablement, FaultClass, JobTrouble, LastExit, Reason, RunLimit,
    StopStage, UnitContext, UnitNote, UnitState, Verdict,
};
use zeta_bft_core::protocol::policy::{Mode, RepairRules};
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_core::protocol::roster::fixture::subject;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::types::{InvocationId, SubjectName};
use zeta_bft_core::protocol::warden::{ReplyTo, WardenInput};

const SEEDS: u64 = 40;
const SECONDS: u64 = 2400;
/// The rule's 5 minutes, and the time in which verdicts expire and returning agents report.
const LIMIT: u64 = 315;
/// How long agents get to report after a restart of the warden, or once the page about their absence has been sent.
const CATCH_UP: u64 = 62;
/// A restart of the warden may lose a wait that is shorter than this.
const UNSAVED: u64 = 22;
const SUBJECTS: [&str; 2] = ["tunnel", "otto"];

/// What one agent says of the subject.
type Word = (Verdict, Option<FaultClass>, Reason);
const UP: Word = (Verdict::Up, None, Reason::TickOk);

struct Run {
    node: Node,
    list: ProblemList,
    rng: Rng,
    name: SubjectName,
    words: [Word; 3],
    is_silent: [bool; 3],
    is_held: bool,
    /// The seconds since the subject last worked or was left to the operator.
    unproven: u64,
    /// The seconds for which too few agents have reported.
    blind: u64,
    /// The seconds since the warden started, or the page about missing voters was last due.
    since_covered: u64,
    since_restart: u64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut setup = Setup::new(ChosenBy::Check, &[]);
        setup.policy.mode = *rng.pick(&[Mode::Act, Mode::Observe]);
        setup.policy.subjects.values_mut().for_each(|subject| subject.rules = RepairRules::default());

        let name = subject(SUBJECTS[rng.index(SUBJECTS.len())]);
        let (is_silent, is_held, unproven, blind) = Default::default();
        let node = Node::new(setup);
        Self {
            node,
            list: ProblemList::default(),
            rng,
            name,
            words: [UP; 3],
            is_silent,
            is_held,
            unproven,
            blind,
            since_covered: CATCH_UP,
            since_restart: 0,
        }
    }

    fn unit(&self) -> UnitState {
        self.node.units[&self.name]
    }

    fn change_something(&mut self) {
        match self.rng.below(20) {
            0 => self.heal(),
            1 => self.toggle_hold(),
            2 => self.restart_warden(),
            3..=4 => self.is_silent = [(); 3].map(|()| self.rng.chance(40)),
            5..=11 => self.change_unit(),
            12..=14 => self.words[self.rng.index(3)] = self.any_word(),
            _ => self.words = [self.any_word(); 3],
        }
    }

    fn heal(&mut self) {
        let now = Some(self.node.now);
        let idle = UnitState::never_started(self.unit().incarnation);
        let running = UnitState { activity: Activity::Active, main_pid: Some(7), active_since: now, ..idle };
        self.set_unit(running, UnitContext::default());
        self.words = [UP; 3];
        self.is_silent = [false; 3];
    }

    fn restart_warden(&mut self) {
        self.node.play(&[Move::KillWarden]);
        self.since_covered = 0;
        self.since_restart = 0;
        for waited in [&mut self.unproven, &mut self.blind] {
            *waited = if *waited < UNSAVED { 0 } else { *waited };
        }
    }

    fn toggle_hold(&mut self) {
        self.is_held ^= true;
        let subject = Some(self.name.clone());
        let order = if self.is_held {
            OperatorOrder::Hold { subject, until: None }
        } else {
            OperatorOrder::Release { subject }
        };
        self.node.step(WardenInput::Ordered { uid: 0, order, reason: "test".into(), reply: ReplyTo(0) });
    }

    fn any_word(&mut self) -> Word {
        let reason = *self.rng.pick(Reason::ALL);
        match self.rng.below(4) {
            0 => (Verdict::Up, None, reason),
            1 => (Verdict::Down, Some(*self.rng.pick(&FaultClass::ALL[..4])), reason),
            _ => (Verdict::Unknown, Some(*self.rng.pick(&[FaultClass::Unknown, FaultClass::Operator])), reason),
        }
    }

    fn change_unit(&mut self) {
        use Activity::{Activating, Active, AutoRestart, Deactivating, Failed, Inactive};
        let now = self.node.now;
        let mut incarnation = self.unit().incarnation;
        let restarts = self.unit().restarts;
        let rng = &mut self.rng;
        if rng.chance(50) {
            incarnation.invocation = InvocationId(rng.bytes());
        }

        let wait = rng.ms(100, 600_000);
        let activity =
            *rng.pick(&[Active, Activating, AutoRestart { due: now + wait, wait }, Deactivating, Inactive, Failed]);
        let exits = [LastExit::None, LastExit::Code(0), LastExit::Code(1), LastExit::Signal(15), LastExit::Dependency];
        let others = [Enablement::NotFound, Enablement::NotFound, Enablement::Disabled, Enablement::Masked];
        let unit = UnitState {
            incarnation,
            activity,
            main_pid: rng.chance(50).then_some(7),
            last_exit: *rng.pick(&exits),
            enablement: if rng.chance(85) { Enablement::Enabled } else { *rng.pick(&others) },
            job_pending: rng.chance(25),
            stop_requested: rng.chance(4),
            frozen: rng.chance(2),
            active_since: (activity == Active).then_some(now),
            began_at: rng.chance(50).then_some(now),
            restarts: restarts + u32::from(rng.chance(20)),
        };

        let db = || "db.service".to_owned();
        let causes = [
            DownCause::CleanExit,
            DownCause::PreventsRestart,
            DownCause::FailureOf(db()),
            DownCause::StoppedWith(db()),
        ];
        let cause = rng.pick(&causes).clone();
        let context = UnitContext {
            cause: rng.chance(40).then_some(cause),
            is_job: rng.chance(15),
            would_start: Vec::from_iter(rng.chance(15).then(|| DownUnit {
                unit: db(),
                subject: None,
                is_stopped: true,
            })),
            would_stop: Vec::from_iter(rng.chance(5).then(db)),
            ..UnitContext::default()
        };

        let job_trouble = context.is_job.then_some(JobTrouble::LongRun(RunLimit::Start));
        let note =
            (activity == Deactivating).then_some(UnitNote::SlowStop { stage: StopStage::Signalled, until: None });
        self.set_unit(unit, UnitContext { job_trouble, note, ..context });
    }

    fn set_unit(&mut self, unit: UnitState, context: UnitContext) {
        self.node.units.insert(self.name.clone(), unit);
        self.node.step(WardenInput::UnitContextRead { subject: self.name.clone(), context });
        self.node.step(WardenInput::UnitChanged { subject: self.name.clone(), state: Some(unit) });
    }

    fn pass_a_second(&mut self) {
        self.node.now = self.node.now + Duration::from_secs(1);
        for agent in 0..3 {
            let attest = |(name, unit): (&SubjectName, &UnitState)| {
                let (verdict, class, reason) = if *name == self.name { self.words[agent] } else { UP };
                let evidence = class.unwrap_or(FaultClass::Unknown).evidence();
                let plain = said(name.as_str(), verdict, class);
                Attestation { incarnation: unit.incarnation, observed_at: self.node.now, reason, evidence, ..plain }
            };
            let attestations = self.node.units.iter().map(attest).collect();
            if !self.is_silent[agent] {
                self.node.send_heartbeat(agent, attestations);
            }
        }
        self.node.step(WardenInput::Timer);
        self.node.play(&[Move::Sync]);
        let roster = self.node.roster.clone();
        let setup = self.node.setup.clone();
        let unix_ms = self.node.unix_ms();
        self.node.poll_pager_with(|warden, facts, log, open| {
            self.list.build(
                Moment { warden, facts, roster: &roster, policy: &setup.policy, boot: 0, unix_ms },
                log,
                open,
            )
        });
        assert_eq!(self.list.violation, None);
    }

    /// Returns whether a page was due in this second. An error if none was open.
    fn judge(&mut self) -> Result<bool, String> {
        let unit = self.unit();
        let heard = || self.words.iter().zip(self.is_silent).filter(|(_, is_silent)| !is_silent);
        let is_up = heard().filter(|((verdict, ..), _)| *verdict == Verdict::Up).count() >= 2;
        let exists = unit.enablement != Enablement::NotFound;
        let works = is_up && exists && unit.activity == Activity::Active;
        let is_intended =
            self.is_held || (exists && (unit.stop_requested || unit.frozen || unit.enablement != Enablement::Enabled));

        self.unproven = if works || is_intended { 0 } else { self.unproven + 1 };
        self.blind = if heard().count() < 2 { self.blind + 1 } else { 0 };
        self.since_restart += 1;
        if self.blind > LIMIT && self.since_restart > CATCH_UP && !self.node.pager.is_open_for_node(Cause::NoQuorum) {
            return Err(format!("too few agents have reported for {} s, with no page", self.blind));
        }
        self.since_covered = if self.blind >= 300 { 0 } else { self.since_covered + 1 };

        let is_due = self.unproven > LIMIT && self.since_covered > CATCH_UP;
        if is_due && self.node.pager.open(&self.name).next().is_none() {
            return Err(format!(
                "{} is unproven for {} s with no page: {unit:?}, {:?}",
                self.name, self.unproven, self.words
            ));
        }
        Ok(is_due)
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn every_subject_works_or_is_left_to_the_operator_or_is_paged() {
    let seeds = number("ZETA_BFT_SEED").map_or(0..SEEDS, |seed| seed..seed + 1);
    let mut due = 0;
    let mut failures = Vec::new();

    for seed in seeds.clone() {
        let mut run = Run::new(seed);
        // Some runs rest in each state for many minutes, and others keep changing.
        let mean_rest = *run.rng.pick(&[3, 30, 150, 400]);
        for second in 0..SECONDS {
            if run.rng.below(mean_rest) == 0 {
                run.change_something();
            }
            run.pass_a_second();
            match run.judge() {
                Ok(is_due) => due += u64::from(is_due),
                Err(why) => {
                    failures.push(format!("ZETA_BFT_SEED={seed}: L5 at {second} s: {why}"));
                    break;
                }
            }
        }
    }

    println!("seeds {seeds:?}: a page was due in {due} simulated seconds");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(due > 0 || seeds.count() == 1, "no run needed a page");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_subject_that_works_between_stops_holds_and_short_silences_is_never_paged() {
    for seed in 0..4 {
        let mut run = Run::new(seed);
        for _ in 0..6 {
            let stopped = UnitState { activity: Activity::Inactive, stop_requested: true, ..run.unit() };
            let seconds = match run.rng.below(3) {
                0 => {
                    run.is_silent = [true, true, run.rng.chance(50)];
                    280
                }
                choice => {
                    if choice == 1 {
                        run.toggle_hold();
                    }
                    run.set_unit(UnitState { stop_requested: !run.is_held, ..stopped }, UnitContext::default());
                    run.words = [(Verdict::Unknown, Some(FaultClass::Operator), Reason::Stopped); 3];
                    400
                }
            };
            (0..seconds).for_each(|_| run.pass_a_second());

            run.heal();
            if run.is_held {
                run.toggle_hold();
            }
            (0..30).for_each(|_| run.pass_a_second());
            let is_own = |sent: &&Sent| sent.page.topic.subject.is_some();
            assert_eq!(run.node.pages.iter().find(is_own).map(|sent| &sent.page), None, "seed {seed}");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn an_enabled_unit_that_stays_stopped_gets_a_warning_after_an_hour_although_the_warden_restarts() {
    for is_own_stop in [true, false] {
        let mut run = Run::new(0);
        let stopped = UnitState { activity: Activity::Inactive, stop_requested: true, ..run.unit() };
        let context = UnitContext { is_own_stop, ..UnitContext::default() };
        run.words = [(Verdict::Unknown, Some(FaultClass::Operator), Reason::Stopped); 3];

        let mut paged_at = Vec::new();
        for second in 0..3700 {
            if second % 1000 == 0 {
                run.restart_warden();
                run.set_unit(stopped, context.clone());
            }
            run.pass_a_second();
            paged_at.extend(run.node.pages.drain(..).map(|sent| (second / 10 * 10, sent.cause)));
        }
        assert_eq!(paged_at, Vec::from_iter(is_own_stop.then_some((3600, Cause::StillStopped))));
        assert!(run.node.history.steps.is_empty(), "it is never started");

        run.toggle_hold();
        (0..12).for_each(|_| run.pass_a_second());
        assert!(run.node.pager.open(&run.name).next().is_none());
    }
}
