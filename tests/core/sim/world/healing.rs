//! The recovery phase: ends the transient faults and checks that every subject reaches a valid final state.

use super::events::Event;
use super::warden::CrashPoint;
use super::{START, World, nanos};
use crate::actors::Liar;
use crate::agents::Role;
use crate::cli::Cli;
use crate::k3s::K3sFault;
use crate::network::{End, Weather};
use crate::schedule::{self, Fault, Liars};
use crate::systemd::{Fate, Responsiveness, Systemd, Unit};
use crate::wrapper::{Work, Wrapper};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Activity, Enablement, FaultClass};
use zeta_bft_core::protocol::policy::{Mode, SubjectKind};
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{PersonaId, PublicKey, SubjectName};
use zeta_bft_core::protocol::view::HeldBy;

impl World {
    /// Ends the fault phase. The network recovers and connections are reopened; broken units stay broken until
    /// repaired.
    pub(super) fn heal(&mut self) {
        self.note(|| "heal".into());
        self.healed = true;
        self.network.weather = Weather { delay: Duration::from_millis(2), ..Weather::default() };
        self.network.restore_all();
        self.slow_disk_until = 0;
        self.deaf_until = 0;
        self.slow_start.clear();
        self.refuse.clear();
        self.crash_point = None;
        self.meddle = None;

        for who in self.blind.clone() {
            self.set_systemd_link(who, true);
        }
        self.stop_system(false);
        if matches!(self.ailment, K3sFault::Environment | K3sFault::HostInDoubt) {
            self.set_k3s_fault(K3sFault::Nothing);
        }

        for a in 0..self.plan.personas {
            self.break_link(End::Agent(a), End::Warden);
            for b in a + 1..self.plan.personas {
                self.break_link(End::Agent(a), End::Agent(b));
            }
        }

        for liar in self.checker.quarantined().cloned().collect::<Vec<_>>() {
            if self.rng.chance(50) {
                // Readmit and restart the faulty agent, which must then be caught again.
                let subject = SubjectName::agent(&liar);
                self.soon(1, 200_000, Event::Order { order: OperatorOrder::Readmit { persona: liar }, tries: 0 });
                self.soon(1, 400_000, Event::Fault(Fault::Crash { subject, fate: Fate::Well }));
            }
        }

        if !self.plan.keep_holds {
            let held = self.policy.subjects.keys().cloned().map(Some).chain([None]);
            for subject in held.collect::<Vec<_>>() {
                self.soon(1, 200_000, Event::Order { order: OperatorOrder::Release { subject }, tries: 0 });
            }
        }
    }

    /// Runs past the fault phase until every subject has been in a valid final state for a while. Then, unless a repair
    /// is still running, checks that the journal holds no unfinished repair.
    pub fn settle(&mut self) {
        self.come_to_rest();
        if self.plan.awaits_retry && self.checker.violation.is_none() {
            self.await_retry();
        }

        let Some(process) = &self.warden else { return };
        let busy = |state| matches!(state, StateName::Acting | StateName::Reconciling);
        let subjects = process.warden.view(self.boottime()).subjects;
        let journal = self.journal.read(&self.roster.statement().warden, &self.codec);
        if !subjects.iter().any(|status| busy(status.state))
            && let Some(open) = journal.open_intents.first()
        {
            self.checker.broken("S9", format_args!("nothing is under way, and INTENT {} has no end", open.seq));
        }
    }

    /// Runs past the first retry if a subject is down and held, and sometimes disturbs it.
    fn await_retry(&mut self) {
        let is_stuck = |subject| self.fault_of(subject).is_some() && self.state_of(subject) == Some(StateName::Held);
        if !self.policy.subjects.keys().any(is_stuck) {
            return;
        }

        let due = self.now + nanos(Duration::from_secs(62));
        while self.now < due && self.checker.retrying.is_empty() && self.checker.violation.is_none() {
            self.run_for(Duration::from_micros(500));
        }
        let Some(subject) = self.checker.retrying.first().cloned() else { return };

        let lasts = Duration::from_secs(4);
        match self.rng.below(7) {
            0 => self.crash_point = Some(CrashPoint::Intent),
            1 => self.crash_point = Some(CrashPoint::Act),
            2 => self.fault(Fault::OperatorStop { subject, start_after: lasts }),
            3 => self.fault(Fault::Hold { subject: Some(subject), release_after: Some(lasts) }),
            4 => (0..self.plan.personas).for_each(|a| self.fault(Fault::Partition { a, b: usize::MAX, lasts })),
            _ => {}
        }
        self.run_for(lasts);
        self.come_to_rest();
    }

    fn come_to_rest(&mut self) {
        let heal_at = START + nanos(self.plan.heal_at);
        self.run_until(heal_at.max(self.now));
        while !self.healed && self.checker.violation.is_none() {
            self.run_for(Duration::from_millis(500));
        }
        if self.plan.liars == Liars::Everybody || self.policy.mode == Mode::Observe {
            return self.run_for(Duration::from_secs(8));
        }

        let mut limit = self.now + nanos(self.plan.recovery);
        let mut calm = 0;
        let mut lies = BTreeMap::new();
        while self.checker.violation.is_none()
            && (calm < 3 || (calm < 10 && self.liars_with_a_vote().any(Liar::equivocates)))
        {
            self.run_for(Duration::from_millis(500));
            // Restart the recovery deadline while an agent is in a crash loop or k3s is under repair. A k3s repair can
            // take long: a datastore copy may be slow, and a warden that misses its completion waits for the full
            // timeout.
            if self.a_voter_crash_loops() || self.state_of(&schedule::k3s()) == Some(StateName::Acting) {
                limit = self.now + nanos(self.plan.recovery);
            }

            let left = self.unfinished();
            if self.now > limit && !left.is_empty() {
                self.show();
                self.checker.broken("L1/L2", format_args!("after {:?}: {}", self.plan.recovery, left.join("; ")));
            }

            // Track how long each equivocation has gone undetected, counting only from when every subject has
            // recovered.
            let held = self.unproven_lies();
            lies.retain(|lie, _| left.is_empty() && held.contains(lie));
            for lie in held {
                lies.entry(lie).or_insert(self.now);
            }

            let soon = nanos(self.policy.timing.heartbeat * 5);
            if let Some(((liar, number), _)) = lies.iter().find(|(_, since)| self.now - **since > soon) {
                let what = format!("agents hold two statements with number {number} of {liar}, and prove nothing");
                self.checker.broken("L3", what);
            }

            calm = if left.is_empty() && lies.is_empty() { calm + 1 } else { 0 };
        }
    }

    fn liars_with_a_vote(&self) -> impl Iterator<Item = &Liar> {
        self.agents.iter().flatten().filter_map(|agent| match &agent.role {
            Role::Liar(liar) => Some(&**liar).filter(|liar| !self.checker.is_proven(&liar.signer)),
            Role::Correct(_) => None,
        })
    }

    /// Lists the undetected equivocations: correct agents hold both conflicting statements, but the author can still
    /// vote.
    fn unproven_lies(&self) -> BTreeSet<(PersonaId, u64)> {
        let agents: Vec<_> = (0..self.plan.personas)
            .filter(|index| !self.is_silent(*index))
            .filter_map(|index| match &self.agents[index].as_ref()?.role {
                Role::Correct(machine) => Some(machine),
                Role::Liar(_) => None,
            })
            .collect();
        let differ = |author: &PersonaId, key: &PublicKey, number: u64| {
            let mut held = agents.iter().filter_map(|machine| machine.stored_statement(author, key, number));
            held.next().is_some_and(|(_, first)| held.any(|(_, other)| other != first))
        };
        let mut lies = BTreeSet::new();
        for Liar { signer, .. } in self.liars_with_a_vote() {
            let key = signer.session_key.public();
            let told = signer.twice.iter().filter(|number| differ(&signer.persona, &key, **number));
            lies.extend(told.map(|number| (signer.persona.clone(), *number)));
        }
        lies
    }

    /// Whether an agent is still in a crash loop. Callers can safely wait for this to turn false, because every
    /// injected crash loop ends after a fixed number of crashes.
    fn a_voter_crash_loops(&self) -> bool {
        let ended = |unit: &Unit| matches!(unit.state.activity, Activity::Failed | Activity::Inactive);
        let loops = |unit: &Unit| matches!(unit.fate, Fate::CrashLoop(_)) && !ended(unit);
        self.systemd.units.values().any(|unit| matches!(unit.kind, SubjectKind::Agent(_)) && loops(unit))
    }

    /// Describes each subject that is not in a valid final state.
    pub fn unfinished(&self) -> Vec<String> {
        let now = self.boottime();
        let Some(process) = &self.warden else { return vec!["the warden is down".into()] };
        let view = process.warden.view(now);

        let mut left = Vec::new();
        for status in &view.subjects {
            let distrusted = |persona: &PersonaId| self.checker.proven.contains(persona);
            // Do not expect a hung agent to be repaired if it is quarantined. Peers ignore its heartbeats, so they
            // cannot notice the hang.
            let unheard = matches!(&self.systemd.unit(&status.subject).kind, SubjectKind::Agent(p) if distrusted(p));
            let fault = self.fault_of(&status.subject).filter(|fault| *fault != FaultClass::Hang || !unheard);
            let voters = self.voters(&status.subject);

            let wrong = match status.state {
                StateName::Held => status.held_by == Some(HeldBy::Journal),
                StateName::Operator => {
                    let unit = &self.systemd.unit(&status.subject).state;
                    unit.is_running() && unit.enablement == Enablement::Enabled
                }
                StateName::Healthy => fault.is_some() && voters >= self.roster.q(),
                // A faulty agent can keep any subject in the state Suspect. So count that state as wrong only if the
                // subject has a real fault and enough agents can vote on it.
                StateName::Suspect if self.plan.liars != Liars::Nobody => fault.is_some() && voters >= self.roster.q(),
                StateName::Suspect | StateName::Frozen => voters >= self.roster.q() || fault.is_none(),
                _ => voters >= self.roster.q(),
            };

            if wrong {
                left.push(format!(
                    "{} is {} ({}), in truth {}, {voters} voters",
                    status.subject,
                    status.state,
                    status.reason,
                    fault.map_or("well", FaultClass::as_str)
                ));
            }
        }
        left
    }

    /// The number of correct, responsive agents that may vote on a subject.
    pub(super) fn voters(&self, subject: &SubjectName) -> usize {
        let agent = self.policy.subject(subject).filter(|it| matches!(it.kind, SubjectKind::Agent(_)));
        let own = agent.and_then(|s| s.vendor.clone());
        (0..self.plan.personas)
            .filter(|index| {
                let persona = schedule::persona(*index);
                Some(schedule::vendor(*index)) != own
                    && !self.checker.is_liar(&persona)
                    && self.agents[*index].is_some()
                    && !self.is_silent(*index)
            })
            .count()
    }

    /// Logs the warden's view of every subject that is not Healthy.
    pub(super) fn show(&mut self) {
        let now = self.boottime();
        let Some(view) = self.warden.as_ref().map(|w| w.warden.view(now)) else { return };
        self.note(|| format!("now {now:?} frozen {:?} {:#?}", view.frozen_until, view.personas));
        for subject in view.subjects.into_iter().filter(|s| s.state != StateName::Healthy) {
            self.note(|| format!("{subject:#?}"));
        }
    }

    /// The fault that the subject really has in the simulation, whatever the agents report.
    pub fn fault_of(&self, subject: &SubjectName) -> Option<FaultClass> {
        true_fault(&self.systemd, &self.work, &self.clis, self.ailment, &self.wrappers, subject)
    }

    /// The actions on a subject so far, in order.
    pub fn actions_on(&self, subject: &SubjectName) -> Vec<&'static str> {
        self.checker.done.iter().filter(|(name, _)| name == subject).map(|(_, action)| *action).collect()
    }

    /// The subject's state according to the warden.
    pub fn state_of(&self, subject: &SubjectName) -> Option<StateName> {
        let view = self.warden.as_ref()?.warden.view(self.boottime());
        view.subjects.iter().find(|status| status.subject == *subject).map(|status| status.state)
    }
}

pub(super) fn true_fault(
    systemd: &Systemd,
    work: &[Work],
    clis: &[Cli],
    ailment: K3sFault,
    wrappers: &BTreeMap<SubjectName, Wrapper>,
    subject: &SubjectName,
) -> Option<FaultClass> {
    let unit = systemd.unit(subject);
    if unit.state.main_pid.is_none() {
        return Some(FaultClass::Crash);
    }
    match (&unit.kind, unit.breath) {
        (SubjectKind::K3s, _) => ailment.breaks().then_some(FaultClass::Broken),
        (SubjectKind::Unit, _) => None,
        (_, Responsiveness::Silent) => Some(FaultClass::Hang),
        (SubjectKind::Wrapper(persona), Responsiveness::Well) => {
            let index = work.iter().enumerate().position(|(i, _)| schedule::persona(i) == *persona)?;
            let failing = wrappers.get(subject).is_some_and(|w| w.ticks.broken_in_a_row >= 3);
            let lasts = matches!(work[index], Work::Broken { .. }) || !clis[index].works();
            (failing && lasts).then_some(FaultClass::Broken)
        }
        _ => None,
    }
}
