//! The checks that `guard UNIT` makes before it writes anything.

use super::committee::RunningCommittee;
use super::services::DaemonState;
use super::{Failure, refusal};
use std::path::Path;
use zeta_bft_config::loaded::{self, ConfigSnapshot, Daemon};
use zeta_bft_config::probe::{ProbeTarget, target_address};
use zeta_bft_config::{self as config, Settings, roster};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_report::listeners;
use zeta_bft_setup::agent_sandbox::trial;

/// Refuses to go on while the files have an edit that the running agents have not loaded. Guarding a service must not
/// apply an unrelated edit, such as a change of mode. An edit to `[page]` does not count: agents do not read that
/// table, and it takes effect at once.
pub(super) fn refuse_pending_edit(committee: &RunningCommittee<'_>, settings: &Settings) -> Result<(), Failure> {
    let paths = committee.paths;
    let on_disk = ConfigSnapshot::without_wrappers(
        &config::read_sources(paths)?,
        roster::read_envelope(&paths.roster())?.digest(),
    );
    let is_outdated = |agent: Daemon| {
        let Ok(DaemonState::Running { pid }) = committee.services.read_state(&agent) else { return false };
        loaded::read_stamp(paths, &agent)
            .is_some_and(|loaded| loaded.pid == pid && on_disk.requires_restart(&loaded, &agent, paths))
    };

    if settings.personas.keys().cloned().map(Daemon::Agent).any(is_outdated) {
        return Err(refusal(
            "the configuration has an edit that is not applied, and `guard` would apply it too. Nothing was changed",
            "run `zeta-bft apply` or take the edit back, then run this command again",
        ));
    }
    Ok(())
}

/// Runs the subject's probe once in the agents' sandbox. Refuses a probe that fails there or that another unit answers.
pub(super) fn try_probe(settings: &Settings, subject: &SubjectName, print_line: &dyn Fn(&str)) -> Result<(), Failure> {
    let Some(probe) = settings.probes.get(subject) else { return Ok(()) };
    let target = &probe.target;

    let unit = &settings.policy.subjects[subject].unit;
    let listeners = listeners::read(Path::new("/proc")).unwrap_or_default();
    if let Some(other) =
        target_address(target).and_then(|address| listeners::other_unit_listening_on(&listeners, address, &[unit]))
    {
        let other = zeta_bft_untrusted::safe_line(other);
        return Err(refusal(
            format!(
                "{other} answers the probe, so {unit} would be restarted whenever {other} is down. Nothing was changed"
            ),
            format!(
                "probe {unit} directly. If it has no port of its own, as in a container, write its probe in node.toml"
            ),
        ));
    }

    let hint = match target {
        ProbeTarget::Http { .. } | ProbeTarget::Tcp { .. } => &format!(
            "check the service and the probe's address, which must be on loopback. If the service needs a \
             password, see \"A probe with a password\" in {}",
            zeta_bft_settings::manual::page_path("repairs.md")
        ),
        ProbeTarget::Exec { .. } => {
            "check the service and the probe. An agent is not root, reaches only loopback, and cannot see /home, /root \
             or the node's /tmp"
        }
    };
    trial::run_probe_in_sandbox(settings, probe)?.map_err(|error| {
        refusal(format!("the probe fails in the agents' sandbox, so nothing was changed: {target}: {error}"), hint)
    })?;
    print_line(&format!("the probe passes in the agents' sandbox: {target}"));
    Ok(())
}
