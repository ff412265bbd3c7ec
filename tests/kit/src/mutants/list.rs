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
    m("kernel/vote_keeper.rs", "is_some_and(|age| ⟦age <= self.ttl⟧)", Becomes("true")),
    m("kernel/vote_keeper.rs", "if ⟦self.vendor == Some(voter)⟧ {", Becomes("false")),
    m("kernel/vote_keeper.rs", "if ⟦vote.incarnation != episode.incarnation⟧ {", Becomes("false")),
    m("kernel/vote_keeper.rs", "if ⟦vote.rung != episode.rung⟧ {", Becomes("false")),
    m(
        "kernel/vote_keeper.rs",
        "let is_same_round = ⟦(vote.episode, vote.round, vote.nonce) == (episode.id, episode.round, episode.nonce)⟧;",
        Becomes("(vote.episode, vote.round) == (episode.id, episode.round)"),
    ),
    m(
        "kernel/vote_keeper.rs",
        "let is_same_round = ⟦(vote.episode, vote.round, vote.nonce) == (episode.id, episode.round, episode.nonce)⟧;",
        Becomes("true"),
    ),
    m("statement.rs", "&& ⟦attested.repairable_fault() == Some(self.class)⟧", Becomes("true")),
    m("statement.rs", "&& ⟦attested.observed_at == self.header.observed_at⟧", Becomes("true")),
    m("kernel/vote_keeper.rs", "if ⟦!vote.class.is_votable()⟧ {", Becomes("false"))
        .excused("An approval of such a class does not decode, and only the classes in `VOTABLE` are tallied."),
    m("kernel/vote_keeper.rs", "&& ⟦(entry.session, entry.seq) >= (session, seq)⟧", Becomes("false")),
    m("kernel/vote_keeper.rs", "⟦self.heard(&persona, session, seq, None);⟧", Goes),
    m("kernel/vote_keeper.rs", "let vote = ⟦(vote.choice == VoteChoice::Approve).then_some(vote)⟧;", Becomes("Some(vote)")),
    m("kernel/vote_keeper.rs", "if ⟦!is_still_supported⟧ {", Becomes("false")),
    m("kernel/counter.rs", "required: ⟦self.roster.q()⟧", Becomes("self.roster.f()")),
    m("kernel/counter.rs", "⟦self.excluded != Some(vendor)⟧", Becomes("true")),
    m("kernel/quorum.rs", "is_some_and(|age| ⟦age <= self.verdict_ttl()⟧)", Becomes("true")),
    m("kernel/quorum.rs", "&& ⟦latest.attestation.incarnation == subject.episode.incarnation⟧", Becomes("true")),
    m("kernel/statements.rs", "if ⟦reported.is_some() && is_superseded⟧ {", Becomes("false")),
    m("kernel/statements.rs", "let is_counted = ⟦policy_matches && !agent.is_quarantined⟧;", Becomes("policy_matches")),
    m("kernel/statements.rs", "AgentStatement::Vote(_) if ⟦agent.is_quarantined⟧ =>", Becomes("false")),
    m("kernel/statements.rs", "if ⟦!is_current_session⟧ {", Becomes("false")),
    m("kernel/statements.rs", "if ⟦seq <= agent.heartbeat_seq⟧ {", Becomes("false")),
    m(
        "kernel/statements.rs",
        "agent.banned_keys.push(proven.session_key);\n        for subject in self.subjects.values_mut() {\n            ⟦subject.votes.forget(&persona);⟧",
        Goes,
    ),
    m(
        "kernel/sessions.rs",
        "agent.heartbeat_at = None;\n        for subject in self.subjects.values_mut() {\n            ⟦subject.votes.forget(persona);⟧",
        Goes,
    ),
    // Mutants of the readmission of quarantined agents.
    m("kernel/sessions.rs", "if ⟦banned_keys.contains(&verified.session_key)⟧ {", Becomes("false")),
    m("kernel/sessions.rs", ".or(⟦forgiven.burnt⟧).into_iter()", Becomes("None")),
    m("kernel/sessions.rs", "&& ⟦!self.voting_keys.contains(&proven.session_key)⟧;", Becomes("true")),
    // Mutants of the checks on agent sessions.
    m("kernel/sessions.rs", "(Some(before), Some(after)) if ⟦before == after⟧ => before", Becomes("true")),
    m("kernel/sessions.rs", "if ⟦unit.main_pid != peer.pid⟧ {", Becomes("false")),
    m("kernel/sessions.rs", "if ⟦verified.nonce != nonce⟧ {", Becomes("false")),
    m("session.rs", "(⟦session.session_key == request.session_key⟧, \"session_key\")", Becomes("true")),
    // Mutants of the steps between a quorum of votes and an action.
    m("kernel/journal.rs", "⟦self.is_booted && self.damage.is_none()⟧", Becomes("true")),
    m("warden/reports.rs", "|vote| ⟦vote.challenge == Some(challenge)⟧", Becomes("true")),
    m(
        "warden/moves.rs",
        "Some(challenge) => ⟦self.is_confirmed_by_voters(&tally, challenge)⟧,",
        Becomes("tally.is_quorum(self.kernel.roster())"),
    ),
    m("warden/moves.rs", "if ⟦!fault_persists || !agreed⟧ {", Becomes("!fault_persists")),
    m("warden/moves.rs", "if ⟦!fault_persists || !agreed⟧ {", Becomes("!agreed")),
    m("warden/moves.rs", "if ⟦fault_persists && !agreed && may_return⟧ {", Becomes("false")),
    m("warden/moves.rs", "if ⟦!is_down && self.quorum_reports_up(subject, class)⟧ {", Becomes("self.quorum_reports_up(subject, class)")),
    m("warden/moves.rs", "&& ⟦!subject.ledger.has_tried(number)⟧", Becomes("true")),
    m("policy.rs", "attestation.verdict == Verdict::Up && ⟦(!needs_good_tick || attestation.reason == Reason::TickOk)⟧", Becomes("true")),
    m("warden/ladder.rs", "if was_broken && ⟦works⟧ &&", Becomes("true")),
    m("warden/facts/next.rs", "if ⟦self.is_frozen(subject)⟧ && !self.kernel.has_crashed(subject)", Becomes("false")),
    m("kernel/budgets.rs", "if ⟦!self.cool_down_left(subject).is_zero()⟧ {", Becomes("false")),
    m("kernel/budgets.rs", "StepKind::Retry if ⟦self.now < subject.retry_from⟧ =>", Becomes("false")),
    m("kernel/steps.rs", "if ⟦!count.is_quorum()⟧ {", Becomes("false")),
    m("kernel/ballots.rs", "if ⟦!count.is_quorum()⟧ {", Becomes("false")),
    m("warden/moves.rs", "&& ⟦self.is_next_in_queue(subject, certified)⟧;", Becomes("true")),
    m("warden/moves.rs", "if ⟦rung.consent == Consent::QuorumAndOperator⟧ &&", Becomes("false")),
    m("warden/reports.rs", "⟦self.kernel.quorum_reports(subject, is_up)⟧", Becomes("self.any_agent_reports(subject, is_up)")),
    m("warden/reports.rs", "⟦self.kernel.quorum_reports(subject, is_down)⟧", Becomes("self.any_agent_reports(subject, is_down)")),
    m("warden/moves.rs", "class, ⟦subject.state_since + self.kernel.verdict_ttl()⟧)", Becomes("Timestamp::ZERO")),
    m("kernel/outcomes.rs", "if ⟦after != before⟧ {", Becomes("true")),
    m("kernel/budgets.rs", "⟦subject.ledger.spend_repair();⟧", Goes),
    m("kernel/budgets.rs", "⟦self.node_ledger.count_today(total_uptime);⟧", Goes),
    m("kernel/steps.rs", "if ⟦on_persona⟧ {", Becomes("false")),
    m("kernel/steps.rs", "acting.intent <= ⟦synced⟧", Becomes("u64::MAX")),
    m("kernel/outcomes.rs", "if ⟦record > self.journal.synced_seq⟧ {", Becomes("false")),
    m("kernel/steps.rs", "let unit = ⟦state⟧.ok_or(Refusal::UnitUnseen)", Becomes("state.or(subject.unit)")),
    m("kernel/steps.rs", "else if ⟦self.is_held(subject)⟧ {", Becomes("false")),
    m("kernel/steps.rs", "else if ⟦unit.incarnation != acting.incarnation⟧ {", Becomes("false")),
    m("kernel/steps.rs", "else if ⟦unit.job_pending && !is_hung_start⟧ {", Becomes("false")),
    m("kernel/steps.rs", "else if ⟦!still_shows_fault⟧ ||", Becomes("false")),
    m("kernel/steps.rs", "Some(step) if ⟦self.now < acting.slot_until⟧ =>", Becomes("true")),
    m("kernel/outcomes.rs", "subject.unit.filter(|unit| ⟦unit.incarnation != *incarnation⟧)", Becomes("true")),
    m("kernel/outcomes.rs", "if ⟦awaits_reply⟧ {", Becomes("false")),
    m("kernel/outcomes.rs", "= if ⟦action.starts_anew(*class)⟧ {", Becomes("false")),
    m("kernel/orders.rs", "subject.episode.rung && ⟦self.now < approved.until⟧", Becomes("true")),
    m("kernel/orders.rs", "⟦approved.class == class && approved.rung == subject.episode.rung⟧", Becomes("true")),
    m("kernel/orders.rs", "until: ⟦approved.until.max(self.now + SAME_FAULT_WINDOW)⟧", Becomes("approved.until")),
    m("kernel/outcomes.rs", "self.subject_mut(name);\n        ⟦subject.approval = None;⟧", Goes),
    m("warden/orders.rs", "if ⟦earlier.is_some_and(|asked| !is_same(asked))⟧ {", Becomes("false")),
    m("warden/orders.rs", "if ⟦earlier.is_some_and(|asked| !is_same(asked))⟧ {", Becomes("true")),
    m("warden/view.rs", "self.is_agent_live(agent, now) && ⟦agent.policy_matches != Some(false)⟧", Becomes("true")),
    m("warden/moves.rs", "self.retry_move(subject))\n                } else {\n                    ⟦Some(EpisodeMove::NewRound(EpisodeState::Healthy, StateReason::WellAgain))⟧", Becomes("None")),
    m("warden/moves.rs", "&& ⟦subject.proposer.unjudged_step == Some(subject.episode.rung)⟧ {", Becomes("false")),
    m("warden/moves.rs", "if can_judge && ⟦self.is_hung_after_broken_repair(subject, class)⟧ {", Becomes("false")),
    m("warden/facts/next.rs", "if ⟦quorums_in_a_row < MAX_FRUITLESS_QUORUMS⟧ {", Becomes("false")),
    m("warden/accusations.rs", "take_if(|accused| ⟦up_count.is_quorum()⟧ ||", Becomes("false")),
    m("kernel/vote_keeper.rs", "⟦self.latest.entry(persona.clone()).or_insert(withdrawn);⟧", Goes),
    m("agent/voting.rs", "if ⟦content.class == FaultClass::Broken⟧ {", Becomes("true")),
    m("agent.rs", "⟦mark.has_seen_every_tick = false;⟧", Goes),
    m("kernel/ledger.rs", "⟦self.cool_down = self.cool_down.max(MIN_COOL_DOWN_AFTER_ABORT);⟧", Goes),
    m("kernel/budgets.rs", "⟦subject.ledger.give_back(&subject.policy.budget, charged_at)⟧;", Becomes("()")),
    m("kernel/outcomes.rs", "⟦self.start_round(name);⟧", Goes),
    m("kernel/episodes.rs", "⟦subject.votes.clear();⟧", Goes).excused("Every tally checks each vote with `VoteCriteria::check_vote` again, which rejects the round and nonce of an earlier vote."),
    m("kernel/episodes.rs", "⟦subject.episode.nonce = nonce;⟧", Goes),
    m("episode.rs", "Self::Acting(acting) => ⟦!matches!(acting.phase, ActionPhase::Closing { .. }) && now < acting.slot_until⟧,", Becomes("false")),
    m("kernel/steps.rs", "⟦steps + commands < self.roster.f()⟧", Becomes("steps + commands <= self.roster.f()")),
    m("warden/challenge.rs", "challenge.pid == pid && ⟦challenge.nonce == nonce⟧", Becomes("true")),
    m("warden/challenge.rs", "challenged.deadline = ⟦deadline⟧;", Becomes("challenged.deadline")),
    m("warden/challenge.rs", "if ⟦self.now().saturating_since(*deadline) > self.policy.timing.hang.challenge / 2⟧ {", Becomes("false")),
    m("warden/challenge.rs", "if ⟦self.kernel.has_quorum_of_votes(subject, class)⟧ {\n                    self.apply_move", Becomes("true")).excused("`certified_move` tallies the votes again in the very same step, before anything rests on the certificate."),
    m("warden/challenge.rs", "if ⟦proposer.starved_challenges >= MAX_STARVED_CHALLENGES⟧ {", Becomes("true")),
    m("cpu.rs", "SchedulerState::Still if ⟦waited >= period / 2⟧", Becomes("false")),
    m("cpu.rs", "SchedulerState::Runnable if ⟦ran < period / 2⟧", Becomes("false")),
    m("cpu.rs", "SchedulerState::Blocked => ⟦Some(SilenceExcuse::Blocked)⟧", Becomes("None")),
    m("warden/schedule.rs", "if ⟦self.kernel.all_voters().count(accusers.map(|(accuser, _)| *accuser)).is_quorum()⟧ {", Becomes("false")),
    m("warden/schedule.rs", "total > ⟦left_out.into_iter().take(self.kernel.roster().f()).sum()⟧", Becomes("0")),
    m("warden/schedule.rs", "⟦self.kernel.quorum_reports(subject, blames_host)⟧", Becomes("self.any_agent_reports(subject, blames_host)")),
    // These mutants break the repair budgets (safety rule S6 in docs/protocol.md).
    m("kernel/budgets.rs", "if ⟦spent >= per_day⟧ {", Becomes("false")),
    m("kernel/budgets.rs", "if ⟦spent >= share⟧ {", Becomes("false")),
    m("kernel/ledger.rs", "if ⟦self.tokens == 0⟧ {", Becomes("false")),
    m("kernel/ledger.rs", "if ⟦spent >= budget.per_day⟧ {", Becomes("false")),
    m("kernel/ledger.rs", "else { ⟦self.cool_down * 2⟧ };", Becomes("self.cool_down")),
    m("kernel/ledger.rs", "tokens: ⟦entry.tokens.min(budget.capacity)⟧,", Becomes("budget.capacity")),
    m("kernel/ledger.rs", "⟦self.refill_period_from = None;⟧", Goes),
    // Mutants of the checks on proofs, receipts and certificates (safety rules S8 and S9 in docs/protocol.md).
    m("kernel/journal.rs", "None => ⟦receipt.seq >= self.journal.receipts_known_from⟧,", Becomes("false")),
    m("kernel/journal.rs", "receipts_known_from: ⟦0⟧,", Becomes("recovered.head.seq.saturating_add(1)")),
    m("equivocation.rs", "if ⟦stored.digest == statement.envelope().digest()⟧ {", Becomes("true")),
    m("equivocation.rs", "if ⟦seq != second_seq⟧ {", Becomes("false")),
    m("equivocation.rs", "if ⟦first == second⟧ {", Becomes("false")),
    m("equivocation.rs", "if ⟦statement.header().incarnation > self.session.incarnation⟧ {", Becomes("false")),
    m("certificate.rs", "if ⟦!count.is_quorum()⟧ {", Becomes("false")),
    m("certificate.rs", "age.filter(|age| ⟦*age <= MAX_AGE⟧)", Becomes("true")),
    m("certificate.rs", "if ⟦episode.roster != roster.digest()⟧ {", Becomes("false")),
    m("roster.rs", "if ⟦q < least || q > most⟧ {", Becomes("q > most")),
    // Mutants of the agent.
    m("agent.rs", "⟦self.seq += 1;⟧", Goes),
    m("agent/voting.rs", "let is_other_run = ⟦attestation.incarnation != episode.incarnation⟧;", Becomes("false")),
    m(
        "agent/voting.rs",
        "if ⟦own_vendor.is_none() || subject_policy.excluded_vendor() == own_vendor.as_ref()⟧ {",
        Becomes("own_vendor.is_none()"),
    ),
    m("agent/voting.rs", "if ⟦is_supported⟧ {", Becomes("true")),
    m("agent/observation.rs", "Some(FaultClass::Broken) if ⟦predates_repair⟧ =>", Becomes("false")),
    m(
        "agent/observation.rs",
        "if ⟦tick_ended && ticks.last.as_ref().is_some_and(|last| last.fault != Some(FaultClass::Broken))⟧ {",
        Becomes("false"),
    ),
    // Both checks are removed together, so the agent accepts any session of its own.
    m(
        "agent/link.rs",
        "⟦if self.warden_link == WardenLinkState::Down {
            return report_rejection(Rejection::StaleSession, None, out);
        }

        // A stalled warden may answer two session requests at once. Accept only a newer session, so that the older
        // answer cannot replace the newer one.
        let is_newer = self.session.as_ref().is_none_or(|known| session.incarnation > known.incarnation);
        if !is_newer {
            // An older session number suggests that the warden's journal was rolled back. Send the last receipt, so
            // that the warden can check.
            out.extend(self.last_receipt.clone().map(AgentEffect::ReceiptToWarden));
            return report_rejection(Rejection::StaleSession, None, out);
        }⟧",
        Goes,
    ),
    m(
        "agent/link.rs",
        "is_some_and(|known| ⟦(statement.id, statement.round) < (known.id, known.round)⟧)",
        Becomes("false"),
    ),
];
