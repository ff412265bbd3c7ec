//! Names the personas that a wrapper has blocked because their ticks were filling a file system.

use crate::problems::{Problem, Severity};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_published::runaway::RunawayTick;
use zeta_bft_published::wrapper_notes::WrapperNotes;

/// One problem for each persona that is blocked in `notes`. `host` is the persona whose wrapper has published them.
pub(in crate::problems) fn problems(host: &PersonaId, notes: &WrapperNotes) -> impl Iterator<Item = Problem> {
    notes
        .disk_blocks
        .iter()
        .filter_map(|(name, runaway)| Some(runaway_problem(host, &PersonaId::new(name).ok()?, runaway)))
}

/// The problem of a `persona` whose tick was ended for filling a disk, in the wrapper of `host`. For the host itself it
/// is only a notice, because the agents report that block. For a guest it is a warning that pages.
fn runaway_problem(host: &PersonaId, persona: &PersonaId, runaway: &RunawayTick) -> Problem {
    // The next step names no path, because the persona could choose that path.
    let next_step = format!(
        "Find out what wrote that file, and delete it if it is not needed: zeta-bft deletes nothing. {persona} ticks again \
         once {}% of that file system is free. A restart will not help.",
        runaway.resumes_at_percent
    );
    if persona == host {
        let text = format!("{persona}'s {runaway}");
        return Problem::new(Cause::Disk, Severity::Notice, text, next_step).with_subject(persona.as_str());
    }

    // The agents do not see a guest's ticks, so no other page names its file.
    let text = format!("in {host}'s wrapper, {persona}'s {runaway}");
    Problem { key: Some(format!("disk_{host}")), ..Problem::new(Cause::Stalled, Severity::Warning, text, next_step) }
}
