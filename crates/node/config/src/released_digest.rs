//! The released `digest` of a wrapper's `loaded.json`. It is the same in every build, so it tells `mode` and `guard`
//! whether a wrapper from before an upgrade must restart. Never add a key here.

use toml::{Table, Value};
use zeta_bft_core::protocol::types::PersonaId;

pub(crate) fn part_of_wrapper(persona: &PersonaId, file: &Table, has_posts: bool) -> Table {
    let mut part = file.clone();
    part.retain(|key, _| has_posts && matches!(key, "personas" | "posts" | "model_lines"));

    let mut own = file.get("personas").and_then(|all| all.get(persona.as_str())?.as_table().cloned());
    own.iter_mut().for_each(|own| own.retain(|key, _| !matches!(key, "budget" | "agent_metrics")));
    part.extend(own.filter(|own| !own.is_empty()).map(|own| ("own".to_owned(), Value::Table(own))));

    let port = file.get("metrics").and_then(|metrics| metrics.get("wrappers"));
    part.extend(port.map(|port| ("port".to_owned(), port.clone())));
    part
}
