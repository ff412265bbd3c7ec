//! Selects the keys that the `digest` in a wrapper's `loaded.json` covers. That digest must be the same in every build,
//! because it tells the commands `mode` and `guard` whether a wrapper from before an upgrade must restart. Never add a
//! key here.

use toml::{Table, Value};
use zeta_bft_core::protocol::types::PersonaId;

/// The part of a configuration file that the wrapper of `persona` reads: its own table, the wrappers' metrics address
/// and, with `has_posts`, the tables that the guard posts use. The result is only hashed, never parsed.
pub(crate) fn part_read_by_wrapper(persona: &PersonaId, file: &Table, has_posts: bool) -> Table {
    let mut part = file.clone();
    part.retain(|key, _| has_posts && matches!(key, "personas" | "posts" | "model_lines"));

    let persona_table = file.get("personas").and_then(|all| all.get(persona.as_str())?.as_table().cloned());
    if let Some(mut persona_table) = persona_table {
        persona_table.retain(|key, _| !matches!(key, "budget" | "agent_metrics"));
        if !persona_table.is_empty() {
            part.insert("own".to_owned(), Value::Table(persona_table));
        }
    }

    if let Some(port) = file.get("metrics").and_then(|metrics| metrics.get("wrappers")) {
        part.insert("port".to_owned(), port.clone());
    }
    part
}
