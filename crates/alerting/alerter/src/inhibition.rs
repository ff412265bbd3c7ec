//! Says when one problem's page already stands for another, as an inhibition rule does in Alertmanager.
//!
//! An inhibited condition sends no first page. It does once it outlasts the other problem. A cause that is
//! noticed after its effect takes over the effect's wait, so that its page still comes first.

use super::conditions::{Condition, Context};
use super::full_disks::{self, PRESSURE_AFTERMATH};
use super::group::{Group, Key};
use super::notice::Topic;
use super::observation::Observation;
use super::rules::{CALM, Case, DAMAGED, End};
use super::time::Moment;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::Runs;

/// An eviction is listed for 30 minutes.
const EVICTIONS_AFTERMATH: Duration = Duration::from_mins(30);
/// Failed sandboxes are listed for 10 minutes after the last one.
const SANDBOXES_AFTERMATH: Duration = Duration::from_mins(12);
/// How long the pods and the Node object may need to settle once k3s is back.
const K3S_AFTERMATH: Duration = Duration::from_mins(2);
/// Another server is listed at most this long after it has gone.
const PEER_LISTED_WITHIN: Duration = Duration::from_mins(15);

/// The order in which groups are stepped. A cause comes before its effects, in case both are due at once.
pub(super) fn rank(observation: &Observation<'_>) -> u8 {
    match &observation.key {
        Key::Problem(topic) => match topic.known_cause() {
            Some(PageCause::Journal | PageCause::JournalWaits | PageCause::DiskFull) => 0,
            Some(PageCause::NoQuorum) => 1,
            _ => 3,
        },
        Key::Subject(_) => 2,
    }
}

/// Gives each of the node's problems a head start: the time for which its effects have waited for their first pages.
pub(super) fn share_waits(context: Context<'_>, observations: &mut [Observation<'_>], groups: &BTreeMap<Key, Group>) {
    let mut waiting = Vec::new();
    for Observation { key, conditions, .. } in observations.iter() {
        let Some(group) = groups.get(key).filter(|group| !group.is_open()) else { continue };
        let age = context.now.since(group.began());
        waiting.extend(conditions.iter().filter(|it| !it.is_silenced).map(|effect| (effect.clone(), age)));
    }

    let unpaged = Group::new(context.now);
    let problems = observations.iter_mut().filter(|observation| matches!(observation.key, Key::Problem(_)));
    for cause in problems.flat_map(|problem| &mut problem.conditions) {
        let effects = waiting.iter().filter(|(effect, _)| aftermath(context, &unpaged, &cause.topic, effect).is_some());
        let longest = effects.map(|(_, age)| *age).max().unwrap_or_default();
        cause.head_start = longest.min(cause.rule.wait.saturating_sub(CALM));
    }
}

/// `began` is the start of the outage that `condition` belongs to.
pub(super) fn is_inhibited<'a>(
    context: Context<'_>,
    condition: &Condition,
    began: Moment,
    mut others: impl Iterator<Item = &'a Group>,
) -> bool {
    let is_block = full_disks::is_block(&condition.topic);

    others.any(|group| {
        let aftermath = |source| aftermath(context, group, source, condition);
        let by_open =
            group.is_page_current(context) && group.alerts.iter().any(|alert| aftermath(&alert.topic).is_some());

        let by_resolved = group.resolved.as_ref().is_some_and(|(at, topics)| {
            // A later block has a cause of its own. A new warden may date an old block from its own start.
            let is_new_block = is_block && context.started.is_before(*at) && at.is_before(began);
            !is_new_block
                && topics.iter().filter_map(aftermath).any(|time| context.now.since(*at) < context.limit(time))
        });
        by_open || by_resolved
    })
}

/// For how long after its resolution the alert `source` of `group` inhibits `target`. `None` if it never does.
fn aftermath(context: Context<'_>, group: &Group, source: &Topic, target: &Condition) -> Option<Duration> {
    if let Some(usual) = full_disks::aftermath(context, source, &target.topic) {
        let resolved_at = group.resolved.as_ref().map(|(at, _)| *at);
        // After a reboot, old evictions are dated from when k3s lists them again.
        let may_be_older = |since: Moment| since.since(context.started) < PRESSURE_AFTERMATH;
        let was_covered =
            target.since.zip(resolved_at).is_some_and(|(since, at)| !at.is_before(since) || may_be_older(since));
        let is_eviction = target.topic.known_cause() == Some(PageCause::Workload);
        return Some(if is_eviction && was_covered { EVICTIONS_AFTERMATH } else { usual });
    }

    let cause = source.known_cause()?;
    let effect = target.topic.known_cause()?;
    let is_same_subject = source.subject.is_some() && source.subject == target.about;
    let is_outage = is_same_subject && group.is_outage() && Case::of(cause, true).end() == End::SubjectWorks;
    let is_node_warning = target.rule.end == End::Checked && target.topic.subject.is_none();
    let is_about_damage =
        source.reason.as_deref() == Some(Reason::Setup.as_str()) && target.topic.reason.as_deref() == Some(DAMAGED);
    let stops_pods = is_outage || cause == PageCause::NodeCondition || full_disks::is_kubelets_disk(context, source);

    match (cause, effect) {
        _ if target.topic.is_about_sandboxes() && stops_pods => return Some(SANDBOXES_AFTERMATH),
        (PageCause::Journal | PageCause::JournalWaits, PageCause::NoQuorum) if target.topic.subject.is_none() => {}
        (PageCause::Journal | PageCause::JournalWaits, PageCause::NoVote) => {}
        (PageCause::NoQuorum, PageCause::NoVote) if source.subject.is_none() => {}
        (_, PageCause::TicksFail | PageCause::Credential | PageCause::CheckFails) if is_outage => {}
        (PageCause::Environment, PageCause::Settings) if is_outage && is_about_damage => {}
        (_, PageCause::CrashesOften) if is_outage => return Some(Runs::WINDOW),
        (PageCause::FleetStale, PageCause::K3sPeer) if may_be_missing_node(context, target) => {
            return Some(K3S_AFTERMATH);
        }
        _ if is_outage && is_node_warning => return Some(K3S_AFTERMATH),
        (_, PageCause::ClusterDns) => return is_about_coredns(source).then_some(K3S_AFTERMATH),
        // The request quotes the warnings that were listed when it was sent.
        (PageCause::RunbookApproval, _) if is_same_subject && is_node_warning => {
            target.since.zip(group.paged_at()).filter(|(since, paged_at)| since.since(*paged_at).is_zero())?;
        }
        _ => return None,
    }
    Some(Duration::ZERO)
}

/// Whether the fleet's page may be about the server that `peer` names. The fleet knows no addresses, so this goes by time: a
/// node that went missing much earlier is another one. Once all are back, only the aftermath is left.
fn may_be_missing_node(context: Context<'_>, peer: &Condition) -> bool {
    let alerts = context.facts.warden.fleet.iter().flat_map(|fleet| &fleet.alerts);
    let latest_ms = alerts.flat_map(|alert| &alert.absences).map(|absence| absence.since_ms).max();

    latest_ms
        .zip(peer.since)
        .is_none_or(|(missing_ms, listed)| listed.since(context.now.at_unix_ms(missing_ms)) <= PEER_LISTED_WITHIN)
}

/// The key of a workload's warning is `NAMESPACE/KIND/NAME`.
fn is_about_coredns(topic: &Topic) -> bool {
    let is_coredns = |key: &str| key.starts_with("kube-system/") && key.ends_with("/coredns");
    topic.known_cause() == Some(PageCause::Workload) && topic.reason.as_deref().is_some_and(is_coredns)
}
