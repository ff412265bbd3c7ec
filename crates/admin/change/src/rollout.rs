//! Runs a plan's steps one at a time. If a daemon does not come back, the rollout stops and the others keep running.

use super::committee::{self, Committee};
use super::draft::Draft;
use super::plan::{Plan, Step};
use super::services::State;
use super::transaction::previous_warden_key;
use super::wait::{wait_for_daemons, wait_until};
use super::{Failure, cannot, refusal};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::{clock, files};
use zeta_bft_net::v1::QuorumView;
use zeta_bft_settings::manual;

/// How long a daemon may take to restart and report.
const COME_BACK: Duration = Duration::from_secs(60);

struct Rollout<'a> {
    draft: &'a Draft,
    committee: &'a Committee<'a>,
    /// The agents that reported to the warden before or during this rollout, and so are expected to report again after
    /// the restarts.
    reporting: BTreeSet<PersonaId>,
}

/// Carries out `plan`. `is_resumed` says that it continues an interrupted change.
pub(super) fn run(plan: &Plan, draft: &Draft, committee: &Committee<'_>, is_resumed: bool) -> Result<(), Failure> {
    let view = committee::view(committee.paths);
    let members = || draft.settings.personas.keys();
    let reporting = members().filter(|name| view.as_ref().is_some_and(|view| reports(view, name))).cloned().collect();
    let mut rollout = Rollout { draft, committee, reporting };
    let (ticking, others): (Vec<_>, Vec<_>) = plan.steps.iter().partition(|step| step.ticking().is_some());

    // An agent that restarts with a new policy has no vote until the warden restarts too. A running repair may need
    // that agent's verdict, so if the plan restarts an agent before the warden, let repairs finish first.
    let mut from_first_agent =
        others.iter().skip_while(|step| !matches!(step, Step::Restart { daemon: Daemon::Agent(_), .. }));
    if from_first_agent.any(|step| matches!(step, Step::Restart { daemon: Daemon::Warden, .. }))
        && !committee.options.force
    {
        committee.await_repairs(draft)?;
    }

    for step in others {
        rollout.step(step)?;
    }

    if view.is_some() && !plan.steps.is_empty() {
        let is_added = |name: &&PersonaId| {
            let agent = committee.services.unit(&Daemon::Agent((*name).clone()));
            plan.steps.iter().any(|step| matches!(step, Step::Add { unit, start: true } if *unit == agent))
        };
        rollout.reporting.extend(members().filter(is_added).cloned());
        rollout.await_agents(true)?;
    } else if view.is_some() && is_resumed && !committee.options.force {
        // The interrupted run may have restarted the last agent without waiting for it.
        rollout.reporting.extend(members().cloned());
        rollout.await_agents(true)?;
    }

    if committee::view(committee.paths).is_some_and(|view| view.roster_epoch == draft.roster.epoch()) {
        let previous = previous_warden_key(committee.paths);
        files::remove(&previous).map_err(cannot("remove", &previous))?;
    }

    rollout.between_ticks(ticking)
}

fn reports(view: &QuorumView, name: &PersonaId) -> bool {
    committee::persona(view, name).is_some_and(|seen| seen.live || seen.quarantined)
}

impl Rollout<'_> {
    fn step(&mut self, step: &Step) -> Result<(), Failure> {
        let Committee { services, say, .. } = self.committee;
        if matches!(step, Step::Restart { daemon: Daemon::Warden | Daemon::Executor, .. }) {
            self.committee.await_repairs(self.draft)?;
        }
        say(&step.to_string());
        match step {
            Step::Restart { daemon, outdated } => self.restart(daemon, *outdated),
            Step::Remove(daemon) => services.remove(daemon),
            Step::Add { unit, start } => services.add(unit, *start),
            Step::LeaveDisabled(unit) => services.set_known(unit, true),
        }
    }

    /// Restarts `daemon` unless it has restarted by itself, and waits until it is back.
    fn restart(&mut self, daemon: &Daemon, outdated: Option<u32>) -> Result<(), Failure> {
        let Committee { paths, services, options, say, .. } = self.committee;
        let session = |view: &QuorumView| match daemon {
            Daemon::Agent(name) => committee::persona(view, name).and_then(|seen| seen.session.clone()),
            _ => None,
        };
        let epoch_before = committee::view(paths).map(|view| view.roster_epoch);
        let has_warden = services.state(&Daemon::Warden)? != State::Stopped;

        let mut replaced = None;
        let mut old_session = None;
        let mut stopped = false;
        let is_back = wait_for_daemons(paths, COME_BACK, || {
            let pid = match services.state(daemon)? {
                State::Running { pid } => pid,
                State::Changing => return Ok(false),
                State::Stopped | State::Protected(_) => {
                    stopped = true;
                    return Ok(true);
                }
            };

            let has_started =
                *daemon == Daemon::Executor || loaded::read(paths, daemon).is_some_and(|it| it.pid == pid);
            let is_old =
                Some(pid) == outdated || (has_started && self.committee.is_outdated(daemon, pid, self.draft)?);
            if replaced.is_none() && is_old {
                // Remember the agent's old session, so that it is not mistaken for the restarted agent's. The warden
                // still lists the old session as live for a moment after the restart.
                replaced = Some(pid);
                old_session = committee::view(paths).as_ref().and_then(session);
                services.restart(daemon)?;
                return Ok(false);
            }

            Ok(Some(pid) != replaced
                && match daemon {
                    Daemon::Warden => committee::view(paths).is_some(),
                    Daemon::Agent(name) if has_warden => committee::view(paths).is_some_and(|view| {
                        let is_quarantined = committee::persona(&view, name).is_some_and(|seen| seen.quarantined);
                        is_quarantined || (reports(&view, name) && session(&view) != old_session)
                    }),
                    Daemon::Wrapper(name) => {
                        std::os::unix::net::UnixStream::connect(paths.wrapper_socket(name)).is_ok()
                    }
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
            _ if !is_back || stopped => return Err(self.not_back(daemon)),
            Daemon::Agent(name) if has_warden => drop(self.reporting.insert(name.clone())),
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
        wait_for_daemons(self.committee.paths, COME_BACK, || {
            let view = committee::view(self.committee.paths).unwrap_or_default();
            let differs = |name| committee::persona(&view, name).is_some_and(|seen| seen.policy_matches == Some(false));
            missing = None;
            for name in self.reporting.iter().filter(|name| !reports(&view, name) || (voting && differs(name))) {
                let agent = Daemon::Agent(name.clone());
                if matches!(self.committee.services.state(&agent)?, State::Running { .. } | State::Changing) {
                    missing = Some(agent);
                }
            }
            Ok(missing.is_none())
        })?;
        missing.map_or(Ok(()), |agent| Err(self.not_back(&agent)))
    }

    fn not_back(&self, daemon: &Daemon) -> Failure {
        let log = self.committee.services.log_of(daemon);
        let mut hint = format!("see {log}. Fix the cause or undo the change, then run `zeta-bft apply`");
        if *daemon == Daemon::Warden && previous_warden_key(self.committee.paths).exists() {
            hint += &format!(". If it refuses its new key, {} describes how to go back", manual::page("keys.md"));
        }
        refusal(format!("{daemon} did not come back, so no other daemon was restarted"), hint)
    }

    /// Runs the rollout steps that stop a wrapper or guard post. Each step waits until its daemon is between ticks.
    /// They wait independently, so a long tick delays only one step.
    fn between_ticks(&mut self, mut steps: Vec<&Step>) -> Result<(), Failure> {
        let committee = self.committee;
        let Committee { services, options, say, .. } = committee;
        let names = |steps: &[&Step]| {
            let daemons = steps.iter().filter_map(|step| step.ticking());
            daemons.map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };

        let limit = humantime::format_duration(options.wait);
        let began = clock::now();
        let mut announced = false;
        wait_until(options.wait, || {
            for step in std::mem::take(&mut steps) {
                let Some(daemon) = step.ticking() else { continue };
                let runs = matches!(services.state(daemon)?, State::Running { .. } | State::Protected(_));
                if runs && !committee.is_between_ticks(daemon) {
                    steps.push(step);
                } else if runs || matches!(step, Step::Remove(_)) {
                    self.step(step)?;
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
        steps.into_iter().try_for_each(|step| self.step(step))
    }
}
