//! The runbooks' state, which the warden publishes in `runbooks.json`.
//!
//! The evidence in a question is a subject's [own text](own_text). Only a private copy of the file has it, for the
//! agents and for the personas that are asked.

use crate::own_text;
use std::io;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;

const MAX_BYTES: u64 = 2 * 1024 * 1024;

fn status_file(paths: &Paths) -> PolledFile<RunbookOverview> {
    PolledFile::new(paths.warden_socket().with_file_name("runbooks.json"), MAX_BYTES)
}

pub fn publish(paths: &Paths, policy: &Policy, status: &RunbookOverview) -> io::Result<()> {
    let mut public = status.clone();
    for call in &mut public.calls {
        if let Some(question) = call.question.as_mut().filter(|question| !question.untrusted.is_empty()) {
            own_text::hide_evidence(question);
            // An answer to this copy would not count, so no agent that reads it should ask its model.
            call.asked.clear();
        }
    }

    let asked = status.calls.iter().flat_map(|call| &call.asked);
    let asked_uids = asked.filter_map(|persona| policy.subject(&policy.named(persona).ok()?)?.uid);
    status_file(paths).write_with_private_copy(
        &public,
        status,
        own_text::agent_uids(policy).chain(asked_uids).collect(),
    )
}

/// Removes the runbook status file that an earlier warden may have left.
pub fn remove_status_file(paths: &Paths) {
    let _ = status_file(paths).remove_with_private_copy();
}

/// Reads the runbook state that the warden published. `None` if the warden has no runbooks. The state may be stale,
/// because the file can outlive the warden.
pub fn read(paths: &Paths) -> Option<RunbookOverview> {
    status_file(paths).read_fullest().ok()
}
