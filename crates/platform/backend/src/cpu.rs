//! Reads a thread's scheduler statistics from `/proc`.

use procfs_core::FromRead as _;
use procfs_core::process::{Schedstat, Stat};
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::cpu::{CpuReading, SchedulerState};

/// Reads the main thread of process `pid`, in which our daemons answer the warden's challenges. Returns `None` if its
/// `/proc` files are unreadable or its state is unknown.
pub fn read_main_thread(pid: u32) -> Option<CpuReading> {
    read_thread(Path::new(&format!("/proc/{pid}"))).map(|(_, reading)| reading)
}

/// Reads the thread whose files are in `directory`. Also returns the letter of its state, as in proc_pid_stat(5).
pub(crate) fn read_thread(directory: &Path) -> Option<(char, CpuReading)> {
    // Read the state before the times. If the thread is found asleep, `waited` then already includes its last wait for
    // a CPU.
    let stat = Stat::from_file(directory.join("stat")).ok()?;
    let times = Schedstat::from_file(directory.join("schedstat")).ok()?;
    let [ran, waited] = [times.sum_exec_runtime, times.run_delay].map(Duration::from_nanos);
    Some((stat.state, CpuReading { standing: scheduler_state(&stat)?, ran, waited }))
}

/// Classifies the thread's state letter, as in proc_pid_stat(5). Returns `None` for an unknown letter.
fn scheduler_state(stat: &Stat) -> Option<SchedulerState> {
    match stat.state {
        'R' => Some(SchedulerState::Runnable),
        'D' => Some(SchedulerState::Blocked),
        't' => Some(SchedulerState::Traced),
        'S' | 'I' | 'T' | 'Z' | 'X' => Some(SchedulerState::Still),
        _ => None,
    }
}

/// Whether a signal such as SIGSTOP has stopped the process.
pub fn is_stopped_by_signal(pid: u32) -> bool {
    read_thread(format!("/proc/{pid}").as_ref()).is_some_and(|(state, _)| state == 'T')
}
#[cfg(test)]
mod tests {
    use super::*;

    fn standing_of(name: &[u8], state: char) -> Option<SchedulerState> {
        let line = [b"7 (", name, format!(") {state}{}\n", " 1".repeat(49)).as_bytes()].concat();
        scheduler_state(&Stat::from_read(line.as_slice()).unwrap())
    }

    #[test]
    fn a_process_name_cannot_forge_the_scheduler_state() {
        assert_eq!(standing_of(b"x) D 1 (y", 'S'), Some(SchedulerState::Still));
        assert_eq!(standing_of(b") R", 'D'), Some(SchedulerState::Blocked));
        assert_eq!(standing_of(b"a\nb\xff", 'R'), Some(SchedulerState::Runnable));
    }

    #[test]
    fn an_unknown_state_or_process_gives_no_reading() {
        assert_eq!(standing_of(b"x", 'Q'), None);
        assert_eq!(read_main_thread(0), None);
    }

    #[test]
    fn the_cpu_times_of_a_process_never_decrease() {
        let reading = read_main_thread(std::process::id()).unwrap();
        let later = read_main_thread(std::process::id()).unwrap();
        assert!(later.ran >= reading.ran && later.waited >= reading.waited, "{reading:?} {later:?}");
    }
}
