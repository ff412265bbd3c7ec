//! Uses scheduler statistics to decide whether an unresponsive process had a chance to answer.
//!
//! A timeout counts only against a process that could run. A process that waits for a CPU, the disk or a debugger may
//! be healthy, so it is not repaired (rule S10 in docs/protocol.md: unknown is not unhealthy).
//!
//! `schedstat` counts time spent waiting for a CPU only once the process runs again. A process that is still waiting
//! therefore shows no delay. It can be recognised because it is runnable but has used no new CPU time.

use super::evidence::closed_set;
use std::time::Duration;

/// A scheduler sample of a process's main thread, which is the thread that answers challenges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CpuReading {
    /// The thread's scheduler state. Sample it before `ran` and `waited`. The kernel counts a wait for a CPU only when
    /// the wait ends, so this order ensures that `waited` is up to date for a sleeping thread.
    pub standing: SchedulerState,
    /// CPU time so far.
    pub ran: Duration,
    /// Total time spent waiting for a CPU, excluding a wait in progress.
    pub waited: Duration,
}

/// A thread's scheduler state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchedulerState {
    /// The thread is sleeping, stopped by a signal, or has exited. It is not waiting for a CPU, disk or memory.
    Still,
    /// The thread is running or waiting for a CPU. To tell which, see how `ran` and `waited` in [`CpuReading`] change.
    Runnable,
    /// In uninterruptible sleep, waiting for disk or memory.
    Blocked,
    /// Stopped by a debugger.
    Traced,
}

closed_set!(
    /// Why a process could not answer.
    #[derive(serde::Serialize, serde::Deserialize)]
    SilenceExcuse {
        /// The process got too little CPU time between the two samples. Either it waited for a CPU for at least half of
        /// that period, or it is runnable but ran for less than half.
        Starved = "starved",
        /// The process is waiting for disk or memory.
        Blocked = "blocked",
        /// A debugger stopped the process.
        Traced = "traced",
    }
);

impl SilenceExcuse {
    /// A phrase for messages, to follow the name of the process.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Starved => "is waiting for a CPU",
            Self::Blocked => "is waiting for disk or memory",
            Self::Traced => "is stopped by a debugger",
        }
    }
}

impl CpuReading {
    /// Why the process could not answer during the `period` between the samples `before` and `self`. Returns `None` if
    /// the process had a chance to answer.
    pub fn kept_since(self, before: Self, period: Duration) -> Option<SilenceExcuse> {
        let ran = self.ran.saturating_sub(before.ran);
        let waited = self.waited.saturating_sub(before.waited);
        match self.standing {
            SchedulerState::Traced => Some(SilenceExcuse::Traced),
            SchedulerState::Blocked => Some(SilenceExcuse::Blocked),
            SchedulerState::Runnable | SchedulerState::Still if waited >= period / 2 => Some(SilenceExcuse::Starved),
            SchedulerState::Runnable if ran < period / 2 => Some(SilenceExcuse::Starved),
            SchedulerState::Runnable | SchedulerState::Still => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_millis(200);

    fn excuse(standing: SchedulerState, ran: u64, waited: u64) -> Option<SilenceExcuse> {
        let before = CpuReading { standing: SchedulerState::Still, ran: TIME, waited: TIME };
        let grown = |by| TIME + Duration::from_millis(by);
        CpuReading { standing, ran: grown(ran), waited: grown(waited) }.kept_since(before, TIME)
    }

    #[test]
    fn a_runnable_thread_with_little_cpu_time_is_starved_even_if_no_wait_is_recorded_yet() {
        assert_eq!(excuse(SchedulerState::Runnable, 0, 0), Some(SilenceExcuse::Starved));
        assert_eq!(excuse(SchedulerState::Runnable, 99, 0), Some(SilenceExcuse::Starved));
        assert_eq!(excuse(SchedulerState::Runnable, 100, 0), None, "it runs, and does not answer");
    }

    #[test]
    fn a_thread_that_waited_half_the_time_for_a_cpu_counts_as_starved_even_if_now_asleep() {
        assert_eq!(excuse(SchedulerState::Still, 0, 100), Some(SilenceExcuse::Starved));
        assert_eq!(excuse(SchedulerState::Still, 0, 99), None);
        assert_eq!(excuse(SchedulerState::Runnable, 100, 100), Some(SilenceExcuse::Starved));
    }

    #[test]
    fn a_blocked_or_traced_thread_counts_as_unable_to_answer() {
        assert_eq!(excuse(SchedulerState::Blocked, 150, 0), Some(SilenceExcuse::Blocked));
        assert_eq!(excuse(SchedulerState::Traced, 0, 0), Some(SilenceExcuse::Traced));
    }

    #[test]
    fn decreasing_cpu_counters_do_not_count_as_starvation() {
        let after = CpuReading { standing: SchedulerState::Still, ran: Duration::ZERO, waited: Duration::ZERO };
        assert_eq!(after.kept_since(CpuReading { waited: TIME, ran: TIME, ..after }, TIME), None);
    }
}
