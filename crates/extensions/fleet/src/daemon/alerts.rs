//! The alerts that the fleet process reports to its warden for as long as they hold. The warden's alerter pages for them.

use super::absences::NodeAbsences;
use crate::abbreviate_names;
use crate::members::{ALARM_ADVICE, Alarm, EtcdHealth, JOIN_ADVICE, MemberHealth};
use crate::slot::HeldSlot;
use crate::switch::FleetSwitch;
use std::time::Duration;
use zeta_bft_core::protocol::warden::gate::FleetCause;
use zeta_bft_host::clock;
use zeta_bft_net::v1::FleetAlert;
use zeta_bft_status::problems::fleet::{MemberFault, SILENT_NODE_ADVICE};
use zeta_bft_untrusted as untrusted;

/// Builds an alert. `text` may quote etcd, so it is truncated to fit into a report to the warden.
fn alert(cause: FleetCause, text: String) -> FleetAlert {
    FleetAlert { cause: cause.as_str().to_owned(), text: untrusted::safe_line(&text), ..FleetAlert::default() }
}

/// Sets the alert's start time to `lasted` before now.
pub(super) fn backdate(alert: FleetAlert, lasted: Duration) -> FleetAlert {
    let lasted_ms = u64::try_from(lasted.as_millis()).unwrap_or(u64::MAX);
    FleetAlert { since_ms: Some(clock::unix_ms().saturating_sub(lasted_ms)), ..alert }
}

/// The alert that no etcd member has answered for the duration `outage`. `problem` is the latest error.
pub(super) fn etcd_unreachable(outage: Duration, problem: &str) -> FleetAlert {
    let text = format!(
        "the fleet's etcd has been unreachable for {} s, so a running k3s cannot be restarted without `zeta-bft fleet override`. \
         Check `systemctl status zeta-bft-etcd` on the members. Error: {}",
        outage.as_secs(),
        untrusted::safe_quote(problem)
    );
    backdate(alert(FleetCause::Unreachable, text), outage)
}

pub(super) fn member_down(member: &MemberHealth, etcd: &EtcdHealth) -> FleetAlert {
    let name = member.label();
    let up = etcd.up_count();
    let all = etcd.members.len();
    let problem = untrusted::safe_quote(member.problem.as_deref().unwrap_or_default());
    let text =
        format!("the fleet's etcd member {name} is down; {up} of {all} are up. {} Error: {problem}", member.advice());
    alert(FleetCause::EtcdMember, text)
}

pub(super) fn own_member_down(node: &str, fault: MemberFault, etcd: &EtcdHealth) -> FleetAlert {
    let text = format!(
        "the fleet's etcd member {node} is down; {} of {} are up. On this node, {}. {}",
        etcd.up_count(),
        etcd.members.len(),
        fault.describe(),
        fault.next_step()
    );
    alert(FleetCause::EtcdMember, text)
}

pub(super) fn etcd_alarm(alarm: Alarm) -> FleetAlert {
    alert(FleetCause::EtcdAlarm, format!("{}. {}", alarm.describe(), *ALARM_ADVICE))
}

pub(super) fn breaker_tripped(breaker: &FleetSwitch) -> Option<FleetAlert> {
    if !breaker.on {
        return None;
    }

    let text = format!(
        "the fleet's circuit breaker has tripped: {}. No running k3s is restarted until `zeta-bft fleet resume --reason ...`",
        untrusted::safe_quote(&breaker.reason)
    );
    let since_ms = (breaker.at_ms > 0).then_some(breaker.at_ms);
    Some(FleetAlert { since_ms, ..alert(FleetCause::Breaker, text) })
}

/// The alert for the first slot that has been held for `limit` or longer, or whose record is unreadable.
pub(super) fn stuck_slot<'a>(
    mut slots: impl Iterator<Item = &'a HeldSlot>,
    limit: Duration,
    now_ms: u64,
) -> Option<FleetAlert> {
    let is_old = |since_ms: u64| Duration::from_millis(now_ms.saturating_sub(since_ms)) >= limit;
    let stuck = slots.find(|held| held.parse_claim().is_none_or(|claim| is_old(claim.since_ms)))?;
    let text = format!(
        "{}, and its k3s has not been seen healthy. Check that node, then run `zeta-bft fleet unlock {} --reason ...`",
        stuck.describe(now_ms),
        stuck.slot
    );
    Some(FleetAlert { since_ms: stuck.parse_claim().map(|claim| claim.since_ms), ..alert(FleetCause::SlotStuck, text) })
}

/// The alert for the nodes that are silent or have never joined, if there are any.
pub(super) fn stale_nodes(absences: &NodeAbsences, enrolled: usize) -> Option<FleetAlert> {
    if absences.is_no_node_missing() {
        return None;
    }

    let mut sentences = Vec::new();
    if !absences.silent.is_empty() {
        let names = abbreviate_names(&absences.silent);
        sentences
            .push(format!("{} of {enrolled} nodes are silent: {names}. {SILENT_NODE_ADVICE}", absences.silent.len()));
    }

    if absences.unjoined.is_empty() {
        sentences.push("Only if it is gone for good, see `zeta-bft fleet retire --help`.".to_owned());
    } else {
        sentences.push(format!(
            "Added to the fleet, but never joined: {}. {JOIN_ADVICE}",
            abbreviate_names(&absences.unjoined)
        ));
    }
    Some(FleetAlert { absences: absences.to_report(), ..alert(FleetCause::Stale, sentences.join(" ")) })
}
