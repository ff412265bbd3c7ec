//! Runs the warden process: starts, crashes, inputs and effects.

use super::events::Event;
use super::{MS, READ, World, nanos};
use crate::agents::{Timer, Via, WardenProcess};
use crate::list::Moment;
use crate::network::End;
use crate::schedule::{self, ExternalRestart, Fault};
use crate::systemd::Responsiveness;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_core::protocol::statement::{Codec, Receipt, ReceiptKind, Session};
use zeta_bft_core::protocol::types::{EpisodeId, Nonce};
use zeta_bft_core::protocol::warden::{
    PeerFacts, PeerUnit, ReplyTo, Warden, WardenAnswer, WardenConfig, WardenEffect, WardenEvent, WardenInput,
    WardenOptions,
};
use zeta_bft_core::wire::Proto;
use zeta_bft_outages::ClockReading;

/// When to crash the warden.
pub(super) enum CrashPoint {
    /// Crash while the warden handles an input, after this many more of its effects have been applied.
    AfterEffects(u32),
    /// Crash just before or after the next repair's start receipt (INTENT) reaches the disk.
    Intent,
    /// Crash while the next repair action is running.
    Act,
}

pub(super) enum Waiting {
    Nonce { pid: u32 },
    Session { pid: u32, via: Via },
    Order { order: OperatorOrder, tries: u32 },
}

impl World {
    /// The warden's state machine, if its process runs.
    pub fn core(&self) -> Option<&Warden<Scheme>> {
        self.warden.as_ref().map(|process| &process.warden)
    }

    /// Checks that `status` gives the outage that `page` is about the same span.
    fn compare_readers(
        &mut self,
        page: &zeta_bft_alerter::DuePage,
        facts: &zeta_bft_core::protocol::warden::facts::WardenFacts,
    ) {
        let Some((name, warden)) = page.topic.outage_subject().zip(self.core()) else { return };
        let node = crate::advice::page::Node { roster: &self.roster, policy: &self.policy, unix_ms: self.wall_ms() };
        let overview = node.overview(&warden.view(facts.at), facts, &self.pager.outages);

        let has_outage = facts.subject(name).is_some_and(|subject| subject.outage.is_some());
        let listed = overview.health_or_repair_problem(name).filter(|_| has_outage).and_then(|problem| problem.span());
        if listed
            .is_some_and(|span| (span.since_ms, span.earlier_spells) != (page.span.since_ms, page.span.earlier_spells))
        {
            self.checker.broken("page", format_args!("P4: {page:?}, but status has {listed:?}"));
        }
    }

    /// Gives the alerter the facts once a second, as the daemon does.
    fn poll_pager(&mut self) {
        let Some(process) = self.warden.as_ref().filter(|_| self.now >= self.polled.0 + 1_000_000_000) else { return };
        let warden = &process.warden;
        let facts = warden.facts();
        self.polled.0 = self.now;

        let now = ClockReading { boot: self.boottime(), unix_ms: self.wall_ms() };
        let moment = Moment {
            warden,
            facts: &facts,
            roster: &self.roster,
            policy: &self.policy,
            boot: self.booted_at,
            unix_ms: now.unix_ms,
        };
        let list = |log: &_, open| self.list.build(moment, log, open);
        for sent in self.pager.poll(now, Duration::from_nanos(self.now), &facts, list) {
            self.note(|| format!("page: {:?}", sent.page));
            self.compare_readers(&sent.page, &facts);
            self.checker.paged(&sent, self.journal.damaged, self.now);
        }
        if let Some(why) = self.pager.violation.take().or(self.list.violation.take()) {
            self.checker.broken("page", format_args!("{why}"));
        }
    }

    pub(super) fn warden_begins(&mut self) {
        if self.warden.is_some() || self.booting {
            return;
        }

        self.runs += 1;
        let key = self.roster.statement().warden;
        let Some(recovered) = self.journal.open(&key, &self.codec) else {
            // The disk failed, so the warden cannot start. Retry later, as systemd would.
            return self.after(Duration::from_millis(300), Event::StartWarden);
        };
        let options = WardenOptions::default();
        let mut policy = self.policy.clone();
        if self.plan.default_limits {
            zeta_bft_core::fixture::lift_caps(std::sync::Arc::make_mut(&mut policy));
        }

        let config = WardenConfig {
            key: schedule::warden_key(),
            roster: self.roster.clone(),
            policy,
            boot: self.systemd.boot,
            codec: self.codec,
            entropy: self.rng.bytes(),
            recovered,
            options,
        };
        let now = self.boottime();
        let wall = self.wall_ms();
        let (warden, effects) = Warden::new(config, now, wall);

        let is_reboot = std::mem::replace(&mut self.polled.1, self.booted_at) != self.booted_at;
        self.pager.restart(ClockReading { boot: now, unix_ms: wall }, is_reboot);

        self.note(|| "the warden starts".into());
        self.warden = Some(WardenProcess {
            run: self.runs,
            warden,
            frozen: false,
            backlog: Default::default(),
            unsent: Vec::new(),
            timer: Timer::default(),
            published: BTreeMap::new(),
        });

        self.warden_effects(effects);
        self.notify_all_units(End::Warden, READ);
        if self.stopping {
            self.stop_system(true);
        }
        self.rearm_warden();
    }

    pub fn warden_ends(&mut self, down: Option<Duration>) {
        if self.warden.take().is_none() {
            return;
        }

        self.note(|| "the warden dies".into());
        self.crash_point = None;

        // Let the disk lose unsynced writes in every reboot (`down` is `None`), and in half of the warden's crashes.
        let loses = down.is_none() || self.rng.chance(50);
        self.journal.crash(&mut self.rng, loses);
        let journal = self.journal.read(&self.roster.statement().warden, &self.codec);
        self.checker.warden_died(|attempt| self.journal.holds_intent(attempt), &journal);

        for order in std::mem::take(&mut self.waiting).into_values() {
            if let Waiting::Order { order, tries } = order {
                self.soon(100_000, 500_000, Event::Order { order, tries: tries + 1 });
            }
        }

        for index in 0..self.plan.personas {
            if self.network.link(End::Agent(index), End::Warden).up {
                self.network.disconnect(End::Agent(index), End::Warden);
                self.deliver_to_agent(index, AgentInput::WardenLost);
            }
            if let Some(agent) = &mut self.agents[index] {
                agent.has_session = false;
            }
        }

        if let Some(down) = down {
            self.after(down, Event::StartWarden);
        }
    }

    pub(super) fn step_warden(&mut self, via: Option<Via>, input: WardenInput) {
        let now = self.boottime();
        let wall = self.wall_ms();
        let Some(process) = &mut self.warden else { return };
        if process.frozen {
            process.backlog.push_back((via, input));
            return;
        }

        match &input {
            WardenInput::StatementSubmitted(envelope) => self.checker.statement_arrives(envelope),
            WardenInput::Submissions(inputs) => {
                for input in inputs {
                    let WardenInput::StatementSubmitted(envelope) = input else { continue };
                    self.checker.statement_arrives(envelope);
                }
            }
            WardenInput::UnitChanged { subject, state } => self.checker.told(subject, *state, now),
            WardenInput::Resumed => self.checker.resumed(now),
            WardenInput::SystemStopping(stopping) => self.checker.stopping = *stopping,
            _ => {}
        }
        let timer = matches!(input, WardenInput::Timer);
        self.mix_debug_text(&input);

        let Some(process) = &mut self.warden else { return };
        let judged = if let WardenInput::CpuRead { nonce, .. } = input { Some(nonce) } else { None };
        let effects = (self.step_machine)(&mut process.warden, now, wall, input);
        let judges_proposers = self.checker.judges_proposers;
        if let Some(nonce) = judged.filter(|_| judges_proposers) {
            self.checker.check_silence(nonce, &effects, &self.systemd, self.now);
        }
        if let Some(actor) = via.and_then(|via| self.actor_at(via.from)) {
            self.note_fates(actor, &effects);
        }

        let Some(process) = &mut self.warden else { return };
        if timer && judges_proposers {
            let view = process.warden.view(now);
            self.checked(|checker, truth| checker.deadlines(&view, truth));
            for subject in &view.subjects {
                *self.states.entry(subject.state.as_str()).or_default() += 1;
            }
        }

        self.warden_effects(effects);
        if judges_proposers {
            self.poll_pager();
        }
        self.rearm_warden();
    }

    /// Resumes a stalled warden. As in the real single-threaded daemon, it may handle queued inputs before it sends
    /// queued challenges. The exception is `CpuRead`: that input can make the warden declare a process hung, so the
    /// challenges are sent first. The agents' statements come last, as one input.
    pub(super) fn thaw_warden(&mut self, run: u32) {
        let Some(process) = self.warden.as_mut().filter(|process| process.run == run) else { return };
        process.frozen = false;
        let mut unsent = std::mem::take(&mut process.unsent);
        let mut send = |world: &mut Self| unsent.drain(..).for_each(|(pid, nonce)| world.challenge(run, pid, nonce));
        let is_statement = |(_, input): &(_, WardenInput)| matches!(input, WardenInput::StatementSubmitted(_));
        let (statements, mut backlog): (Vec<_>, Vec<_>) = process.backlog.drain(..).partition(is_statement);
        backlog.push((None, WardenInput::Submissions(statements.into_iter().map(|(_, input)| input).collect())));

        for (via, input) in backlog {
            if matches!(input, WardenInput::CpuRead { .. }) {
                send(self);
            }
            self.step_warden(via, input);
        }
        send(self);
    }

    pub(super) fn rearm_warden(&mut self) {
        let booted_at = self.booted_at;
        let Some(process) = &mut self.warden else { return };
        let due = process.warden.next_deadline().map(|t| t.as_nanos() + booted_at);
        let run = process.run;
        if let Some((due, seq)) = process.timer.arm(due) {
            let late = self.rng.below(MS);
            self.at(due.max(self.now) + late, Event::WardenTimer { run, seq });
        }
    }

    pub(super) fn warden_timer(&mut self, run: u32, seq: u64) {
        let now = self.now;
        let Some(process) = &mut self.warden else { return };
        if process.run != run || process.timer.seq != seq {
            return;
        }
        if process.frozen {
            return self.after(Duration::from_millis(20), Event::WardenTimer { run, seq });
        }
        process.timer.due = None;
        self.step_warden(None, WardenInput::Timer);
        let Some(process) = &mut self.warden else { return };
        if process.timer.is_stuck(now) {
            self.checker.broken("L2", "the warden's deadline stays in the past");
        }
    }

    pub(super) fn warden_effects(&mut self, effects: Vec<WardenEffect>) {
        self.mix(effects.len() as u64);
        for effect in effects {
            match &mut self.crash_point {
                Some(CrashPoint::AfterEffects(0)) => {
                    self.crash_point = None;
                    let down = self.rng.ms(1, 800);
                    return self.warden_ends(Some(down));
                }
                Some(CrashPoint::AfterEffects(left)) => *left -= 1,
                Some(CrashPoint::Intent) if intent_of(&effect).is_some() => self.die_soon(6_000),
                Some(CrashPoint::Act) if matches!(effect, WardenEffect::Act(_)) => {
                    self.die_soon(70_000);
                    if self.rng.chance(20) {
                        // Put all subjects on hold, so that the restarted warden finds an unfinished repair of a held
                        // subject.
                        self.fault(Fault::Hold { subject: None, release_after: Some(Duration::from_secs(2)) });
                    }
                }
                _ => {}
            }

            let meddled = self.meddle == Some(ExternalRestart::SameFault);
            let intent = if meddled { intent_of(&effect) } else { None };
            self.mix_debug_text(&effect);
            self.warden_effect(effect);
            if let Some(intent) = intent {
                self.meddle = None;
                self.restart_with_same_fault(&intent.subject, intent.class);
            }

            if self.warden.is_none() {
                return;
            }
        }
    }

    pub(super) fn die_soon(&mut self, within_us: u64) {
        self.crash_point = None;
        if let Some(run) = self.warden.as_ref().map(|w| w.run) {
            self.soon(0, within_us, Event::WardenDies { run });
        }
    }

    pub(super) fn warden_effect(&mut self, effect: WardenEffect) {
        let Some(run) = self.warden.as_ref().map(|w| w.run) else { return };
        match effect {
            WardenEffect::Append { seq, previous, record, encoded } => {
                self.note(|| format!("append {seq} {}", kind_of(&record)));
                self.checked(|checker, truth| checker.appended(&record, truth));
                match &record {
                    Record::Quarantine { .. } => self.transitions.quarantined(),
                    Record::Operator { order: OperatorOrder::Readmit { .. }, .. } => self.transitions.readmitted(),
                    _ => {}
                }
                if let Err(why) = self.journal.append(seq, previous, &record, &encoded) {
                    self.checker.broken("S9", why);
                }
                if self.now < self.slow_disk_until {
                    self.soon(1_000, 700_000, Event::Synced { run });
                } else {
                    self.soon(50, 4_000, Event::Synced { run });
                }
            }
            WardenEffect::Publish { subject, episode } => {
                self.mix_envelope(&episode);
                if let Some(process) = &mut self.warden {
                    process.published.insert(subject, episode.clone());
                }
                for index in 0..self.plan.personas {
                    self.send_to_agent(End::Warden, index, || AgentInput::FromWarden(episode.clone()));
                }
            }
            WardenEffect::PublishReceipt(envelope) | WardenEffect::ForwardStatement(envelope) => {
                for index in 0..self.plan.personas {
                    self.send_to_agent(End::Warden, index, || AgentInput::FromWarden(envelope.clone()));
                }
            }
            WardenEffect::Reply { to, answer } => self.answered(to, answer),
            WardenEffect::Challenge { pid, nonce } => {
                // Delay the challenge: either by a normal network delay, or by up to slightly more than the challenge
                // timeout.
                let latest = self.policy.timing.hang.challenge + Duration::from_millis(4);
                let most = if self.rng.chance(50) { latest } else { self.network.weather.delay.min(latest) };
                let delay = self.rng.between(Duration::from_micros(20), most);
                self.after(delay, Event::ChallengeLeaves { run, pid, nonce });
            }
            WardenEffect::ReadCpu { pid, nonce, hear_out: false } => {
                self.soon(20, 500, Event::ReadCpu { run, pid, nonce })
            }
            WardenEffect::ReadCpu { pid, nonce, hear_out: true } => {
                self.soon(5_000, 8_000, Event::ReadCpu { run, pid, nonce });
            }
            WardenEffect::Reread { attempt, subject } => {
                if self.meddle == Some(ExternalRestart::Well) {
                    self.meddle = None;
                    self.begin_start(&subject, Duration::ZERO, Duration::from_micros(10));
                }
                self.soon(50, 4_000, Event::Reread { run, attempt, subject });
            }
            WardenEffect::Act(permit) => {
                self.note(|| format!("acts: {permit:?}"));
                let durable = self.journal.holds_intent(permit.attempt());
                let damaged = self.journal.damaged;
                self.checked(|checker, truth| checker.act(&permit, durable, damaged, truth));
                self.soon(50, 3_000, Event::Act { run, permit });
            }
            WardenEffect::Event(event) => {
                if let WardenEvent::Equivocated { persona } = &event {
                    self.accused(persona);
                }
                self.transitions.event(&event);
                if let WardenEvent::StateChanged { subject, to, reason, .. } = &event {
                    self.checker.state_changed(subject, *to, *reason);
                }
                self.note(|| format!("warden: {event:?}"));
            }
        }
    }

    /// Sends a challenge to a process, if it is connected.
    pub(super) fn challenge(&mut self, run: u32, pid: u32, nonce: Nonce) {
        let Some(process) = self.warden.as_mut().filter(|process| process.run == run) else { return };
        if process.frozen {
            return process.unsent.push((pid, nonce));
        }

        let Some(subject) = self.systemd.subject_of(pid).cloned() else { return };
        let unit = self.systemd.unit(&subject);
        let connected = match &unit.kind {
            SubjectKind::Wrapper(_) => true,
            SubjectKind::Agent(_) => {
                self.index_of(pid).is_some_and(|index| self.network.link(End::Agent(index), End::Warden).up)
            }
            SubjectKind::K3s | SubjectKind::Unit => false,
        };

        let leaves = connected && !unit.state.frozen;
        self.checker.asked(nonce, unit.state.incarnation, leaves.then_some(self.now));
        if !leaves {
            return;
        }

        let breath = unit.breath;
        self.step_warden(None, WardenInput::ChallengeSent { pid, nonce });
        if breath == Responsiveness::Well {
            let answers = self.now + nanos(self.rng.between(Duration::from_micros(100), Duration::from_millis(60)));
            self.systemd.unit_mut(&subject).answer_due = answers;
            let input = Box::new(WardenInput::ChallengeAnswered { pid, nonce });
            self.at(answers, Event::Warden { run, via: None, input });
        } else {
            self.systemd.unit_mut(&subject).unread = Some((run, nonce));
        }
    }

    pub(super) fn ask(&mut self, waiting: Waiting) -> ReplyTo {
        self.asked += 1;
        self.waiting.insert(self.asked, waiting);
        ReplyTo(self.asked)
    }

    pub(super) fn facts(&self, pid: u32) -> PeerFacts {
        let unit = self.systemd.subject_of(pid).map(|subject| {
            let state = &self.systemd.unit(subject).state;
            PeerUnit { subject: subject.clone(), main_pid: pid, invocation: state.incarnation.invocation }
        });
        PeerFacts { uid: 1000, pid, before: unit.clone(), after: unit }
    }

    pub(super) fn answered(&mut self, to: ReplyTo, answer: WardenAnswer) {
        match (self.waiting.remove(&to.0), answer) {
            (Some(Waiting::Nonce { pid }), WardenAnswer::Nonce(nonce)) => {
                let Some(index) = self.index_of(pid) else { return };
                if !self.network.link(End::Agent(index), End::Warden).up {
                    self.network.connect(End::Agent(index), End::Warden);
                }
                self.deliver_to_agent(index, AgentInput::WardenConnected { nonce });
                if self.rng.chance(50) {
                    self.replay_episodes(index);
                }
            }
            (Some(Waiting::Session { pid, via }), WardenAnswer::Session(envelope)) => {
                let Some(index) = self.index_of(pid) else { return };
                let session = Codec::<Session>::decode(&Proto, &envelope.payload).expect("the warden made it");
                if session.persona != schedule::persona(index) {
                    let owner = schedule::persona(index);
                    self.checker.broken("S1", format_args!("{owner}'s agent has a session of {}", session.persona));
                }

                if self.arrives(Some(via)) {
                    self.deliver_to_agent(index, AgentInput::SessionOpened(envelope));
                    self.replay_episodes(index);
                }
            }
            (Some(Waiting::Order { order, .. }), WardenAnswer::Done(text)) => {
                self.note(|| format!("{order:?}: {text}"));
                self.checker.ordered(&order);
                if let OperatorOrder::Approve { episode } = order {
                    self.approved(episode);
                }
            }
            (Some(Waiting::Order { order, tries }), WardenAnswer::Refused { text, .. }) => {
                self.note(|| format!("{order:?} refused: {text}"));
                if tries < 3 {
                    self.soon(200_000, 500_000, Event::Order { order, tries: tries + 1 });
                }
            }
            (Some(Waiting::Session { pid, .. }), WardenAnswer::Refused { reason, text }) => {
                self.note(|| format!("no session for {pid}: {text}"));
                let Some(index) = self.index_of(pid) else { return };
                if let Some(actor) = self.actor_at(End::Agent(index)) {
                    self.fates.count(actor, format!("no session: {reason}"));
                }
                if let Some(agent) = &mut self.agents[index] {
                    agent.has_session = false;
                    agent.refused = true;
                }
            }
            _ => {}
        }
    }

    fn approved(&mut self, episode: EpisodeId) {
        let Some(view) = self.warden.as_ref().map(|process| process.warden.view(self.boottime())) else { return };
        if let Some(subject) = view.subjects.iter().find(|subject| subject.episode == episode) {
            self.checker.approved(episode, subject.incarnation);
        }
    }

    pub(super) fn replay_episodes(&mut self, index: usize) {
        let published: Vec<_> = self.warden.iter().flat_map(|w| w.published.values().cloned()).collect();
        for episode in published {
            self.send_to_agent(End::Warden, index, || AgentInput::FromWarden(episode.clone()));
        }
    }
}

impl World {
    /// Counts how the warden handled a message from the attack named `actor`.
    fn note_fates(&mut self, actor: &'static str, effects: &[WardenEffect]) {
        self.fates.count(actor, "arrived");
        for effect in effects {
            match effect {
                WardenEffect::Event(WardenEvent::Rejected { reason, .. }) => self.fates.count(actor, reason.as_str()),
                WardenEffect::Event(WardenEvent::VoteCounted { kind, .. }) => {
                    self.fates.count(actor, format!("counted {kind}"));
                }
                _ => {}
            }
        }
    }
}

fn intent_of(effect: &WardenEffect) -> Option<Receipt> {
    let WardenEffect::Append { record: Record::Receipt(envelope), .. } = effect else { return None };
    Codec::<Receipt>::decode(&Proto, &envelope.payload).ok().filter(|receipt| receipt.kind == ReceiptKind::Intent)
}

pub(super) fn kind_of(record: &Record) -> String {
    match record {
        Record::Boot { instance, .. } => format!("BOOT {}", instance.0),
        Record::Receipt(envelope) => match Codec::<Receipt>::decode(&Proto, &envelope.payload) {
            Ok(r) => format!(
                "{} {} {}.{}.{} {:?} {}",
                r.kind, r.subject, r.episode, r.rung.0, r.round.0, r.outcome, r.detail
            ),
            Err(_) => "unreadable receipt".into(),
        },
        Record::Ledger(entry) => format!("LEDGER {:?} {}", entry.subject, entry.tokens),
        Record::Quarantine { persona, .. } => format!("QUARANTINE {persona}"),
        Record::Operator { order, .. } => format!("OPERATOR {order:?}"),
        Record::Roster(_) => "ROSTER".into(),
        Record::Head(_) => "HEAD".into(),
    }
}
