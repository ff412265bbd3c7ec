//! The fleet layer's problems on this node, each with its next step.
//!
//! They are warnings, and do not page from the list. The fleet process reports its alerts, because it knows about
//! fleet holds and about the pages of other nodes.

use super::{Problem, Severity, SurveyedNode};
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_core::protocol::warden::gate::FleetCause;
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

/// The problems that stop, or may soon stop, this node from getting a slot, according to the fleet process's reports.
/// Those that are already `listed` are left out.
pub(crate) fn reported_problems(facts: &WardenFacts, listed: &[Problem], on_systemd: bool) -> Vec<Problem> {
    let Some(fleet) = &facts.fleet else { return Vec::new() };
    let problem = |alert, text: &str| fleet_problem(alert, text.to_owned(), next_step(alert, on_systemd));
    if facts.at >= fleet.reported_at + DEGRADED_AFTER {
        return vec![problem(Cause::FleetProcess, SILENT_PROCESS)];
    }

    let mut problems = Vec::new();
    if facts.at >= fleet.reachable_at + DEGRADED_AFTER {
        let text = "the fleet's etcd cannot be used, so a running k3s cannot be restarted";
        problems.push(problem(Cause::FleetUnreachable, text));
    }

    let serious = fleet
        .alerts
        .iter()
        .filter(|alert| matches!(alert.cause, FleetCause::Breaker | FleetCause::EtcdMember | FleetCause::EtcdAlarm));
    problems.extend(serious.map(|alert| problem(alert.cause.into(), &alert.text).with_start(alert.since_ms)));

    let is_listed = |new: &Problem| listed.iter().any(|old| old.cause == new.cause && old.key == new.key);
    problems.retain(|problem| !is_listed(problem));
    problems
}

/// A warning about the fleet. Its key is the alert's cause, except that a silent fleet process has none.
fn fleet_problem(cause: Cause, text: String, next_step: &str) -> Problem {
    let key = (cause != Cause::FleetProcess).then(|| cause.to_string());
    Problem { key, ..Problem::new(Cause::Fleet, Severity::Warning, text, next_step) }
}

fn next_step(cause: Cause, on_systemd: bool) -> &'static str {
    match cause {
        Cause::FleetProcess if on_systemd => {
            "See `journalctl -u zeta-bft-fleet`, then run `systemctl restart zeta-bft-fleet`."
        }
        Cause::FleetProcess => "Start `zeta-bft fleet serve`, with the same --dir.",
        Cause::FleetUnreachable => UNREACHABLE_ADVICE,
        Cause::FleetBreaker => BREAKER_ADVICE,
        Cause::FleetEtcdMember => MEMBER_ADVICE,
        Cause::FleetEtcdAlarm => &ALARM_ADVICE,
        _ => "See `zeta-bft fleet`.",
    }
}
