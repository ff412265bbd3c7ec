//! Puts into words which repair of k3s comes later, or what blocks it.

use super::{Response, Scene};
use crate::advice;
use crate::runbooks::progress::due_in;
use zeta_bft_core::protocol::forecast::Objection;
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{Next, Plan, RestartBlocker, SubjectFacts};

/// Completes `shown`, which describes only the present.
pub(super) fn describe(shown: Response, scene: Scene<'_>, facts: &SubjectFacts) -> Response {
    let Some(plan) =
        facts.plan.as_ref().filter(|_| !matches!(facts.next, Next::Step | Next::Slot { .. } | Next::Votes { .. }))
    else {
        return shown;
    };
    let name = facts.name.as_str();
    let planned = |what: &str, at: &Timestamp| {
        let hold = format!("To prevent {what}, run `zeta-bft hold {name} --reason TEXT`.");
        (format!("{what} is due {}", due_in(at.saturating_since(scene.now))), Some(hold))
    };

    let (mut repair, step) = match plan {
        Plan::Restart { at, .. } => planned("a restart", at),
        Plan::Runbook { name, at } => planned(&format!("runbook {name}"), at),
        Plan::Blocked(blocker) => (blocked(*blocker), way_past(*blocker, name)),
    };
    if let (Next::RunbookApproval { .. }, Some(offer)) = (&facts.next, &shown.repair) {
        repair = format!("{repair}; {offer}");
    }

    match step {
        Some(step) => shown.with_repair(repair).adding_step(&step),
        None => shown.with_repair(repair),
    }
}

fn blocked(blocker: RestartBlocker) -> String {
    let why = match blocker {
        RestartBlocker::Agents(objection) => return format!("no restart, because {}", reason(objection)),
        RestartBlocker::Tried => return "no further restart, because a repair has not helped".to_owned(),
        RestartBlocker::Budget(spent) => &spent.to_string(),
        RestartBlocker::Ladder => "it is not the ladder's next step",
        RestartBlocker::ObserveMode => "this node is in observe mode",
        RestartBlocker::Hold => "repairs are on hold",
        RestartBlocker::Journal => "the journal is unusable",
    };
    format!("a restart may help, but {why}")
}

const fn reason(objection: Objection) -> &'static str {
    match objection {
        Objection::Edited => "its configuration or binary has changed since it started",
        Objection::NoNetwork => "it could not start without its network interface or a default route",
        Objection::NoServer => "this worker could not start without a server",
        Objection::SlowStart => "it may only be slow to start",
        Objection::JobPending => "systemd has another job queued for it",
        Objection::OthersUnlisted => "other servers may depend on this one, and `others` lists none",
        Objection::OthersNotReady => "not every server in `others` is ready",
        Objection::Clock => "the servers take turns by the clock, which is not synchronised",
        Objection::Unseen => "the agents cannot tell whether it would start again",
    }
}

fn way_past(blocker: RestartBlocker, name: &str) -> Option<String> {
    Some(match blocker {
        RestartBlocker::Budget(BudgetSpent::Subject { .. }) => format!("`zeta-bft release {name}` allows the restart."),
        RestartBlocker::Budget(_) => advice::RESET_DAILY_LIMITS.to_owned(),
        RestartBlocker::Agents(Objection::Edited) => "If that change is sound, restart it yourself.".to_owned(),
        RestartBlocker::Agents(Objection::OthersUnlisted) => {
            "If the other servers work, restart it yourself.".to_owned()
        }
        _ => return None,
    })
}
