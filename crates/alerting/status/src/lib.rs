//! Builds a node's status for display: its health, its list of problems, and the status messages (*views*) defined in
//! `inspect.proto`. None of this affects repairs.
//!
//! A view's `status` and `notes` fields derive from the list of problems. The status is `lost` when fewer than a quorum
//! (q) of vendors are live, `degraded` when there is a warning or an error, and otherwise `healthy`. Times are RFC
//! 3339; ages are milliseconds on the node's own clock.

mod advice;
pub mod agreement;
pub mod committee;
mod ends;
pub mod health;
pub mod history_fields;
mod missing_votes;
pub mod outage;
pub mod overview;
pub mod page_text;
pub mod person;
pub mod problem_log;
pub mod problems;
pub mod prospect;
pub mod receipts;
pub mod response;
pub mod results;
pub mod rollout;
pub mod runbooks;
pub mod site;
pub mod snapshot;
pub mod span;
pub mod step_names;
pub mod tracker;
pub mod warnings;
pub mod wording;

pub use wording::votes_missing;
pub use zeta_bft_core::protocol::view::OverallStatus;

use committee::WardenKnowledge;
use overview::NodeOverview;
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::markers;
use zeta_bft_core::protocol::policy::{KindName, Mode, Policy};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::statement::Vote;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName, Timestamp, millis};
use zeta_bft_core::protocol::view::{HoldStatus, PersonaStatus, SubjectStatus, WardenView};
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_core::wire::v1;
use zeta_bft_core::wire::{Known, OpenEnum};
use zeta_bft_host::dates::rfc3339_s;

/// The inputs for building a status view, apart from the warden's state.
#[derive(Clone, Copy, Debug)]
pub struct ViewContext<'a> {
    /// The agents that may vote.
    pub roster: &'a Roster,
    /// The subjects and their repair rules.
    pub policy: &'a Policy,
    /// Whether personas run as separate users.
    pub is_isolated: bool,
    /// Whether the journal is unusable because of a disk problem. This does not imply that its records are damaged.
    pub has_disk_trouble: bool,
    /// The time at which the state was read.
    pub now: Timestamp,
}

impl ViewContext<'_> {
    fn vendor_of(&self, persona: &PersonaId) -> String {
        self.roster.member(persona).map(|member| member.vendor.to_string()).unwrap_or_default()
    }

    fn age_ms(&self, at: Timestamp) -> u64 {
        millis(self.now.saturating_since(at))
    }
}

/// The warden's view of the committee, limited to `subject` if one is given.
///
/// `last_action` returns a subject's last finished repair step.
pub fn quorum_view(
    view: &WardenView,
    context: ViewContext<'_>,
    subject: Option<&SubjectName>,
    last_action: impl Fn(&SubjectName) -> Option<v1::ActionView>,
) -> v1::QuorumView {
    let shown = view_without_status(view, context, last_action);
    let knowledge = WardenKnowledge {
        facts: &WardenFacts::default(),
        setup: &site::LocalSetup::default(),
        outside_problems: &[],
        outage_span: &|_| None,
        now_ms: 0,
    };
    let problems = committee::problems(&shown, view, context, knowledge);
    let mut shown = NodeOverview::new(shown, problems, results::LastResults::default()).view;
    keep_only_subject(&mut shown, subject);
    shown
}

/// If `subject` is given, removes all other subjects from the view.
pub fn keep_only_subject(view: &mut v1::QuorumView, subject: Option<&SubjectName>) {
    view.subjects.retain(|shown| subject.is_none_or(|wanted| wanted.as_str() == shown.name));
}

/// Converts the warden's view to the status message. The overall status and the notes are left for
/// [`NodeOverview::new`] to set.
pub fn view_without_status(
    view: &WardenView,
    context: ViewContext<'_>,
    last_action: impl Fn(&SubjectName) -> Option<v1::ActionView>,
) -> v1::QuorumView {
    let ViewContext { roster, policy, is_isolated: isolation, .. } = context;
    let subjects: Vec<_> =
        view.subjects.iter().map(|status| subject_view(status, context, last_action(&status.subject))).collect();
    v1::QuorumView {
        node: roster.node().to_string(),
        roster_epoch: roster.epoch(),
        f: saturating_u32(roster.f()),
        threshold: saturating_u32(roster.q()),
        vendors_live: saturating_u32(view.vendors_live),
        status: OpenEnum::default(),
        margin: view.subjects.iter().map(|status| status.margin).min().unwrap_or(0),
        holds: view.holds.iter().map(|hold| hold_view(hold, policy)).collect(),
        subjects,
        mode: Known(policy.mode),
        drill: policy.drill,
        isolation,
        verified: true,
        warden_instance: view.instance.0.to_string(),
        personas: view.personas.iter().map(|persona| persona_view(persona, context)).collect(),
        notes: Vec::new(),
        problem_list: None,
    }
}

/// The agents' verdicts on the current invocation of the subject's unit, plus those of agents that cannot see the unit.
fn current_verdicts(status: &SubjectStatus) -> impl Iterator<Item = &(PersonaId, Attestation)> {
    let cannot_see =
        |attestation: &Attestation| attestation.reason == Reason::CannotSee && attestation.verdict == Verdict::Unknown;
    status
        .verdicts
        .iter()
        .filter(move |(_, attestation)| attestation.incarnation == status.incarnation || cannot_see(attestation))
}

/// The most commonly reported quota reset time, in Unix seconds, among the agents that report an ENVIRONMENT fault.
fn quota_reset_time(status: &SubjectStatus) -> Option<u64> {
    let blocked =
        current_verdicts(status).filter(|(_, attestation)| attestation.class == Some(FaultClass::Environment));
    let times: Vec<_> = blocked.map(|(_, attestation)| markers::resume_time(attestation)).collect();
    let most_common = times.iter().max_by_key(|time| times.iter().filter(|other| other == time).count())?;
    *most_common
}

/// The view of one subject.
pub fn subject_view(
    status: &SubjectStatus,
    context: ViewContext<'_>,
    last_action: Option<v1::ActionView>,
) -> v1::SubjectView {
    let policy = context.policy.subject(&status.subject);
    v1::SubjectView {
        name: status.subject.to_string(),
        kind: Known(policy.map_or(KindName::Unit, |policy| KindName::from_kind(&policy.kind))),
        vendor: policy.and_then(|policy| policy.vendor.as_ref()).map(ToString::to_string),
        state: Known(status.state),
        incarnation: status.incarnation.to_string(),
        pid: status.pid,
        rung: status.rung.0,
        fault_class: status.class.map(Known),
        verdicts: current_verdicts(status)
            .map(|(persona, attestation)| verdict_view(persona, &context.vendor_of(persona), attestation, context.now))
            .collect(),
        votes: status.votes.iter().map(|vote| vote_view(vote, context)).collect(),
        last_action,
        episode: status.episode.to_string(),
        round: status.round.0,
        budget: status.budget,
        held_by: status.held_by.map(Known),
        reason: Some(status.reason.to_owned()).filter(|reason| !reason.is_empty()),
        margin: status.margin,
        resume_at: quota_reset_time(status).map(rfc3339_s),
        deadline_ms: status.deadline.map(|at| millis(at.saturating_since(context.now))),
        ..v1::SubjectView::default()
    }
    .with_assessment(status.health)
}

/// The view of one agent's verdict on a subject.
pub(crate) fn verdict_view(
    persona: &PersonaId,
    vendor: &str,
    attestation: &Attestation,
    now: Timestamp,
) -> v1::VerdictView {
    v1::VerdictView {
        persona: persona.to_string(),
        vendor: vendor.to_owned(),
        verdict: Known(attestation.verdict),
        fault_class: attestation.class.map(Known),
        evidence: Known(attestation.evidence),
        age_ms: millis(now.saturating_since(attestation.observed_at)),
        reason: Known(attestation.reason),
    }
}

fn vote_view(vote: &Vote, context: ViewContext<'_>) -> v1::VoteView {
    let persona = &vote.header.persona;
    v1::VoteView {
        persona: persona.to_string(),
        vendor: context.vendor_of(persona),
        fault_class: Known(vote.class),
        age_ms: context.age_ms(vote.header.observed_at),
        challenged: vote.challenge.is_some(),
    }
}

fn persona_view(status: &PersonaStatus, context: ViewContext<'_>) -> v1::PersonaView {
    v1::PersonaView {
        persona: status.persona.to_string(),
        vendor: status.vendor.to_string(),
        live: status.live,
        quarantined: status.quarantined,
        session: status.session.map(|session| session.to_string()),
        heartbeat_age_ms: status.heartbeat_at.map(|at| context.age_ms(at)),
        health: status.health,
        policy_matches: status.policy_matches,
    }
}

fn hold_view(hold: &HoldStatus, policy: &Policy) -> v1::HoldView {
    v1::HoldView {
        subject: hold.subject.as_ref().map(ToString::to_string),
        uid: hold.uid,
        reason: hold.reason.clone(),
        until: hold.until.map(rfc3339_s),
        unit: hold.subject.as_ref().and_then(|name| policy.subject(name)).map(|subject| subject.unit.clone()),
    }
}

/// One line with a subject's health and repair state.
pub fn subject_summary(status: &SubjectStatus, context: ViewContext<'_>) -> String {
    let ViewContext { roster, policy, .. } = context;
    let subject = subject_view(status, context, None);
    let step =
        policy.subject(&status.subject).and_then(|subject_policy| subject_policy.ladder.get(status.rung.0 as usize));
    let action = step.map(|step| &step.action);
    let repair = wording::repair_text(&subject, roster.q(), policy.mode == Mode::Observe, action);
    wording::summary_line(&wording::health_headline(&subject, status.health), repair)
}

/// The view without the fields that change merely as time passes, for detecting real changes.
pub fn without_ages(view: &v1::QuorumView) -> v1::QuorumView {
    let mut view = view.clone();
    for persona in &mut view.personas {
        persona.heartbeat_age_ms = None;
    }
    for subject in &mut view.subjects {
        subject.deadline_ms = None;
        subject.verdicts.iter_mut().for_each(|verdict| verdict.age_ms = 0);
        subject.votes.iter_mut().for_each(|vote| vote.age_ms = 0);
    }
    // Drop the notes, because a note about a silent agent includes a duration that keeps growing. `personas` still
    // shows that the agent is silent.
    view.notes.clear();
    view
}

fn saturating_u32(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
