//! Runs a runbook's step or undo, in the systemd unit that the executor started for it.
//!
//! * A lock file lets only one step or undo run at a time, even if the executor or the warden restarts meanwhile.
//! * A step runs only if its precondition holds. Its undo command is validated first, so that no step runs whose undo
//!   would be refused.
//! * Success is reported only once the changes are on disk.

use super::{check_root_may_run, persona, plain_command, run_with_limit};
use crate::policy::{RootPolicy, Runbook, Subject};
use rustix::fs::{Mode, OFlags};
use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{File, TryLockError};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::lock::FileLock;
use zeta_bft_host::ownership::{FileSystemView, NonRootWriter, weaknesses};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::trusted_command::arguments_to_check;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_policy::never;

/// The prefix of a failed step's output if the runbook's command never started. A command that did run cannot forge
/// this prefix, because its failure message starts with the program's name.
pub(crate) const NOT_RUN_PREFIX: &str = "nothing ran: ";

/// The ID of the user `nobody`, and of its group.
const NOBODY: u32 = 65534;

/// A runbook's `run` command or its `undo` command.
pub(crate) struct RunbookTask<'a> {
    pub(crate) runbook: &'a Runbook,
    subject: &'a Subject,
    is_undo: bool,
}

impl<'a> RunbookTask<'a> {
    /// Finds the step or undo that has this systemd instance name.
    pub(crate) fn find(policy: &'a RootPolicy, instance: &str) -> Option<Self> {
        let mut all = policy.runbooks.iter().flat_map(|runbook| [(runbook, false), (runbook, true)]);
        let (runbook, undo) = all.find(|(runbook, undo)| runbook.instance_name(*undo) == instance)?;
        Some(Self { runbook, subject: policy.subject(&runbook.subject)?, is_undo: undo })
    }

    /// Runs the step or the undo, then syncs its changes to disk. Returns the command's output, or an error message.
    pub(crate) async fn carry_out(&self, paths: &Paths) -> Result<String, String> {
        let (_lock, command) = self.prepare(paths).await.map_err(|why| format!("{NOT_RUN_PREFIX}{why}"))?;
        let home = command.get_current_dir().unwrap_or(Path::new("/")).to_owned();
        let output = run_with_limit(command, self.runbook.limit).await.map_err(|error| error.to_string())?;

        let usual_paths = ["/etc", "/nix/var", "/opt", "/usr/local/bin", "/var/lib"].map(Path::new).into_iter();
        let named_paths = self.runbook.run.iter().chain(&self.runbook.undo).map(Path::new);
        sync_file_systems(usual_paths.chain(named_paths).chain([&*home, &*self.subject.k3s_data]))?;
        Ok(output)
    }

    /// Takes the runbook lock and builds the command to run. Unless this is an undo, also validates the undo command
    /// and runs the runbook's precondition check.
    async fn prepare(&self, paths: &Paths) -> Result<(FileLock, Command), Box<dyn Error>> {
        let Runbook { check, check_limit, run: step, undo, limit, .. } = self.runbook;
        if self.is_undo {
            return Ok((
                take_runbook_lock(paths, *limit + *check_limit).await?,
                self.checked_command(undo, paths).await?,
            ));
        }
        // Fail at once if the lock is taken. The executor has just checked the unit's state, and that state could
        // change during a wait.
        let lock = take_runbook_lock(paths, Duration::ZERO).await?;
        if !undo.is_empty() {
            self.checked_command(undo, paths).await?;
        }
        let check = self.checked_command(check, paths).await?;
        run_with_limit(check, *check_limit).await.map_err(unmet_precondition_message)?;
        Ok((lock, self.checked_command(step, paths).await?))
    }

    /// Checks that `argv` is allowed, and builds its command with the user that it must run as.
    async fn checked_command(&self, argv: &[String], paths: &Paths) -> Result<Command, Box<dyn Error>> {
        never::check_command(argv, self.runbook.needs_operator)?;
        let mut command = plain_command(argv)?;
        match ServiceManager::for_paths(paths) {
            ServiceManager::Up => {}
            ServiceManager::Systemd if self.runbook.as_persona => {
                persona::switch_user(&mut command, self.subject).await?
            }
            ServiceManager::Systemd => {
                check_root_may_run(&FileSystemView::this(), arguments_to_check(argv))?;
                if let Some((uid, gid)) = file_tool_user(&FileSystemView::this(), argv) {
                    command.uid(uid).gid(gid);
                }
            }
        }
        Ok(command)
    }
}

/// The message for a precondition that is false or unknown.
pub fn unmet_precondition_message(error: impl std::fmt::Display) -> String {
    format!("the precondition does not hold: {}", error.to_string().trim_end_matches([':', ' ', '\n']))
}

/// The uid and gid to run a file tool such as `mv` as, if it works in a directory that a non-root user can change.
/// That user could redirect the tool with a symbolic link, so the tool gets only that user's rights. `None` means run
/// as root.
fn file_tool_user(file_system: &FileSystemView, argv: &[String]) -> Option<(u32, u32)> {
    let directories =
        argv[arguments_to_check(argv).len()..].iter().flat_map(|word| Path::new(word).ancestors().skip(1));
    let mut found_weaknesses =
        directories.filter_map(|directory| file_system.steps(directory).ok()).flat_map(|steps| weaknesses(&steps));
    Some(match found_weaknesses.next()?.writer {
        NonRootWriter::User(uid) => (uid, PasswdEntry::for_uid(uid).map_or(NOBODY, |login| login.gid)),
        NonRootWriter::Group(gid) => (NOBODY, gid),
        NonRootWriter::Everybody => (NOBODY, NOBODY),
    })
}

/// Takes the lock that lets only one runbook run at a time. Waits up to `max_wait` for it.
async fn take_runbook_lock(paths: &Paths, max_wait: Duration) -> Result<FileLock, Box<dyn Error>> {
    let path = paths.rung_output("runbook.lock");
    let deadline = clock::deadline(max_wait);
    let opened = File::options().create(true).append(true).mode(0o600).open(&path);
    let file = opened.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    loop {
        match FileLock::try_acquire(file.try_clone()?) {
            Err(TryLockError::WouldBlock) if clock::is_past(deadline) => {
                return Err("another runbook is running".into());
            }
            Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(50)).await,
            locked => return Ok(locked?),
        }
    }
}

/// Syncs only the file systems that hold these paths, because a global `sync(2)` would also wait for a pod's
/// unreachable network volume.
pub fn sync_file_systems<'a>(paths: impl Iterator<Item = &'a Path>) -> Result<(), String> {
    let open = |path: &Path| rustix::fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok();
    let directories = paths.filter_map(|path| path.ancestors().find_map(open)).map(File::from);
    let by_device: BTreeMap<_, _> = directories.map(|dir| (dir.metadata().ok().map(|meta| meta.dev()), dir)).collect();
    by_device.values().try_for_each(rustix::fs::syncfs).map_err(|error| format!("cannot sync to disk: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_host::ownership::fixture::Tree;

    #[test]
    fn only_a_file_tool_may_name_another_users_file_and_it_gets_that_users_rights() {
        let tree =
            || Tree::new().file("/bin/mv", "").file("/bin/sh", "").file("/srv/lock", "").owner("/srv/lock", 9, 9);
        let [mv, sh] = ["/bin/mv", "/bin/sh"].map(|program| [program, "/srv/lock", "/srv/old"].map(String::from));
        check_root_may_run(&tree().node(), arguments_to_check(&mv)).unwrap();
        check_root_may_run(&tree().node(), arguments_to_check(&sh)).unwrap_err();
        check_root_may_run(&tree().owner("/bin/mv", 9, 9).node(), arguments_to_check(&mv)).unwrap_err();
        assert_eq!(file_tool_user(&tree().node(), &mv), None);
        assert_eq!(file_tool_user(&tree().owner("/srv", 9, 9).node(), &mv).unwrap().0, 9);
        assert_eq!(file_tool_user(&tree().owner("/srv", 0, 7).mode("/srv", 0o775).node(), &mv), Some((NOBODY, 7)));
    }
}
