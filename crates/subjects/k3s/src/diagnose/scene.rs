//! Chooses the role and state for a diagnosis: the user's, or else those that the log shows.

use super::input::{LoggedRun, SavedLog};
use super::lifecycle::LifecyclePhase;
use super::{AssumedState, diagnose};
use crate::decision::causes::first_sentence;
use crate::decision::classify::Finding;
use crate::log::ErrorLine;
use crate::settings::NodeRole;
use crate::settings::config::K3sConfig;
use crate::settings::rules::RuleTable;
use clap::ValueEnum as _;
use std::time::Duration;

/// A run that has outlived the previous one by this long is no longer taken for part of a crash loop.
const SETTLED_AFTER: Duration = Duration::from_secs(300);

const PURE_GUESS_BASIS: &str = "a guess: the log shows no start, exit or known error";
const RESTARTED_BASIS: &str = "k3s exited and was restarted";

/// The role and state that a diagnosis assumes.
#[derive(Clone, Copy, Debug)]
pub struct DiagnosisScenario {
    pub role: NodeRole,
    pub state: AssumedState,
    /// Why the role was chosen. `None` if the user named it.
    role_basis: Option<&'static str>,
    /// Why the state was chosen. `None` if the user named it.
    state_basis: Option<&'static str>,
    ends_with_stop: bool,
    has_lost_link: bool,
}

impl DiagnosisScenario {
    /// Infers from `log` whichever of `role` and `state` is missing.
    pub fn infer(role: Option<NodeRole>, state: Option<AssumedState>, log: &SavedLog) -> Self {
        let (role, role_basis) = match (role, log.lifecycle.role()) {
            (Some(role), _) => (role, None),
            (None, _) if state == Some(AssumedState::CutOff) => (NodeRole::Agent, Some("only a worker can be cut off")),
            (None, Some(role)) => (role, Some("the log shows it")),
            (None, None) => (NodeRole::Server, Some("a guess: the log does not show the role")),
        };
        let has_lost_link = log.runs.last().is_some_and(|run| run.has_lost_link);
        if let Some(state) = state {
            return Self { role, state, role_basis, state_basis: None, ends_with_stop: false, has_lost_link };
        }

        let (state, basis) = infer_exited_state(log).unwrap_or_else(|| infer_live_state(role, log));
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
    pub fn is_pure_guess(&self) -> bool {
        self.state_basis == Some(PURE_GUESS_BASIS)
    }

    /// Whether `finding` depends on assumed probe results or further exits, which the log does not show.
    pub fn depends_on_assumptions(&self, finding: &Finding) -> bool {
        let table = RuleTable::built_in();
        let Some(rule) = table.row(&finding.row) else { return false };

        match self.state {
            AssumedState::Failed => false,
            AssumedState::CrashLoop => {
                self.state_basis.is_some_and(|basis| basis != RESTARTED_BASIS) && !table.is_specific_rule(rule)
            }
            _ => rule.when.is_soft() || finding.row == self.finding_without_log().row,
        }
    }

    /// The text of `finding`, reworded where necessary so that it does not state an assumption as a fact.
    pub fn explanation(&self, finding: &Finding) -> String {
        let says = &finding.says;
        if !self.depends_on_assumptions(finding) {
            return says.clone();
        }

        let assumed = self.finding_without_log();
        let is_guess = self.state_basis.is_some() && finding.row == assumed.row;
        if is_guess && *says == assumed.says {
            return "The log shows no known cause.".to_owned();
        }

        // A guessed state's symptom is left out, so that only the cause from the log remains.
        let symptom = format!("{}. ", first_sentence(&assumed.says));
        if is_guess && let Some(cause) = says.strip_prefix(&symptom) {
            return cause.to_owned();
        }
        format!("If the assumed state holds: {says}")
    }

    /// The finding that the state alone gives.
    fn finding_without_log(&self) -> Finding {
        diagnose(&K3sConfig::new(self.role), self.state, &[])
    }

    /// Describes each inferred option with its reason, and then the assumed probe results.
    pub fn describe_assumptions(&self) -> String {
        let role = match self.role {
            NodeRole::Server => "server",
            NodeRole::Agent => "agent",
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
        parts.push(format!("{}; disks and clock are fine", self.state.assumption_text(self.role)));
        parts.join("; ")
    }
}

/// The state and its reason, if the log shows that k3s has exited or keeps exiting.
fn infer_exited_state(log: &SavedLog) -> Option<(AssumedState, &'static str)> {
    let lifecycle = log.lifecycle;
    let has_crashed = |run: &&LoggedRun| run.ended_ago < SETTLED_AFTER && (run.has_exited || run.fatal.is_some());
    let crashes = log.runs.iter().filter(has_crashed).count();
    let ends_fatally = log.runs.last().is_some_and(|run| run.fatal.is_some()) && !lifecycle.is_stopped;
    let crash_loop = (AssumedState::CrashLoop, RESTARTED_BASIS);

    match lifecycle.phase {
        Some(LifecyclePhase::StartLimitReached) => Some((AssumedState::Failed, "systemd gave up restarting k3s")),
        Some(LifecyclePhase::RestartScheduled) => Some(crash_loop),
        Some(LifecyclePhase::Exited) if lifecycle.was_restarted || crashes > 1 => Some(crash_loop),
        Some(LifecyclePhase::Exited) => Some((AssumedState::Failed, "k3s exited, and the log shows no restart")),
        _ if ends_fatally => {
            Some((AssumedState::CrashLoop, "the log ends with a fatal error, and k3s's unit normally restarts"))
        }
        Some(LifecyclePhase::Starting) if crashes > 0 && !lifecycle.is_stopped => Some(crash_loop),
        _ => None,
    }
}

/// The state and its reason, if the log shows no exit. It prefers the first state in which the log's errors change the
/// diagnosis.
fn infer_live_state(role: NodeRole, log: &SavedLog) -> (AssumedState, &'static str) {
    const GUESS: &str = "a guess: the log shows no start or exit";

    let config = K3sConfig::new(role);
    let mut run = log.runs.last().cloned();
    if log.lifecycle.phase == Some(LifecyclePhase::Up)
        && let Some(run) = &mut run
    {
        log.warm_up.remove_startup_errors(&mut run.log.errors);
    }

    // The log explains a state if it changes that state's diagnosis.
    let is_explained = |state| diagnose(&config, state, run.as_slice()).says != diagnose(&config, state, &[]).says;
    let repeats_error = run.as_ref().is_some_and(|run| run.log.errors.iter().any(ErrorLine::is_repeating));

    let table = RuleTable::built_in();
    let ends_with_known_error = || {
        table
            .row(&diagnose(&config, AssumedState::CrashLoop, &log.runs).row)
            .is_some_and(|rule| rule.when.fatal.is_some())
    };

    if run.as_ref().is_some_and(|run| run.has_tombstone) {
        return (AssumedState::Unready, "its etcd has stopped");
    }

    match log.lifecycle.phase {
        Some(LifecyclePhase::Up) | None if is_explained(AssumedState::Running) => {
            (AssumedState::Running, "the fault in the log does not fail a health check")
        }
        Some(LifecyclePhase::Up) | None
            if is_explained(AssumedState::NodeNotReady) && !is_explained(AssumedState::Unready) =>
        {
            (AssumedState::NodeNotReady, "the fault in the log concerns the node, not the API server")
        }
        Some(LifecyclePhase::Up) if repeats_error || is_explained(AssumedState::Unready) => {
            (AssumedState::Unready, "k3s finished starting, and logs errors")
        }
        Some(LifecyclePhase::Up) => {
            (AssumedState::Running, "k3s finished starting, and logs no known or lasting error")
        }
        Some(_) => (AssumedState::Starting, "k3s has not logged that it is up and running"),
        None if is_explained(AssumedState::Starting) => (AssumedState::Starting, GUESS),
        None if is_explained(AssumedState::Unready) => (AssumedState::Unready, GUESS),
        None if ends_with_known_error() => {
            (AssumedState::CrashLoop, "a guess: the log ends with an error that makes k3s exit")
        }
        // With nothing to go on, assume the state whose diagnosis never asks for a restart.
        None => (AssumedState::Starting, PURE_GUESS_BASIS),
    }
}
