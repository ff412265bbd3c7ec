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
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// What to wait for from each agent after a restart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AgentReadiness {
    /// The agent reports to the warden.
    Reporting,
    /// The agent reports, and its policy digest matches the warden's, so that its votes count.
    Voting,
}

/// The state of a plan that is being carried out.
struct Rollout<'a> {
    draft: &'a ChangeDraft,
    committee: &'a RunningCommittee<'a>,
    /// The agents that reported to the warden before or during this rollout, and so are expected to report again after
    /// the restarts.
    expected_agents: BTreeSet<PersonaId>,
}

/// Carries out the steps of `plan` and waits for the agents to vote again. The steps that would end a tick come last.
/// `is_resumed` says that this continues an interrupted change.
pub(super) fn run(
    plan: &RolloutPlan,
    draft: &ChangeDraft,
    committee: &RunningCommittee<'_>,
    is_resumed: bool,
) -> Result<(), Failure> {
    let view = committee::query_quorum_view(committee.paths);
    let members = || draft.settings.personas.keys();
    let reporting = members()
        .filter(|name| view.as_ref().is_some_and(|view| is_live_or_quarantined(view, name)))
        .cloned()
        .collect();
    let mut rollout = Rollout { draft, committee, expected_agents: reporting };
    let (tick_ending_steps, other_steps): (Vec<_>, Vec<_>) =
        plan.steps.iter().partition(|step| step.ticking_daemon().is_some());

    // An agent that restarts with a new policy has no vote until the warden restarts too. A running repair may need
    // that agent's verdict, so if the plan restarts an agent before the warden, let repairs finish first.
    let mut from_first_agent =
        other_steps.iter().skip_while(|step| !matches!(step, RolloutStep::Restart { daemon: Daemon::Agent(_), .. }));
    let agent_precedes_warden =
        from_first_agent.any(|step| matches!(step, RolloutStep::Restart { daemon: Daemon::Warden, .. }));
    if agent_precedes_warden && !committee.options.force {
        committee.await_repairs(draft)?;
    }

    for step in other_steps {
        rollout.run_step(step)?;
    }

    if view.is_some() && !plan.steps.is_empty() {
        let is_added = |name: &&PersonaId| {
            let agent = committee.services.unit_name(&Daemon::Agent((*name).clone()));
            plan.steps.iter().any(|step| matches!(step, RolloutStep::AddUnit { unit, start: true } if *unit == agent))
        };
        rollout.expected_agents.extend(members().filter(is_added).cloned());
        rollout.await_agents(AgentReadiness::Voting)?;
    } else if view.is_some() && is_resumed && !committee.options.force {
        // The interrupted run may have restarted the last agent without waiting for it.
        rollout.expected_agents.extend(members().cloned());
        rollout.await_agents(AgentReadiness::Voting)?;
    }

    // Once the warden runs with the new roster, the backup of its old key is no longer needed.
    if committee::query_quorum_view(committee.paths).is_some_and(|view| view.roster_epoch == draft.roster.epoch()) {
        let previous = previous_warden_key_path(committee.paths);
        files::remove(&previous).map_err(io_failure("remove", &previous))?;
    }

    rollout.run_between_ticks(tick_ending_steps)
}

/// Whether the warden sees the agent of persona `name` as live, or has quarantined it.
fn is_live_or_quarantined(view: &QuorumView, name: &PersonaId) -> bool {
    committee::persona_view(view, name).is_some_and(|persona| persona.live || persona.quarantined)
}

impl Rollout<'_> {
    /// Prints `step` and carries it out. Before it restarts the warden or the executor, waits for running repairs.
    fn run_step(&mut self, step: &RolloutStep) -> Result<(), Failure> {
        let RunningCommittee { services, print_line, .. } = self.committee;
        if matches!(step, RolloutStep::Restart { daemon: Daemon::Warden | Daemon::Executor, .. }) {
            self.committee.await_repairs(self.draft)?;
        }
        print_line(&step.to_string());
        match step {
            RolloutStep::Restart { daemon, outdated_pid } => self.restart_and_wait(daemon, *outdated_pid),
            RolloutStep::RemoveDaemon(daemon) => services.stop_and_disable(daemon),
            RolloutStep::AddUnit { unit, start } => services.enable_new_unit(unit, *start),
            RolloutStep::LeaveDisabled(unit) => services.remember_unit(unit),
        }
    }

    /// Restarts `daemon` unless it has restarted by itself, and waits until it is back: the warden answers, an agent
    /// reports with a new session, or a wrapper accepts connections.
    fn restart_and_wait(&mut self, daemon: &Daemon, outdated_pid: Option<u32>) -> Result<(), Failure> {
        let RunningCommittee { paths, services, options, print_line, .. } = self.committee;
        let session = |view: &QuorumView| match daemon {
            Daemon::Agent(name) => committee::persona_view(view, name).and_then(|persona| persona.session.clone()),
            _ => None,
        };
        let epoch_before = committee::query_quorum_view(paths).map(|view| view.roster_epoch);
        let has_warden = services.read_state(&Daemon::Warden)? != DaemonState::Stopped;

        let mut replaced_pid = None;
        let mut old_session = None;
        let mut stopped = false;
        let is_back = wait_for_daemons(paths, RESTART_TIMEOUT, || {
            let pid = match services.read_state(daemon)? {
                DaemonState::Running { pid } => pid,
                DaemonState::StartingOrStopping => return Ok(false),
                DaemonState::Stopped | DaemonState::Protected(_) => {
                    stopped = true;
                    return Ok(true);
                }
            };

            let has_started = *daemon == Daemon::Executor
                || loaded::read_stamp(paths, daemon).is_some_and(|record| record.pid == pid);
            let is_old = Some(pid) == outdated_pid
                || (has_started && self.committee.runs_outdated_settings(daemon, pid, self.draft)?);
            if replaced_pid.is_none() && is_old {
                // Remember the agent's old session, so that it is not mistaken for the restarted agent's. The warden
                // still lists the old session as live for a moment after the restart.
                replaced_pid = Some(pid);
                old_session = committee::query_quorum_view(paths).as_ref().and_then(session);
                services.restart(daemon)?;
                return Ok(false);
            }

            if Some(pid) == replaced_pid {
                return Ok(false);
            }

            Ok(match daemon {
                Daemon::Warden => committee::query_quorum_view(paths).is_some(),
                Daemon::Agent(name) if has_warden => {
                    let Some(view) = committee::query_quorum_view(paths) else { return Ok(false) };
                    let is_quarantined =
                        committee::persona_view(&view, name).is_some_and(|persona| persona.quarantined);
                    is_quarantined || (is_live_or_quarantined(&view, name) && session(&view) != old_session)
                }
                Daemon::Wrapper(name) => std::os::unix::net::UnixStream::connect(paths.wrapper_socket(name)).is_ok(),
                _ => true,
            })
        })?;

        // The daemon may have stopped. That is acceptable if this command has not restarted it. It is also acceptable
        // for the fleet process, which exits when `[fleet]` is removed from the configuration.
        if stopped && (replaced_pid.is_none() || *daemon == Daemon::Fleet) {
            print_line(&format!("{daemon} is no longer running and stays so"));
            self.expected_agents.retain(|name| *daemon != Daemon::Agent(name.clone()));
            return Ok(());
        }

        let was_already_missing = match daemon {
            Daemon::Agent(name) => !self.expected_agents.contains(name),
            _ => *daemon == Daemon::Executor && outdated_pid.is_none(),
        };
        if !is_back && options.force && was_already_missing {
            print_line(&format!("{daemon} is still missing; going on because of --force"));
            return Ok(());
        }
        if !is_back || stopped {
            return Err(self.restart_failure(daemon));
        }

        match daemon {
            Daemon::Agent(name) if has_warden => {
                self.expected_agents.insert(name.clone());
            }
            // Wait for the agents to reconnect only if the roster is unchanged. Agents with an older roster cannot
            // reconnect until later steps restart them.
            Daemon::Warden if epoch_before == Some(self.draft.roster.epoch()) => {
                self.await_agents(AgentReadiness::Reporting)?
            }
            _ => {}
        }
        Ok(())
    }

    /// Waits until each of `expected_agents` has reached `readiness`, and fails if one does not in time. Skips those
    /// whose unit is stopped, masked or frozen by systemd.
    fn await_agents(&self, readiness: AgentReadiness) -> Result<(), Failure> {
        let must_vote = readiness == AgentReadiness::Voting;
        let mut missing = None;
        wait_for_daemons(self.committee.paths, RESTART_TIMEOUT, || {
            let view = committee::query_quorum_view(self.committee.paths).unwrap_or_default();
            let has_other_policy = |name| {
                committee::persona_view(&view, name).is_some_and(|persona| persona.policy_matches == Some(false))
            };
            missing = None;
            for name in self
                .expected_agents
                .iter()
                .filter(|name| !is_live_or_quarantined(&view, name) || (must_vote && has_other_policy(name)))
            {
                let agent = Daemon::Agent(name.clone());
                if matches!(
                    self.committee.services.read_state(&agent)?,
                    DaemonState::Running { .. } | DaemonState::StartingOrStopping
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
        let RunningCommittee { services, options, print_line, .. } = committee;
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
                } else if runs || matches!(step, RolloutStep::RemoveDaemon(_)) {
                    self.run_step(step)?;
                }
            }

            if !steps.is_empty() && !announced && clock::now().saturating_since(began) < options.wait {
                print_line(&format!("wait up to {limit} for the tick of {}", names(&steps)));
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

        print_line(&format!("interrupt the tick of {}", names(&steps)));
        steps.into_iter().try_for_each(|step| self.run_step(step))
    }
}
