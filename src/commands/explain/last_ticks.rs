//! The "Last ticks" section of `explain PERSONA`, which only root and that persona's user see.

use crate::commands::ask::PATIENCE;
use crate::commands::ticks::{ListedTick, ONLY_ITS_USER, PersonaLogs, read_in_time, summary_lines};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;

const SHOWN_TICKS: usize = 5;
pub(super) const TITLE: &str = "Last ticks";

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
    pub(super) fn read(paths: &Paths, persona: &str) -> Self {
        let paths = paths.clone();
        let persona = persona.to_owned();
        let read = read_in_time(PATIENCE, move || read_logs(&paths, &persona).unwrap_or_default());
        read.unwrap_or(Self { ticks: None, note: Some("Reading them timed out.") })
    }

    /// Describes the last `count` ticks.
    pub(super) fn lines(&self, count: usize) -> impl Iterator<Item = String> {
        let ticks = self.ticks.as_deref().unwrap_or_default();
        ticks[ticks.len().saturating_sub(count)..].iter().flat_map(summary_lines).chain(self.note.map(str::to_owned))
    }
}

fn read_logs(paths: &Paths, persona: &str) -> Option<LastTicks> {
    let settings = zeta_bft_config::load(paths).ok()?;
    let Some(logs) = PersonaLogs::locate(&settings, &PersonaId::new(persona).ok()?) else {
        return Some(LastTicks { ticks: None, note: Some(ONLY_ITS_USER) });
    };

    // A run of skipped ticks may follow each tick.
    let mut ticks = logs.list(0, 2 * SHOWN_TICKS).ok()?;
    ticks.retain(|tick| !tick.is_skipped());
    ticks.drain(..ticks.len().saturating_sub(SHOWN_TICKS));
    Some(LastTicks { ticks: Some(ticks), note: logs.note })
}
