//! A virtual node for runbooks, which the simulator and the model checker share.
//!
//! The warden and the journal's recovery are real. The agents are scripted, and one of them can lie. The runbooks
//! repair a unit named `tunnel`; a second unit, `web`, shows whether a step made things worse.

mod agents;
mod rules;
mod script;

use crate::protocol::pager::{Pager, Sent};
use crate::protocol::signatures::Scheme;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_alerter::{NodeFacts, Topic};
use zeta_bft_core::protocol::evidence::{Activity, FaultClass, LastExit, UnitState};
use zeta_bft_core::protocol::policy::{Action, Consent, Policy, RungPolicy, SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::record::{OperatorOrder, chain_hash};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::roster::fixture::{PERSONAS, key, persona, roster, subject};
use zeta_bft_core::protocol::runbook::{ChosenBy, Runbook, entry::RunbookOrder};
use zeta_bft_core::protocol::statement::{Codec, EpisodeStatement, JournalHead};
use zeta_bft_core::protocol::types::{BootId, Digest, Incarnation, InvocationId, SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_core::protocol::warden::gate::FleetOptions;
use zeta_bft_core::protocol::warden::{
    ActionError, Attempt, ReplyTo, Warden, WardenAnswer, WardenConfig, WardenEffect, WardenInput, WardenOptions,
};
use zeta_bft_journal::{StoredRecord, recover};
use zeta_bft_outages::ClockReading;
use zeta_bft_outages::OutageLog;
use zeta_bft_policy::steps::{RunbookStep, StepId};

const CODEC: Scheme = Scheme::Symbolic([3; 32]);
pub const VERIFY: Duration = Duration::from_secs(4);

/// What running a runbook does to the simulated node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Fixes,
    /// Fixes one of two faults: `tunnel` works while two such steps are in place.
    Half,
    Nothing,
    /// The command exits with an error.
    Fails,
    /// Fixes `tunnel` and breaks `web`.
    Harms,
    /// The step does not help, and its undo fails.
    Sticks,
    /// The runbook's precondition is never true.
    Inapplicable,
}

#[derive(Clone, Debug)]
pub struct Setup {
    pub policy: Policy,
    pub runbooks: Vec<(Runbook, Effect)>,
    /// The fault that [`Move::Break`] causes: CRASH or ENVIRONMENT. With `None`, that move makes the runbooks'
    /// preconditions true but causes no fault.
    pub fault: Option<FaultClass>,
    /// The runbook that each persona's model chooses; `None` if the model never answers.
    pub answers: [Option<&'static str>; 3],
    pub in_fleet: bool,
    /// Whether each second runs the alerter.
    pub has_pager: bool,
}

impl Setup {
    /// Creates one runbook per entry of `effects`, named `r0`, `r1` and so on. All repair the subject `tunnel`, which
    /// has the default ladder and budget.
    pub fn new(chosen_by: ChosenBy, effects: &[Effect]) -> Self {
        let mut policy = zeta_bft_core::fixture::policy();
        for (name, _) in PERSONAS {
            let wrapper = policy.subjects[&subject(name)].clone();
            let agent = SubjectPolicy { kind: SubjectKind::Agent(persona(name)), ..wrapper };
            policy.subjects.insert(SubjectName::agent(&persona(name)), agent);
        }

        let ladder = [Action::Restart, Action::ResetFailed, Action::ResetFailed, Action::ResetFailed, Action::Page];
        let ladder = ladder.map(|action| RungPolicy { action, consent: Consent::Quorum }).into();
        let unit = SubjectPolicy {
            kind: SubjectKind::Unit,
            vendor: None,
            ladder,
            ..policy.subjects[&subject("otto")].clone()
        };
        policy.subjects.extend([(subject("tunnel"), unit.clone()), (subject("web"), unit)]);

        let runbook = |index| Runbook {
            name: format!("r{index}"),
            subject: subject("tunnel"),
            description: "A test runbook.".into(),
            undo: vec!["/bin/undo".into()],
            limit: Duration::from_secs(5),
            verify: VERIFY,
            chosen_by,
            preventive: false,
        };
        let runbooks = (0..).map(runbook).zip(effects.iter().copied()).collect();

        zeta_bft_core::fixture::lift_caps(&mut policy);
        Self {
            policy,
            runbooks,
            fault: Some(FaultClass::Environment),
            answers: [Some("r0"); 3],
            in_fleet: false,
            has_pager: true,
        }
    }

    /// Shortens the cool-downs, and the warden's wait to learn whether a repair helped.
    pub fn quick(mut self) -> Self {
        self.policy.timing.cool_down_max = Duration::from_secs(1);
        self.policy.timing.unconfirmed_max = Duration::from_secs(20);
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// A second passes and the agents report, but the journal is not synced and the executor runs nothing.
    Second,
    /// This many seconds pass, with a working disk and executor.
    Run(u32),
    Sync,
    /// Only the next record reaches the disk.
    SyncOne,
    Execute,
    /// The executor refuses the pending request.
    Refuse,
    /// The executor runs the pending request, but its result is lost.
    Lose,
    /// The warden restarts. Its unsynced records reach the disk, and the executor still runs a pending request.
    KillWarden,
    /// The node reboots, and loses unsynced records and pending requests.
    PowerCut,
    Break,
    Heal,
    /// The operator restarts the unit.
    Restart,
    Stop,
    Hold,
    Release,
    /// Toggles whether the third agent lies. A lying agent reports the opposite of each subject's real health, and
    /// claims that every precondition holds.
    Lie,
    /// Toggles whether the two correct agents send any reports.
    Silence,
    OrderRun(usize),
    OrderUndo(usize),
}

/// The node's real condition, which the agents may misreport.
#[derive(Clone, Debug, Default, Hash)]
pub struct Truth {
    pub is_broken: bool,
    /// The indexes of the runbooks whose step has run and is not undone.
    pub in_place: Vec<usize>,
    pub is_web_broken: bool,
    /// Whether the fault is an empty key, to which no runbook applies.
    pub has_empty_key: bool,
    is_held: bool,
    is_stopped: bool,
    lies: bool,
    is_silent: bool,
    boots: u8,
    starts: u8,
}

pub struct Core(pub Warden<Scheme>);

impl Clone for Core {
    fn clone(&self) -> Self {
        Self(self.0.fork())
    }
}

#[derive(Clone)]
pub struct Node {
    pub setup: Arc<Setup>,
    pub warden: Core,
    /// [`Warden::step`], unless a test has replaced the proposers.
    pub step_machine: fn(&mut Warden<Scheme>, Timestamp, u64, WardenInput) -> Vec<WardenEffect>,
    pub now: Timestamp,
    pub truth: Truth,
    pub history: rules::History,
    pub pager: Pager,
    /// The pages since a test last took them.
    pub pages: Vec<Sent>,
    pub roster: Arc<Roster>,
    agents: Vec<agents::Agent>,
    pub units: BTreeMap<SubjectName, UnitState>,
    episode: Option<EpisodeStatement>,
    records: Vec<Arc<StoredRecord>>,
    synced: usize,
    requests: Vec<(Attempt, Incarnation)>,
    pub reply: Option<WardenAnswer>,
}

impl Node {
    pub fn new(setup: Setup) -> Self {
        let roster = Arc::new(roster());
        let now = Timestamp::ZERO + Duration::from_secs(100);
        let (warden, _) = Warden::new(config(&setup, &roster, &[], 0), now, 0);

        let (truth, history, pages, agents, units, episode, records, synced, requests, reply) = Default::default();
        let pager = Pager::new(setup.policy.timing, Duration::from_secs(30), both_clocks(now));
        let setup = Arc::new(setup);
        let warden = Core(warden);
        let mut node = Self {
            setup,
            warden,
            step_machine: Warden::step,
            now,
            truth,
            history,
            pager,
            pages,
            roster,
            agents,
            units,
            episode,
            records,
            synced,
            requests,
            reply,
        };

        node.play(&[Move::PowerCut, Move::Run(4)]);
        node
    }

    pub fn play(&mut self, moves: &[Move]) -> &mut Self {
        moves.iter().for_each(|next| self.make(*next));
        self
    }

    fn make(&mut self, next: Move) {
        let tunnel = subject("tunnel");
        match next {
            Move::Second => {
                self.now = self.now + Duration::from_secs(1);
                self.report();
                self.step(WardenInput::Timer);
                if self.setup.has_pager {
                    self.poll_pager();
                }
            }
            Move::Run(seconds) => {
                self.play(&[Move::Second, Move::Sync, Move::Execute, Move::Sync].repeat(seconds as usize));
            }
            Move::Sync => self.sync(),
            Move::SyncOne => self.sync_first(self.records.len().min(self.synced + 1)),
            Move::Execute | Move::Refuse => {
                for (attempt, incarnation) in std::mem::take(&mut self.requests) {
                    let refusal = Err(ActionError::NotAsked("the executor is down".into()));
                    let result = if next == Move::Execute { self.execute(attempt, incarnation) } else { refusal };
                    self.step(WardenInput::Acted { attempt, result, output: String::new() });
                }
            }
            Move::Lose => {
                for (attempt, incarnation) in std::mem::take(&mut self.requests) {
                    let _ = self.execute(attempt, incarnation);
                    self.step(WardenInput::ResultLost { attempt, why: "the connection was lost".into() });
                }
            }
            Move::KillWarden => {
                self.flush(self.records.len());
                self.pager.restart(both_clocks(self.now), false);
                self.start_warden();
                self.make(Move::Execute);
            }
            Move::PowerCut => {
                self.records.truncate(self.synced);
                self.requests.clear();
                self.truth.boots += 1;
                self.truth.is_stopped = false;
                let names: Vec<_> = self.setup.policy.subjects.keys().cloned().collect();
                self.units = names.into_iter().map(|name| (name.clone(), self.started(&name))).collect();
                self.pager.restart(both_clocks(self.now), true);
                self.start_warden();
            }
            Move::Break | Move::Heal => {
                self.truth.is_broken = next == Move::Break;
                if self.setup.fault == Some(FaultClass::Crash) {
                    self.restart();
                }
            }
            Move::Restart => {
                self.truth.is_stopped = false;
                self.restart();
            }
            Move::Stop => {
                self.truth.is_stopped = true;
                self.set_unit(UnitState { activity: Activity::Inactive, stop_requested: true, ..self.units[&tunnel] });
            }
            Move::Hold | Move::Release => {
                let subject = Some(tunnel);
                self.truth.is_held = next == Move::Hold;
                let order = match next {
                    Move::Hold => OperatorOrder::Hold { subject, until: None },
                    _ => OperatorOrder::Release { subject },
                };
                self.step(WardenInput::Ordered { uid: 0, order, reason: "test".into(), reply: ReplyTo(0) });
                self.sync();
            }
            Move::Lie => self.truth.lies ^= true,
            Move::Silence => self.truth.is_silent ^= true,
            Move::OrderRun(index) | Move::OrderUndo(index) => {
                let undo = matches!(next, Move::OrderUndo(_));
                let order = RunbookOrder { runbook: format!("r{index}"), undo, uid: 0, reason: "test".into() };
                let input = WardenInput::RunbookOrdered { order, dry_run: false, reply: ReplyTo(0) };
                let effects = (self.step_machine)(&mut self.warden.0, self.now, both_clocks(self.now).unix_ms, input);

                // Count the order first, because the same step may already start its runbook.
                let is_accepted =
                    matches!(effects.first(), Some(WardenEffect::Reply { answer: WardenAnswer::Accepted { .. }, .. }));
                self.history.orders += u32::from(is_accepted);
                self.carry_out(effects);
            }
        }
    }

    fn start_warden(&mut self) {
        let (warden, effects) = Warden::new(
            config(&self.setup, &self.roster, &self.records, self.truth.boots),
            self.now,
            both_clocks(self.now).unix_ms,
        );
        self.warden = Core(warden);
        self.carry_out(effects);
        self.sync();
        for (subject, unit) in self.units.clone() {
            self.step(WardenInput::UnitChanged { subject, state: Some(unit) });
        }
        self.open_sessions();
    }

    pub fn unix_ms(&self) -> u64 {
        both_clocks(self.now).unix_ms
    }

    /// Steps the alerter without a problem list, so only a subject's outage can page.
    pub fn poll_pager(&mut self) {
        self.poll_pager_with(|_, _, _, _| NodeFacts::default());
    }

    /// Steps the alerter. `list` is as for [`Pager::poll`], and also gets the warden and its facts.
    pub fn poll_pager_with(
        &mut self,
        list: impl FnOnce(&Warden<Scheme>, &WardenFacts, &OutageLog, BTreeMap<Topic, u64>) -> NodeFacts,
    ) {
        let elapsed = self.now.saturating_since(Timestamp::ZERO);
        let facts = self.warden.0.facts();
        let list = |log: &OutageLog, open| list(&self.warden.0, &facts, log, open);
        self.pages.extend(self.pager.poll(both_clocks(self.now), elapsed, &facts, list));
        assert_eq!(self.pager.violation, None);
    }

    pub fn step(&mut self, input: WardenInput) {
        let effects = (self.step_machine)(&mut self.warden.0, self.now, both_clocks(self.now).unix_ms, input);
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<WardenEffect>) {
        let mut inputs = Vec::new();
        for effect in effects {
            match effect {
                WardenEffect::Append { seq, previous, record, encoded } => {
                    self.check_decision(&record);
                    let hash = chain_hash(&previous, seq, &encoded);
                    self.records.push(Arc::new(StoredRecord { seq, previous, hash, carried: false, encoded, at: 0 }));
                }
                WardenEffect::Publish { subject, episode } if subject.as_str() == "tunnel" => {
                    self.episode = CODEC.decode(&episode.payload).ok();
                }
                WardenEffect::Reread { attempt, subject } => {
                    inputs.push(WardenInput::Reread { attempt, state: Some(self.units[&subject]) });
                }
                WardenEffect::Act(permit) => {
                    self.check_permit(&permit);
                    self.requests.push((permit.attempt(), permit.incarnation()));
                }
                WardenEffect::Reply { answer, .. } => self.reply = Some(answer),
                _ => {}
            }
        }

        inputs.into_iter().for_each(|input| self.step(input));
    }

    /// Syncs the first `count` records to disk. Returns the position of the last of them, or `None` if they were all
    /// synced already.
    fn flush(&mut self, count: usize) -> Option<JournalHead> {
        let new = self.records[std::mem::replace(&mut self.synced, count)..count].to_vec();
        new.iter().for_each(|stored| self.check_stored(&CODEC.decode(&stored.encoded).unwrap()));
        new.last().map(|last| JournalHead { seq: last.seq, hash: last.hash })
    }

    fn sync(&mut self) {
        self.sync_first(self.records.len());
    }

    fn sync_first(&mut self, count: usize) {
        if let Some(head) = self.flush(count) {
            self.step(WardenInput::Synced(head));
        }
    }

    fn execute(&mut self, attempt: Attempt, incarnation: Incarnation) -> Result<(), ActionError> {
        let step = StepId::decode(attempt.rung.0 as usize).runbook_step();
        let name = step.map_or(subject("tunnel"), |step| self.setup.runbooks[step.index].0.subject.clone());
        let unit = self.units[&name];
        let is_as_voted = unit.incarnation == incarnation && !self.truth.is_stopped;
        if !step.map_or(is_as_voted, |step| step.undo || (is_as_voted && self.precondition(step.index))) {
            return Err(ActionError::Untouched("the final check failed".into()));
        }

        self.history.steps.extend(step.is_none().then_some(attempt.rung.0));
        if let Some(RunbookStep { index, undo }) = step {
            let effect = self.setup.runbooks[index].1;
            self.history.executed.push(format!("{} r{index}", if undo { "undo" } else { "run" }));
            if (effect, undo) == (Effect::Sticks, true) {
                return Err(ActionError::Failed("exit status 1".into()));
            }

            self.truth.in_place.retain(|other| *other != index);
            self.truth.in_place.extend((!undo).then_some(index));
            match effect {
                Effect::Fails if !undo => return Err(ActionError::Failed("exit status 1".into())),
                Effect::Fixes => self.truth.is_broken = undo,
                Effect::Half => {
                    let halves = self.truth.in_place.iter().filter(|at| self.setup.runbooks[**at].1 == Effect::Half);
                    self.truth.is_broken = halves.count() < 2;
                }
                Effect::Harms => (self.truth.is_broken, self.truth.is_web_broken) = (undo, !undo),
                _ => {}
            }
        }

        self.restart();
        Ok(())
    }

    fn precondition(&self, index: usize) -> bool {
        self.truth.is_broken && !self.truth.has_empty_key && self.setup.runbooks[index].1 != Effect::Inapplicable
    }

    fn restart(&mut self) {
        if !self.truth.is_stopped {
            let unit = self.started(&subject("tunnel"));
            self.set_unit(unit);
        }
    }

    /// The state of a unit just after a start.
    fn started(&mut self, name: &SubjectName) -> UnitState {
        self.truth.starts = self.truth.starts.wrapping_add(1);
        let boot = BootId([self.truth.boots; 16]);
        let invocation = InvocationId([self.truth.starts; 16]);
        let unit = UnitState::never_started(Incarnation { boot, invocation });
        match self.real_fault(name) {
            Some(FaultClass::Crash) => UnitState { activity: Activity::Failed, last_exit: LastExit::Code(1), ..unit },
            _ => UnitState { activity: Activity::Active, main_pid: Some(self.truth.starts.into()), ..unit },
        }
    }

    pub fn set_unit(&mut self, unit: UnitState) {
        self.units.insert(subject("tunnel"), unit);
        self.step(WardenInput::UnitChanged { subject: subject("tunnel"), state: Some(unit) });
    }

    fn real_fault(&self, name: &SubjectName) -> Option<FaultClass> {
        match name.as_str() {
            "tunnel" => self.setup.fault.filter(|_| self.truth.is_broken),
            "web" => self.truth.is_web_broken.then_some(FaultClass::Environment),
            _ => None,
        }
    }

    /// A hash of all state that can affect the simulated node's later behaviour.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.warden.0.hash_future(&mut hasher);
        (&self.truth, &self.history, &self.requests, self.synced, self.records.len()).hash(&mut hasher);
        hasher.finish()
    }
}

fn both_clocks(now: Timestamp) -> ClockReading {
    ClockReading { boot: now, unix_ms: now.as_nanos() / 1_000_000 }
}

fn config(setup: &Setup, roster: &Arc<Roster>, records: &[Arc<StoredRecord>], boots: u8) -> WardenConfig<Scheme> {
    let records: Vec<_> = records.iter().map(|record| (**record).clone()).collect();
    let recovered = recover(&records, None, &roster.verifying_key(roster.statement().warden).unwrap(), &CODEC);
    assert_eq!(recovered.damage, None);
    let policy = Arc::new(setup.policy.clone());
    let entropy = Digest::sha256(&recovered.head.hash.0).0;
    let boot = BootId([boots; 16]);
    let options = WardenOptions {
        runbooks: setup.runbooks.iter().map(|(runbook, _)| runbook.clone()).collect(),
        quote_untrusted: Some(str::to_owned),
        fleet: setup.in_fleet.then(FleetOptions::default),
    };
    WardenConfig { key: key("warden"), roster: roster.clone(), policy, boot, codec: CODEC, entropy, recovered, options }
}
