//! Tells whether a service that misses its probes had a chance to answer them.
//!
//! This is the wrappers' test ([`CpuReading::kept_since`]), applied to every thread of the service,
//! because any of them may be the one that answers.
//!
//! * A service with a stopped process is never starved: it would not answer on an idle host either.
//! * A thread that is runnable or blocked at only one of two samples may just have woken up, so only its waits count.
//! * A thread pool passes its work around, so it is also starved if its waits add up to the whole time, or if some
//!   thread waits for the disk at each sample.

use crate::cpu;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::cpu::{CpuReading, SchedulerState, SilenceExcuse};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// The most threads that a sample reads. Those nearest to the main process come first.
const MAX_THREADS: usize = 1024;
/// The least time between two samples that are compared. After a shorter time, the previous result is returned.
const MIN_PERIOD: Duration = Duration::from_millis(500);

/// Where a service's processes are found.
#[derive(Clone, Debug)]
pub enum ServiceProcesses {
    /// This main process and its descendants.
    Main(u32),
    /// All processes of these units. For a unit without a main process, such as a SysV script or an umbrella.
    Units(Vec<String>),
}

/// What the kernel shows of a service that does not pass its probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProcessCondition {
    /// Nothing is known to keep the service from answering.
    #[default]
    Running,
    /// The service's main process or its last one is gone, or a signal has stopped one of the processes.
    Stopped,
    /// One thread has stayed in uninterruptible sleep, as it does on a dead disk or network mount.
    Stuck,
    /// The service could not run, because it waited for a CPU or for the disk.
    CouldNotRun(SilenceExcuse),
}

/// Compares each sample of a service with the one before. Start a new one whenever the service answers or restarts.
#[derive(Debug, Default)]
pub struct StarvationDetector {
    last: Option<(ThreadSample, ProcessCondition)>,
}

#[derive(Debug)]
struct ThreadSample {
    at: Timestamp,
    is_stopped: bool,
    /// By the thread's directory in `/proc`.
    threads: BTreeMap<PathBuf, CpuReading>,
}

impl StarvationDetector {
    /// Samples the service's threads, and returns its condition since the previous sample. The first call has nothing
    /// to compare with, so it cannot find the service starved.
    pub async fn observe(&mut self, service: ServiceProcesses) -> ProcessCondition {
        // Read on another thread, because a read of `/proc` can block on a lock that the hung process holds.
        let sample = tokio::task::spawn_blocking(move || ThreadSample::read(&service)).await;
        sample.map_or(ProcessCondition::Running, |sample| self.compare_with_last(sample))
    }

    /// Judges the service by the change since the previous sample, and keeps `sample` for the next call. Within
    /// [`MIN_PERIOD`] of the previous sample, it repeats the previous result, unless the service has stopped.
    fn compare_with_last(&mut self, sample: ThreadSample) -> ProcessCondition {
        let condition = if sample.is_stopped {
            ProcessCondition::Stopped
        } else if let Some((last, last_condition)) = &self.last {
            if sample.at < last.at + MIN_PERIOD {
                return *last_condition;
            }
            if sample.is_stuck_since(last) {
                ProcessCondition::Stuck
            } else {
                sample.starvation_since(last).map_or(ProcessCondition::Running, ProcessCondition::CouldNotRun)
            }
        } else {
            ProcessCondition::Running
        };

        self.last = Some((sample, condition));
        condition
    }
}

impl ThreadSample {
    /// Reads the scheduler statistics of the service's threads, up to [`MAX_THREADS`]. The service counts as stopped if
    /// its main process, or every process of its units, has exited, or if a signal has stopped a thread (state `T`).
    fn read(service: &ServiceProcesses) -> Self {
        let mut processes = match service {
            ServiceProcesses::Main(pid) => VecDeque::from([*pid]),
            ServiceProcesses::Units(units) => processes_in_units(units),
        };
        let is_stopped = processes.iter().all(|pid| has_exited(*pid));
        let mut sample = Self { at: clock::now(), is_stopped, threads: BTreeMap::new() };

        while let Some(pid) = processes.pop_front() {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
            for thread in threads.map(|entry| entry.path()).take(MAX_THREADS - sample.threads.len()) {
                let Some((state, reading)) = cpu::read_thread(&thread) else { continue };
                if matches!(service, ServiceProcesses::Main(_)) {
                    let children = std::fs::read_to_string(thread.join("children")).unwrap_or_default();
                    processes.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
                }

                sample.is_stopped |= state == 'T';
                sample.threads.insert(thread, reading);
            }
        }
        sample
    }

    fn blocked_threads(&self) -> impl Iterator<Item = (&PathBuf, &CpuReading)> {
        self.threads.iter().filter(|(_, reading)| reading.standing == SchedulerState::Blocked)
    }

    /// Whether some thread is blocked, and its reading has not changed at all since the `earlier` sample.
    fn is_stuck_since(&self, earlier: &Self) -> bool {
        self.blocked_threads().any(|(thread, now)| earlier.threads.get(thread) == Some(now))
    }

    /// What has kept the service from running since the `earlier` sample, if anything: one thread could not run, the
    /// threads' waits for a CPU add up to the whole time, or some thread waited for the disk at both samples.
    fn starvation_since(&self, earlier: &Self) -> Option<SilenceExcuse> {
        let elapsed = self.at.saturating_since(earlier.at);
        let pairs = || self.threads.iter().filter_map(|(thread, now)| Some((*earlier.threads.get(thread)?, *now)));

        let single_thread_excuse = pairs().find_map(|(before, now)| {
            // A thread that was asleep at the first sample may just have woken up, so only its waits count.
            let standing = if before.standing == SchedulerState::Still { SchedulerState::Still } else { now.standing };
            CpuReading { standing, ..now }.kept_since(before, elapsed)
        });
        let waited: Duration = pairs().map(|(before, now)| now.waited.saturating_sub(before.waited)).sum();
        let waits_for_disk = [earlier, self].iter().all(|sample| sample.blocked_threads().next().is_some());

        if single_thread_excuse.is_some() {
            single_thread_excuse
        } else if waited >= elapsed {
            Some(SilenceExcuse::Starved)
        } else if waits_for_disk {
            Some(SilenceExcuse::Blocked)
        } else {
            None
        }
    }
}

/// The processes whose control group is that of one of `units`, or below it.
pub fn processes_in_units(units: &[String]) -> VecDeque<u32> {
    let is_in_unit = |pid: &u32| {
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        groups.split(['/', '\n']).any(|group| units.iter().any(|unit| unit == group))
    };
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_in_unit).collect()
}

/// Whether the process has exited. A process that `hidepid=` only hides from this user does not count as gone.
fn has_exited(pid: u32) -> bool {
    let is_zombie =
        Stat::from_file(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.state == 'Z' && stat.num_threads == 1);
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    is_zombie || pid.is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
}

#[cfg(test)]
mod tests {
    use super::*;
    use SchedulerState::{Blocked, Runnable, Still};
    use rustix::process::{Signal, kill_process};
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    const STARVED: ProcessCondition = ProcessCondition::CouldNotRun(SilenceExcuse::Starved);

    /// A thread's standing at two samples that are 4 s apart, and the milliseconds that it ran and waited in between.
    type Thread = (SchedulerState, SchedulerState, u64, u64);

    fn sample(at_ms: u64, threads: impl Iterator<Item = (SchedulerState, u64, u64)>) -> ThreadSample {
        let reading = |(standing, ran, waited)| CpuReading {
            standing,
            ran: Duration::from_millis(ran),
            waited: Duration::from_millis(waited),
        };
        let threads = (0..).map(|number: u32| number.to_string().into()).zip(threads.map(reading)).collect();
        ThreadSample { at: Timestamp::ZERO + Duration::from_millis(at_ms), is_stopped: false, threads }
    }

    fn judge(threads: &[Thread], is_stopped: bool) -> (StarvationDetector, ProcessCondition) {
        let mut starvation = StarvationDetector::default();
        assert_eq!(
            starvation.compare_with_last(sample(0, threads.iter().map(|it| (it.0, 0, 0)))),
            ProcessCondition::Running
        );
        let later = sample(4000, threads.iter().map(|it| (it.1, it.2, it.3)));
        let found = starvation.compare_with_last(ThreadSample { is_stopped, ..later });
        (starvation, found)
    }

    #[test]
    fn a_service_is_starved_if_any_of_its_threads_could_not_run() {
        let idle = (Still, Still, 0, 0);
        for (case, threads, expected) in [
            ("a worker that never gets a CPU", vec![idle, (Runnable, Runnable, 0, 0)], STARVED),
            ("a worker that waits half of the time", vec![idle, (Still, Still, 100, 2000)], STARVED),
            ("a pool that passes its work around", vec![(Still, Still, 20, 500); 8], STARVED),
            (
                "a slow disk",
                vec![idle, (Blocked, Blocked, 10, 0)],
                ProcessCondition::CouldNotRun(SilenceExcuse::Blocked),
            ),
            (
                "a pool that takes turns at the disk",
                vec![(Blocked, Still, 10, 0), (Still, Blocked, 10, 0)],
                ProcessCondition::CouldNotRun(SilenceExcuse::Blocked),
            ),
            ("a dead mount", vec![idle, (Blocked, Blocked, 0, 0)], ProcessCondition::Stuck),
            ("a deadlock with one write to its log", vec![idle, (Still, Blocked, 1, 0)], ProcessCondition::Running),
            ("a deadlock", vec![idle; 8], ProcessCondition::Running),
            (
                "a deadlock with a timer, on a busy host",
                vec![idle, (Still, Runnable, 5, 400)],
                ProcessCondition::Running,
            ),
            ("an endless loop", vec![(Runnable, Runnable, 3900, 100)], ProcessCondition::Running),
        ] {
            assert_eq!(judge(&threads, false).1, expected, "{case}");
            assert_eq!(judge(&threads, true).1, ProcessCondition::Stopped, "{case}");
        }
    }

    #[test]
    fn a_sample_just_after_another_keeps_its_answer() {
        let (mut starvation, _) = judge(&[(Still, Still, 0, 3000)], false);
        let unchanged = |at_ms| sample(at_ms, [(Still, 0, 3000)].into_iter());
        assert_eq!(starvation.compare_with_last(unchanged(4010)), STARVED);
        assert_eq!(starvation.compare_with_last(unchanged(8000)), ProcessCondition::Running);
    }

    #[test]
    fn a_stopped_child_and_an_ended_main_process_count_as_stopped() {
        let mut main =
            Command::new("sh").args(["-c", "sleep 600 & echo $!; wait"]).stdout(Stdio::piped()).spawn().unwrap();
        let child = BufReader::new(main.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let child = Pid::from_raw(child.parse().unwrap()).unwrap();
        let service = ServiceProcesses::Main(main.id());
        let await_stop = || {
            let deadline = clock::now() + Duration::from_secs(60);
            while !ThreadSample::read(&service).is_stopped {
                assert!(clock::now() < deadline, "the stop was not seen");
                std::thread::sleep(Duration::from_millis(10));
            }
        };

        assert!(!ThreadSample::read(&service).is_stopped);
        assert!(ThreadSample::read(&ServiceProcesses::Units(vec!["no-such.service".into()])).is_stopped);
        kill_process(child, Signal::STOP).unwrap();
        await_stop();

        kill_process(child, Signal::KILL).unwrap();
        main.wait().unwrap();
        await_stop();
    }
}
