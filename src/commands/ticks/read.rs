//! Reads a persona's ticks from the log of every wrapper that may have run it.

use serde::Serialize;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_host::clock;
use zeta_bft_published::tick_log::{LoggedTick, TickDetails, TickLog, TickResult};

pub(in crate::commands) const ONLY_ITS_USER: &str = "Only root and the persona's user can see its ticks.";

#[derive(Debug, Serialize)]
pub(in crate::commands) struct ListedTick {
    pub(super) id: String,
    pub(super) persona: String,
    pub(super) result: TickResult,
    #[serde(flatten)]
    pub(super) logged: LoggedTick,
    /// The wrapper that ran the tick, if it is not the persona's own.
    pub(super) guest_of: Option<String>,
    /// When the next tick began, if this one stands for a run of skipped ticks that is over.
    pub(super) skipped_until_ms: Option<u64>,
}

impl ListedTick {
    pub fn is_skipped(&self) -> bool {
        self.result == TickResult::Skipped
    }
}

/// The logs of one persona that the caller can read, each with its wrapper.
pub(in crate::commands) struct PersonaLogs {
    pub persona: PersonaId,
    logs: Vec<(PersonaId, TickLog)>,
    /// Why ticks may be missing.
    pub note: Option<&'static str>,
}

impl PersonaLogs {
    /// `None` if the caller can read no log of the persona. That only selects a message: the files' modes enforce it.
    pub fn locate(settings: &Settings, persona: &PersonaId) -> Option<Self> {
        let uid_of = |member| settings.policy.subject(&SubjectName::wrapper(member)).and_then(|wrapper| wrapper.uid);
        let caller = rustix::process::geteuid();
        let sees_all = caller.is_root() || settings.paths.dir().is_some();

        let hosts = settings.personas.keys().filter(|member| *member == persona || settings.posts.is_some());
        let readable: Vec<_> = hosts.filter(|member| sees_all || uid_of(member) == Some(caller.as_raw())).collect();
        if readable.is_empty() {
            return None;
        }

        let locate = |member| TickLog::locate(&settings.paths, member, uid_of(member), persona);
        let may_miss_ticks = !sees_all && settings.posts.is_some();
        Some(Self {
            persona: persona.clone(),
            logs: readable.into_iter().filter_map(|member| Some((member.clone(), locate(member)?))).collect(),
            note: may_miss_ticks.then_some("Only root can see ticks that ran as another user."),
        })
    }

    /// The newest `count` ticks from `since_ms` on, oldest first. A run of skipped ticks counts if it reaches that far.
    pub fn list(&self, since_ms: u64, count: usize) -> Result<Vec<ListedTick>, Failure> {
        let mut ticks = Vec::new();
        for (member, log) in &self.logs {
            // One older tick is read too, because it may begin a run of skipped ticks.
            let mut was_recent = true;
            let wanted = |tick: &LoggedTick| std::mem::replace(&mut was_recent, tick.ended_ms >= since_ms);
            ticks.extend(self.read(log)?.take_while(wanted).take(count).map(|tick| self.listed(member, tick)));
        }

        // A tick that is dated in the future must not hide the latest ones.
        let now_ms = clock::unix_ms();
        ticks.sort_by_cached_key(|tick| (tick.logged.ended_ms <= now_ms, tick.logged.ended_ms));
        let mut next_ms = None;
        for tick in ticks.iter_mut().rev() {
            tick.skipped_until_ms = next_ms.filter(|_| tick.is_skipped());
            next_ms = Some(tick.logged.ended_ms.saturating_sub(tick.logged.duration_ms));
        }

        let lasts_until = |tick: &ListedTick| match tick.result {
            TickResult::Skipped => tick.skipped_until_ms.unwrap_or(u64::MAX),
            TickResult::Ok | TickResult::Failed | TickResult::Stopped => tick.logged.ended_ms,
        };
        ticks.retain(|tick| lasts_until(tick) >= since_ms);
        ticks.drain(..ticks.len().saturating_sub(count));
        Ok(ticks)
    }

    /// The tick with this `id`, or for `last` the newest that was not skipped.
    pub(super) fn find(&self, id: &str) -> Result<Option<(ListedTick, Option<TickDetails>)>, Failure> {
        let is_wanted = |tick: &LoggedTick| tick.id() == id || (id == "last" && tick.result() != TickResult::Skipped);
        let mut found = Vec::new();
        for (member, log) in &self.logs {
            found.extend(self.read(log)?.find(is_wanted).map(|tick| (member, log, tick)));
        }

        let newest = found.into_iter().max_by_key(|(.., tick)| tick.ended_ms);
        Ok(newest.map(|(member, log, tick)| {
            let details = log.read_details(tick.ended_ms);
            (self.listed(member, tick), details)
        }))
    }

    fn read(&self, log: &TickLog) -> Result<impl Iterator<Item = LoggedTick>, Failure> {
        log.read().map_err(|error| Failure::new(format!("cannot read the ticks of {}: {error}", self.persona)))
    }

    fn listed(&self, member: &PersonaId, tick: LoggedTick) -> ListedTick {
        ListedTick {
            id: tick.id(),
            persona: self.persona.to_string(),
            result: tick.result(),
            logged: tick.sanitised(),
            guest_of: (*member != self.persona).then(|| member.to_string()),
            skipped_until_ms: None,
        }
    }
}

/// Runs `read` on a detached thread, because a persona's home may be on a hung mount. `None` after `limit`.
pub(in crate::commands) fn read_in_time<T: Send + 'static>(
    limit: Duration,
    read: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let _ = std::thread::Builder::new().spawn(move || sender.send(read()));
    receiver.recv_timeout(limit).ok()
}
