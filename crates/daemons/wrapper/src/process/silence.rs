//! Times a CLI's first event. Most CLIs print one before they ask their vendor anything.
//!
//! An update on trial must be prompt if the saved version's last three ticks had output within [`PROMPT`]. Two ticks that
//! stay silent for [`FAIL_AFTER`], on a host that is not starved, are then enough for a rollback.

use crate::disks::Disks;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_backend::starvation::{Processes, Service, Starvation};
use zeta_bft_host::clock;
use zeta_bft_status::problems::slowness;

const PROMPT: Duration = Duration::from_secs(30);
pub(crate) const FAIL_AFTER: Duration = Duration::from_mins(2);
const WARN_AFTER: Duration = Duration::from_mins(5);
const POLL: Duration = Duration::from_secs(1);

/// How far a run has got towards its first event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Start {
    #[default]
    Pending,
    /// No event within [`PROMPT`].
    Late,
    /// None within [`WARN_AFTER`]. The run goes on.
    Overdue,
    /// None within [`FAIL_AFTER`], from a CLI that must be prompt. The run is stopped.
    Failed,
    Done {
        is_prompt: bool,
    },
}

impl Start {
    /// The state after this much silence, during `unexcused` of which the CLI had to be prompt and was not starved.
    fn after(silence: Duration, unexcused: Duration) -> Self {
        match silence {
            _ if unexcused >= FAIL_AFTER => Self::Failed,
            _ if silence >= WARN_AFTER => Self::Overdue,
            _ if silence > PROMPT => Self::Late,
            _ => Self::Pending,
        }
    }

    /// `None` if the run ended too soon to tell.
    pub fn is_prompt(self) -> Option<bool> {
        (self != Self::Pending).then_some(self == Self::Done { is_prompt: true })
    }
}

/// Whether a full disk may explain a run's silence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Room {
    #[default]
    Enough,
    Lacking,
    /// The disk was full during the run. A CLI may hang on after that.
    Regained,
}

impl Room {
    fn next(self, is_full: bool) -> Self {
        match self {
            _ if is_full => Self::Lacking,
            Self::Enough => Self::Enough,
            Self::Lacking | Self::Regained => Self::Regained,
        }
    }
}

pub(crate) struct SilenceWatch {
    pub must_be_prompt: bool,
    /// The parent of the agents' runtime directories.
    pub run_dir: PathBuf,
    pub start: watch::Sender<Start>,
    pub disks: Arc<Disks>,
    pub room: watch::Sender<Room>,
}

impl SilenceWatch {
    /// Completes if the process `pid` must be stopped.
    pub(super) async fn expire(&self, pid: u32, has_event: impl Fn() -> bool) {
        let began = clock::now();
        let mut starvation = Starvation::default();
        let mut unexcused = Duration::ZERO;

        while *self.start.borrow() != Start::Failed {
            tokio::time::sleep(POLL).await;
            self.room.send_modify(|room| *room = room.next(self.disks.is_any_full()));
            // Counting polls leaves out any time for which the wrapper itself did not run.
            if !self.is_excused(&mut starvation, pid).await {
                unexcused += POLL;
            }
            if has_event() {
                self.record_event();
                return std::future::pending().await;
            }

            let start = Start::after(clock::now().saturating_since(began), unexcused);
            if start == Start::Overdue && *self.room.borrow() == Room::Regained {
                return;
            }
            self.start.send_if_modified(|old| std::mem::replace(old, start) != start);
        }
    }

    async fn is_excused(&self, starvation: &mut Starvation, pid: u32) -> bool {
        !self.must_be_prompt
            || *self.room.borrow() != Room::Enough
            || slowness::is_reported(&self.run_dir)
            || matches!(starvation.observe(Service::Main(pid)).await, Processes::Stuck | Processes::Kept(_))
    }

    pub fn record_event(&self) {
        self.start.send_modify(|start| *start = Start::Done { is_prompt: start.is_prompt().unwrap_or(true) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(must_be_prompt: bool, run_dir: PathBuf) -> SilenceWatch {
        let (start, disks, room) = Default::default();
        SilenceWatch { must_be_prompt, run_dir, start, disks, room }
    }

    #[tokio::test]
    async fn a_full_disk_excuses_silence_for_the_rest_of_the_run() {
        let dir = tempfile::tempdir().unwrap();
        let watch = watch(true, dir.path().to_owned());

        for (is_full, room) in
            [(false, Room::Enough), (true, Room::Lacking), (false, Room::Regained), (false, Room::Regained)]
        {
            watch.room.send_modify(|room| *room = room.next(is_full));
            assert_eq!(*watch.room.borrow(), room);
            assert_eq!(watch.is_excused(&mut Starvation::default(), std::process::id()).await, room != Room::Enough);
        }
    }

    #[tokio::test]
    async fn silence_is_excused_outside_a_trial_and_on_a_slow_node() {
        let dir = tempfile::tempdir().unwrap();
        let paths = zeta_bft_host::paths::Paths::below(dir.path());

        for (must_be_prompt, delay, expected) in [(true, None, false), (false, None, true), (true, Some(POLL), true)] {
            slowness::simulate(&paths, delay).unwrap();
            let watch = watch(must_be_prompt, paths.run().to_owned());
            assert_eq!(watch.is_excused(&mut Starvation::default(), std::process::id()).await, expected, "{delay:?}");
        }
    }

    #[test]
    fn silence_fails_after_two_minutes_without_an_excuse_and_otherwise_warns_after_five() {
        use Start::{Failed, Late, Overdue, Pending};
        let times = [30, 31, 119, 120, 299, 300].map(Duration::from_secs);

        assert_eq!(times.map(|time| Start::after(time, time)), [Pending, Late, Late, Failed, Failed, Failed]);
        assert_eq!(times.map(|time| Start::after(time, time / 4)), [Pending, Late, Late, Late, Late, Overdue]);
    }
}
