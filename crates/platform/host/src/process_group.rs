//! Starts a configured command, such as a check or a repair step, so that it can be killed with its children.

use crate::output_tail::OutputTail;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Starts `command` in a new process group, with no input, and collects the end of its stdout and stderr together.
/// Dropping the [`Child`] kills only the command itself.
pub fn spawn(mut command: Command) -> io::Result<(Child, OutputTail)> {
    let (reader, writer) = io::pipe()?;
    // `command` keeps the pipe's write end open. It is dropped on return, or the reader would never see end of file.
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let child = command.process_group(0).kill_on_drop(true).spawn()?;
    Ok((child, OutputTail::collect(reader)?))
}

/// Kills a process group when it is dropped.
#[derive(Debug)]
pub struct KillOnDrop(Option<Pid>);

impl KillOnDrop {
    /// Guards the group that `leader` leads. It does nothing if `leader` was already reaped.
    pub fn new(leader: &Child) -> Self {
        Self(leader.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)))
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn sh(script: &str) -> (Child, OutputTail) {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        spawn(command).unwrap()
    }

    #[tokio::test]
    async fn a_command_reads_no_input_and_both_of_its_outputs_are_kept_in_order() {
        let (mut child, output) = sh("cat; echo one; echo two >&2; echo three; exit 3");

        assert_eq!(child.wait().await.unwrap().code(), Some(3));
        assert_eq!(output.finish().await, "one\ntwo\nthree\n");
    }

    #[tokio::test]
    async fn a_process_that_the_command_left_behind_runs_until_the_guard_is_dropped() {
        let (mut child, output) = sh("sleep 60 >/dev/null 2>&1 & echo $!");
        let group = KillOnDrop::new(&child);
        child.wait().await.unwrap();
        drop(child);

        let stat = format!("/proc/{}/stat", output.finish().await.trim());
        let is_running = || std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z "));
        assert!(is_running());

        drop(group);
        let ended = async {
            while is_running() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), ended).await.unwrap();
    }
}
