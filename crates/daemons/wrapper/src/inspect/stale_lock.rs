//! Decides whether a lock file is stale: it is old, and no visible process holds it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, fs};
use zeta_bft_harness::preset;
use zeta_bft_host::{clock, files};
use zeta_bft_rollback::home::cli_home;

/// How old a lock of git or of a CLI's login must be when the tick begins, unless `tick_interval` is shorter.
pub(crate) const MIN_AGE: Duration = Duration::from_secs(60);
/// How old any other lock must be. It may guard a long job that leaves no other trace.
const MIN_AGE_OF_OTHERS: Duration = Duration::from_hours(1);
const MAX_PID_FILE_BYTES: u64 = 256;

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

/// Returns the lock at `path` if it belongs to the persona, is old enough, and no process holds it. `min_age` applies
/// to the locks of git and of a CLI's login. Any other lock must also be [`MIN_AGE_OF_OTHERS`] old.
pub(crate) fn find_stale_lock_at(path: &Path, working_dir: &Path, min_age: Duration) -> Option<StaleLock> {
    let metadata = path.symlink_metadata().ok()?;
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw()
        || path.starts_with(working_dir)
        || path.starts_with(cli_home());

    let is_login_lock =
        preset::adapters().filter_map(|adapter| adapter.login.refresh_lock).any(|lock| path.ends_with(lock));
    let is_short_lived = path.ends_with("index.lock") || is_login_lock || path.iter().any(|dir| dir == ".git");
    let min_age = if is_short_lived { min_age } else { min_age.max(MIN_AGE_OF_OTHERS) };

    // A lock that is dated in the future is from before the clock was set back.
    let modified = metadata.modified().ok()?;
    let is_old = clock::since_unix_epoch().abs_diff(modified.duration_since(UNIX_EPOCH).ok()?) >= min_age;

    let is_stale = is_own && is_old && !is_held(path);
    is_stale.then(|| StaleLock { path: path.to_owned(), modified })
}

/// Whether the lock names a running process, or a process of this user may hold it.
fn is_held(lock: &Path) -> bool {
    let pid_file = if lock.is_dir() { &lock.join("pid") } else { lock };
    let pid = files::read_text(pid_file, MAX_PID_FILE_BYTES).ok().and_then(|text| text.trim().parse::<u32>().ok());
    if pid.is_some_and(|pid| Path::new("/proc").join(pid.to_string()).exists()) {
        return true;
    }

    let Ok(lock) = lock.canonicalize() else { return false };
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    processes.any(|process| has_file_open(&process, &lock) || is_git_in_repository(&process, &lock))
}

fn has_file_open(process_dir: &Path, file_path: &Path) -> bool {
    let mut descriptors = fs::read_dir(process_dir.join("fd")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| descriptor.path().read_link().is_ok_and(|file| file == file_path))
}

/// Whether this process is a git that runs in the lock's repository. git closes its lock file while it waits for an
/// editor or a hook, so its open files do not show that it holds the lock.
fn is_git_in_repository(process_dir: &Path, lock: &Path) -> bool {
    process_dir.join("exe").read_link().is_ok_and(|program| program.ends_with("git"))
        && process_dir.join("cwd").read_link().is_ok_and(|dir| lock.starts_with(dir.join(".git")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_stale_only_if_it_is_old_and_has_no_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("job.lock");
        let now = UNIX_EPOCH + clock::since_unix_epoch();
        let day = Duration::from_hours(24);
        let is_stale = || find_stale_lock_at(&path, dir.path(), MIN_AGE).is_some();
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
