//! Names the personas whose files are filling a file system.
//!
//! Only a persona's own user can see its home and its `/tmp`, so its wrapper measures them and publishes the result.
//! The persona can write that report, so the report only adds a notice, and the path in it is quoted.

use crate::problems::{Problem, Severity, SurveyedNode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_net::grpc::sizes::MAX_LINE;
use zeta_bft_published::sentence::Figure;
use zeta_bft_untrusted as untrusted;

/// A file counts as grown if it was written within this time.
pub const RECENT_WRITE_AGE: Duration = Duration::from_hours(24);
const MAX_BYTES: u64 = 2 * MAX_LINE as u64;
const NEXT_STEP: &str = "Check whether these files are still needed. zeta-bft deletes none of them.";

/// A persona's recently written files on one file system, where they take a large share of the remaining space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DiskGrowth {
    pub bytes: u64,
    pub files: u64,
    /// The deepest file or directory that holds most of them, as the persona sees it.
    pub mostly_in: String,
}

fn growth_file(paths: &Paths, persona: &PersonaId) -> PolledFile<DiskGrowth> {
    PolledFile::new(paths.wrapper_socket(persona).with_file_name("disk-growth.json"), MAX_BYTES)
}

/// Replaces what a persona's wrapper has published.
pub fn publish(paths: &Paths, persona: &PersonaId, growth: Option<DiskGrowth>) -> std::io::Result<()> {
    match growth {
        Some(growth) => growth_file(paths, persona)
            .write(&DiskGrowth { mostly_in: untrusted::safe_line(&growth.mostly_in), ..growth }),
        None => growth_file(paths, persona).remove(),
    }
}

/// One notice for each place where the wrappers report that their personas' files have grown.
pub(super) fn problems(node: &SurveyedNode) -> Vec<Problem> {
    // Personas that share a user report the same files.
    let mut by_place = BTreeMap::<_, (Vec<&str>, DiskGrowth)>::new();
    for subject in node.policy.subjects.values() {
        let SubjectKind::Wrapper(persona) = &subject.kind else { continue };
        let Ok(growth) = growth_file(&node.paths, persona).read() else { continue };

        let (personas, _) = by_place.entry((subject.uid, growth.mostly_in.clone())).or_insert((Vec::new(), growth));
        personas.push(persona.as_str());
    }
    by_place.into_values().map(|(personas, growth)| growth_problem(&personas.join(" or "), &growth)).collect()
}

fn growth_problem(personas: &str, DiskGrowth { bytes, files, mostly_in }: &DiskGrowth) -> Problem {
    let text = format!(
        "the files of {personas} grew: {} in {files} file(s) written in the last {} h, most of it in {}",
        Figure::Bytes(*bytes),
        RECENT_WRITE_AGE.as_secs() / 3600,
        untrusted::safe_quote(mostly_in)
    );
    Problem { key: Some(personas.to_owned()), ..Problem::new(Cause::Disk, Severity::Notice, text, NEXT_STEP) }
}
