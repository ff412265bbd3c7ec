//! Checks rule L6: each outage is its own incident.
//!
//! The real warden guards a k3s that suffers random sequences of faults, with little or no time between them. Two agents
//! report what happens, and the third reports other faults. The warden is killed during and between outages. The
//! [`judge`] knows only the faults, the steps and the pages.

mod judge;

use crate::number;
use judge::Judge;
use testkit::protocol::runbook_node::{Move, Node, Setup};
use testkit::rng::Rng;
use zeta_bft_core::fixture::said;
use zeta_bft_core::protocol::evidence::{Activity, Attestation, FaultClass, LastExit, Reason, UnitState, Verdict};
use zeta_bft_core::protocol::policy::{Action, Consent, Policy, RungPolicy, SubjectKind};
use zeta_bft_core::protocol::roster::fixture::subject;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::types::{Digest, SubjectName};

const SEEDS: u64 = 30;
const OUTAGES: u64 = 8;
const LIAR: usize = 2;
const COPY: u32 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fault {
    name: &'static str,
    class: FaultClass,
    reason: Reason,
}

const fn fault(name: &'static str, class: FaultClass, reason: Reason) -> Fault {
    Fault { name, class, reason }
}

const DAMAGE: Fault = fault("damaged datastore", FaultClass::Crash, Reason::Datastore);
const UNEXPLAINED: Fault = fault("not ready for long", FaultClass::Broken, Reason::CannotSee);
const FAULTS: [Fault; 11] = [
    DAMAGE,
    UNEXPLAINED,
    fault("hang", FaultClass::Broken, Reason::ProbeFailed),
    fault("link lost", FaultClass::Broken, Reason::ProbeFailed),
    fault("panic", FaultClass::Crash, Reason::Exited),
    fault("lease lost", FaultClass::Crash, Reason::Exited),
    fault("typo", FaultClass::Environment, Reason::Setup),
    fault("no cgroup", FaultClass::Environment, Reason::Setup),
    fault("port taken", FaultClass::Environment, Reason::ProbeFailed),
    fault("empty key", FaultClass::Unknown, Reason::WantsHuman),
    fault("foreign listener", FaultClass::Unknown, Reason::WantsHuman),
];

struct Run {
    node: Node,
    rng: Rng,
    name: SubjectName,
    judge: Judge,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut setup = Setup::new(ChosenBy::Check, &[]).quick();
        let name = subject("tunnel");
        let has_default_budget = seed.is_multiple_of(3);

        let k3s = setup.policy.subjects.get_mut(&name).expect("the node has this subject");
        let actions = [Action::CopyAside { path: "/db".into() }, Action::Restart, Action::Page];
        k3s.kind = SubjectKind::K3s;
        k3s.ladder = actions.map(|action| RungPolicy { action, consent: Consent::Quorum }).into();
        k3s.budget = if has_default_budget { Policy::K3S_BUDGET } else { Policy::DRILL_BUDGET };

        let judge = Judge::new(k3s.budget.capacity);
        Self { node: Node::new(setup), rng: Rng::new(seed), name, judge }
    }

    fn outage(&mut self) -> Result<(), String> {
        for _ in 0..*self.rng.pick(&[1, 1, 2, 3, 12]) {
            let fault = *self.rng.pick(&FAULTS);
            let seconds = *self.rng.pick(&[20, 40, 200]);
            if self.suffer(fault, seconds)? {
                break;
            }
        }

        self.start_if_down();
        if self.rng.chance(15) {
            self.node.play(&[Move::KillWarden]);
        }
        for _ in 0..*self.rng.pick(&[15, 30, 200]) {
            self.pass_a_second(None)?;
        }
        self.judge.end_outage();
        Ok(())
    }

    /// Returns whether a restart has ended the fault.
    fn suffer(&mut self, fault: Fault, seconds: u64) -> Result<bool, String> {
        self.start_if_down();
        self.judge.begin_fault(fault);

        let mut resolutions = self.node.pager.resolutions;
        for second in 0..seconds {
            let unit = self.node.units[&self.name];
            if fault.class == FaultClass::Crash && unit.is_running() {
                let last_exit = LastExit::Code(1);
                self.node.set_unit(UnitState { activity: Activity::Failed, main_pid: None, last_exit, ..unit });
            }

            if second == 100 && self.rng.chance(30) {
                self.node.play(&[Move::KillWarden]);
            }

            match self.pass_a_second(Some(fault))? {
                Some(COPY) => _ = self.node.play(&[Move::Stop]),
                Some(_) if self.rng.chance(60) => return Ok(true),
                _ => {}
            }
            if self.node.pager.resolutions > resolutions && second > 0 {
                return Err(format!("a page is resolved during `{}`", fault.name));
            }
            resolutions = self.node.pager.resolutions;
        }
        self.judge.end_fault().map(|()| false)
    }

    fn start_if_down(&mut self) {
        if !self.node.units[&self.name].is_running() {
            self.node.play(&[Move::Restart]);
        }
    }

    /// Returns the step that ran in this second, if any.
    fn pass_a_second(&mut self, fault: Option<Fault>) -> Result<Option<u32>, String> {
        self.node.now = self.node.now + std::time::Duration::from_secs(1);
        self.judge.now += 1;

        let lie = *self.rng.pick(&FAULTS);
        for agent in 0..3 {
            self.report(agent, if agent == LIAR && fault.is_some() { Some(lie) } else { fault });
        }
        self.node.play(&[Move::Sync, Move::Execute, Move::Sync]);
        self.node.poll_pager();

        for page in std::mem::take(&mut self.node.pages) {
            self.judge.paged(page.cause)?;
        }
        let step = self.node.history.steps.pop();
        step.map_or(Ok(()), |step| self.judge.ran(step))?;
        self.node.history.violation.map_or(Ok(step), |rule| Err(rule.to_owned()))
    }

    fn report(&mut self, agent: usize, fault: Option<Fault>) {
        let now = self.node.now;
        let up = |(name, unit): (&SubjectName, &UnitState)| Attestation {
            incarnation: unit.incarnation,
            observed_at: now,
            reason: Reason::TickOk,
            ..said(name.as_str(), Verdict::Up, None)
        };
        let mut verdicts: Vec<_> = self.node.units.iter().map(up).collect();
        let own = verdicts.iter_mut().find(|verdict| verdict.subject == self.name).expect("it has a unit");

        if let Some(Fault { name, class, reason }) = fault {
            own.verdict = if class == FaultClass::Unknown { Verdict::Unknown } else { Verdict::Down };
            own.class = Some(class);
            own.evidence = class.evidence();
            own.reason = reason;
            own.observation = Digest::sha256(name.as_bytes());
        }

        let own = own.clone();
        self.node.send_heartbeat(agent, verdicts);
        if own.repairable_fault().is_some() {
            self.node.vote(agent, own);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn each_outage_gets_its_own_steps_and_pages_within_the_limits() {
    let seeds = number("ZETA_BFT_SEED").map_or(0..SEEDS, |seed| seed..seed + 1);
    let mut failures = Vec::new();
    let mut checked = std::collections::BTreeSet::new();

    for seed in seeds.clone() {
        let mut run = Run::new(seed);
        if let Err(why) = (0..OUTAGES).try_for_each(|_| run.outage()) {
            failures.push(format!("ZETA_BFT_SEED={seed}: L6 at {} s: {why}, after {}", run.judge.now, run.judge.story));
        }
        checked.extend(run.judge.checked);
    }

    println!("seeds {seeds:?}: checked {checked:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(checked.len() == judge::RULES || seeds.count() == 1, "some rule never applied: {checked:?}");
}
