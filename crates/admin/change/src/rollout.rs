//! Runs a plan's steps one at a time. If a daemon does not come back, the rollout stops and the others keep running.

use super::committee::{self, RunningCommittee};
use super::draft::ChangeDraft;
use super::plan::{RolloutPlan, RolloutStep};
use super::services::DaemonState;
use super::transaction::previous_warden_key_path;
use super::wait::{wait_for_daemons, wait_until};
use super::{Failure, io_failure, refusal};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::{clock, files};
use zeta_bft_net::v1::QuorumView;
use zeta_bft_settings::manual;

/// How long a daemon may take to restart and report.
const RESTART_LIMIT: Duration = Duration::from_secs(60);

struct Rollout<'a> {
    draft: &'a ChangeDraft,
    committee: &'a RunningCommittee<'a>,
    /// The agents that reported to the warden before or during this rollout, and so are expected to report again after
    /// the restarts.
    reporting: BTreeSet<PersonaId>,
}

/// Carries out `plan`. `is_resumed` says that it continues an interrupted change.
pub(super) fn run(
    plan: &RolloutPlan,
    draft: &ChangeDraft,
    committee: &RunningCommittee<'_>,
    is_resumed: bool,
) -> Result<(), Failure> {
    let view = committee::query_view(committee.paths);
    let members = || draft.settings.personas.keys();
    let reporting =
        members().filter(|name| view.as_ref().is_some_and(|view| is_reporting(view, name))).cloned().collect();
    let mut rollout = Rollout { draft, committee, reporting };
    let (ticking, others): (Vec<_>, Vec<_>) = plan.steps.iter().partition(|step| step.ticking_daemon().is_some());

    // An agent that restarts with a new policy has no vote until the warden restarts too. A running repair may need
    // that agent's verdict, so if the plan restarts an agent before the warden, let repairs finish first.
    let mut from_first_agent =
        others.iter().skip_while(|step| !matches!(step, RolloutStep::Restart { daemon: Daemon::Agent(_), .. }));
    let agent_precedes_warden =
        from_first_agent.any(|step| matches!(step, RolloutStep::Restart { daemon: Daemon::Warden, .. }));
    if agent_precedes_warden && !committee.options.force {
        committee.await_repairs(draft)?;
    }

    for step in others {
        rollout.run_step(step)?;
    }

    if view.is_some() && !plan.steps.is_empty() {
        let is_added = |name: &&PersonaId| {
            let agent = committee.services.unit_name(&Daemon::Agent((*name).clone()));
            plan.steps.iter().any(|step| matches!(step, RolloutStep::Add { unit, start: true } if *unit == agent))
        };
        rollout.reporting.extend(members().filter(is_added).cloned());
        rollout.await_agents(true)?;
    } else if view.is_some() && is_resumed && !committee.options.force {
        // The interrupted run may have restarted the last agent without waiting for it.
        rollout.reporting.extend(members().cloned());
        rollout.await_agents(true)?;
    }

    if committee::query_view(committee.paths).is_some_and(|view| view.roster_epoch == draft.roster.epoch()) {
        let previous = previous_warden_key_path(committee.paths);
        files::remove(&previous).map_err(io_failure("remove", &previous))?;
    }

    rollout.run_between_ticks(ticking)
}

/// Whether the warden sees the agent of persona `name` as live, or has quarantined it.
fn is_reporting(view: &QuorumView, name: &PersonaId) -> bool {
    committee::persona_view(view, name).is_some_and(|seen| seen.live || seen.quarantined)
}

impl Rollout<'_> {
    fn run_step(&mut self, step: &RolloutStep) -> Result<(), Failure> {
        let RunningCommittee { services, say, .. } = self.committee;
        if matches!(step, RolloutStep::Restart { daemon: Daemon::Warden | Daemon::Executor, .. }) {
            self.committee.await_repairs(self.draft)?;
        }
        say(&step.to_string());
        match step {
            RolloutStep::Restart { daemon, outdated } => self.restart(daemon, *outdated),
            RolloutStep::Remove(daemon) => services.remove(daemon),
            RolloutStep::Add { unit, start } => services.add_unit(unit, *start),
            RolloutStep::LeaveDisabled(unit) => services.set_known(unit, true),
        }
    }

    /// Restarts `daemon` unless it has restarted by itself, and waits until it is back.
    fn restart(&mut self, daemon: &Daemon, outdated: Option<u32>) -> Result<(), Failure> {
        let RunningCommittee { paths, services, options, say, .. } = self.committee;
        let session = |view: &QuorumView| match daemon {
            Daemon::Agent(name) => committee::persona_view(view, name).and_then(|seen| seen.session.clone()),
            _ => None,
        };
        let epoch_before = committee::query_view(paths).map(|view| view.roster_epoch);
        let has_warden = services.read_state(&Daemon::Warden)? != DaemonState::Stopped;

        let mut replaced = None;
        let mut old_session = None;
        let mut stopped = false;
        let is_back = wait_for_daemons(paths, RESTART_LIMIT, || {
            let pid = match services.read_state(daemon)? {
                DaemonState::Running { pid } => pid,
                DaemonState::Changing => return Ok(false),
                DaemonState::Stopped | DaemonState::Protected(_) => {
                    stopped = true;
                    return Ok(true);
                }
            };

            let has_started =
                *daemon == Daemon::Executor || loaded::read(paths, daemon).is_some_and(|record| record.pid == pid);
            let is_old =
                Some(pid) == outdated || (has_started && self.committee.is_outdated(daemon, pid, self.draft)?);
            if replaced.is_none() && is_old {
                // Remember the agent's old session, so that it is not mistaken for the restarted agent's. The warden
                // still lists the old session as live for a moment after the restart.
                replaced = Some(pid);
                old_session = committee::query_view(paths).as_ref().and_then(session);
                services.restart(daemon)?;
                return Ok(false);
            }

            if Some(pid) == replaced {
                return Ok(false);
            }

            Ok(match daemon {
                Daemon::Warden => committee::query_view(paths).is_some(),
                Daemon::Agent(name) if has_warden => {
                    let Some(view) = committee::query_view(paths) else { return Ok(false) };
                    let is_quarantined = committee::persona_view(&view, name).is_some_and(|seen| seen.quarantined);
                    is_quarantined || (is_reporting(&view, name) && session(&view) != old_session)
                }
                Daemon::Wrapper(name) => std::os::unix::net::UnixStream::connect(paths.wrapper_socket(name)).is_ok(),
                _ => true,
            })
        })?;

        // The daemon may have stopped. That is acceptable if this command has not restarted it. It is also acceptable
        // for the fleet process, which exits when `[fleet]` is removed from the configuration.
        if stopped && (replaced.is_none() || *daemon == Daemon::Fleet) {
            say(&format!("{daemon} is no longer running and stays so"));
            self.reporting.retain(|name| *daemon != Daemon::Agent(name.clone()));
            return Ok(());
        }

        match daemon {
            Daemon::Agent(name) if !is_back && options.force && !self.reporting.contains(name) => {
                say(&format!("{daemon} is still missing; going on because of --force"));
            }
            _ if !is_back || stopped => return Err(self.restart_failure(daemon)),
            Daemon::Agent(name) if has_warden => {
                self.reporting.insert(name.clone());
            }
            // Wait for the agents to reconnect only if the roster is unchanged. Agents with an older roster cannot
            // reconnect until later steps restart them.
            Daemon::Warden if epoch_before == Some(self.draft.roster.epoch()) => self.await_agents(false)?,
            _ => {}
        }
        Ok(())
    }

    /// Waits until the agents in `reporting` report to the warden again. Skips those whose unit is stopped, masked or
    /// frozen by systemd. If `voting` is set, each agent's policy digest must also match the warden's.
    fn await_agents(&self, voting: bool) -> Result<(), Failure> {
        let mut missing = None;
        wait_for_daemons(self.committee.paths, RESTART_LIMIT, || {
            let view = committee::query_view(self.committee.paths).unwrap_or_default();
            let differs =
                |name| committee::persona_view(&view, name).is_some_and(|seen| seen.policy_matches == Some(false));
            missing = None;
            for name in self.reporting.iter().filter(|name| !is_reporting(&view, name) || (voting && differs(name))) {
                let agent = Daemon::Agent(name.clone());
                if matches!(
                    self.committee.services.read_state(&agent)?,
                    DaemonState::Running { .. } | DaemonState::Changing
                ) {
                    missing = Some(agent);
                }
            }
            Ok(missing.is_none())
        })?;

        match missing {
            Some(agent) => Err(self.restart_failure(&agent)),
            None => Ok(()),
        }
    }

    /// Builds the error for a daemon that did not come back after a restart.
    fn restart_failure(&self, daemon: &Daemon) -> Failure {
        let log = self.committee.services.log_location(daemon);
        let mut hint = format!("see {log}. Fix the cause or undo the change, then run `zeta-bft apply`");
        if *daemon == Daemon::Warden && previous_warden_key_path(self.committee.paths).exists() {
            hint += &format!(". If it refuses its new key, {} describes how to go back", manual::page_path("keys.md"));
        }
        refusal(format!("{daemon} did not come back, so no other daemon was restarted"), hint)
    }

    /// Runs the rollout steps that stop a wrapper or guard post. Each step waits until its daemon is between ticks.
    /// They wait independently, so a long tick delays only one step.
    fn run_between_ticks(&mut self, mut steps: Vec<&RolloutStep>) -> Result<(), Failure> {
        let committee = self.committee;
        let RunningCommittee { services, options, say, .. } = committee;
        let names = |steps: &[&RolloutStep]| {
            let daemons = steps.iter().filter_map(|step| step.ticking_daemon());
            daemons.map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };

        let limit = humantime::format_duration(options.wait);
        let began = clock::now();
        let mut announced = false;
        wait_until(options.wait, || {
            for step in std::mem::take(&mut steps) {
                let Some(daemon) = step.ticking_daemon() else { continue };
                let runs =
                    matches!(services.read_state(daemon)?, DaemonState::Running { .. } | DaemonState::Protected(_));
                if runs && !committee.is_between_ticks(daemon) {
                    steps.push(step);
                } else if runs || matches!(step, RolloutStep::Remove(_)) {
                    self.run_step(step)?;
                }
            }

            if !steps.is_empty() && !announced && clock::now().saturating_since(began) < options.wait {
                say(&format!("wait up to {limit} for the tick of {}", names(&steps)));
                announced = true;
            }
            Ok(steps.is_empty())
        })?;

        if steps.is_empty() {
            return Ok(());
        }
        if !options.interrupt_ticks {
            return Err(refusal(
                format!("still in a tick after {limit}, and so unchanged: {}. All other steps are done", names(&steps)),
                "run the same command again, with a longer `--wait` or with `--interrupt-ticks`",
            ));
        }

        say(&format!("interrupt the tick of {}", names(&steps)));
        steps.into_iter().try_for_each(|step| self.run_step(step))
    }
}
