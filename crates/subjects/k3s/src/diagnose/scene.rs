//! Chooses the role and state for a diagnosis: the user's, or else those that the log shows.

use super::input::{Run, Runs};
use super::lifecycle::Phase;
use super::{State, diagnose};
use crate::decision::causes::symptom;
use crate::decision::classify::Finding;
use crate::log::ErrorLine;
use crate::settings::Role;
use crate::settings::config::K3sConfig;
use crate::settings::rules::Table;
use clap::ValueEnum as _;
use std::time::Duration;

/// A run that has outlived the previous one by this long is no longer taken for part of a crash loop.
const SETTLED: Duration = Duration::from_secs(300);

const NO_BASIS: &str = "a guess: the log shows no start, exit or known error";
const RESTARTED: &str = "k3s exited and was restarted";

/// The role and state that a diagnosis assumes.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub role: Role,
    pub state: State,
    /// Why the role was chosen. `None` if the user named it.
    role_basis: Option<&'static str>,
    /// Why the state was chosen. `None` if the user named it.
    state_basis: Option<&'static str>,
    ends_with_stop: bool,
    has_lost_link: bool,
}

impl Scene {
    /// Infers from `log` whichever of `role` and `state` is missing.
    pub fn infer(role: Option<Role>, state: Option<State>, log: &Runs) -> Self {
        let (role, role_basis) = match (role, log.lifecycle.role()) {
            (Some(role), _) => (role, None),
            _ if state == Some(State::CutOff) => (Role::Agent, Some("only a worker can be cut off")),
            (None, Some(role)) => (role, Some("the log shows it")),
            (None, None) => (Role::Server, Some("a guess: the log does not show the role")),
        };
        let has_lost_link = log.runs.last().is_some_and(|run| run.has_lost_link);
        if let Some(state) = state {
            return Self { role, state, role_basis, state_basis: None, ends_with_stop: false, has_lost_link };
        }

        let (state, basis) = exited_state(log).unwrap_or_else(|| live_state(role, log));
        Self {
            role,
            state,
            role_basis,
            state_basis: Some(basis),
            ends_with_stop: log.lifecycle.is_stopped,
            has_lost_link,
        }
    }

    /// Whether neither the user nor anything in the log gave a reason for the state.
    pub fn is_baseless(&self) -> bool {
        self.state_basis == Some(NO_BASIS)
    }

    /// Whether `finding` needs probe results or further exits, which the log does not show.
    pub fn is_conditional(&self, finding: &Finding) -> bool {
        let table = Table::built_in();
        let Some(rule) = table.row(&finding.row) else { return false };

        match self.state {
            State::Failed => false,
            State::CrashLoop => self.state_basis.is_some_and(|basis| basis != RESTARTED) && !table.is_specific(rule),
            _ => rule.when.is_soft() || finding.row == self.without_log().row,
        }
    }

    /// The text of `finding`, in which nothing that is only assumed stands as a fact.
    pub fn explanation(&self, finding: &Finding) -> String {
        let says = &finding.says;
        if !self.is_conditional(finding) {
            return says.clone();
        }

        let assumed = self.without_log();
        let is_guess = self.state_basis.is_some() && finding.row == assumed.row;
        match says.strip_prefix(&format!("{}. ", symptom(&assumed.says))) {
            _ if is_guess && *says == assumed.says => "The log shows no known cause.".to_owned(),
            Some(cause) if is_guess => cause.to_owned(),
            _ => format!("If the assumed state holds: {says}"),
        }
    }

    /// The finding that the state alone gives.
    fn without_log(&self) -> Finding {
        diagnose(&K3sConfig::new(self.role), self.state, &[])
    }

    /// Describes each inferred option with its reason, and then the assumed probe results.
    pub fn assumed(&self) -> String {
        let role = match self.role {
            Role::Server => "server",
            Role::Agent => "agent",
        };
        let state = self.state.to_possible_value().expect("no state is hidden from the command line");

        let mut parts = Vec::new();
        parts.extend(self.role_basis.map(|basis| format!("--role {role} ({basis})")));
        parts.extend(self.state_basis.map(|basis| format!("--state {} ({basis})", state.get_name())));
        if self.ends_with_stop {
            parts.push("the requested stop at the end of the log is not the fault".to_owned());
        }
        if self.has_lost_link {
            parts.push("flannel's link is still missing, and its parent interface is back".to_owned());
        }
        parts.push(format!("{}; disks and clock are fine", self.state.assumption(self.role)));
        parts.join("; ")
    }
}

/// The state and its reason, if the log shows that k3s has exited or keeps exiting.
fn exited_state(log: &Runs) -> Option<(State, &'static str)> {
    let lifecycle = log.lifecycle;
    let has_crashed = |run: &&Run| run.ended_ago < SETTLED && (run.exited || run.fatal.is_some());
    let crashes = log.runs.iter().filter(has_crashed).count();
    let ends_fatally = log.runs.last().is_some_and(|run| run.fatal.is_some()) && !lifecycle.is_stopped;
    let restarts = (State::CrashLoop, RESTARTED);

    match lifecycle.phase {
        Some(Phase::StartLimitReached) => Some((State::Failed, "systemd gave up restarting k3s")),
        Some(Phase::RestartScheduled) => Some(restarts),
        Some(Phase::Exited) if lifecycle.was_restarted || crashes > 1 => Some(restarts),
        Some(Phase::Exited) => Some((State::Failed, "k3s exited, and the log shows no restart")),
        _ if ends_fatally => {
            Some((State::CrashLoop, "the log ends with a fatal error, and k3s's unit normally restarts"))
        }
        Some(Phase::Starting) if crashes > 0 && !lifecycle.is_stopped => Some(restarts),
        _ => None,
    }
}

/// The state and its reason, if the log shows no exit.
fn live_state(role: Role, log: &Runs) -> (State, &'static str) {
    const GUESS: &str = "a guess: the log shows no start or exit";

    let config = K3sConfig::new(role);
    let mut run = log.runs.last().cloned();
    if let Some(run) = run.as_mut().filter(|_| log.lifecycle.phase == Some(Phase::Up)) {
        log.warm_up.remove_from(&mut run.log.errors);
    }

    let is_explained = |state| diagnose(&config, state, run.as_slice()).says != diagnose(&config, state, &[]).says;
    let repeats_error = run.as_ref().is_some_and(|run| run.log.errors.iter().any(ErrorLine::is_repeating));

    let table = Table::built_in();
    let ends_with_known_error =
        || table.row(&diagnose(&config, State::CrashLoop, &log.runs).row).is_some_and(|rule| rule.when.fatal.is_some());

    match log.lifecycle.phase {
        _ if run.as_ref().is_some_and(|run| run.has_tombstone) => (State::Unready, "its etcd has stopped"),
        Some(Phase::Up) | None if is_explained(State::Running) => {
            (State::Running, "the fault in the log does not fail a health check")
        }
        Some(Phase::Up) | None if is_explained(State::NodeNotReady) && !is_explained(State::Unready) => {
            (State::NodeNotReady, "the fault in the log concerns the node, not the API server")
        }
        Some(Phase::Up) if repeats_error || is_explained(State::Unready) => {
            (State::Unready, "k3s finished starting, and logs errors")
        }
        Some(Phase::Up) => (State::Running, "k3s finished starting, and logs no known or lasting error"),
        Some(_) => (State::Starting, "k3s has not logged that it is up and running"),
        None if is_explained(State::Starting) => (State::Starting, GUESS),
        None if is_explained(State::Unready) => (State::Unready, GUESS),
        None if ends_with_known_error() => {
            (State::CrashLoop, "a guess: the log ends with an error that makes k3s exit")
        }
        // This state never asks for a restart.
        None => (State::Starting, NO_BASIS),
    }
}
