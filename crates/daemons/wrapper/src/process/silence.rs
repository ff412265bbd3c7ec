//! Times a CLI's first event. Most CLIs print one before they ask their vendor anything.
//!
//! An update on trial must be prompt if the saved version's last three ticks had output within [`PROMPT_WITHIN`]. Two
//! ticks that stay silent for [`FAIL_AFTER`], on a host that is not starved, are then enough for a rollback.

use crate::disks::DiskMonitor;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_backend::starvation::{ProcessCondition, ServiceProcesses, StarvationDetector};
use zeta_bft_host::clock;
use zeta_bft_status::problems::slowness;

const PROMPT_WITHIN: Duration = Duration::from_secs(30);
pub(crate) const FAIL_AFTER: Duration = Duration::from_mins(2);
const WARN_AFTER: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How far a run has got towards its first event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StartupState {
    #[default]
    Pending,
    /// No event within [`PROMPT_WITHIN`].
    Late,
    /// No event within [`WARN_AFTER`]. The run goes on.
    Overdue,
    /// No event within [`FAIL_AFTER`], from a CLI that must be prompt. The run is stopped.
    Failed,
    Done {
        is_prompt: bool,
    },
}

impl StartupState {
    /// The state after this much silence, during `unexcused` of which the CLI had to be prompt and was not starved.
    fn from_silence(silence: Duration, unexcused: Duration) -> Self {
        if unexcused >= FAIL_AFTER {
            Self::Failed
        } else if silence >= WARN_AFTER {
            Self::Overdue
        } else if silence > PROMPT_WITHIN {
            Self::Late
        } else {
            Self::Pending
        }
    }

    /// Whether the first event came within [`PROMPT_WITHIN`]. `None` if the run ended too soon to tell.
    pub fn is_prompt(self) -> Option<bool> {
        match self {
            Self::Pending => None,
            Self::Late | Self::Overdue | Self::Failed => Some(false),
            Self::Done { is_prompt } => Some(is_prompt),
        }
    }
}

/// Whether a full disk may explain a run's silence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskSpaceState {
    #[default]
    Enough,
    Lacking,
    /// The disk was full earlier in the run. A CLI may keep hanging after space has been freed.
    Regained,
}

impl DiskSpaceState {
    fn after_sample(self, is_full: bool) -> Self {
        if is_full {
            return Self::Lacking;
        }
        match self {
            Self::Enough => Self::Enough,
            Self::Lacking | Self::Regained => Self::Regained,
        }
    }
}

/// Watches a run for its CLI's first event, and decides when silence has lasted too long.
pub(crate) struct SilenceWatch {
    pub must_be_prompt: bool,
    /// The parent of the agents' runtime directories.
    pub run_dir: PathBuf,
    pub startup: watch::Sender<StartupState>,
    pub disks: Arc<DiskMonitor>,
    pub disk_space: watch::Sender<DiskSpaceState>,
}

impl SilenceWatch {
    /// Completes when the process `pid` has had no first event for so long that it must be stopped. That is also so if
    /// its event is overdue although a full disk has space again. Never completes once `has_event` is true.
    pub(super) async fn until_silent_too_long(&self, pid: u32, has_event: impl Fn() -> bool) {
        let began = clock::now();
        let mut starvation = StarvationDetector::default();
        let mut unexcused = Duration::ZERO;

        while *self.startup.borrow() != StartupState::Failed {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.disk_space.send_modify(|space| *space = space.after_sample(self.disks.is_any_full()));
            // Counting polls leaves out any time for which the wrapper itself did not run.
            if !self.is_excused(&mut starvation, pid).await {
                unexcused += POLL_INTERVAL;
            }
            if has_event() {
                self.record_first_event();
                return std::future::pending().await;
            }

            let startup = StartupState::from_silence(clock::now().saturating_since(began), unexcused);
            if startup == StartupState::Overdue && *self.disk_space.borrow() == DiskSpaceState::Regained {
                return;
            }
            self.startup.send_if_modified(|old| std::mem::replace(old, startup) != startup);
        }
    }

    /// Whether the current silence does not count against the CLI: it need not be prompt, its disk is or was full, the
    /// node is slow, or its process cannot run.
    async fn is_excused(&self, starvation: &mut StarvationDetector, pid: u32) -> bool {
        !self.must_be_prompt
            || *self.disk_space.borrow() != DiskSpaceState::Enough
            || slowness::is_slow_node_reported(&self.run_dir)
            || matches!(
                starvation.observe(ServiceProcesses::Main(pid)).await,
                ProcessCondition::Stuck | ProcessCondition::CouldNotRun(_)
            )
    }

    /// Marks the start-up as done. It was prompt unless it had already been found late.
    pub(crate) fn record_first_event(&self) {
        self.startup.send_modify(|start| *start = StartupState::Done { is_prompt: start.is_prompt().unwrap_or(true) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(must_be_prompt: bool, run_dir: PathBuf) -> SilenceWatch {
        let (start, disks, room) = Default::default();
        SilenceWatch { must_be_prompt, run_dir, startup: start, disks, disk_space: room }
    }

    #[tokio::test]
    async fn a_full_disk_excuses_silence_for_the_rest_of_the_run() {
        let dir = tempfile::tempdir().unwrap();
        let watch = watch(true, dir.path().to_owned());

        for (is_full, room) in [
            (false, DiskSpaceState::Enough),
            (true, DiskSpaceState::Lacking),
            (false, DiskSpaceState::Regained),
            (false, DiskSpaceState::Regained),
        ] {
            watch.disk_space.send_modify(|room| *room = room.after_sample(is_full));
            assert_eq!(*watch.disk_space.borrow(), room);
            assert_eq!(
                watch.is_excused(&mut StarvationDetector::default(), std::process::id()).await,
                room != DiskSpaceState::Enough
            );
        }
    }

    #[tokio::test]
    async fn silence_is_excused_outside_a_trial_and_on_a_slow_node() {
        let dir = tempfile::tempdir().unwrap();
        let paths = zeta_bft_host::paths::Paths::below(dir.path());

        for (must_be_prompt, delay, expected) in
            [(true, None, false), (false, None, true), (true, Some(POLL_INTERVAL), true)]
        {
            slowness::simulate_slow_node(&paths, delay).unwrap();
            let watch = watch(must_be_prompt, paths.run().to_owned());
            assert_eq!(
                watch.is_excused(&mut StarvationDetector::default(), std::process::id()).await,
                expected,
                "{delay:?}"
            );
        }
    }

    #[test]
    fn silence_fails_after_two_minutes_without_an_excuse_and_otherwise_warns_after_five() {
        use StartupState::{Failed, Late, Overdue, Pending};
        let times = [30, 31, 119, 120, 299, 300].map(Duration::from_secs);

        assert_eq!(
            times.map(|time| StartupState::from_silence(time, time)),
            [Pending, Late, Late, Failed, Failed, Failed]
        );
        assert_eq!(
            times.map(|time| StartupState::from_silence(time, time / 4)),
            [Pending, Late, Late, Late, Late, Overdue]
        );
    }
}
