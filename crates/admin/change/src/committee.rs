//! Asks the running daemons whether a configuration change may begin now, or must wait for a repair or a tick to end.

use super::draft::{Draft, Request};
use super::roster::KeyOwner;
use super::services::{Services, State};
use super::wait::{block_on, patience, wait_for_daemons, wait_until};
use super::{Failure, Options, refusal};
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

const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How long a daemon that has just restarted may take to report before it counts as missing.
const SETTLE: Duration = Duration::from_secs(10);
/// To avoid interrupting a tick, a wrapper is not restarted if its next tick is due within this time. The margin is
/// capped at half the tick interval.
const TICK_MARGIN: Duration = Duration::from_secs(2);

pub fn view(paths: &Paths) -> Option<QuorumView> {
    block_on(patience(paths, ANSWER_LIMIT), client::quorum(paths)).flatten()
}

pub(super) fn persona<'a>(view: &'a QuorumView, name: &PersonaId) -> Option<&'a PersonaView> {
    view.personas.iter().find(|persona| persona.persona == name.as_str())
}

pub(super) struct Committee<'a> {
    pub(super) paths: &'a Paths,
    pub(super) services: &'a Services,
    pub(super) request: &'a Request,
    pub(super) options: &'a Options,
    pub(super) say: &'a dyn Fn(&str),
}

impl Committee<'_> {
    /// Whether process `pid` of `daemon` loaded settings that differ from the new ones in `draft`. Also true if the
    /// process did not record its settings.
    pub(super) fn is_outdated(&self, daemon: &Daemon, pid: u32, draft: &Draft) -> Result<bool, Failure> {
        if *daemon == Daemon::Executor {
            return self.services.executor_is_older_than_files();
        }
        let loaded = loaded::read(self.paths, daemon).filter(|loaded| loaded.pid == pid);
        Ok(loaded.is_none_or(|loaded| draft.snapshot.outdates(&loaded, daemon, self.paths)))
    }

    /// Refuses to restart daemons while an agent or the warden is missing, unless this change may fix the missing
    /// daemon. `new_units` are the units that the change will start for the first time.
    pub(super) fn check_ready(&self, draft: &Draft, resumed: bool, new_units: &[&str]) -> Result<(), Failure> {
        // Skip the check with `--force`, and when switching to observe mode, because observing needs no quorum and
        // turning repairs off must always be possible.
        if self.options.force || matches!(self.request, Request::Mode(Mode::Observe)) {
            return Ok(());
        }
        let mut problem = None;
        wait_for_daemons(self.paths, SETTLE, || {
            problem = self.shortage(draft, resumed, new_units)?;
            Ok(problem.as_ref().is_none_or(|(_, may_pass)| !may_pass))
        })?;
        problem.map_or(Ok(()), |(problem, _)| {
            Err(refusal(
                format!("the committee is already short: {problem}. Nothing was changed"),
                "fix that first (see `zeta-bft quorum`), or pass `--force` and accept that repairs may be impossible meanwhile",
            ))
        })
    }

    /// Describes the first missing or quarantined daemon that blocks the change. The returned flag is `true` if that
    /// daemon may recover without help.
    fn shortage(&self, draft: &Draft, resumed: bool, new_units: &[&str]) -> Result<Option<(String, bool)>, Failure> {
        let warden = self.services.state(&Daemon::Warden)?;
        let Some(view) = view(self.paths) else {
            let mut agents = draft.roster.members().map(|member| Daemon::Agent(member.persona.clone()));
            let is_off = warden == State::Stopped
                && agents.all(|agent| self.services.state(&agent).is_ok_and(|state| state == State::Stopped));
            let is_cure = warden == State::Changing || matches!(self.request, Request::RotateKey(KeyOwner::Warden));
            let problem = if warden == State::Stopped { "the warden is stopped" } else { "the warden does not answer" };
            return Ok((!is_off && !is_cure).then(|| (problem.to_owned(), warden != State::Stopped)));
        };
        // Detect a roster that was signed earlier but that the warden has not loaded yet. Disconnected agents then do
        // not count as missing, because they reconnect once the warden loads that roster.
        let half_applied = !draft.changes_roster() && view.roster_epoch != draft.roster.epoch();
        for member in draft.roster.members() {
            let name = &member.persona;
            let agent = Daemon::Agent(member.persona.clone());
            let Some(seen) = persona(&view, name).filter(|seen| !seen.live || seen.quarantined) else { continue };
            if matches!(self.request, Request::RotateKey(KeyOwner::Persona(rotated)) if rotated == name) {
                continue;
            }
            // The warden accepts this agent only once the change has restarted it.
            if is_absent_voter(&view, name.as_str()) {
                continue;
            }

            let (problem, may_pass) = match self.services.state(&agent)? {
                _ if seen.quarantined => ("is quarantined", false),
                // A new agent is expected to be stopped until this change starts it, so do not report it. The warden
                // can already know such an agent if the node rebooted during the change.
                State::Stopped if new_units.contains(&self.services.unit(&agent).as_str()) => continue,
                State::Stopped => ("is stopped", false),
                _ if half_applied => continue,
                // Allow `apply` although this agent cannot start, because the new files may fix the agent. `apply`
                // waits for this agent before it restarts the other agents.
                State::Changing if matches!(self.request, Request::Apply { .. }) => continue,
                State::Running { pid } if resumed && self.is_outdated(&agent, pid, draft)? => continue,
                _ => ("does not report to the warden", true),
            };
            return Ok(Some((format!("{agent} {problem}"), may_pass)));
        }
        Ok(None)
    }

    /// Waits for running repairs to end. If the warden's key changes, also waits until every repair has an outcome.
    pub(super) fn await_repairs(&self, draft: &Draft) -> Result<(), Failure> {
        let next = &draft.roster;
        let acts = draft.settings.policy.mode == Mode::Act;

        // On a slow node, a warden that does not answer may still be running a repair. A change to observe mode is
        // urgent, so it does not wait for such a warden.
        let may_be_late = || acts && slowness::is_reported(self.paths.run());
        let Some(first) = view(self.paths).or_else(|| may_be_late().then(QuorumView::default)) else { return Ok(()) };

        let files = [self.paths.roster_of(first.roster_epoch), self.paths.roster()];
        let running = files.iter().find_map(|file| zeta_bft_config::roster::load(file, &Proto).ok());
        let has_new_key = running.is_some_and(|running| running.statement().warden != next.statement().warden);
        let check_journal = |subjects: &[SubjectView]| {
            if has_new_key && subjects.iter().any(|subject| subject.held_by == Some(Known(HeldBy::Journal))) {
                return Err(refusal(
                    "the warden's key cannot be replaced while its journal has a problem",
                    format!(
                        "see `zeta-bft quorum`, and repair the journal as {} describes",
                        manual::page("recovery.md")
                    ),
                ));
            }
            Ok(())
        };
        check_journal(&first.subjects)?;

        let is_open = |state: StateName| {
            match state {
                StateName::Acting => true,
                // `Settling` means that the warden is still judging whether a step helped. That state is not in the
                // journal, so a restarted warden could repeat the step. Wait for it to end in act mode, or if the
                // warden's key changes.
                StateName::Settling => acts || has_new_key,
                StateName::Unconfirmed | StateName::Reconciling => has_new_key,
                _ => false,
            }
        };

        let mut announced = false;
        let mut awaited = None;
        let ended = wait_until(self.options.wait, || {
            let subjects = match view(self.paths) {
                None if may_be_late() && self.services.state(&Daemon::Warden)? != State::Stopped => return Ok(false),
                view => view.unwrap_or_default().subjects,
            };
            check_journal(&subjects)?;

            let subject = subjects.into_iter().find(|subject| subject.state.known().is_some_and(is_open));
            let repair = subject.map(|subject| format!("the repair of {}", subject.name));
            let repair = repair.or_else(|| self.services.runs_repair_step().then(|| "a repair step".to_owned()));
            if let Some(repair) = repair.as_ref().filter(|_| !std::mem::replace(&mut announced, true)) {
                (self.say)(&format!(
                    "wait up to {} for {repair} to end",
                    humantime::format_duration(self.options.wait)
                ));
            }
            announced &= repair.is_some();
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
                let rows = status::board(self.paths, layout::MAX_POSTS).map(|board| board.posts);
                return rows.is_some_and(|rows| !rows.iter().any(|row| row.post == *number && row.state == "running"));
            }
            _ => return true,
        };
        let limit = patience(self.paths, ANSWER_LIMIT);
        let Some(ticks) = block_on(limit, client::ticks(self.paths, persona)).flatten() else { return false };
        let interval = Duration::from_nanos(ticks.interval_ns);
        let is_due_soon = ticks.last.is_some_and(|last| {
            let ended = Timestamp::from_nanos(last.began_at_ns.saturating_add(last.duration_ns));
            let left = interval.checked_sub(clock::now().saturating_since(ended));
            left.is_some_and(|left| left < TICK_MARGIN.min(interval / 2))
        });
        ticks.running_since_ns.is_none() && !is_due_soon
    }
}
