//! A test warden with three vendors, a fake systemd, a fake disk and the real alerter.

use super::*;
use crate::protocol::forecast::RestartForecast;
use std::collections::BTreeMap;

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const S: Duration = Duration::from_secs(1);
pub(super) const FLEET_WAIT: Duration = Duration::from_secs(90);

/// A distinct session key for each number.
fn session_key(n: u8) -> SigningKey {
    key(&format!("session {n}"))
}

struct TestAgent {
    session_key: SigningKey,
    incarnation: SessionIncarnation,
    seq: u64,
}

pub(super) struct Bench {
    pub(super) forecasts: BTreeMap<SubjectName, RestartForecast>,
    pub(super) warden: Warden<Proto>,
    pub(super) roster: Arc<Roster>,
    pub(super) policy: Arc<Policy>,
    pub(super) now: Timestamp,
    pub(super) wall_ms: u64,
    agents: BTreeMap<PersonaId, TestAgent>,
    pub(super) units: BTreeMap<SubjectName, UnitState>,
    pub(super) episodes: BTreeMap<SubjectName, EpisodeStatement>,
    pub(super) records: Vec<(u64, Record)>,
    pub(super) stored_retries: BTreeMap<SubjectName, u32>,
    /// The size of all encoded records.
    pub(super) journal_bytes: usize,
    pub(super) acts: Vec<(SubjectName, Attempt, Incarnation)>,
    alerter: Alerter,
    pub(super) outages: OutageLog,
    pub(super) pages: Vec<&'static str>,
    /// The facts about the subject of the newest of `pages`, from which its text would be written.
    paged: Option<SubjectFacts>,
    pub(super) open_alerts: BTreeSet<Topic>,
    /// The subjects of `no_vote` pages, which report an agent that cannot vote. These pages are kept out of `pages`,
    /// as is the one about a lost quorum, because many unrelated tests leave agents silent.
    pub(super) voteless: Vec<SubjectName>,
    pub(super) answers: Vec<WardenAnswer>,
    pub(super) events: Vec<WardenEvent>,
    pub(super) shown: Vec<Envelope>,
    pub(super) challenges: Vec<(u32, Nonce)>,
    pub(super) cpu: Option<CpuReading>,
    /// Whether the bench answers the warden's requests for CPU readings at once.
    pub(super) cpu_returns: bool,
    /// While true, the bench withholds its answers to the warden's journal syncs and to its unit checks before a
    /// repair. The answers queue in `waiting`.
    pub(super) stalled: bool,
    pub(super) waiting: Vec<WardenInput>,
    invocations: u8,
    /// The fake systemd's response to an action.
    pub(super) on_act: fn(&mut Bench, &SubjectName),
    /// Whether actions report success at once.
    pub(super) acts_return: bool,
}

fn restart(bench: &mut Bench, name: &SubjectName) {
    bench.start(name.as_str());
}

pub(super) fn policy(change: impl FnOnce(&mut Policy)) -> Policy {
    let mut subjects = BTreeMap::new();
    for (name, vendor) in PERSONAS {
        let wrapper = SubjectPolicy {
            kind: SubjectKind::Wrapper(persona(name)),
            vendor: Some(fixture::vendor(vendor)),
            unit: format!("zeta-{name}.service"),
            uid: None,
            exit_zero: ExitZero::Operator,
            ladder: Policy::persona_ladder(),
            budget: crate::fixture::CAPPED_BUDGET,
            rules: crate::fixture::EAGER_RULES,
        };
        let agent = SubjectPolicy { kind: SubjectKind::Agent(persona(name)), ..wrapper.clone() };
        subjects.insert(subject(name), wrapper);
        subjects.insert(SubjectName::agent(&persona(name)), agent);
    }

    let mut policy = Policy {
        digest: Digest::sha256(b"policy"),
        mode: Mode::Act,
        subjects,
        node_per_day: Some(30),
        drill: false,
        timing: crate::fixture::quick_timing(),
    };
    change(&mut policy);
    policy
}

impl Bench {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(change: impl FnOnce(&mut Policy)) -> Self {
        Self::recovered(policy(change), RecoveredJournal::default())
    }

    pub(super) fn recovered(policy: Policy, recovered: RecoveredJournal) -> Self {
        Self::recovered_where(policy, recovered, |bench, name| bench.start(name))
    }

    /// Starts a warden on a recovered journal. The callback `begin` sets each unit's initial state.
    pub(super) fn recovered_where(
        policy: Policy,
        recovered: RecoveredJournal,
        begin: impl Fn(&mut Self, &str),
    ) -> Self {
        Self::start_warden(policy, recovered, fixture::roster(), Default::default(), begin).with_sessions(&[])
    }

    /// The budgets work as the default ones do.
    pub(super) fn with_default_budgets(policy: Policy) -> Self {
        Self::with_limits(policy, RecoveredJournal::default(), |_| {})
    }

    /// Lifts the policy's caps, and then applies `change`.
    pub(super) fn with_limits(
        mut policy: Policy,
        recovered: RecoveredJournal,
        change: impl FnOnce(&mut Policy),
    ) -> Self {
        crate::fixture::lift_caps(&mut policy);
        change(&mut policy);
        Self::start_warden(policy, recovered, fixture::roster(), WardenOptions::default(), Self::start)
            .with_sessions(&[])
    }

    /// No agent has a session yet.
    pub(super) fn start_warden(
        policy: Policy,
        recovered: RecoveredJournal,
        roster: Roster,
        options: WardenOptions,
        begin: impl Fn(&mut Self, &str),
    ) -> Self {
        let roster = Arc::new(roster);
        let policy = Arc::new(policy);
        // Give each warden instance different invocation IDs.
        let invocations = 50 * recovered.instance.0 as u8;
        let now = Timestamp::from_nanos(1_000_000_000_000);

        let config = WardenConfig {
            key: key("warden"),
            roster: roster.clone(),
            policy: policy.clone(),
            boot: BootId([9; 16]),
            codec: Proto,
            entropy: [5; 32],
            recovered,
            options,
        };
        let (warden, effects) = Warden::new(config, now, 1_700_000_000_000);

        let settings = alerter::AlerterSettings { timing: policy.timing, fleet_wait: FLEET_WAIT, ..Default::default() };
        let outages = OutageLog::resume(Default::default(), policy.timing, now);
        let alerter = Alerter::new(settings, ClockReading { boot: now, unix_ms: 1_700_000_000_000 });

        let mut bench = Self {
            warden,
            roster,
            policy,
            now,
            wall_ms: 1_700_000_000_000,
            agents: BTreeMap::new(),
            units: BTreeMap::new(),
            episodes: BTreeMap::new(),
            records: Vec::new(),
            stored_retries: BTreeMap::new(),
            journal_bytes: 0,
            acts: Vec::new(),
            alerter,
            outages,
            pages: Vec::new(),
            paged: None,
            forecasts: BTreeMap::new(),
            open_alerts: BTreeSet::new(),
            voteless: Vec::new(),
            answers: Vec::new(),
            events: Vec::new(),
            shown: Vec::new(),
            challenges: Vec::new(),
            cpu: Some(CpuReading { standing: SchedulerState::Still, ran: Duration::ZERO, waited: Duration::ZERO }),
            cpu_returns: true,
            stalled: false,
            waiting: Vec::new(),
            invocations,
            on_act: restart,
            acts_return: true,
        };
        bench.carry_out(effects);

        let names: Vec<_> = bench.policy.subjects.keys().cloned().collect();
        for name in names {
            begin(&mut bench, name.as_str());
        }
        bench
    }

    /// Opens the sessions of all agents but `except`, and waits out the start-up grace period.
    pub(super) fn with_sessions(mut self, except: &[&str]) -> Self {
        for (n, (name, _)) in PERSONAS.iter().enumerate() {
            if self.warden.kernel.journal().damage.is_none() && !except.contains(name) {
                self.open_session(name, 20 + n as u8);
            }
        }

        self.pass(4 * S);
        self
    }

    pub(super) fn step(&mut self, input: WardenInput) {
        let effects = self.warden.step(self.now, self.wall_ms, input);
        self.carry_out(effects);
        self.step_alerter();
    }

    fn step_alerter(&mut self) {
        let facts = self.warden.facts_with_forecasts(&self.forecasts);
        let now = ClockReading { boot: self.now, unix_ms: self.wall_ms };
        self.outages.observe(now, &facts);
        let downtimes = &self.outages.downtimes();
        for notice in
            self.alerter.step(now, alerter::AlerterFacts { warden: &facts, downtimes, node: &Default::default() })
        {
            match notice {
                Notice::Page(alerter::DuePage { topic, .. }) => {
                    let about = topic.subject.as_ref().and_then(|name| facts.subject(name));
                    match (topic.cause, about) {
                        (Cause::NoVote, Some(agent)) => self.voteless.push(agent.name.clone()),
                        (cause, _) => {
                            self.pages.push(cause.as_str());
                            self.paged = about.cloned();
                        }
                    }
                    self.open_alerts.insert(topic);
                }
                Notice::Resolved { topics, .. } => self.open_alerts.retain(|open| !topics.contains(open)),
                Notice::Diagnosis(_) => {}
            }
        }
    }

    pub(super) fn has_damaged_journal(&self) -> bool {
        matches!(self.warden.facts().journal_fault, Some(facts::JournalFault::Damaged(_)))
    }

    pub(super) fn is_open(&self, cause: &str, about: Option<&str>) -> bool {
        self.open_alerts.iter().any(|open| open.cause.as_str() == cause && open.subject.as_deref() == about)
    }

    /// The facts about the subject of the newest page, as they were then.
    #[track_caller]
    pub(super) fn paged(&self) -> &SubjectFacts {
        self.paged.as_ref().expect("a subject was paged")
    }

    pub(super) fn facts(&self, name: &str) -> SubjectFacts {
        self.warden.facts_with_forecasts(&self.forecasts).subject(name).expect("it is configured").clone()
    }

    pub(super) fn carry_out(&mut self, effects: Vec<WardenEffect>) {
        for effect in effects {
            match effect {
                WardenEffect::Append { seq, previous, record, encoded } => {
                    let hash = chain_hash(&previous, seq, &encoded);
                    if let Record::Ledger(LedgerEntry { subject: Some(name), .. }) = &record {
                        self.stored_retries.extend(RetriesToday::decode(&encoded).map(|it| (name.clone(), it.0)));
                    }
                    self.journal_bytes += encoded.len();

                    // Effects are handled recursively, so a later record may be here already, and be synced.
                    let place = self.records.partition_point(|(earlier, _)| *earlier < seq);
                    self.records.insert(place, (seq, record));
                    if place + 1 == self.records.len() {
                        self.later(WardenInput::Synced(JournalHead { seq, hash }));
                    }
                }
                WardenEffect::Publish { subject, episode } => {
                    let statement = Codec::<EpisodeStatement>::decode(&Proto, &episode.payload).unwrap();
                    // Do not overwrite a newer episode. One may already be stored, because effects are handled
                    // recursively.
                    let newer = |known: &EpisodeStatement| (known.id, known.round) > (statement.id, statement.round);
                    if !self.episodes.get(&subject).is_some_and(newer) {
                        self.episodes.insert(subject, statement);
                    }
                }
                WardenEffect::Reply { answer, .. } => self.answers.push(answer),
                WardenEffect::Challenge { pid, nonce } => self.challenges.push((pid, nonce)),
                WardenEffect::ReadCpu { nonce, .. } if self.cpu_returns => {
                    let reading = self.cpu;
                    self.step(WardenInput::CpuRead { nonce, reading });
                }
                WardenEffect::Reread { attempt, subject } => {
                    let state = self.units.get(&subject).copied();
                    self.later(WardenInput::Reread { attempt, state });
                }
                WardenEffect::Act(permit) => {
                    self.acts.push((permit.subject().clone(), permit.attempt(), permit.incarnation()));
                    let attempt = permit.attempt();
                    let name = permit.subject().clone();
                    (self.on_act)(self, &name);
                    if self.acts_return {
                        self.step(WardenInput::Acted { attempt, result: Ok(()), output: String::new() });
                    }
                }
                WardenEffect::Event(event) => {
                    self.outages.on_event(self.now, &event);
                    if let WardenEvent::Repaired { subject, action, outcome, .. } = &event {
                        let episode = self.warden.subject(subject).episode.id.to_string();
                        self.outages.add_repair(
                            self.wall_ms,
                            subject.as_str(),
                            action.as_str(),
                            *outcome,
                            &episode,
                            Some(0),
                        );
                    }
                    self.events.push(event);
                }
                WardenEffect::ForwardStatement(statement) => self.shown.push(statement),
                WardenEffect::ReadCpu { .. } | WardenEffect::PublishReceipt(_) => {}
            }
        }
    }

    fn later(&mut self, input: WardenInput) {
        if self.stalled { self.waiting.push(input) } else { self.step(input) }
    }

    /// Tells the warden that its pending journal writes are on disk. Answers from systemd stay queued.
    pub(super) fn sync(&mut self) {
        let synced = |input: &WardenInput| matches!(input, WardenInput::Synced(_));
        while let Some(at) = self.waiting.iter().position(synced) {
            let input = self.waiting.remove(at);
            self.step(input);
        }
    }

    pub(super) fn unstall(&mut self) {
        self.stalled = false;
        for input in std::mem::take(&mut self.waiting) {
            self.step(input);
        }
    }

    pub(super) fn set(&mut self, name: &str, change: impl FnOnce(&mut UnitState)) {
        let name = subject(name);
        let mut unit =
            self.units.get(&name).copied().unwrap_or_else(|| UnitState::never_started(Incarnation::default()));
        change(&mut unit);
        self.units.insert(name.clone(), unit);
        self.step(WardenInput::UnitChanged { subject: name, state: Some(unit) });
    }

    /// Makes the unit's state briefly unreadable.
    pub(super) fn make_unreadable(&mut self, name: &str) {
        for state in [None, self.units.get(&subject(name)).copied()] {
            self.step(WardenInput::UnitChanged { subject: subject(name), state });
        }
    }

    pub(super) fn start(&mut self, name: &str) {
        self.invocations = self.invocations.wrapping_add(1).max(1);
        let n = self.invocations;
        let now = self.now;
        self.set(name, |unit| {
            *unit = UnitState {
                activity: Activity::Active,
                main_pid: Some(100 + u32::from(n)),
                active_since: Some(now),
                ..UnitState::never_started(Incarnation { boot: BootId([9; 16]), invocation: InvocationId([n; 16]) })
            };
        });
    }

    pub(super) fn kill(&mut self, name: &str) {
        self.set(name, |unit| {
            unit.activity = Activity::Failed;
            unit.last_exit = LastExit::Signal(9);
            unit.main_pid = None;
            unit.active_since = None;
        });
    }

    pub(super) fn open_session(&mut self, name: &str, n: u8) {
        let WardenAnswer::Session(session) = self.ask_session(name, n) else { panic!("no session") };
        let session = Codec::<Session>::decode(&Proto, &session.payload).unwrap();
        let guard = TestAgent { session_key: session_key(n), incarnation: session.incarnation, seq: 0 };
        self.agents.insert(persona(name), guard);
    }

    /// Requests a new session for the agent of persona `name`, and returns the warden's answer. The simulated agent
    /// keeps signing under its old session.
    pub(super) fn ask_session(&mut self, name: &str, n: u8) -> WardenAnswer {
        let unit = SubjectName::agent(&persona(name));
        let pid = self.units[&unit].main_pid.unwrap();
        let here =
            PeerUnit { subject: unit.clone(), main_pid: pid, invocation: self.units[&unit].incarnation.invocation };
        let peer = PeerFacts { uid: 0, pid, before: Some(here.clone()), after: Some(here) };
        self.step(WardenInput::NonceWanted { peer: peer.clone(), reply: ReplyTo(1) });
        let Some(WardenAnswer::Nonce(nonce)) = self.answers.pop() else { panic!("no nonce") };
        let request = self.session_request(name, n, nonce);
        self.step(WardenInput::SessionWanted { peer, request, reply: ReplyTo(2) });
        self.answers.pop().expect("an answer")
    }

    /// A request for session key `n`, signed with the persona's key.
    pub(super) fn session_request(&self, name: &str, n: u8, nonce: Nonce) -> Envelope {
        let request = SessionRequest {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            persona: persona(name),
            session_key: session_key(n).public(),
            nonce,
            roster: self.roster.digest(),
            policy: self.policy.digest,
        };
        Envelope::seal(&request, &key(name), &Proto)
    }

    /// Signs a statement with this agent's session key.
    pub(super) fn seal<T: Statement>(&self, name: &str, statement: &T) -> Envelope
    where
        Proto: Codec<T>,
    {
        Envelope::seal(statement, &self.agents[&persona(name)].session_key, &Proto)
    }

    pub(super) fn header(&mut self, name: &str) -> Header {
        let guard = self.agents.get_mut(&persona(name)).unwrap();
        guard.seq += 1;
        Header {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: BootId([9; 16]),
            roster_epoch: 1,
            roster: self.roster.digest(),
            policy: self.policy.digest,
            persona: persona(name),
            incarnation: guard.incarnation,
            session_key: guard.session_key.public(),
            seq: guard.seq,
            observed_at: self.now,
        }
    }

    pub(super) fn attestation(&self, about: &str, fault: Option<FaultClass>) -> Attestation {
        Attestation {
            subject: subject(about),
            incarnation: self.units[&subject(about)].incarnation,
            verdict: if fault.is_some() { Verdict::Down } else { Verdict::Up },
            class: fault,
            evidence: fault.map_or(EvidenceStrength::Soft, FaultClass::evidence),
            reason: if fault.is_some() { Reason::Running } else { Reason::TickOk },
            observation: Digest::default(),
            observed_at: self.now,
            resume_at: None,
        }
    }

    pub(super) fn make_vote(&mut self, name: &str, about: &str, class: FaultClass) -> Vote {
        let episode = self.episodes[&subject(about)].clone();
        Vote {
            header: self.header(name),
            episode: episode.id,
            round: episode.round,
            nonce: episode.nonce,
            set_epoch: episode.set_epoch,
            subject: subject(about),
            incarnation: episode.incarnation,
            rung: episode.rung,
            class,
            choice: VoteChoice::Approve,
            challenge: episode.challenge,
            attestation: self.attestation(about, Some(class)),
        }
    }

    pub(super) fn submit_vote(&mut self, name: &str, vote: &Vote) {
        self.step(WardenInput::StatementSubmitted(self.seal(name, vote)));
    }

    pub(super) fn vote(&mut self, name: &str, about: &str, class: FaultClass) {
        let vote = self.make_vote(name, about, class);
        self.submit_vote(name, &vote);
    }

    /// Sends a heartbeat that reports the given faults, and UP for all other subjects.
    pub(super) fn heartbeat(&mut self, name: &str, says: &[(&str, FaultClass)]) {
        self.heartbeat_with(name, says, Vec::new());
    }

    /// Sends a heartbeat with the given verdicts, and UP for all other subjects.
    pub(super) fn send_verdicts(&mut self, name: &str, says: &[(&str, Verdict, Option<FaultClass>, Reason)]) {
        let names: Vec<_> = self.policy.subjects.keys().cloned().collect();
        let word = |about: &SubjectName| {
            let plain = self.attestation(about.as_str(), None);
            match says.iter().find(|(who, ..)| *who == about.as_str()) {
                Some((_, verdict, class, reason)) => {
                    Attestation { verdict: *verdict, class: *class, reason: *reason, ..plain }
                }
                None => plain,
            }
        };
        let attestations = names.iter().map(word).collect();
        self.beat(name, attestations, Vec::new());
    }

    pub(super) fn heartbeat_with(&mut self, name: &str, says: &[(&str, FaultClass)], heads: Vec<Head>) {
        let names: Vec<_> = self.policy.subjects.keys().cloned().collect();
        let attestations = names
            .iter()
            .map(|about| {
                let fault = says.iter().find(|(who, _)| *who == about.as_str()).map(|(_, class)| *class);
                self.attestation(about.as_str(), fault)
            })
            .collect();
        self.beat(name, attestations, heads);
    }

    pub(super) fn beat(&mut self, name: &str, attestations: Vec<Attestation>, heads: Vec<Head>) {
        let header = self.header(name);
        let heartbeat =
            Heartbeat { header, attestations, health: 0, heads, receipt: JournalHead::default(), interval_ms: 1000 };
        self.step(WardenInput::StatementSubmitted(self.seal(name, &heartbeat)));
    }

    pub(super) fn tick(&mut self, by: Duration) {
        self.now = self.now + by;
        self.wall_ms += by.as_millis() as u64;
        self.step(WardenInput::Timer);
    }

    /// Advances time while all agents report UP.
    pub(super) fn pass(&mut self, by: Duration) {
        self.pass_saying(by, &[]);
    }

    pub(super) fn pass_saying(&mut self, by: Duration, says: &[(&str, FaultClass)]) {
        let until = self.now + by;
        while self.now < until {
            self.tick((250 * MS).min(until.saturating_since(self.now)));
            let names: Vec<_> = self.agents.keys().cloned().collect();
            for name in names {
                self.heartbeat(name.as_str(), says);
            }
        }
    }

    pub(super) fn state(&self, name: &str) -> StateName {
        self.warden.displayed_state(self.warden.subject(&subject(name)))
    }

    pub(super) fn receipts(&self, kind: ReceiptKind) -> Vec<Receipt> {
        let receipts = self.records.iter().filter_map(|(_, record)| match record {
            Record::Receipt(envelope) => Some(Codec::<Receipt>::decode(&Proto, &envelope.payload).unwrap()),
            _ => None,
        });
        receipts.filter(|receipt| receipt.kind == kind).collect()
    }

    /// The newest record of each repair budget ledger, as a restarted warden would read them.
    pub(super) fn ledgers(&self) -> Vec<LedgerEntry> {
        let written = self.records.iter().filter_map(|(_, record)| match record {
            Record::Ledger(entry) => Some((entry.subject.clone(), entry.clone())),
            _ => None,
        });
        written.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns the last receipt as the start receipt (INTENT) of an unfinished repair, as a restarted warden would
    /// recover it.
    pub(super) fn open_intent(&self) -> OpenIntent {
        let (seq, receipt) = self.last_receipt();
        OpenIntent { seq, receipt }
    }

    pub(super) fn last_receipt(&self) -> (u64, Envelope) {
        let receipt = self.records.iter().rev().find_map(|(seq, record)| match record {
            Record::Receipt(envelope) => Some((*seq, envelope.clone())),
            _ => None,
        });
        receipt.expect("a receipt was written")
    }

    pub(super) fn rejected(&self, label: &str) -> bool {
        self.events.iter().any(|e| matches!(e, WardenEvent::Rejected { reason, .. } if reason.as_str() == label))
    }

    pub(super) fn refused(&self, label: &str) -> bool {
        self.events.iter().any(|e| matches!(e, WardenEvent::Refused { reason, .. } if *reason == label))
    }

    /// Sends an operator command without waiting for its answer.
    pub(super) fn order_later(&mut self, order: OperatorOrder) {
        self.step(WardenInput::Ordered { uid: 0, order, reason: "because".into(), reply: ReplyTo(3) });
    }

    pub(super) fn order(&mut self, order: OperatorOrder) -> WardenAnswer {
        self.order_later(order);
        self.answers.pop().expect("an answer")
    }

    /// Casts a vote to repair the subject from every vendor except the subject's own.
    pub(super) fn accuse(&mut self, about: &str, class: FaultClass) {
        for (voter, _) in PERSONAS.iter().filter(|(who, _)| !about.starts_with(who)) {
            self.vote(voter, about, class);
        }
    }

    pub(super) fn crash_and_certify(&mut self, name: &str) {
        self.kill(name);
        self.accuse(name, FaultClass::Crash);
    }
}
