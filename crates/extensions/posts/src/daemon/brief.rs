//! Writes the brief of a guard post's tick: its incident, the state of the persona's memory, and the node's faults.

use super::GuardPostConfig;
use crate::memory::history::MemoryVersion;
use crate::memory::is_conflict_copy;
use crate::state::TickClaim;
use std::sync::Arc;
use zeta_bft_harness::node_brief::{fault_sections, format_section};
use zeta_bft_net::v1::QuorumView;

/// The size limit of the brief, the report that the model reads at the start of a tick. It must fit in one gRPC message
/// together with the persona's memory files and access token.
pub(super) const MAX_BYTES: usize = 40 * 1024;

/// Builds the text of the brief for the tick that `claim` reserves, cut to [`MAX_BYTES`].
pub(super) async fn compose(
    config: &GuardPostConfig,
    claim: &TickClaim,
    view: Option<Arc<QuorumView>>,
    memory: &MemoryVersion,
    memory_notes: &[String],
) -> String {
    let post = claim.post;
    let line = &claim.placement.model_line;
    let mut text = format!("This tick runs at guard post {post} on model line {line}.\n");

    if let Some(subject) = &claim.incident {
        let task = format!(
            "Every repair step for {subject} has failed. Find the likely cause and say what the operator should do, in at most \
             40 lines. Write that to the file named by ZETA_BFT_DIAGNOSIS (diagnosis.md, next to this brief), or give it as \
             your final answer if you cannot write files."
        );
        text += &format_section(&format!("Your incident: {subject}"), &[task]);
    }

    if memory.number > 0 || !memory_notes.is_empty() {
        let mut lines = Vec::new();
        if memory.number > 0 {
            lines.push(format!("Version {}, written by {}.", memory.number, memory.written_by));
        }
        lines.extend(memory_notes.iter().map(|note| format!("- {note}")));
        for path in memory.files.keys().filter(|path| is_conflict_copy(path)) {
            lines.push(format!("- {path} is from a tick whose write conflicted; merge it, then delete it"));
        }
        text += &format_section("Your memory", &lines);
    }

    text += &fault_sections(config.evidence, &config.paths, view, &claim.persona, claim.incident.as_deref()).await;
    text.truncate(text.floor_char_boundary(MAX_BYTES));
    text
}
