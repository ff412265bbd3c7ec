//! The fleet layer's problems on this node, each with its next step.
//!
//! They are warnings. Only the fleet process's silence and its alerts page, because it knows about fleet holds and about
//! the pages of other nodes.

use super::{Problem, Severity, SurveyedNode};
use crate::site::LocalSetup;
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::millis;
use zeta_bft_core::protocol::warden::facts::{FleetFacts, WardenFacts};
use zeta_bft_core::protocol::warden::gate::{FleetAlert, NodeAbsence};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

pub const MEMBER_ADVICE: &str = "Check `systemctl status zeta-bft-etcd` there. If it is gone or has lost its data, see \
     `zeta-bft fleet replace --help`.";
pub static ALARM_ADVICE: LazyLock<String> = LazyLock::new(|| {
    format!("Save a snapshot and clear the alarm, as \"etcd's alarms\" in {} shows.", manual::page_path("fleet.md"))
});
pub const UNREACHABLE_ADVICE: &str = "Check `systemctl status zeta-bft-etcd` on the members; a majority must be up. \
     If they are, `journalctl -u zeta-bft-fleet` on this node has the error.";
pub const BREAKER_ADVICE: &str = "Fix the cause that the failing nodes share, then run `zeta-bft fleet resume`.";
pub const SILENT_NODE_ADVICE: &str = "Check the machine, its clock and `systemctl status zeta-bft-fleet` there.";
pub const SLOT_ADVICE: &str = "The slot is freed once k3s is healthy there. If that machine is off, run \
     `zeta-bft fleet unlock --reason TEXT`.";
pub(crate) const SILENT_PROCESS: &str = "the fleet process is silent, so a running k3s cannot be restarted";
/// How long the fleet process may be silent, or unable to reach etcd, before the node counts as degraded.
const DEGRADED_AFTER: Duration = Duration::from_secs(15);
/// A node that keeps going missing pages at this absence, however short that is.
const FREQUENT_ABSENCES: u32 = 3;
const MAX_FILE_BYTES: u64 = 1024;

/// Why this node's own etcd member is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberFault {
    /// Its unit is stopped, or exits after each start.
    NotRunning,
    Masked,
    /// It has its port open, but serves no read although other members do.
    NotServing,
}

impl MemberFault {
    pub const fn describe(self) -> &'static str {
        match self {
            Self::NotRunning => "it is not running",
            Self::Masked => "its unit is masked",
            Self::NotServing => "it runs, but is not in the quorum",
        }
    }

    pub fn next_step(self) -> &'static str {
        match self {
            Self::NotRunning => {
                "Run `systemctl start zeta-bft-etcd`. If it exits, see `journalctl -u zeta-bft-etcd`; if its data is \
                 lost, `zeta-bft fleet replace --help`."
            }
            Self::Masked if current_platform().is_nixos() => {
                "Set systemd.services.zeta-bft-etcd.enable = true and rebuild the system as you always do."
            }
            // The mask has taken the place of the unit file that `fleet join` installed.
            Self::Masked => {
                "Run `systemctl unmask zeta-bft-etcd`, then `zeta-bft fleet join` with this node's bundle, which \
                 restores the unit and starts it."
            }
            Self::NotServing => {
                "Check `journalctl -u zeta-bft-etcd` and the firewall between the members. If it hangs, run \
                 `systemctl restart zeta-bft-etcd`."
            }
        }
    }
}

/// The file that the fleet process keeps while this node's etcd member is down.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct MemberDownMarker {
    pub fault: MemberFault,
    /// In Unix milliseconds. The expiry covers a fleet process that ends without deleting the file.
    pub valid_until_ms: u64,
}

impl MemberDownMarker {
    pub fn file(paths: &Paths) -> PolledFile<Self> {
        PolledFile::new(paths.run().join("fleet/member-down.json"), MAX_FILE_BYTES)
    }

    fn read(paths: &Paths) -> Option<Self> {
        Self::file(paths).read().ok().filter(|down| clock::unix_ms() < down.valid_until_ms)
    }
}

pub(super) fn member_down_problem(node: &SurveyedNode) -> Option<Problem> {
    let fault = MemberDownMarker::read(&node.paths)?.fault;
    let text = format!("this node's member of the fleet's etcd is down: {}", fault.describe());
    Some(fleet_problem(Cause::FleetEtcdMember, text, fault.next_step()))
}

/// Adds the problems that the fleet process's reports show. An alert takes the place of the sign of its cause that is
/// `listed` already.
pub(crate) fn add_reported_problems(listed: &mut Vec<Problem>, facts: &WardenFacts, setup: &LocalSetup, now_ms: u64) {
    let Some(fleet) = &facts.fleet else { return };
    if is_silent(facts, fleet) {
        let next_step = next_step(Cause::FleetProcess, setup.on_systemd);
        let since_ms = now_ms.saturating_sub(millis(facts.at.saturating_since(fleet.reported_at)));
        let problem = Problem::new(Cause::FleetProcess, Severity::Warning, SILENT_PROCESS, next_step);
        listed.push(Problem { is_due_to_hold: facts.is_all_held, ..problem.with_start(Some(since_ms)) });
        return;
    }

    if facts.at >= fleet.reachable_at + DEGRADED_AFTER {
        let text = "the fleet's etcd cannot be used, so a running k3s cannot be restarted";
        listed.push(fleet_problem(Cause::FleetUnreachable, text.to_owned(), UNREACHABLE_ADVICE));
    }
    for alert in fleet.alerts.iter().filter_map(|alert| alert_problem(alert, setup, now_ms)) {
        listed.retain(|sign| sign.cause != Cause::Fleet || sign.key.as_deref() != Some(alert.cause.as_str()));
        listed.push(alert);
    }
}

fn is_silent(facts: &WardenFacts, fleet: &FleetFacts) -> bool {
    facts.at >= fleet.reported_at + DEGRADED_AFTER
}

/// Whether the fleet process has reported that the problem with this `cause` is over, or the node has left the fleet.
pub(crate) fn has_cleared(facts: &WardenFacts, cause: Cause) -> bool {
    let Some(fleet) = &facts.fleet else { return true };
    let Some(cleared) = &fleet.cleared else { return false };
    !is_silent(facts, fleet)
        && (cause == Cause::FleetProcess || cleared.iter().any(|cleared| cause == (*cleared).into()))
}

/// The problem for an alert of the fleet process. `None` if the alert is only about nodes that may be back soon.
fn alert_problem(alert: &FleetAlert, setup: &LocalSetup, now_ms: u64) -> Option<Problem> {
    let is_worth_paging = |absence: &&NodeAbsence| {
        let lasted = Duration::from_millis(now_ms.saturating_sub(absence.since_ms));
        absence.count >= FREQUENT_ABSENCES || lasted >= setup.fleet_wait
    };
    let missing: Vec<_> = alert.absences.iter().filter(is_worth_paging).collect();
    if missing.is_empty() && !alert.absences.is_empty() {
        return None;
    }

    // The fleet process sends its advice after the first sentence.
    let cause = alert.cause.into();
    let (text, advice) = alert.text.split_once(". ").unwrap_or((&alert.text, next_step(cause, setup.on_systemd)));
    Some(Problem {
        since_ms: missing.iter().map(|absence| absence.since_ms).min().or(alert.since_ms),
        affected_items: missing.iter().map(|absence| format!("{} {}", absence.node, absence.first_ms)).collect(),
        ..Problem::new(cause, Severity::Warning, text, advice)
    })
}

/// A warning about the fleet that does not page. Its key is the cause of the alert that may follow.
fn fleet_problem(cause: Cause, text: String, next_step: &str) -> Problem {
    Problem { key: Some(cause.to_string()), ..Problem::new(Cause::Fleet, Severity::Warning, text, next_step) }
}

fn next_step(cause: Cause, on_systemd: bool) -> &'static str {
    match cause {
        Cause::FleetProcess if on_systemd => {
            "See `journalctl -u zeta-bft-fleet`, then run `systemctl restart zeta-bft-fleet`."
        }
        Cause::FleetProcess => "Start `zeta-bft fleet serve`, with the same --dir.",
        _ => "See `zeta-bft fleet`.",
    }
}
