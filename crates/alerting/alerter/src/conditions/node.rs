//! The conditions that are no subject's outage, and the evidence that each has ended.

use super::super::facts::Listed;
use super::super::notice::Topic;
use super::super::rules::{Case, End};
use super::super::time::millis;
use super::{Condition, Context, Readiness};
use std::time::Duration;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::{Blindness, Fleet, Health, JournalFault, SubjectFacts, Vote};
use zeta_bft_core::protocol::warden::gate::{Absence, FleetAlert};

/// How long the fleet process may be silent. After that, its last report no longer counts.
const FLEET_SILENCE: Duration = Duration::from_secs(60);
/// A node that keeps going missing pages at this absence, however short that is.
const FREQUENT_ABSENCES: u32 = 3;
/// How long a warning waits for a request to approve its runbook, so that one page reports both.
const APPROVAL_WAIT: Duration = Duration::from_secs(45);

/// If two have the same topic, the first counts.
pub(in super::super) fn of_node(context: Context<'_>) -> Vec<Condition> {
    let warden = context.facts.warden;
    let mut all = of_warden(context);
    all.extend(context.subjects().filter_map(|subject| of_stop(context, subject)));
    all.extend(
        warden.dissents.iter().map(|(persona, _)| about(context, PageCause::Dissent, &SubjectName::agent(persona))),
    );
    all.extend(warden.fleet.iter().flat_map(|fleet| of_fleet(context, fleet)));
    all.extend(context.facts.node.listed.iter().map(|listed| of_listed(context, listed)));
    all
}

fn plain(context: Context<'_>, cause: PageCause) -> Condition {
    Condition::new(Topic::of_node(cause.as_str()), Case::of(cause, false).rule(context.settings))
}

fn about(context: Context<'_>, cause: PageCause, subject: &SubjectName) -> Condition {
    let topic = Topic { subject: Some(subject.to_string()), ..Topic::of_node(cause.as_str()) };
    let is_silenced = subject_of(context, &topic).is_some_and(|subject| subject.is_held);
    Condition { is_silenced, ..Condition::new(topic, Case::of(cause, true).rule(context.settings)) }
}

fn is_booting(context: Context<'_>) -> bool {
    context.now.since(context.started) < context.limit(context.settings.boot_time)
}

fn of_warden(context: Context<'_>) -> Vec<Condition> {
    let warden = context.facts.warden;
    let journal = warden.journal.as_ref().map(|fault| match fault {
        JournalFault::Damaged(_) => plain(context, PageCause::Journal),
        JournalFault::Stalled(pending_for) => {
            let since = context.now.at_unix_ms(context.now.unix_ms.saturating_sub(millis(*pending_for)));
            Condition { since: Some(since), is_start_known: true, ..plain(context, PageCause::JournalWaits) }
        }
    });

    let blindness = warden.blindness.map(|blindness| {
        let cause = if blindness == Blindness::NoUnitStates { PageCause::Other } else { PageCause::NoQuorum };
        let readiness = if is_booting(context) { Readiness::NotYet } else { Readiness::AfterWait };
        Condition { readiness, ..plain(context, cause) }
    });

    let mass = warden.is_mass_accused.then(|| plain(context, PageCause::MassAccusation));
    [journal, blindness, mass].into_iter().flatten().collect()
}

fn is_left_stopped(subject: &SubjectFacts) -> bool {
    let is_by_repair = subject.needs_person() || subject.next.is_repair();
    subject.health == Health::Stopped { is_own_stop: true } && !subject.is_held && !is_by_repair
}

fn of_stop(context: Context<'_>, subject: &SubjectFacts) -> Option<Condition> {
    is_left_stopped(subject).then(|| about(context, PageCause::StillStopped, &subject.name))
}

fn is_silent(context: Context<'_>, fleet: &Fleet) -> bool {
    context.now.since_boot_time(fleet.reported_at) >= FLEET_SILENCE
}

fn of_fleet(context: Context<'_>, fleet: &Fleet) -> Vec<Condition> {
    if !is_silent(context, fleet) {
        return fleet.alerts.iter().filter_map(|alert| of_fleet_alert(context, alert)).collect();
    }

    let since = Some(context.now.at_boot_time(fleet.reported_at));
    let is_silenced = context.facts.warden.is_all_held;
    vec![Condition { since, is_start_known: true, is_silenced, ..plain(context, PageCause::FleetProcess) }]
}

/// `None` if the alert is only about nodes that may be back soon.
fn of_fleet_alert(context: Context<'_>, alert: &FleetAlert) -> Option<Condition> {
    let moment = |unix_ms| context.now.at_unix_ms(unix_ms);
    let counts = |absence: &&Absence| {
        absence.count >= FREQUENT_ABSENCES || context.now.since(moment(absence.since_ms)) >= context.settings.fleet_wait
    };
    let missing: Vec<_> = alert.absences.iter().filter(counts).collect();
    if missing.is_empty() && !alert.absences.is_empty() {
        return None;
    }

    let since_ms = missing.iter().map(|absence| absence.since_ms).min().or(alert.since_ms);
    let parts = missing.iter().map(|absence| format!("{} {}", absence.node, absence.first_ms)).collect();
    Some(Condition {
        since: since_ms.map(moment),
        is_start_known: since_ms.is_some(),
        parts,
        ..plain(context, alert.cause)
    })
}

fn of_listed(context: Context<'_>, listed: &Listed) -> Condition {
    let Listed { topic, subject, key, is_error, .. } = listed;
    let cause = topic.known_cause().unwrap_or(PageCause::Other);
    let case = Case { detail: key.as_deref(), is_error: *is_error, ..Case::of(cause, topic.subject.is_some()) };

    let mut rule = case.rule(context.settings);
    let is_node_warning = rule.end == End::Checked && topic.subject.is_none();
    if is_node_warning && subject.as_ref().is_some_and(|name| context.settings.may_need_approval.contains(name)) {
        rule.wait = context.limit(APPROVAL_WAIT);
    }

    let is_held = subject_of(context, topic).is_some_and(|subject| subject.is_held);
    let is_unwanted = case.needs_severities() && !context.facts.node.has_severities;
    Condition {
        readiness: if listed.is_normal_at_start && is_booting(context) {
            Readiness::NotYet
        } else {
            Readiness::AfterWait
        },
        about: subject.clone(),
        parts: listed.parts.clone(),
        since: listed.since_ms.map(|unix_ms| context.now.at_unix_ms(unix_ms)),
        is_start_known: listed.is_start_known,
        is_ending: listed.is_ending,
        is_silenced: listed.is_due_to_hold || is_held || is_unwanted,
        ..Condition::new(topic.clone(), rule)
    }
}

fn subject_of<'a>(context: Context<'a>, topic: &Topic) -> Option<&'a SubjectFacts> {
    let name = topic.subject.as_deref()?;
    context.subjects().find(|subject| subject.name.as_str() == name)
}

/// Whether there is evidence that the problem is over, given that it has no condition now.
pub(in super::super) fn has_ended(context: Context<'_>, topic: &Topic) -> bool {
    let node = context.facts.node;
    let subject = subject_of(context, topic);
    let cause = topic.known_cause().unwrap_or(PageCause::Other);
    let would_be_listed = !node.is_starting && subject.is_none_or(|subject| subject.health == Health::Works);

    match Case::of(cause, topic.subject.is_some()).end() {
        End::SubjectWorks => subject.is_none_or(|subject| works_again(subject, cause)),
        End::Warden => is_ruled_out(context, cause, subject),
        End::Unlisted => would_be_listed && !subject.is_some_and(|subject| is_in_doubt(topic, subject)),
        End::Checked => would_be_listed && !node.unchecked.contains(topic),
        End::Staffed => {
            would_be_listed && node.listed.iter().all(|it| it.topic.known_cause() != Some(PageCause::PostsUnstaffed))
        }
    }
}

/// A job's trouble does not show in the first hour of a run, or for a minute after a run or a boot.
fn is_in_doubt(topic: &Topic, subject: &SubjectFacts) -> bool {
    topic.known_cause() == Some(PageCause::Stalled) && topic.reason.is_none() && subject.runs.is_job_in_doubt()
}

fn works_again(subject: &SubjectFacts, cause: PageCause) -> bool {
    let lasts = match cause {
        PageCause::RunbookUndoFailed => subject.is_held,
        PageCause::RunbookApproval | PageCause::RunbookFailed => subject.needs_runbook,
        _ => false,
    };
    !lasts && !subject.runs.awaits_good_run() && matches!(subject.health, Health::Works | Health::Recovering)
}

fn is_ruled_out(context: Context<'_>, cause: PageCause, subject: Option<&SubjectFacts>) -> bool {
    let warden = context.facts.warden;
    match cause {
        PageCause::Journal | PageCause::JournalWaits => {
            warden.journal.is_none() && warden.blindness != Some(Blindness::Starting)
        }
        PageCause::MassAccusation | PageCause::MutualAccusation => warden.blindness.is_none() && !warden.is_in_grace,
        PageCause::Dissent => {
            warden.blindness.is_none() && !warden.is_in_grace && subject.is_none_or(|it| it.vote == Some(Vote::Counts))
        }
        // A unit's state is unknown for a moment whenever systemd reloads.
        PageCause::StillStopped => {
            subject.is_none_or(|it| it.is_held || !matches!(it.health, Health::Unseen | Health::Unproven))
        }
        _ => warden.fleet.as_ref().is_none_or(|fleet| {
            let is_cleared = |cleared: &Vec<PageCause>| cause == PageCause::FleetProcess || cleared.contains(&cause);
            !is_silent(context, fleet) && fleet.cleared.as_ref().is_some_and(is_cleared)
        }),
    }
}
