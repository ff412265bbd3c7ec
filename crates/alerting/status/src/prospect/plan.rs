//! Puts into words which repair of k3s comes later, or what blocks it.

use super::{Instruction, Prospect, Scene, followed_by};
use crate::advice;
use crate::runbooks::progress::due_in;
use zeta_bft_core::protocol::forecast::Objection;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{Next, Plan, RestartBlocker, SubjectFacts};

pub(super) fn course(scene: Scene<'_>, facts: &SubjectFacts, plan: &Plan) -> Prospect {
    let name = facts.name.as_str();
    let planned = |what: &str, at: &Timestamp| {
        let hold = format!("To prevent {what}, run `zeta-bft hold {name} --reason TEXT`.");
        (format!("{what} is due {}", due_in(at.saturating_since(scene.now))), Some(hold))
    };
    let (repair, step) = match plan {
        Plan::Restart { at, .. } => planned("a restart", at),
        Plan::Runbook { name, at } => planned(&format!("runbook {name}"), at),
        Plan::Blocked(blocker) => (blocked(*blocker), way_past(*blocker, scene, facts)),
    };

    let Next::RunbookApproval { names, because } = &facts.next else {
        return Prospect::repair(repair).after_cause(step);
    };
    let offer = super::offer(scene, names, because.as_deref());
    let repair = offer.repair.iter().fold(repair, |repair, offer| format!("{repair}; {offer}"));
    let instruction = match (offer.instruction, step) {
        (Some(approve), Some(step)) => Some(followed_by(approve, &step)),
        (approve, step) => approve.or(step.map(Instruction::AfterCause)),
    };
    Prospect { instruction, ..Prospect::repair(repair) }
}

fn blocked(blocker: RestartBlocker) -> String {
    let why = match blocker {
        RestartBlocker::Agents(objection) => return format!("no restart, because {}", reason(objection)),
        RestartBlocker::Tried => return "no further restart, because a repair has not helped".to_owned(),
        RestartBlocker::Budget(spent) => &spent.to_string(),
        RestartBlocker::Ladder => "its ladder has none left for this fault",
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
        Objection::SlowStart => "it is still starting",
        Objection::JobPending => "systemd has another job queued for it",
        Objection::OthersUnlisted => "other servers may depend on this one, and `others` lists none",
        Objection::OthersNotReady => "not every server in `others` is ready",
        Objection::Clock => "the servers take turns by the clock, which is not synchronised",
        Objection::Unseen => "the agents cannot tell whether it would start again",
    }
}

fn way_past(blocker: RestartBlocker, scene: Scene<'_>, facts: &SubjectFacts) -> Option<String> {
    let name = facts.name.as_str();
    Some(match blocker {
        RestartBlocker::Budget(_) => {
            format!("To allow the restart, run {}.", advice::release_of_limit(name, facts.is_at_shared_limit))
        }
        RestartBlocker::Ladder => {
            format!("To restart it yourself, {}.", advice::systemctl("restart", name, scene.site))
        }
        RestartBlocker::Agents(Objection::Edited) => "If that change is sound, restart it yourself.".to_owned(),
        RestartBlocker::Agents(Objection::OthersUnlisted) => {
            "If the other servers work, restart it yourself.".to_owned()
        }
        _ => return None,
    })
}
