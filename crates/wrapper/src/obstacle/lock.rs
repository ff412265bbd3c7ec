//! Decides whether a stale lock kept a tick from its work.
//!
//! The tick must have run into the lock. The lock must have outlasted both the wait before the tick and the tick, and
//! no visible process may hold it.

use crate::tick::Finished;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, fmt, fs};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::{Harness, preset};
use zeta_bft_host::{clock, files};

/// How old a lock of git or claude must be when the tick begins, unless `tick_interval` is shorter.
const MIN_AGE: Duration = Duration::from_secs(60);
/// How old any other lock must be. It may guard a long job that leaves no other trace.
const MIN_AGE_OF_OTHERS: Duration = Duration::from_hours(1);
const CLAUDE_LOCK: &str = ".oauth_refresh.lock";
const MAX_PID_FILE: u64 = 256;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StaleLock {
    pub path: PathBuf,
    modified: SystemTime,
}

impl fmt::Display for StaleLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let modified = jiff::Timestamp::try_from(self.modified).unwrap_or_default();
        write!(f, "stale lock {} (dated {modified:.0})", self.path.display())
    }
}

/// The stale lock that blocks this tick. `known` remembers a lock that an otherwise good tick ran into. That lock blocks
/// until it is gone, or else a persona that commits only now and then would cause a new page each time.
pub(super) async fn find_stale(
    settings: &PersonaSettings,
    finished: &Finished,
    known: &mut Option<StaleLock>,
) -> Option<StaleLock> {
    let is_good = finished.end.fault.is_none();
    let suspects = suspects(settings, finished);
    let earlier = known.take_if(|_| is_good);
    if suspects.is_empty() && earlier.is_none() {
        return None;
    }

    let working_dir = settings.working_dir.clone().or_else(|| env::current_dir().ok())?;
    let min_age = MIN_AGE.min(settings.tick_interval) + finished.end.duration;
    let search = tokio::task::spawn_blocking(move || {
        let check = |path: &PathBuf| check(&working_dir.join(path), &working_dir, min_age);
        let unchanged = earlier.filter(|lock| check(&lock.path).as_ref() == Some(lock));
        unchanged.or_else(|| suspects.iter().find_map(check))
    });

    let found = search.await.ok()?;
    if is_good {
        known.clone_from(&found);
    }
    found
}

/// The locks that the tick may have run into.
fn suspects(settings: &PersonaSettings, finished: &Finished) -> Vec<PathBuf> {
    // claude's error does not name this lock (https://github.com/anthropics/claude-code/issues/95236).
    let is_about_login = finished.report.error_line.as_ref().is_some_and(|line| line.contains("OAuth"));
    if is_about_login && settings.cli().or_else(|| preset::of_vendor(settings.vendor.as_str())) == Some(Harness::Claude)
    {
        let dir = env::var_os("CLAUDE_CONFIG_DIR").map_or_else(|| crate::cli_home().join(".claude"), PathBuf::from);
        return vec![dir.join(CLAUDE_LOCK)];
    }
    if finished.end.fault == Some(FaultClass::Environment) && finished.end.reason != Reason::Setup {
        return Vec::new();
    }

    let mut suspects: Vec<_> = finished.locks.iter().map(PathBuf::from).collect();
    // git's error may have been discarded, or the output format may show only the model's answer.
    let hints_at_git = finished.tools.shell.all_failed() || finished.shown_answer.contains("index.lock");
    if finished.end.fault.is_none() && hints_at_git {
        suspects.push(".git/index.lock".into());
    }
    suspects
}

fn check(path: &Path, working_dir: &Path, min_age: Duration) -> Option<StaleLock> {
    let metadata = path.symlink_metadata().ok()?;
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw()
        || path.starts_with(working_dir)
        || path.starts_with(crate::cli_home());

    let is_brief = path.ends_with("index.lock") || path.ends_with(CLAUDE_LOCK) || path.iter().any(|dir| dir == ".git");
    let min_age = if is_brief { min_age } else { min_age.max(MIN_AGE_OF_OTHERS) };

    // A lock that is dated in the future is from before the clock was set back.
    let modified = metadata.modified().ok()?;
    let is_old = clock::unix().abs_diff(modified.duration_since(UNIX_EPOCH).ok()?) >= min_age;

    (is_own && is_old && !is_held(path)).then(|| StaleLock { path: path.to_owned(), modified })
}

/// Whether the lock names a running process, or a process of this user may hold it.
fn is_held(lock: &Path) -> bool {
    let pid_file = if lock.is_dir() { &lock.join("pid") } else { lock };
    let pid = files::read_text(pid_file, MAX_PID_FILE).ok().and_then(|text| text.trim().parse::<u32>().ok());
    if pid.is_some_and(|pid| Path::new("/proc").join(pid.to_string()).exists()) {
        return true;
    }

    let Ok(lock) = lock.canonicalize() else { return false };
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    processes.any(|process| has_open(&process, &lock) || is_git_at_work(&process, &lock))
}

fn has_open(process: &Path, lock: &Path) -> bool {
    let mut descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| descriptor.path().read_link().is_ok_and(|file| file == lock))
}

/// git closes its lock file while it waits for an editor or a hook.
fn is_git_at_work(process: &Path, lock: &Path) -> bool {
    process.join("exe").read_link().is_ok_and(|program| program.ends_with("git"))
        && process.join("cwd").read_link().is_ok_and(|dir| lock.starts_with(dir.join(".git")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_stale_only_if_it_is_old_and_has_no_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("job.lock");
        let now = UNIX_EPOCH + clock::unix();
        let day = Duration::from_hours(24);
        let is_stale = || check(&path, dir.path(), MIN_AGE).is_some();
        let create = |content: &str, modified| {
            fs::write(&path, content).unwrap();
            fs::File::open(&path).unwrap().set_modified(modified).unwrap();
        };
        assert!(!is_stale());

        let own_pid = std::process::id().to_string();
        for (content, modified, expected) in [
            ("", now - MIN_AGE * 2, false),
            (own_pid.as_str(), now - day, false),
            ("999999999\n", now - day, true),
            ("", now + day, true),
            ("", now - day, true),
        ] {
            create(content, modified);
            assert_eq!(is_stale(), expected, "{content:?} {modified:?}");
        }

        let _holder = fs::File::open(&path).unwrap();
        assert!(!is_stale());

        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        fs::write(path.join("pid"), own_pid).unwrap();
        assert!(is_held(&path));
    }
}
