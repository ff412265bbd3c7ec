//! Asks the running daemons whether a configuration change may begin now, or must wait for a repair or a tick to end.

use super::draft::{ChangeDraft, ChangeRequest};
use super::roster::KeyOwner;
use super::services::{DaemonControl, DaemonState};
use super::wait::{block_on_with_timeout, extend_timeout_if_slow, wait_for_daemons, wait_until};
use super::{ChangeOptions, Failure, refusal};
use std::time::Duration;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::wire::{Known, Proto};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{PersonaView, QuorumView, SubjectView};
use zeta_bft_posts::{layout, status};
use zeta_bft_report::client;
use zeta_bft_settings::manual;
use zeta_bft_status::health::is_absent_voter;
use zeta_bft_status::problems::slowness;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a daemon that has just restarted may take to report before it counts as missing.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// To avoid interrupting a tick, a wrapper is not restarted if its next tick is due within this time. The margin is
/// capped at half the tick interval.
const TICK_MARGIN: Duration = Duration::from_secs(2);

/// Asks the warden for its view of the committee. Returns `None` if it does not answer in time.
pub fn query_quorum_view(paths: &Paths) -> Option<QuorumView> {
    block_on_with_timeout(extend_timeout_if_slow(paths, QUERY_TIMEOUT), client::fetch_quorum(paths)).flatten()
}

pub(super) fn persona_view<'a>(view: &'a QuorumView, name: &PersonaId) -> Option<&'a PersonaView> {
    view.personas.iter().find(|persona| persona.persona == name.as_str())
}

/// A missing or quarantined daemon that blocks a change.
struct UnavailableDaemon {
    problem: String,
    /// Whether the daemon may come back without help.
    may_recover: bool,
}

/// The node's running daemons, together with the request that is about to change them.
pub(super) struct RunningCommittee<'a> {
    pub(super) paths: &'a Paths,
    pub(super) services: &'a DaemonControl,
    pub(super) request: &'a ChangeRequest,
    pub(super) options: &'a ChangeOptions,
    pub(super) print_line: &'a dyn Fn(&str),
}

impl RunningCommittee<'_> {
    /// Whether process `pid` of `daemon` loaded settings that differ from the new ones in `draft`. Also true if the
    /// process did not record its settings.
    pub(super) fn runs_outdated_settings(
        &self,
        daemon: &Daemon,
        pid: u32,
        draft: &ChangeDraft,
    ) -> Result<bool, Failure> {
        if *daemon == Daemon::Executor {
            return self.services.executor_is_older_than_files();
        }
        let loaded = loaded::read_stamp(self.paths, daemon).filter(|loaded| loaded.pid == pid);
        Ok(loaded.is_none_or(|loaded| draft.snapshot.requires_restart(&loaded, daemon, self.paths)))
    }

    /// Refuses to restart daemons while an agent or the warden is missing, unless this change may fix the missing
    /// daemon. `new_units` are the units that the change will start for the first time.
    pub(super) fn check_daemons_available(
        &self,
        draft: &ChangeDraft,
        is_resumed: bool,
        new_units: &[&str],
    ) -> Result<(), Failure> {
        // Skip the check with `--force`, and when switching to observe mode, because observing needs no quorum and
        // turning repairs off must always be possible.
        if self.options.force || matches!(self.request, ChangeRequest::SetMode(Mode::Observe)) {
            return Ok(());
        }

        let mut unavailable: Option<UnavailableDaemon> = None;
        wait_for_daemons(self.paths, FIRST_REPORT_TIMEOUT, || {
            unavailable = self.find_unavailable_daemon(draft, is_resumed, new_units)?;
            Ok(unavailable.as_ref().is_none_or(|unavailable| !unavailable.may_recover))
        })?;

        let Some(UnavailableDaemon { problem, .. }) = unavailable else { return Ok(()) };
        Err(refusal(
            format!("the committee is already short: {problem}. Nothing was changed"),
            "fix that first (see `zeta-bft quorum`), or pass `--force` and accept that repairs may be impossible meanwhile",
        ))
    }

    /// Finds the first missing or quarantined daemon that blocks the change.
    fn find_unavailable_daemon(
        &self,
        draft: &ChangeDraft,
        is_resumed: bool,
        new_units: &[&str],
    ) -> Result<Option<UnavailableDaemon>, Failure> {
        let warden = self.services.read_state(&Daemon::Warden)?;
        let Some(view) = query_quorum_view(self.paths) else {
            let mut agents = draft.roster.members().map(|member| Daemon::Agent(member.persona.clone()));
            let all_stopped = warden == DaemonState::Stopped
                && agents
                    .all(|agent| self.services.read_state(&agent).is_ok_and(|state| state == DaemonState::Stopped));
            let change_may_fix_warden = warden == DaemonState::StartingOrStopping
                || matches!(self.request, ChangeRequest::RotateKey(KeyOwner::Warden));
            if all_stopped || change_may_fix_warden {
                return Ok(None);
            }
            let problem =
                if warden == DaemonState::Stopped { "the warden is stopped" } else { "the warden does not answer" };
            return Ok(Some(UnavailableDaemon {
                problem: problem.to_owned(),
                may_recover: warden != DaemonState::Stopped,
            }));
        };

        // Detect a roster that was signed earlier but that the warden has not loaded yet. Disconnected agents then do
        // not count as missing, because they reconnect once the warden loads that roster.
        let half_applied = !draft.changes_roster() && view.roster_epoch != draft.roster.epoch();
        for member in draft.roster.members() {
            let name = &member.persona;
            let agent = Daemon::Agent(member.persona.clone());
            let Some(persona) = persona_view(&view, name) else { continue };
            if persona.live && !persona.quarantined {
                continue;
            }
            if matches!(self.request, ChangeRequest::RotateKey(KeyOwner::Persona(rotated)) if rotated == name) {
                continue;
            }
            // The warden accepts this agent only once the change has restarted it.
            if is_absent_voter(&view, name.as_str()) {
                continue;
            }

            let (problem, may_recover) = match self.services.read_state(&agent)? {
                _ if persona.quarantined => ("is quarantined", false),
                // A new agent is expected to be stopped until this change starts it, so do not report it. The warden
                // can already know such an agent if the node rebooted during the change.
                DaemonState::Stopped if new_units.contains(&self.services.unit_name(&agent).as_str()) => continue,
                DaemonState::Stopped => ("is stopped", false),
                _ if half_applied => continue,
                // Allow `apply` although this agent cannot start, because the new files may fix the agent. `apply`
                // waits for this agent before it restarts the other agents.
                DaemonState::StartingOrStopping if matches!(self.request, ChangeRequest::Apply { .. }) => continue,
                DaemonState::Running { pid } if is_resumed && self.runs_outdated_settings(&agent, pid, draft)? => {
                    continue;
                }
                _ => ("does not report to the warden", true),
            };
            return Ok(Some(UnavailableDaemon { problem: format!("{agent} {problem}"), may_recover }));
        }
        Ok(None)
    }

    /// Waits for running repairs to end. If the warden's key changes, also waits until every repair has an outcome.
    /// Refuses the change if `--wait` runs out first. `--force` overrides that, unless the warden's key changes.
    pub(super) fn await_repairs(&self, draft: &ChangeDraft) -> Result<(), Failure> {
        let next_roster = &draft.roster;
        let is_act_mode = draft.settings.policy.mode == Mode::Act;

        // On a slow node, a warden that does not answer may still be running a repair. A change to observe mode is
        // urgent, so it does not wait for such a warden.
        let may_be_late = || is_act_mode && slowness::is_slow_node_reported(self.paths.run());
        let first_view = match query_quorum_view(self.paths) {
            Some(answer) => answer,
            None if may_be_late() => QuorumView::default(),
            None => return Ok(()),
        };

        let files = [self.paths.roster_of(first_view.roster_epoch), self.paths.roster()];
        let running_roster = files.iter().find_map(|file| zeta_bft_config::roster::load(file, &Proto).ok());
        let has_new_key =
            running_roster.is_some_and(|roster| roster.statement().warden != next_roster.statement().warden);
        let check_journal = |subjects: &[SubjectView]| {
            if has_new_key && subjects.iter().any(|subject| subject.held_by == Some(Known(HeldBy::Journal))) {
                return Err(refusal(
                    "the warden's key cannot be replaced while its journal has a problem",
                    format!(
                        "see `zeta-bft quorum`, and repair the journal as {} describes",
                        manual::page_path("recovery.md")
                    ),
                ));
            }
            Ok(())
        };
        check_journal(&first_view.subjects)?;

        let must_wait_for = |state: StateName| {
            match state {
                StateName::Acting => true,
                // `Settling` means that the warden is still judging whether a step helped. That state is not in the
                // journal, so a restarted warden could repeat the step. Wait for it to end in act mode, or if the
                // warden's key changes.
                StateName::Settling => is_act_mode || has_new_key,
                StateName::Unconfirmed | StateName::Reconciling => has_new_key,
                _ => false,
            }
        };

        let mut announced = false;
        let mut awaited = None;
        let ended = wait_until(self.options.wait, || {
            let subjects = match query_quorum_view(self.paths) {
                None if may_be_late() && self.services.read_state(&Daemon::Warden)? != DaemonState::Stopped => {
                    return Ok(false);
                }
                view => view.unwrap_or_default().subjects,
            };
            check_journal(&subjects)?;

            let subject = subjects.into_iter().find(|subject| subject.state.known().is_some_and(must_wait_for));
            let repair = match subject {
                Some(subject) => Some(format!("the repair of {}", subject.name)),
                None if self.services.is_repair_step_running() => Some("a repair step".to_owned()),
                None => None,
            };
            if !announced && let Some(repair) = &repair {
                (self.print_line)(&format!(
                    "wait up to {} for {repair} to end",
                    humantime::format_duration(self.options.wait)
                ));
            }
            announced = repair.is_some();
            awaited = repair;
            Ok(awaited.is_none())
        })?;

        if ended || (self.options.force && !has_new_key) {
            return Ok(());
        }
        let repair = awaited.as_deref().unwrap_or("a repair");
        let or_force = if has_new_key { "" } else { ". To go on without waiting, add --force" };
        Err(refusal(
            format!("{repair} is still running after {}", humantime::format_duration(self.options.wait)),
            format!("see what it waits for in `zeta-bft status`, then run the same command again{or_force}"),
        ))
    }

    /// Whether a wrapper or guard post can be restarted now without ending a tick. False if the daemon does not answer.
    pub(super) fn is_between_ticks(&self, daemon: &Daemon) -> bool {
        let persona = match daemon {
            Daemon::Wrapper(persona) => persona,
            Daemon::Post(number) => {
                let Some(board) = status::read_board(self.paths, layout::MAX_POSTS) else { return false };
                return !board.posts.iter().any(|row| row.post == *number && row.state == "running");
            }
            _ => return true,
        };

        let limit = extend_timeout_if_slow(self.paths, QUERY_TIMEOUT);
        let Some(ticks) = block_on_with_timeout(limit, client::fetch_ticks(self.paths, persona)).flatten() else {
            return false;
        };
        if ticks.running_since_ns.is_some() {
            return false;
        }
        let Some(last) = ticks.last else { return true };

        let interval = Duration::from_nanos(ticks.interval_ns);
        let ended = Timestamp::from_nanos(last.began_at_ns.saturating_add(last.duration_ns));
        let until_next_tick = interval.checked_sub(clock::now().saturating_since(ended));
        let is_due_soon = until_next_tick.is_some_and(|left| left < TICK_MARGIN.min(interval / 2));
        !is_due_soon
    }
}
