//! Reports a valid edit that a running daemon has not loaded yet.
//!
//! That is a notice, unless the repair policy was edited in act mode: the executor refuses to run a command or move a
//! file unless the configuration on disk is the one that authorised the step.

use crate::loaded::{ConfigSnapshot, Daemon, LoadedConfigStamp};
use crate::{check_sources, fallback, roster};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::paths::{Paths, last_valid_config_path};
use zeta_bft_host::users::Users;
use zeta_bft_host::{config_watch, files};
use zeta_bft_status::problems::{Problem, Severity, SurveyedNode};

/// After a configuration edit, how long the operator has to run `zeta-bft apply` before the edit is reported as not
/// applied.
const GRACE: Duration = Duration::from_secs(60);

/// Returns a problem if the configuration on disk differs from that of the warden or of another `running` daemon.
pub(crate) fn unapplied_edit_problem(node: &SurveyedNode, running: &[(Daemon, LoadedConfigStamp)]) -> Option<Problem> {
    let on_disk = ConfigOnDisk::load_cached(&node.paths)?;
    let has_old_policy = on_disk.policy_digest != node.policy.digest;
    // A daemon of another build is listed as an old version instead.
    let outdated = running.iter().filter(|(daemon, loaded)| {
        loaded.is_this_build() && on_disk.snapshot.requires_restart(loaded, daemon, &node.paths)
    });
    let outdated: Vec<_> = outdated.map(|(daemon, _)| daemon.to_string()).collect();

    let text = "the configuration was edited but not applied";
    let (severity, text) = if has_old_policy && node.policy.mode == Mode::Act {
        (Severity::Warning, format!("{text}, so repair steps that run a command or move a file are refused"))
    } else if !outdated.is_empty() {
        (Severity::Notice, format!("{text} to {}", outdated.join(", ")))
    } else if has_old_policy {
        (Severity::Notice, text.to_owned())
    } else {
        return None;
    };
    Some(Problem::new(Cause::Unapplied, severity, text, "Run `zeta-bft apply`."))
}

/// Dates `problem` from the last edit, and returns it if that is at least [`GRACE`] ago. `now` is Unix time.
pub(crate) fn problem_if_overdue(problem: Problem, paths: &Paths, now: Duration) -> Option<Problem> {
    // Each valid edit rewrites the copy of the last valid configuration, within a few seconds.
    let modified = |file: &std::path::Path| file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok();
    let edited = modified(&last_valid_config_path(paths))?.max(modified(&paths.roster())?);

    let is_overdue = now.abs_diff(edited) >= GRACE && !fallback::is_copy_outdated(paths);
    is_overdue.then(|| problem.with_start(edited.as_millis().try_into().ok()))
}

struct ConfigOnDisk {
    policy_digest: Digest,
    snapshot: ConfigSnapshot,
}

impl ConfigOnDisk {
    /// Loads the configuration only if a file has changed, because the warden asks repeatedly.
    fn load_cached(paths: &Paths) -> Option<Arc<Self>> {
        static LAST: Mutex<Option<(u64, Arc<ConfigOnDisk>)>> = Mutex::new(None);
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = files::metadata_hash(config_watch::input_files(paths));

        let current = match last.take() {
            Some((cached_stamp, cached)) if cached_stamp == stamp => cached,
            _ => Arc::new(Self::load(paths)?),
        };
        *last = Some((stamp, Arc::clone(&current)));
        Some(current)
    }

    fn load(paths: &Paths) -> Option<Self> {
        let sources = fallback::sources_in_force(paths).ok()?;
        let settings = check_sources(&sources, paths, &Users::OfThisMachine).ok()?;
        let roster = roster::read_envelope(&paths.roster()).ok()?.digest();
        Some(Self { policy_digest: settings.policy.digest, snapshot: ConfigSnapshot::new(&sources, &settings, roster) })
    }
}
