//! The checks that `guard UNIT` makes before it writes anything.

use super::committee::Committee;
use super::services::State;
use super::{Failure, refusal};
use zeta_bft_config::loaded::{self, Daemon, Snapshot};
use zeta_bft_config::{self as config, Settings, roster};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_setup::agent_sandbox::trial;

/// Refuses to go on while the files have an edit that the running warden lacks. Guarding a service must not put an
/// unrelated edit in force, such as a change of mode.
pub(super) fn refuse_pending_edit(committee: &Committee<'_>) -> Result<(), Failure> {
    let paths = committee.paths;
    let State::Running { pid } = committee.services.state(&Daemon::Warden)? else { return Ok(()) };
    let on_disk = Snapshot::new(&config::sources(paths)?, roster::read(&paths.roster())?.digest());

    let loaded = loaded::read(paths, &Daemon::Warden).filter(|loaded| loaded.pid == pid);
    if loaded.is_some_and(|loaded| on_disk.outdates(&loaded, &Daemon::Warden, paths)) {
        return Err(refusal(
            "the configuration has an edit that is not applied, and `guard` would apply it too. Nothing was changed",
            "run `zeta-bft apply` or take the edit back, then run this command again",
        ));
    }
    Ok(())
}

/// Refuses a probe that does not pass in the agents' sandbox.
pub(super) fn try_probe(settings: &Settings, subject: &SubjectName, say: &dyn Fn(&str)) -> Result<(), Failure> {
    let Some(probe) = settings.probes.get(subject) else { return Ok(()) };
    let target = &probe.target;

    trial::run(settings, probe)?.map_err(|error| {
        refusal(
            format!("the probe fails in the agents' sandbox, so nothing was changed: {target}: {error}"),
            "check the service and the probe. An agent is not root, reaches only loopback, and cannot see /home, /root \
             or the node's /tmp",
        )
    })?;
    say(&format!("the probe passes in the agents' sandbox: {target}"));
    Ok(())
}
