//! Names the personas that a wrapper has blocked because their ticks were filling a file system.

use crate::problems::{Kind, Problem, Severity};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_published::runaway::Runaway;
use zeta_bft_published::wrapper_notes::Notes;

/// `host` is the persona whose wrapper has published `notes`.
pub(in crate::problems) fn problems(host: &PersonaId, notes: &Notes) -> impl Iterator<Item = Problem> {
    notes.disk_blocks.iter().filter_map(|(name, runaway)| Some(problem(host, &PersonaId::new(name).ok()?, runaway)))
}

fn problem(host: &PersonaId, persona: &PersonaId, runaway: &Runaway) -> Problem {
    // It has no path, because the persona could choose that.
    let next_step = format!(
        "Find out what wrote that file, and delete it if it is not needed: zeta-bft deletes nothing. {persona} ticks again \
         once {}% of that file system is free. A restart will not help.",
        runaway.resumes_at_percent
    );
    if persona == host {
        let text = format!("{persona}'s {runaway}");
        return Problem::new(Kind::Disk, Severity::Notice, text, next_step).about(persona.as_str());
    }

    // The agents do not see a guest's ticks, so no other page names its file.
    let text = format!("in {host}'s wrapper, {persona}'s {runaway}");
    Problem { key: Some(format!("disk_{host}")), ..Problem::new(Kind::Stalled, Severity::Warning, text, next_step) }
}
