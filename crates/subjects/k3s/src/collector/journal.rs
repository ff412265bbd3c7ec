//! Asks `journalctl` for a unit's last fatal line and its newest entries.
//!
//! systemd can report an exit before journald has stored the last lines, so journald is synced first. Agents classify
//! an exit within milliseconds, and would match the wrong rule if the fatal line were missing.

use crate::log::fatal::{self, Fatal};
use crate::log::journal::{NewEntries, read_back_to_cursor};
use rustix::process::Signal;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::task::AbortHandle;
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_host::tools::{self, journalctl};
use zeta_bft_untrusted::mask::KnownSecrets;

/// The time limit for `journalctl --sync`.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `journalctl` queries one at a time. If a query hangs, further queries fail until its process has exited.
pub(super) struct JournalReader {
    program: PathBuf,
    /// A query that timed out, kept until its process and its reader have exited.
    stuck_query: Option<(Child, AbortHandle)>,
    /// These are masked in every line that is read.
    pub(super) secrets: KnownSecrets,
}

impl JournalReader {
    pub(super) fn with_journalctl() -> Self {
        Self::with_program(journalctl::PROGRAM.into())
    }

    /// Runs `program` in place of `journalctl`.
    pub(super) fn with_program(program: PathBuf) -> Self {
        Self { program, stuck_query: None, secrets: KnownSecrets::default() }
    }

    fn command(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
        let mut command = tools::command(&self.program);
        command.args(arguments).current_dir("/");
        command
    }

    /// The last fatal line of the unit's current or previous run. The error is a message for the operator.
    pub(super) async fn last_fatal(
        &mut self,
        unit: &str,
        running_invocation: Option<InvocationId>,
        timeout: Duration,
    ) -> Result<Option<Fatal>, String> {
        self.check_not_stuck()?;
        // Ask journald to write out pending entries first. A failure is harmless, because the query is repeated later.
        let _ =
            tokio::time::timeout(timeout.min(SYNC_TIMEOUT), self.command(["--sync"]).stdout(Stdio::null()).status())
                .await;

        let name = unit.to_owned();
        let parse = move |output: BufReader<File>| fatal::last_fatal(output, &name, running_invocation);
        let found = self.run_query(fatal::journalctl_arguments(unit), timeout, parse, Option::is_none).await?;
        Ok(found.map(|fatal| Fatal {
            line: fatal::mask_and_truncate(&self.secrets.mask_known_values(&fatal.line)),
            ..fatal
        }))
    }

    /// The unit's latest invocation id, taken from systemd's own log messages. This works even if k3s itself logged
    /// nothing.
    pub(super) async fn last_invocation(
        &mut self,
        unit: &str,
        timeout: Duration,
    ) -> Result<Option<InvocationId>, String> {
        self.check_not_stuck()?;
        let fixed =
            ["--reverse", "--quiet", "--no-pager", "--output=json", "--output-fields=INVOCATION_ID", "--lines=8"];
        // `_PID=1` selects systemd's own messages. Other processes cannot forge them, because journald itself sets
        // `_PID`.
        let arguments = fixed.into_iter().map(str::to_owned).chain(["_PID=1".to_owned(), format!("UNIT={unit}")]);
        let parse = |output: BufReader<File>| {
            let entries = serde_json::Deserializer::from_reader(output).into_iter::<Value>();
            let mut entries = entries.take(8).map_while(Result::ok);
            Ok(entries.find_map(|entry| fatal::parse_invocation_id(entry["INVOCATION_ID"].as_str()?)))
        };
        self.run_query(arguments.collect(), timeout, parse, Option::is_none).await
    }

    /// The unit's entries since `cursor`. If there is no cursor and no entry is found, a failure of journalctl is an
    /// error.
    pub(super) async fn entries_after(
        &mut self,
        unit: &str,
        cursor: Option<String>,
        timeout: Duration,
    ) -> Result<NewEntries, String> {
        self.check_not_stuck()?;
        let is_first_read = cursor.is_none();
        let parse = |output| read_back_to_cursor(output, cursor);
        let is_missing = |new: &NewEntries| is_first_read && new.entries.is_empty();

        let mut new = self.run_query(fatal::journalctl_arguments(unit), timeout, parse, is_missing).await?;
        for entry in &mut new.entries {
            entry.line = self.secrets.mask_known_values(&entry.line);
        }
        Ok(new)
    }

    /// Fails if a query that timed out has still not exited.
    fn check_not_stuck(&mut self) -> Result<(), String> {
        if let Some((child, reader)) = &mut self.stuck_query {
            let has_exited = reader.is_finished() && matches!(child.try_wait(), Ok(Some(_)));
            if !has_exited {
                return Err("journalctl was killed but has not exited; check the disk".to_owned());
            }
            self.stuck_query = None;
        }
        Ok(())
    }

    /// Runs journalctl with `arguments` and passes its output to `parse`. Once `parse` has found something, journalctl
    /// is killed and its exit status is ignored. If `found_nothing` is true for the result, a failed journalctl is an
    /// error.
    async fn run_query<T: Send + 'static>(
        &mut self,
        arguments: Vec<String>,
        timeout: Duration,
        parse: impl FnOnce(BufReader<File>) -> io::Result<T> + Send + 'static,
        found_nothing: impl Fn(&T) -> bool,
    ) -> Result<T, String> {
        let mut command = self.command(arguments);
        command.stdout(Stdio::piped());
        let describe_error = |error: io::Error| format!("journalctl: {error}");
        let mut child = command.spawn().map_err(describe_error)?;
        let output = child.stdout.take().ok_or("journalctl has no output")?.into_owned_fd().map_err(describe_error)?;

        let mut reader = tokio::task::spawn_blocking(move || parse(BufReader::new(File::from(output))));
        let answered = tokio::time::timeout(timeout, async {
            let read = (&mut reader).await;
            // Kill journalctl if the parser found a result or failed, because the remaining output is not needed.
            let is_empty = matches!(&read, Ok(Ok(found)) if found_nothing(found));
            if !is_empty {
                let _ = child.start_kill();
            }
            (read, child.wait().await, is_empty)
        });

        let Ok((read, exit_status, is_empty)) = answered.await else {
            let _ = child.start_kill();
            self.stuck_query = Some((child, reader.abort_handle()));
            return Err(format!("journalctl timed out after {timeout:?}"));
        };

        let found = read.map_err(|_| "the journal reader panicked".to_owned())?.map_err(describe_error)?;
        match exit_status {
            // SIGPIPE is not a failure: the parser closes the pipe once it has read the last two invocations of k3s.
            Ok(status) if is_empty && !status.success() && status.signal() != Some(Signal::PIPE.as_raw()) => {
                Err(format!("journalctl failed with {status}"))
            }
            Err(error) => Err(describe_error(error)),
            Ok(_) => Ok(found),
        }
    }
}
