//! The operator's next step for a subject that is not healthy.

use crate::net::inspect::health::{Assessment, Health};
use crate::protocol::evidence::Reason;
use crate::protocol::policy::{Mode, SubjectPolicy};
use crate::wire::v1::{QuorumView, SubjectView};

/// Whether the k3s rule that matched has something to tell the operator.
pub(super) fn is_k3s_finding(found: Assessment) -> bool {
    matches!(found.health, Health::Failing | Health::Blocked) || found.reason.is_some_and(Reason::calls_human)
}

/// What to do next. `unit` is the subject's configuration on systemd, and `None` under `up`.
pub(super) fn next_step(
    view: &QuorumView,
    subject: &SubjectView,
    found: Assessment,
    unit: Option<&SubjectPolicy>,
) -> Option<String> {
    let log = unit
        .map_or("the output of `zeta-bft up --verbose`".to_owned(), |unit| format!("`journalctl -u {}`", unit.unit));
    let systemctl = |verb: &str| {
        unit.map_or("restart `zeta-bft up`".to_owned(), |unit| format!("run `systemctl {verb} {}`", unit.unit))
    };
    Some(match (found.health, found.reason) {
        (Health::Ok, _) => return None,
        (_, Some(Reason::NotFound)) if subject.kind == "persona" => format!(
            "`zeta-bft adopt` shows what {} runs and how to switch it to the wrapper. If it is the wrong unit, correct `unit` in node.toml.",
            unit.map_or("the unit", |unit| &unit.unit)
        ),
        (_, Some(Reason::NotFound)) => {
            format!("Install {}, or correct `unit` in node.toml.", unit.map_or("the unit", |unit| &unit.unit))
        }
        (_, Some(Reason::Disabled)) => format!("To guard it again, {}.", systemctl("enable --now")),
        (_, Some(Reason::Masked)) => format!("To guard it again, {} and start it.", systemctl("unmask")),
        (_, Some(Reason::FrozenUnit)) => format!("To resume it, {}.", systemctl("thaw")),
        (_, Some(Reason::Dependency)) => "Find the failed unit with `systemctl --failed`.".to_owned(),
        (Health::Stopped, _) => format!("zeta-bft leaves it stopped. To start it, {}.", systemctl("start")),
        (Health::Blocked, Some(reason)) if subject.kind == "persona" => {
            format!("{} A restart will not help.", unblock(reason, unit))
        }
        (Health::Blocked, _) => format!("See {log}."),
        (Health::Unknown, _) => format!("If this lasts, run `zeta-bft doctor` and see {log}."),
        (Health::Failing, _) if view.mode == Mode::Observe.as_str() => {
            format!("Observe mode repairs nothing. See {log}, then {}.", systemctl("restart"))
        }
        (Health::Failing, _) => match subject.held_by.as_deref() {
            Some("journal") => "Run `zeta-bft quorum` for the journal's recovery steps.".to_owned(),
            Some(_) => {
                let all = view.holds.iter().any(|hold| hold.subject.is_none());
                let target = if all { "--all" } else { &subject.name };
                format!("Fix the cause (see {log}), then run `zeta-bft release {target} --reason ...`.")
            }
            None if subject.state == "awaiting_approval" => {
                format!("See {log}, then allow the repair with `zeta-bft approve {}`.", subject.episode)
            }
            None if subject.margin < 0 => "Too few agents can vote on a repair. Run `zeta-bft doctor`.".to_owned(),
            None if subject.state == "healthy" => format!("Find the cause in {log}."),
            None => format!("Wait for the automatic repair. Find the cause in {log}."),
        },
    })
}

fn unblock(reason: Reason, unit: Option<&SubjectPolicy>) -> String {
    let user = unit.and_then(|unit| uzers::get_user_by_uid(unit.uid?));
    let user = user.map(|user| format!(" as user {}", user.name().to_string_lossy())).unwrap_or_default();
    match reason {
        Reason::Auth => format!("Log in to the CLI{user}, or replace its API key."),
        Reason::Quota => "Wait for the quota to reset, or raise the limit with the vendor.".to_owned(),
        Reason::VendorDown | Reason::VendorSilent => "Check the vendor's status page; ticks are retried.".to_owned(),
        Reason::NetworkDown => "Check this node's DNS, proxy and routes.".to_owned(),
        Reason::DiskFull => "Free disk space or inodes (`df -h`, `df -i`).".to_owned(),
        Reason::OutOfMemory => "Free memory, or raise the unit's MemoryMax or the CLI's heap limit.".to_owned(),
        _ => format!("Run the CLI{user} and fix what it reports, such as the model name or unaccepted terms."),
    }
}
