//! Finds the conditions other than a subject's outage, and the evidence that a problem has ended.

use super::super::facts::ListedProblem;
use super::super::notice::Topic;
use super::super::rules::RuleSelector;
use super::{Condition, Readiness, StepContext};
use std::time::Duration;
use zeta_bft_causes::{Cause, EndEvidence};
use zeta_bft_core::protocol::types::{SubjectName, millis};
use zeta_bft_core::protocol::warden::facts::{
    Blindness, FleetFacts, JournalFault, SubjectFacts, SubjectHealth, VoteStatus,
};
use zeta_bft_core::protocol::warden::gate::{FleetAlert, NodeAbsence};

/// How long the fleet process may be silent. After that, its last report no longer counts.
const FLEET_SILENCE: Duration = Duration::from_secs(60);
/// A node that keeps going missing pages at this absence, however short that is.
const FREQUENT_ABSENCES: u32 = 3;
/// How long a warning waits for a request to approve its runbook, so that one page reports both.
const APPROVAL_WAIT: Duration = Duration::from_secs(45);

/// Finds all conditions other than subjects' outages. If two have the same topic, the caller uses the first.
pub(in super::super) fn node_conditions(context: StepContext<'_>) -> Vec<Condition> {
    let warden = context.facts.warden;
    let mut conditions = warden_conditions(context);
    conditions.extend(context.enabled_subjects().filter_map(|subject| still_stopped_condition(context, subject)));
    conditions.extend(
        warden
            .dissents
            .iter()
            .map(|(persona, _)| condition_about_subject(context, Cause::Dissent, &SubjectName::agent(persona))),
    );
    conditions.extend(warden.fleet.iter().flat_map(|fleet| fleet_conditions(context, fleet)));
    conditions.extend(context.facts.node.listed_problems.iter().map(|listed| listed_condition(context, listed)));
    conditions
}

/// A condition about the whole node, with the paging rule for `cause`.
fn node_condition(context: StepContext<'_>, cause: Cause) -> Condition {
    Condition::new(Topic::for_node(cause), RuleSelector::new(cause, false).rule(context.settings))
}

/// A condition about `subject`, with the paging rule for `cause`. It sends no page while the subject is on hold.
fn condition_about_subject(context: StepContext<'_>, cause: Cause, subject: &SubjectName) -> Condition {
    let topic = Topic { subject: Some(subject.to_string()), ..Topic::for_node(cause) };
    let is_silenced = find_subject(context, &topic).is_some_and(|subject| subject.is_held);
    Condition { is_silenced, ..Condition::new(topic, RuleSelector::new(cause, true).rule(context.settings)) }
}

/// Whether the alerter started so recently that the node's units may still be starting.
fn is_booting(context: StepContext<'_>) -> bool {
    context.now.since(context.started) < context.cap_wait(context.settings.boot_time)
}

/// The conditions for the warden's own troubles: its journal is damaged or stalled, it cannot judge any subject, or too
/// many subjects are accused at once.
fn warden_conditions(context: StepContext<'_>) -> Vec<Condition> {
    let warden = context.facts.warden;
    let journal = warden.journal_fault.as_ref().map(|fault| match fault {
        JournalFault::Damaged(_) => node_condition(context, Cause::Journal),
        JournalFault::Stalled(pending_for) => {
            let since = context.now.at_unix_ms(context.now.unix_ms.saturating_sub(millis(*pending_for)));
            Condition { since: Some(since), is_start_known: true, ..node_condition(context, Cause::JournalWaits) }
        }
    });

    let blindness = warden.blindness.map(|blindness| {
        let cause = if blindness == Blindness::NoUnitStates { Cause::Other } else { Cause::NoQuorum };
        let readiness = if is_booting(context) { Readiness::NotYet } else { Readiness::AfterWait };
        Condition { readiness, ..node_condition(context, cause) }
    });

    let mass_accusation = warden.is_mass_accused.then(|| node_condition(context, Cause::MassAccusation));
    [journal, blindness, mass_accusation].into_iter().flatten().collect()
}

/// Whether a subject that should run is stopped, and neither a hold nor a repair explains that.
fn is_left_stopped(subject: &SubjectFacts) -> bool {
    let is_stopped_by_repair = subject.needs_person() || subject.next_action.is_repairing();
    subject.health == SubjectHealth::Stopped { is_own_stop: true } && !subject.is_held && !is_stopped_by_repair
}

fn still_stopped_condition(context: StepContext<'_>, subject: &SubjectFacts) -> Option<Condition> {
    if !is_left_stopped(subject) {
        return None;
    }
    Some(condition_about_subject(context, Cause::StillStopped, &subject.name))
}

fn is_fleet_silent(context: StepContext<'_>, fleet: &FleetFacts) -> bool {
    context.now.since_boot_time(fleet.reported_at) >= FLEET_SILENCE
}

/// One condition for each alert of the fleet process. If that process has stopped reporting, its alerts are stale, and
/// the only condition is about its silence.
fn fleet_conditions(context: StepContext<'_>, fleet: &FleetFacts) -> Vec<Condition> {
    if !is_fleet_silent(context, fleet) {
        return fleet.alerts.iter().filter_map(|alert| fleet_alert_condition(context, alert)).collect();
    }

    let since = Some(context.now.at_boot_time(fleet.reported_at));
    let is_silenced = context.facts.warden.is_all_held;
    vec![Condition { since, is_start_known: true, is_silenced, ..node_condition(context, Cause::FleetProcess) }]
}

/// The condition for an alert of the fleet process. `None` if the alert is only about nodes that may be back soon.
fn fleet_alert_condition(context: StepContext<'_>, alert: &FleetAlert) -> Option<Condition> {
    let moment = |unix_ms| context.now.at_unix_ms(unix_ms);
    let is_worth_paging = |absence: &&NodeAbsence| {
        absence.count >= FREQUENT_ABSENCES || context.now.since(moment(absence.since_ms)) >= context.settings.fleet_wait
    };
    let missing: Vec<_> = alert.absences.iter().filter(is_worth_paging).collect();
    if missing.is_empty() && !alert.absences.is_empty() {
        return None;
    }

    let since_ms = missing.iter().map(|absence| absence.since_ms).min().or(alert.since_ms);
    let parts = missing.iter().map(|absence| format!("{} {}", absence.node, absence.first_ms)).collect();
    Some(Condition {
        since: since_ms.map(moment),
        is_start_known: since_ms.is_some(),
        affected_items: parts,
        ..node_condition(context, alert.cause.into())
    })
}

/// The condition for an entry of the node's problem list.
///
/// It does not page while a boot excuses it, or if a hold causes or covers it.
fn listed_condition(context: StepContext<'_>, listed: &ListedProblem) -> Condition {
    let ListedProblem { topic, subject, key, is_error, .. } = listed;
    let cause = topic.cause;
    let selector = RuleSelector {
        detail: key.as_deref(),
        is_error: *is_error,
        ..RuleSelector::new(cause, topic.subject.is_some())
    };

    let mut rule = selector.rule(context.settings);
    let is_node_warning = rule.end_evidence == EndEvidence::Checked && topic.subject.is_none();
    if is_node_warning && subject.as_ref().is_some_and(|name| context.settings.may_need_approval.contains(name)) {
        rule.wait = context.cap_wait(APPROVAL_WAIT);
    }

    let is_held = find_subject(context, topic).is_some_and(|subject| subject.is_held);
    let is_excused_by_boot = listed.is_normal_at_start && is_booting(context);
    Condition {
        readiness: if is_excused_by_boot { Readiness::NotYet } else { Readiness::AfterWait },
        subject_name: subject.clone(),
        affected_items: listed.affected_items.clone(),
        since: listed.since_ms.map(|unix_ms| context.now.at_unix_ms(unix_ms)),
        is_start_known: listed.is_start_known,
        is_ending: listed.is_ending,
        is_silenced: listed.is_due_to_hold || is_held,
        ..Condition::new(topic.clone(), rule)
    }
}

fn find_subject<'a>(context: StepContext<'a>, topic: &Topic) -> Option<&'a SubjectFacts> {
    let name = topic.subject.as_deref()?;
    context.enabled_subjects().find(|subject| subject.name.as_str() == name)
}

/// Whether there is evidence that the problem is over, given that it has no condition now.
pub(in super::super) fn has_problem_ended(context: StepContext<'_>, topic: &Topic) -> bool {
    let node = context.facts.node;
    let subject = find_subject(context, topic);
    let cause = topic.cause;
    // Only then does the absence of a problem from the list prove anything.
    let is_list_reliable = !node.is_starting && subject.is_none_or(|subject| subject.health == SubjectHealth::Works);

    match RuleSelector::new(cause, topic.subject.is_some()).end_evidence() {
        EndEvidence::SubjectWorks => subject.is_none_or(|subject| works_again(subject, cause)),
        EndEvidence::Warden => is_ruled_out_by_warden(context, cause, subject),
        EndEvidence::Unlisted => {
            is_list_reliable && !subject.is_some_and(|subject| may_still_be_stalled(topic, subject))
        }
        EndEvidence::Checked => is_list_reliable && !node.unchecked_warnings.contains(topic),
        EndEvidence::Staffed => {
            is_list_reliable && node.listed_problems.iter().all(|listed| listed.topic.cause != Cause::PostsUnstaffed)
        }
    }
}

/// Whether `topic` is about a stalled job, and it is too early to tell that the stall is over.
///
/// A stall does not show in the first hour of a run, or for a minute after a run or a boot.
fn may_still_be_stalled(topic: &Topic, subject: &SubjectFacts) -> bool {
    topic.cause == Cause::Stalled && topic.reason.is_none() && subject.runs.is_job_in_doubt()
}

/// Whether the subject has recovered from the outage that paged with `cause`. After a page about a runbook, that
/// runbook must also need no more attention.
fn works_again(subject: &SubjectFacts, cause: Cause) -> bool {
    let is_runbook_unresolved = match cause {
        Cause::RunbookUndoFailed => subject.is_held,
        Cause::RunbookApproval | Cause::RunbookFailed => subject.needs_runbook,
        _ => false,
    };
    !is_runbook_unresolved
        && !subject.runs.awaits_good_run()
        && matches!(subject.health, SubjectHealth::Works | SubjectHealth::Recovering)
}

/// Whether the warden's facts prove that the problem with this `cause` is over. It is false while the warden cannot
/// tell, as just after its start.
fn is_ruled_out_by_warden(context: StepContext<'_>, cause: Cause, subject: Option<&SubjectFacts>) -> bool {
    let warden = context.facts.warden;
    match cause {
        Cause::Journal | Cause::JournalWaits => {
            warden.journal_fault.is_none() && warden.blindness != Some(Blindness::Starting)
        }
        Cause::MassAccusation | Cause::MutualAccusation => warden.blindness.is_none() && !warden.is_in_grace,
        Cause::Dissent => {
            warden.blindness.is_none()
                && !warden.is_in_grace
                && subject.is_none_or(|agent| agent.vote == Some(VoteStatus::Counts))
        }
        // A unit's state is unknown for a moment whenever systemd reloads.
        Cause::StillStopped => subject.is_none_or(|subject| {
            subject.is_held || !matches!(subject.health, SubjectHealth::Unseen | SubjectHealth::Unproven)
        }),
        // The remaining causes are the fleet's. The fleet process must report that it has cleared them.
        _ => {
            let Some(fleet) = &warden.fleet else { return true };
            let Some(cleared) = &fleet.cleared else { return false };
            !is_fleet_silent(context, fleet)
                && (cause == Cause::FleetProcess || cleared.iter().any(|cleared| cause == (*cleared).into()))
        }
    }
}
