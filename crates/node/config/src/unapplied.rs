//! Reports a valid edit of the repair policy that the warden has not loaded yet.
//!
//! Such an edit matters: the executor refuses to run a command or move a file unless the configuration on disk is the
//! one that authorised the step.

use crate::load;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::paths::{Paths, last_valid_config};
use zeta_bft_status::problems::{Kind, Node, Problem, Severity};

/// After a configuration edit, how long the operator has to run `zeta-bft apply` before the edit is reported as not
/// applied.
const GRACE: Duration = Duration::from_secs(60);

/// Reports a configuration edit that has gone unapplied for at least [`GRACE`], that is, the policy on disk differs
/// from the warden's. `now` is Unix time.
pub(crate) fn problem(node: &Node, now: Duration) -> Option<Problem> {
    // Find when the configuration was last edited. Each valid edit rewrites the saved copy of the last valid
    // configuration, so use that copy's modification time.
    let edited = last_valid_config(&node.paths).metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    if now.abs_diff(edited) < GRACE || digest_on_disk(&node.paths, edited)? == node.policy.digest {
        return None;
    }
    let text = "the configuration was edited but not applied";
    let (severity, text) = match node.policy.mode {
        Mode::Act => {
            (Severity::Warning, format!("{text}, so repair steps that run a command or move a file are refused"))
        }
        Mode::Observe => (Severity::Notice, text.to_owned()),
    };
    Some(
        Problem::new(Kind::Unapplied, severity, text, "Run `zeta-bft apply`.")
            .since(edited.as_millis().try_into().ok()),
    )
}

/// The digest of the policy on disk. It is cached until the next edit, because the warden asks for it repeatedly.
fn digest_on_disk(paths: &Paths, edited: Duration) -> Option<Digest> {
    static LAST: Mutex<Option<(PathBuf, Duration, Option<Digest>)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    let known = last.take().filter(|(directory, at, _)| directory == paths.config() && *at == edited);
    let parse = || (paths.config().to_owned(), edited, load(paths).ok().map(|settings| settings.policy.digest));
    last.insert(known.unwrap_or_else(parse)).2
}
