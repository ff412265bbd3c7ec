//! The "Last ticks" section of `explain PERSONA`, which only root and that persona's user see.

use crate::commands::ask::PATIENCE;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_host::paths::Paths;
use zeta_bft_published::tick_log::{KEPT_TICKS, LoggedTick, TickLog};
use zeta_bft_settings::duration::human_duration;
use zeta_bft_untrusted as untrusted;

pub(super) const TITLE: &str = "Last ticks";

#[derive(Debug, serde::Serialize)]
pub(super) struct ListedTick {
    #[serde(flatten)]
    logged: LoggedTick,
    /// The wrapper that ran the tick, if it is not the persona's own.
    guest_of: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct LastTicks {
    /// Oldest first. `None` if the caller may not see them.
    pub ticks: Option<Vec<ListedTick>>,
    /// Why ticks may be missing.
    note: Option<&'static str>,
}

/// Whether `name` is a persona that only ever runs on other personas' wrappers. The warden does not know it.
pub(super) fn is_guest_only(paths: &Paths, name: &str) -> bool {
    let Ok(settings) = zeta_bft_config::load(paths) else { return false };
    let has_wrapper = settings.personas.keys().any(|member| member.as_str() == name);
    !has_wrapper && settings.posts.is_some_and(|posts| posts.profiles.contains_key(name))
}

impl LastTicks {
    /// Reads a persona's last ticks. It uses a detached thread and a timeout, because the persona's home may be on a
    /// hung mount.
    pub(super) fn read(paths: &Paths, persona: &str) -> Self {
        let (sender, receiver) = std::sync::mpsc::channel();
        let paths = paths.clone();
        let persona = persona.to_owned();
        let _ = std::thread::Builder::new().spawn(move || sender.send(read_logs(&paths, &persona).unwrap_or_default()));

        receiver.recv_timeout(PATIENCE).unwrap_or(Self { ticks: None, note: Some("Reading them timed out.") })
    }

    /// Describes the last `count` ticks.
    pub(super) fn lines(&self, count: usize) -> impl Iterator<Item = String> {
        let ticks = self.ticks.as_deref().unwrap_or_default();
        ticks[ticks.len().saturating_sub(count)..]
            .iter()
            .flat_map(ListedTick::lines)
            .chain(self.note.map(str::to_owned))
    }
}

/// Reads the persona's ticks from the tick log of every wrapper that may have run it.
fn read_logs(paths: &Paths, persona: &str) -> Option<LastTicks> {
    let settings = zeta_bft_config::load(paths).ok()?;
    let persona = PersonaId::new(persona).ok()?;
    let uid_of = |member| settings.policy.subject(&SubjectName::wrapper(member)).and_then(|wrapper| wrapper.uid);

    // This check only selects the message: the files' modes enforce the access. Under `up` there is no check.
    let caller = rustix::process::geteuid();
    let sees_all = caller.is_root() || paths.dir().is_some();
    if !sees_all && uid_of(&persona) != Some(caller.as_raw()) {
        return Some(LastTicks { ticks: None, note: Some("Only root and the persona's user can see them.") });
    }

    let mut ticks = Vec::new();
    for member in settings.personas.keys().filter(|member| **member == persona || settings.posts.is_some()) {
        let Some(log) = TickLog::locate(paths, member, uid_of(member), &persona) else { continue };
        let guest_of = (*member != persona).then(|| member.to_string());
        ticks.extend(log.read().into_iter().map(|logged| ListedTick { logged, guest_of: guest_of.clone() }));
    }

    // A tick that is dated in the future must not hide the latest ones.
    let now = zeta_bft_host::clock::unix_ms();
    ticks.sort_by_key(|tick| (tick.logged.ended_ms <= now, tick.logged.ended_ms));
    ticks.drain(..ticks.len().saturating_sub(KEPT_TICKS));

    let may_miss_ticks = !sees_all && settings.posts.is_some();
    let note = may_miss_ticks.then_some("Only root can see ticks that ran as another user.");
    Some(LastTicks { ticks: Some(ticks), note })
}

impl ListedTick {
    /// Describes the tick: one line with its end, result, duration and usage, and then its answer and its error.
    fn lines(&self) -> Vec<String> {
        let tick = &self.logged;
        let ended = jiff::Timestamp::from_millisecond(tick.ended_ms.cast_signed()).unwrap_or_default();
        let result = match Reason::from_word(&tick.reason) {
            Some(Reason::TickOk) => "ok".to_owned(),
            Some(reason) => format!("failed ({reason})"),
            None => "failed".to_owned(),
        };

        let mut facts = vec![format!("{ended:.0}  {result}"), human_duration(Duration::from_millis(tick.duration_ms))];
        facts.extend(self.guest_of.as_ref().map(|member| format!("on {member}'s CLI")));
        facts.extend(self.tool_calls_text());
        facts.extend(tick.tokens.map(|tokens| format!("{tokens} tokens")));
        facts.extend(tick.cost_usd.map(|cost| format!("${cost:.4}")));

        let mut lines = vec![facts.join(", ")];
        if !tick.answer.is_empty() && tick.error_line.as_ref() != Some(&tick.answer) {
            lines.push(format!("    {}", untrusted::safe_quote(&tick.answer)));
        }
        lines.extend(tick.error_line.as_ref().map(|line| format!("    error: {}", untrusted::safe_quote(line))));
        lines
    }

    fn tool_calls_text(&self) -> Option<String> {
        let calls = self.logged.tool_calls?;
        let noun = if calls == 1 { "tool call" } else { "tool calls" };

        Some(match self.logged.failed_tool_calls {
            Some(failed @ 1..) => format!("{calls} {noun} ({failed} failed)"),
            _ => format!("{calls} {noun}"),
        })
    }
}
