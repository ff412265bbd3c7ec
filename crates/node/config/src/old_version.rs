//! Reports the daemons that have not restarted since zeta-bft was upgraded.

use crate::loaded::{Daemon, LoadedConfigStamp};
use zeta_bft_causes::Cause;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_status::problems::{Problem, Severity, SurveyedNode};
use zeta_bft_status::rollout;

/// One notice that lists the `running` daemons that are still on the previous version, if there are any.
pub(crate) fn problems(node: &SurveyedNode, running: &[(Daemon, LoadedConfigStamp)]) -> Vec<Problem> {
    let old = running.iter().filter(|(_, loaded)| loaded.is_old_version(&node.paths));
    let old: Vec<_> = old.map(|(daemon, _)| daemon.to_string()).collect();
    if old.is_empty() {
        return Vec::new();
    }

    let text = format!("the previous version of zeta-bft still runs in {}", old.join(", "));
    let next_step = if current_platform().is_nixos() && node.paths.dir().is_none() {
        rollout::next_step()
    } else {
        "Run `zeta-bft apply`. It waits for running ticks.".to_owned()
    };
    // Only a notice, because a rolling upgrade waits for a healthy node before it restarts the next daemon.
    vec![Problem::new(Cause::OldVersion, Severity::Notice, text, next_step)]
}
