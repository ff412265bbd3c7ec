//! Reports the daemons that have not restarted since zeta-bft was upgraded.

use crate::loaded::{self, Daemon};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_posts::layout;
use zeta_bft_settings::platform::platform;
use zeta_bft_status::problems::{Kind, Node, Problem, Severity};
use zeta_bft_status::rollout;

pub(crate) fn problems(node: &Node) -> Vec<Problem> {
    let is_old = |daemon: &Daemon| {
        loaded::read(&node.paths, daemon)
            .is_some_and(|found| found.is_old_version(&node.paths) && is_running(found.pid))
    };
    let old: Vec<_> = daemons(node).into_iter().filter(is_old).map(|daemon| daemon.to_string()).collect();
    if old.is_empty() {
        return Vec::new();
    }

    let text = format!("the previous version of zeta-bft still runs in {}", old.join(", "));
    let next_step = if platform().is_nixos() && node.paths.dir().is_none() {
        rollout::next_step()
    } else {
        "Run `zeta-bft apply`. It waits for running ticks.".to_owned()
    };
    // Only a notice, because a rolling upgrade waits for a healthy node before it restarts the next daemon.
    vec![Problem::new(Kind::OldVersion, Severity::Notice, text, next_step)]
}

fn daemons(node: &Node) -> Vec<Daemon> {
    let mut daemons = vec![Daemon::Warden, Daemon::Fleet];
    for subject in node.policy.subjects.values() {
        if let SubjectKind::Wrapper(persona) = &subject.kind {
            daemons.extend([Daemon::Agent(persona.clone()), Daemon::Wrapper(persona.clone())]);
        }
    }
    daemons.extend((1..=layout::count(&node.policy)).map(Daemon::Post));
    daemons.sort();
    daemons
}

/// A daemon's `loaded.json` can outlive it, and another program can then get its pid.
fn is_running(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.starts_with("zeta-bft"))
}
