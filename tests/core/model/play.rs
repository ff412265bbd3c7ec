//! Applies a move to the model's state.

use crate::agents::AgentProcess;
use crate::moves::{ActionResult, Move, Order, RunHealth};
use crate::node::{Disk, Message, Node};
use crate::scope::{MovesLeft, Scope};
use crate::steps::boot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::{ActionError, RecoveredJournal, ReplyTo, WardenAnswer, WardenInput};

/// How many delivered votes are kept for replay.
const SEEN: usize = 3;
/// The model clock's initial value, in seconds. It is large enough that subtracting a timeout never goes below zero.
const BEGINS: u64 = 1000;

impl Node {
    /// A healthy node: every unit runs, and every agent has a session and has seen the wrappers answer for a while.
    pub fn at_rest(scope: &Scope) -> Self {
        let (warden, effects) = boot(scope, RecoveredJournal::default(), 1, BEGINS);
        let present = scope.roster.members().filter(|member| scope.absent.as_ref() != Some(&member.persona));
        let agents = present.map(|member| {
            let agent = AgentProcess::new(scope, &member.persona, 1, None);
            (member.persona.clone(), agent)
        });
        let mut node = Self {
            now: BEGINS,
            warden: Arc::new(warden),
            agents: agents.collect(),
            units: BTreeMap::new(),
            disk: Disk::default(),
            flight: Vec::new(),
            seen: Vec::new(),
            published: BTreeMap::new(),
            rereads: Vec::new(),
            pending_actions: Vec::new(),
            challenge: None,
            looks: Vec::new(),
            runs: 0,
            warden_runs: 1,
            left: MovesLeft { calms: 6, ..MovesLeft::NONE },
            history: Default::default(),
            made: 0,
            facts: BTreeSet::new(),
            fingerprint: 0,
        };

        let mut inputs = VecDeque::new();
        let mut answer = None;
        node.carry_out(scope, effects, None, &mut inputs, &mut answer);
        for subject in scope.subjects() {
            node.start(subject, RunHealth::Well);
        }

        let liars: Vec<_> = scope.liars.iter().cloned().collect();
        node.disk.sync();
        node.step_warden(scope, WardenInput::Synced(node.disk.synced()));
        liars.iter().for_each(|persona| node.connect(scope, persona));

        for _ in 0..6 {
            node.settle(scope);
            node.tick(scope);
        }
        node.settle(scope);

        node.left = scope.left;
        node.facts.clear();
        node.seal();
        node
    }

    /// The node after a move, or `None` when the move is not possible.
    pub fn play(&self, scope: &Scope, step: &Move) -> Option<Self> {
        if self.history.violation.is_some() {
            return None;
        }
        let mut node = self.clone();
        node.facts.clear();
        node.made += 1;
        node.make(scope, step)?;
        node.seal();
        Some(node)
    }

    fn make(&mut self, scope: &Scope, step: &Move) -> Option<()> {
        let spend = |left: &mut u8| {
            *left = left.checked_sub(1)?;
            Some(())
        };

        match step {
            Move::Harm(subject, class) => {
                self.can_fail(scope, subject, *class).then_some(())?;
                spend(&mut self.left.harms)?;
                self.harm(subject, *class);
            }
            Move::Mend(subject) => {
                let unit = &self.units[subject];
                (unit.state.is_running() && (unit.silent || unit.broken)).then_some(())?;
                spend(&mut self.left.mends)?;
                self.mend(subject);
            }
            Move::Rerun(subject, run_health) => {
                let unit = &self.units[subject];
                let ill = !unit.state.is_running() || unit.silent || unit.broken;
                (ill || *run_health == RunHealth::Well).then_some(())?;
                spend(&mut self.left.mends)?;
                self.start(subject, *run_health);
            }
            Move::WardenSees(subject) => {
                self.units[subject].warden_stale.then_some(())?;
                self.notify_warden(scope, subject);
            }
            Move::GuardSees(persona, subject) => {
                self.agents[persona].stale.contains(subject).then_some(())?;
                self.notify_agent(scope, persona, subject);
            }
            Move::GuardHears(persona) => {
                (!self.agents[persona].inbox.is_empty()).then_some(())?;
                self.deliver_inbox(scope, persona);
            }
            Move::GuardLooks(persona, subject) => self.look(scope, persona, subject)?,
            Move::Deliver(place) => self.deliver(scope, *place)?,
            Move::Replay(place) => {
                let envelope = self.seen.get(*place)?.clone();
                spend(&mut self.left.replays)?;
                let from = self.agents.keys().next()?.clone();
                self.arrives(scope, &from, Message::Statement(envelope));
            }
            Move::Lie(persona, lie) => {
                spend(&mut self.left.lies)?;
                self.lie(scope, persona, lie)?;
            }
            Move::Sync => {
                (!self.disk.loose.is_empty()).then_some(())?;
                self.disk.sync();
                self.step_warden(scope, WardenInput::Synced(self.disk.synced()));
            }
            Move::Reread(subject) => self.reread(scope, subject, true)?,
            Move::Unseen(subject) => self.reread(scope, subject, false)?,
            Move::Act(subject, outcome) => self.act(scope, subject, *outcome)?,
            Move::Answer => self.answer(scope)?,
            Move::Order(order) => {
                spend(&mut self.left.orders)?;
                self.order(scope, order)?;
            }
            Move::WardenDies(keep) => {
                (*keep <= self.disk.loose.len()).then_some(())?;
                spend(&mut self.left.crashes)?;
                self.warden_dies(scope, *keep);
            }
            Move::RollBack => {
                (self.disk.loose.is_empty() && self.agents.values().any(|agent| agent.receipt.is_some()))
                    .then_some(())?;
                spend(&mut self.left.crashes)?;
                self.disk.durable.pop()?;
                self.warden_dies(scope, 0);
            }
            Move::GuardDies(persona) => {
                spend(&mut self.left.crashes)?;
                self.agent_dies(scope, persona);
            }
            Move::Connect(persona) => {
                (!self.agents[persona].connected).then_some(())?;
                self.connect(scope, persona);
                self.agents[persona].connected.then_some(())?;
            }
            Move::Tick => {
                spend(&mut self.left.ticks)?;
                self.tick(scope);
            }
            Move::Spread => while self.spread(scope) {},
            Move::Calm => {
                spend(&mut self.left.calms)?;
                self.settle(scope);
                self.tick(scope);
                self.settle(scope);
            }
        }
        Some(())
    }

    fn deliver(&mut self, scope: &Scope, place: usize) -> Option<()> {
        (place < self.flight.len()).then_some(())?;
        let (from, message) = self.flight.remove(place);
        if let Message::Statement(envelope) = &message
            && envelope.domain == zeta_bft_core::protocol::signing::Domain::Vote
            && self.left.replays > 0
        {
            self.seen.push(envelope.clone());
            if self.seen.len() > SEEN {
                self.seen.remove(0);
            }
        }
        self.arrives(scope, &from, message);
        Some(())
    }

    fn look(&mut self, scope: &Scope, persona: &PersonaId, subject: &SubjectName) -> Option<()> {
        let place = self.looks.iter().position(|(who, of, _)| who == persona && of == subject)?;
        let (_, _, challenge) = self.looks.remove(place);
        let unit = &self.units[subject];
        let pid = unit.state.main_pid.filter(|_| !unit.silent)?;
        let ticks = unit.ticks.clone();
        let input = AgentInput::TicksRead { subject: subject.clone(), pid, ticks, challenge: Some(challenge) };
        self.step_agent(scope, persona, input);
        Some(())
    }

    fn reread(&mut self, scope: &Scope, subject: &SubjectName, is_seen: bool) -> Option<()> {
        let place = self.rereads.iter().position(|(_, of)| of == subject)?;
        let (attempt, _) = self.rereads.remove(place);
        let truth = self.units[subject].state;
        let state = match scope.broken {
            Some(broken) => broken.final_check(self, subject, truth),
            None => truth,
        };
        self.step_warden(scope, WardenInput::Reread { attempt, state: is_seen.then_some(state) });
        Some(())
    }

    fn act(&mut self, scope: &Scope, subject: &SubjectName, outcome: ActionResult) -> Option<()> {
        let place = self.pending_actions.iter().position(|pending| pending.subject == *subject)?;
        let pending = self.pending_actions[place].clone();
        // Like the executor, refuse the action if the unit has restarted since the vote.
        let same_run = self.units[subject].state.incarnation == pending.run;
        (same_run || outcome == ActionResult::Untouched).then_some(())?;

        self.pending_actions.remove(place);
        let result = match outcome {
            ActionResult::Done | ActionResult::Unanswered => {
                self.start(subject, RunHealth::Well);
                Ok(())
            }
            ActionResult::InVain => {
                self.start(subject, RunHealth::SameFault);
                Ok(())
            }
            ActionResult::Untouched => {
                self.history.untouched(subject);
                Err(ActionError::Untouched("PID 1 would not".to_owned()))
            }
        };

        if outcome != ActionResult::Unanswered {
            self.step_warden(scope, WardenInput::Acted { attempt: pending.attempt, result, output: String::new() });
        }
        Some(())
    }

    fn answer(&mut self, scope: &Scope) -> Option<()> {
        let (pid, nonce) = self.challenge.take()?;
        let accused = self.units.values().find(|unit| unit.state.main_pid == Some(pid))?;
        (!accused.silent).then_some(())?;
        self.step_warden(scope, WardenInput::ChallengeAnswered { pid, nonce });
        Some(())
    }

    fn order(&mut self, scope: &Scope, order: &Order) -> Option<()> {
        let said = match order {
            Order::Stop(subject) => {
                self.units[subject].state.is_running().then_some(())?;
                self.stop(subject);
                return Some(());
            }
            Order::Hold(subject) => OperatorOrder::Hold { subject: Some(subject.clone()), until: None },
            Order::Release(subject) => OperatorOrder::Release { subject: Some(subject.clone()) },
            Order::Readmit(persona) => OperatorOrder::Readmit { persona: persona.clone() },
            Order::Approve(subject) => {
                let episode = self.episode(subject)?;
                self.history.approved(&episode);
                OperatorOrder::Approve { episode: episode.id }
            }
        };

        let before = self.disk.end().seq;
        let input = WardenInput::Ordered { uid: 0, order: said, reason: String::new(), reply: ReplyTo(0) };
        if let Some(WardenAnswer::Refused { .. }) = self.step_warden(scope, input) {
            return None;
        }

        match order {
            Order::Hold(subject) => self.history.held(subject, before + 1),
            Order::Release(subject) => self.history.released(subject),
            Order::Approve(_) => self.fact("approved"),
            Order::Readmit(_) => self.fact("readmitted"),
            Order::Stop(_) => {}
        }
        Some(())
    }

    /// Advances the clock by one second. Each honest agent pings the wrappers and reads their tick results. Messages
    /// that the agents send are queued, not delivered.
    pub fn tick(&mut self, scope: &Scope) {
        self.now += 1;
        let now = self.clock();
        self.history.forget(now);
        self.work();
        self.step_warden(scope, WardenInput::Timer);

        let honest: Vec<_> = self.agents.values().filter(|g| g.is_honest()).map(|g| g.persona.clone()).collect();
        for persona in &honest {
            for subject in scope.subjects().filter(|subject| matches!(scope.kind(subject), SubjectKind::Wrapper(_))) {
                let unit = self.units[subject].clone();
                let Some(pid) = unit.state.main_pid else { continue };
                if self.agents[persona].stale.contains(subject) {
                    continue;
                }

                self.step_agent(scope, persona, AgentInput::PingSent { subject: subject.clone() });
                if unit.silent {
                    continue;
                }
                let subject = subject.clone();
                let round_trip = Duration::from_millis(1);
                let ticks = unit.ticks.clone();
                self.step_agent(scope, persona, AgentInput::PingAnswered { subject: subject.clone(), pid, round_trip });
                self.step_agent(scope, persona, AgentInput::TicksRead { subject, pid, ticks, challenge: None });
            }
            self.step_agent(scope, persona, AgentInput::Timer);
        }
    }

    /// Completes all pending work.
    pub fn settle(&mut self, scope: &Scope) {
        for _ in 0..40 {
            if !self.settle_once(scope) {
                return;
            }
        }
    }

    fn settle_once(&mut self, scope: &Scope) -> bool {
        let mut any = self.spread(scope);
        any |= self.make(scope, &Move::Sync).is_some();
        any |= self.make(scope, &Move::Answer).is_some();
        for subject in scope.subjects() {
            any |= self.make(scope, &Move::Reread(subject.clone())).is_some();
            any |= self.make(scope, &Move::Act(subject.clone(), ActionResult::Done)).is_some();
        }
        any
    }

    fn spread(&mut self, scope: &Scope) -> bool {
        let subjects: Vec<_> = scope.subjects().cloned().collect();
        let agents: Vec<_> = self.agents.keys().cloned().collect();
        let mut any = false;
        for persona in &agents {
            if !self.agents[persona].connected {
                self.connect(scope, persona);
                any |= self.agents[persona].connected;
            }
            any |= self.make(scope, &Move::GuardHears(persona.clone())).is_some();
        }
        for subject in &subjects {
            any |= self.make(scope, &Move::WardenSees(subject.clone())).is_some();
            for persona in &agents {
                any |= self.make(scope, &Move::GuardSees(persona.clone(), subject.clone())).is_some();
                any |= self.make(scope, &Move::GuardLooks(persona.clone(), subject.clone())).is_some();
            }
        }
        while self.make(scope, &Move::Deliver(0)).is_some() {
            any = true;
        }
        any
    }

    /// Applies a scripted list of moves. Panics if one of the moves is not possible.
    pub fn script(&self, scope: &Scope, moves: &[Move]) -> Self {
        let mut node = self.clone();
        for (place, step) in moves.iter().enumerate() {
            let Some(next) = node.play(scope, step) else {
                panic!("{}: move {place}, {step:?}, is not possible: {node:?}", scope.name);
            };
            node = next;
        }
        node
    }
}
