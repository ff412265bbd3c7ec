//! Says when the quiet personas last ran their models. Only a run reveals an expired token or a spent quota.

use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_published::wrapper_notes::WrapperNotes;
use zeta_bft_settings::duration::human_duration;

/// Says in one line when each quiet persona, or only `wanted`, last ran its model. Returns `None` if there is no such
/// persona.
pub(super) fn last_runs_note(paths: &Paths, view: &QuorumView, wanted: Option<&str>) -> Option<String> {
    let is_shown = |subject: &&SubjectView| subject.pid.is_some() && wanted.is_none_or(|name| name == subject.name);
    let last_run = |subject: &SubjectView| {
        let persona = PersonaId::new(&subject.name).ok()?;
        let since_ms = WrapperNotes::read(paths, &persona)?.quiet_since_ms?;
        let age = Duration::from_millis(clock::unix_ms().saturating_sub(since_ms));
        Some(format!("{} {} ago", subject.name, human_duration(age)))
    };

    let runs: Vec<_> = view.subjects.iter().filter(is_shown).filter_map(last_run).collect();
    if runs.is_empty() {
        return None;
    }
    Some(format!("last model runs of quiet personas: {}", runs.join(", ")))
}
