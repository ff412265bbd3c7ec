//! The list of mutants: small source changes that each disable or weaken one rule of the protocol.
//!
//! A mutant's pattern (`at`) must occur exactly once in its source file; the text between `⟦` and `⟧` is changed. If no
//! test can catch a mutant, give the reason with [`Mutant::excused`].

use Change::{Becomes, Goes};

/// How the marked text is changed.
#[derive(Clone, Copy)]
pub enum Change {
    /// Replace the marked text with this expression.
    Becomes(&'static str),
    /// Delete the source statement.
    Goes,
}

pub struct Mutant {
    /// The source file's short name, which `weave::path` expands to a path.
    pub file: &'static str,
    pub at: &'static str,
    pub change: Change,
    /// Why no test catches this mutant.
    pub excuse: Option<&'static str>,
}

impl Mutant {
    const fn excused(self, why: &'static str) -> Self {
        Self { excuse: Some(why), ..self }
    }
}

const fn m(file: &'static str, at: &'static str, change: Change) -> Mutant {
    Mutant { file, at, change, excuse: None }
}

/// All mutants. A mutant's number is its position in this list, starting at 1.
pub const MUTANTS: &[Mutant] = &[
    // These mutants break the checks that decide whether a vote counts (safety rules S1 and S4 in docs/protocol.md).
    m("statement.rs", "⟦self.set_epoch == current⟧", Becomes("true")),
    m("statement.rs", "⟦self.set_epoch <= current⟧", Becomes("true")),
    m("vote_keeper.rs", "is_some_and(|age| ⟦age <= self.ttl⟧)", Becomes("true")),
    m("vote_keeper.rs", "if ⟦self.vendor == Some(voter)⟧ {", Becomes("false")),
    m("vote_keeper.rs", "if ⟦vote.incarnation != episode.incarnation⟧ {", Becomes("false")),
    m("vote_keeper.rs", "if ⟦vote.rung != episode.rung⟧ {", Becomes("false")),
    m(
        "vote_keeper.rs",
        "if ⟦(vote.episode, vote.round, vote.nonce) != (episode.id, episode.round, episode.nonce)⟧",
        Becomes("(vote.episode, vote.round) != (episode.id, episode.round)"),
    ),
    m(
        "vote_keeper.rs",
        "if ⟦(vote.episode, vote.round, vote.nonce) != (episode.id, episode.round, episode.nonce)⟧",
        Becomes("false"),
    ),
    m("statement.rs", "&& ⟦attested.repairable_fault() == Some(self.class)⟧", Becomes("true")),
    m("statement.rs", "&& ⟦attested.observed_at == self.header.observed_at⟧", Becomes("true")),
    m("vote_keeper.rs", "if ⟦!vote.class.is_votable()⟧ {", Becomes("false"))
        .excused("An approval of such a class does not decode, and only the classes in `VOTABLE` are tallied."),
    m("vote_keeper.rs", "&& ⟦(entry.session, entry.seq) >= (session, seq)⟧", Becomes("false")),
    m("vote_keeper.rs", "⟦self.heard(&persona, session, seq, None);⟧", Goes),
    m("vote_keeper.rs", "let vote = ⟦(vote.choice == Choice::Approve).then_some(vote)⟧;", Becomes("Some(vote)")),
    m("vote_keeper.rs", "if ⟦!holds⟧ {", Becomes("false")),
    m("vote_keeper.rs", "⟦self.vendors.len() >= roster.q()⟧", Becomes("self.vendors.len() >= roster.f()")),
    m("episode.rs", "filter(|verdict| ⟦self.policy.vendor.as_ref() != Some(&verdict.vendor)⟧)", Becomes("true")),
    m("episode.rs", "is_some_and(|age| ⟦age <= fresh⟧)", Becomes("true")),
    m(
        "episode.rs",
        "⟦verdict.attestation.incarnation == self.episode.incarnation⟧ && test(&verdict.attestation)",
        Becomes("true"),
    ),
    m("warden/admission.rs", "if ⟦reported.is_some() && is_superseded⟧ {", Becomes("false")),
    m("warden/admission.rs", "let counts = ⟦matches && !agent.quarantined⟧;", Becomes("matches")),
    m("warden/admission.rs", "GuardianStatement::Vote(_) if ⟦agent.quarantined⟧ =>", Becomes("false")),
    m("warden/admission.rs", "if ⟦!current⟧ {", Becomes("false")),
    m("warden/admission.rs", "if ⟦seq <= agent.heartbeat_seq⟧ {", Becomes("false")),
    m(
        "warden/admission.rs",
        "agent.burnt.push(proven.session_key);\n        for subject in self.subjects.values_mut() {\n            ⟦subject.votes.forget(&persona);⟧",
        Goes,
    ),
    m(
        "warden/admission.rs",
        "agent.heartbeat_at = None;\n        for subject in self.subjects.values_mut() {\n            ⟦subject.votes.forget(persona);⟧",
        Goes,
    ),
    // Mutants of the readmission of quarantined agents.
    m("warden/admission.rs", "if ⟦burnt.contains(&verified.session_key)⟧ {", Becomes("false")),
    m("warden/admission.rs", ".or(⟦forgiven(&member.persona).burnt⟧).into_iter()", Becomes("None")),
    m("warden/admission.rs", "&& ⟦!self.answered.contains(&proven.session_key)⟧;", Becomes("true")),
    // Mutants of the checks on agent sessions.
    m("warden/admission.rs", "(Some(before), Some(after)) if ⟦before == after⟧ => before", Becomes("true")),
    m("warden/admission.rs", "if ⟦unit.main_pid != peer.pid⟧ {", Becomes("false")),
    m("warden/admission.rs", "if ⟦verified.nonce != nonce⟧ {", Becomes("false")),
    m("session.rs", "(⟦session.session_key == request.session_key⟧, \"session_key\")", Becomes("true")),
    // Mutants of the steps between a quorum of votes and an action.
    m("warden/moves.rs", "if ⟦self.damage.is_some() || !self.booted⟧ {\n            return None;", Becomes("false")),
    m("warden/quorum.rs", "⟦confirming.count() >= self.roster.q()⟧", Becomes("confirming.count() > 0")),
    m(
        "warden/moves.rs",
        "Some(challenge) => ⟦self.is_confirmed_by_voters(&tally, challenge)⟧,",
        Becomes("tally.is_quorum(&self.roster)"),
    ),
    m("warden/moves.rs", "if ⟦!fault_persists || !agreed⟧ {", Becomes("!fault_persists")),
    m("warden/moves.rs", "if ⟦!fault_persists || !agreed⟧ {", Becomes("!agreed")),
    m("warden/moves.rs", "if ⟦fault_persists && !agreed && may_return⟧ {", Becomes("false")),
    m("warden/moves.rs", "if ⟦!is_down && self.quorum_reports_up(subject, class)⟧ {", Becomes("self.quorum_reports_up(subject, class)")),
    m("warden/moves.rs", "serves(*remedy) && ⟦!subject.ledger.has_tried(Rung(number))⟧;", Becomes("true")),
    m("policy.rs", "word.verdict == Verdict::Up && ⟦(word.reason == Reason::TickOk || !matches!(self.kind, SubjectKind::Wrapper(_)))⟧", Becomes("true")),
    m("warden.rs", "&& ⟦self.quorum_reports_working(subject)⟧", Becomes("true")),
    m("warden/facts/next.rs", "if ⟦self.is_frozen(subject)⟧ && !self.has_crashed(subject)", Becomes("false")),
    m(
        "warden/moves.rs",
        "(⟦cooled_down && !self.stopping && self.has_slot(subject, certified)⟧).then_some(Move::WriteIntent)",
        Becomes("!self.stopping && self.has_slot(subject, certified)"),
    )
    .excused(
        "A slot needs a queue place, `assign_queue_places` gives none during a cool-down, and no cool-down begins while certified.",
    ),
    m(
        "warden/moves.rs",
        "(⟦cooled_down && !self.stopping && self.has_slot(subject, certified)⟧).then_some(Move::WriteIntent)",
        Becomes("cooled_down && !self.stopping"),
    ),
    m("warden/moves.rs", "if ⟦rung.consent == Consent::QuorumAndOperator⟧ &&", Becomes("false")),
    m("warden/quorum.rs", "⟦self.quorum_reports(subject, is_up)⟧", Becomes("!self.vendors_reporting(subject, is_up).is_empty()")),
    m("warden/quorum.rs", "⟦self.quorum_reports(subject, is_down)⟧", Becomes("!self.vendors_reporting(subject, is_down).is_empty()")),
    m("warden/moves.rs", "class, ⟦subject.since + self.verdict_ttl()⟧)", Becomes("Timestamp::ZERO")),
    m("warden/moves.rs", "let carried_out = ⟦unit.incarnation != before⟧;", Becomes("true")),
    m("warden/budgets.rs", "⟦subject.ledger.take_repair();⟧", Goes),
    m("warden/budgets.rs", "⟦self.node.count_today(accumulated);⟧", Goes),
    m("warden/action.rs", "if ⟦on_persona⟧ {", Becomes("false")),
    m("warden/action.rs", "State::Acting(acting) if ⟦acting.waits_for() <= head.seq⟧ =>", Becomes("true")),
    m("warden/action.rs", "return ⟦Some(Refusal::UnitUnseen)⟧", Becomes("None")),
    m("warden/action.rs", "else if ⟦self.hold_on(name).is_some()⟧ {\n            Some(Refusal::Hold)", Becomes("false")),
    m("warden/action.rs", "else if ⟦unit.incarnation != acting.incarnation⟧ {", Becomes("false")),
    m("warden/action.rs", "else if ⟦unit.job_pending && !is_hung_start⟧ {", Becomes("false")),
    m("warden/action.rs", "else if ⟦!as_certified⟧ ||", Becomes("false")),
    m("warden/action.rs", "action.filter(|_| ⟦now < acting.slot_until⟧)", Becomes("true")),
    m("warden/action.rs", "subject.unit.filter(|unit| ⟦unit.incarnation != *incarnation⟧)", Becomes("true")),
    m("warden/action.rs", "if ⟦output.is_some() || action.kind().is_restart()⟧ {", Becomes("true")),
    m("warden/action.rs", "_ if ⟦!action.starts_anew(*class)⟧ =>", Becomes("true")),
    m("warden/orders.rs", "subject.episode.rung) && ⟦self.now < approved.until⟧", Becomes("true")),
    m("warden/orders.rs", "⟦(approved.class, approved.rung) == (class, subject.episode.rung)⟧", Becomes("true")),
    m("warden/orders.rs", "until: ⟦approved.until.max(self.now + SAME_FAULT_WINDOW)⟧", Becomes("approved.until")),
    m("warden/action.rs", "subject.accused = None;\n        subject.approved = ⟦None⟧;", Becomes("subject.approved")),
    m("warden/orders.rs", "if ⟦earlier.is_some_and(|asked| !is_same(asked))⟧ {", Becomes("false")),
    m("warden/orders.rs", "if ⟦earlier.is_some_and(|asked| !is_same(asked))⟧ {", Becomes("true")),
    m("warden/view.rs", "self.is_live(agent, now) && ⟦agent.policy_matches != Some(false)⟧", Becomes("true")),
    m("warden/moves.rs", "is_ladder_spent() => ⟦Some(Move::NewRound(State::Healthy, \"well_again\"))⟧", Becomes("None")),
    m("warden/moves.rs", "&& ⟦subject.unjudged == Some(subject.episode.rung)⟧ {", Becomes("false")),
    m("warden/moves.rs", "if can_judge && ⟦self.is_hung_instead(subject, class)⟧ {", Becomes("false")),
    m("warden/facts/next.rs", "⟦*times >= MAX_FRUITLESS_QUORUMS⟧", Becomes("true")),
    m("warden/accusations.rs", "take_if(|known| ⟦up_vendors >= q⟧ ||", Becomes("false")),
    m("vote_keeper.rs", "⟦self.latest.entry(persona.clone()).or_insert(none);⟧", Goes),
    m("guardian/voting.rs", "if ⟦ballot.class == FaultClass::Broken⟧ {", Becomes("true")),
    m("guardian.rs", "⟦known.for_each(|known| known.watched = false);⟧", Goes),
    m("ladder.rs", "⟦self.cool_down = self.cool_down.max(MIN_COOL_DOWN_AFTER_ABORT);⟧", Goes),
    m("warden/budgets.rs", "⟦subject.ledger.give_back(&subject.policy.budget, charged_at);⟧", Goes),
    m("warden/action.rs", "⟦self.follow_incarnation(name);⟧\n        self.enter(name, State::Suspect, reason);", Goes),
    m("episode.rs", "⟦self.votes.clear();⟧", Goes).excused(
        "Every tally checks each vote with `Ballot::admit` again, which rejects the round and nonce of an earlier vote.",
    ),
    m("episode.rs", "⟦self.episode.nonce = nonce;⟧", Goes),
    m("episode.rs", "Self::Acting(acting) => ⟦!matches!(acting.phase, Phase::Closing { .. }) && now < acting.slot_until⟧,", Becomes("false")),
    m("warden/schedule.rs", "⟦taken < self.roster.f()⟧", Becomes("taken <= self.roster.f()")),
    m("warden/challenge.rs", "c.pid == pid && ⟦c.nonce == nonce⟧", Becomes("true")),
    m("warden/challenge.rs", "challenged.deadline = ⟦deadline⟧;", Becomes("challenged.deadline")),
    m(
        "warden/challenge.rs",
        "if ⟦self.now.saturating_since(*deadline) > self.policy.timing.hang.challenge / 2⟧ =>",
        Becomes("false"),
    ),
    m(
        "warden/challenge.rs",
        "if ⟦self.tally(subject, class).is_quorum(&self.roster)⟧ {\n                    self.apply_move",
        Becomes("true"),
    )
    .excused("`certified_move` tallies the votes again in the very same step, before anything rests on the certificate."),
    m("warden/challenge.rs", "if ⟦subject.kept >= MAX_STARVED_CHALLENGES⟧ {", Becomes("true")),
    m("cpu.rs", "_ if ⟦waited >= time / 2⟧", Becomes("false")),
    m("cpu.rs", "Standing::Runnable if ⟦ran < time / 2⟧", Becomes("false")),
    m("cpu.rs", "Standing::Blocked => ⟦Some(Kept::Blocked)⟧", Becomes("None")),
    m("warden/schedule.rs", "if ⟦accusers >= self.roster.q()⟧ {", Becomes("false")),
    m("warden/schedule.rs", "all > ⟦left_out.into_iter().take(self.roster.f()).sum()⟧", Becomes("0")),
    m("warden/schedule.rs", "⟦self.quorum_reports(subject, blames_host)⟧", Becomes("!self.vendors_reporting(subject, blames_host).is_empty()")),
    m("warden/schedule.rs", "if mutual && ⟦!self.disputes.contains_key(&pair)⟧ {", Becomes("true")),
    // These mutants break the repair budgets (safety rule S6 in docs/protocol.md).
    m("warden/budgets.rs", "if ⟦spent >= per_day⟧ {", Becomes("false")),
    m("warden/budgets.rs", "if ⟦spent >= share⟧ {", Becomes("false")),
    m("ladder.rs", "if ⟦self.tokens == 0⟧ {", Becomes("false")),
    m("ladder.rs", "if ⟦spent >= budget.per_day⟧ {", Becomes("false")),
    m("ladder.rs", "else { ⟦self.cool_down * 2⟧ };", Becomes("self.cool_down")),
    m("ladder.rs", "tokens: ⟦entry.tokens.min(budget.capacity)⟧,", Becomes("budget.capacity")),
    m("ladder.rs", "⟦self.active_from = None;⟧", Goes),
    // Mutants of the checks on proofs, receipts and certificates (safety rules S8 and S9 in docs/protocol.md).
    m("warden/admission.rs", "let lost = ⟦known.is_none() && receipt.seq >= self.known_from⟧;", Becomes("false")),
    m("warden.rs", "known_from: ⟦0⟧,", Becomes("recovered.head.seq.saturating_add(1)")),
    m("equivocation.rs", "(⟦stored.digest != statement.envelope().digest()⟧).then(||", Becomes("false")),
    m("equivocation.rs", "if ⟦seq != other⟧ {", Becomes("false")),
    m("equivocation.rs", "if ⟦first == second⟧ {", Becomes("false")),
    m("equivocation.rs", "if ⟦statement.header().incarnation > self.session.incarnation⟧ {", Becomes("false")),
    m("certificate.rs", "if ⟦vendors.len() < required⟧ {", Becomes("false")),
    m("certificate.rs", "age.filter(|age| ⟦*age <= MAX_AGE⟧)", Becomes("true")),
    m("certificate.rs", "if ⟦episode.roster != roster.digest()⟧ {", Becomes("false")),
    m("roster.rs", "if ⟦q < least || q > most⟧ {", Becomes("q > most")),
    // Mutants of the agent.
    m("guardian.rs", "⟦self.seq += 1;⟧", Goes),
    m("guardian/voting.rs", "if ⟦attestation.incarnation != episode.incarnation⟧\n", Becomes("false")),
    m(
        "guardian/voting.rs",
        "if ⟦own_vendor.is_none() || subject_policy.vendor == own_vendor⟧ {",
        Becomes("own_vendor.is_none()"),
    ),
    m("guardian/voting.rs", "if ⟦stands⟧ {", Becomes("true")),
    m("guardian/observation.rs", "Some(FaultClass::Broken) if ⟦before_the_repair⟧ =>", Becomes("false")),
    m(
        "guardian/observation.rs",
        "if ⟦ended && ticks.last.as_ref().is_some_and(|last| last.fault != Some(FaultClass::Broken))⟧ {",
        Becomes("false"),
    ),
    m("guardian/link.rs", "if ⟦!own || !newer || self.link == Link::Down⟧ {", Becomes("!own")),
    m(
        "guardian/link.rs",
        "is_some_and(|known| ⟦(statement.id, statement.round) < (known.id, known.round)⟧)",
        Becomes("false"),
    ),
];
